//! What the rest of a node sees of its client port.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::runtime::watch;
use quorate_base::runtime::worker::Worker;
use quorate_raft::transport::wire::Wire;
use quorate_session::access::TokenLease;
use quorate_session::config::NodeConfig;

use crate::node::writes::state::forwarded::ForwardQueue;

/// An authenticated connection, for the status.
#[derive(Clone, Debug)]
pub struct ClientConnection {
    /// The client's id.
    pub id: u64,
    /// The name that the client chose.
    pub name: String,
    /// Its remote address.
    pub address: String,
    /// The name of its token.
    pub token: String,
    /// The named group that it uses.
    pub group: Option<String>,
    /// When it connected, in ms since 1970.
    pub since_ms: u64,
}

/// The state of the client port.
pub struct ClientPortState {
    /// The bound address, if the node serves clients.
    pub address: OnceLock<String>,
    /// Authenticated connections, oldest first.
    pub connections: Mutex<BTreeMap<u64, ClientConnection>>,
    /// The lease on the tokens, which the host's HTTP server uses too.
    pub(crate) lease: Arc<TokenLease>,
    /// The transport of the port.
    pub wire: OnceLock<Arc<dyn Wire>>,
    /// Clients' commands that wait for the proposer.
    pub relayed: ForwardQueue,
    /// Set to stop the gateway.
    pub stop: watch::Sender<bool>,
    /// The gateway, while it runs.
    pub worker: Mutex<Option<Worker>>,
}

impl ClientPortState {
    /// The address for clients that discover this node, if it has one. Fails with `Unavailable` before it is bound.
    pub fn advertised(&self, config: &NodeConfig) -> Result<Option<String>, Failure> {
        let Some(port) = &config.clients else { return Ok(None) };
        let bound = self.address.get().ok_or_else(|| Failure::new(Code::Unavailable, "The server is starting."))?;
        Ok(port.advertised(bound, config.address()))
    }

    /// The number of authenticated connections.
    pub fn connected(&self) -> usize {
        self.connections.lock().len()
    }
}

impl Default for ClientPortState {
    fn default() -> ClientPortState {
        let (address, connections, lease, wire, relayed, worker) = Default::default();
        ClientPortState { address, connections, lease, wire, relayed, stop: watch::channel(false).0, worker }
    }
}
