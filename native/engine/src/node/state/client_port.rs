//! What the rest of a node sees of its client port.

use std::sync::OnceLock;
use std::sync::atomic::AtomicUsize;

use parking_lot::Mutex;

use crate::node::state::forwarded::ForwardQueue;
use crate::runtime::watch;
use crate::runtime::worker::Worker;

/// The state of the client port.
pub struct ClientPortState {
    /// The bound address, if the node serves clients.
    pub address: OnceLock<String>,
    /// Authenticated connections.
    pub connected: AtomicUsize,
    /// Clients' commands that wait for the proposer.
    pub relayed: ForwardQueue,
    /// Set to stop the gateway.
    pub stop: watch::Sender<bool>,
    /// The gateway, while it runs.
    pub worker: Mutex<Option<Worker>>,
}

impl Default for ClientPortState {
    fn default() -> ClientPortState {
        let (address, connected, relayed, worker) = Default::default();
        ClientPortState { address, connected, relayed, stop: watch::channel(false).0, worker }
    }
}
