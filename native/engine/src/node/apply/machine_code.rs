//! What the applying thread needs to know about the code of an application's state machine.

use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::config::NodeConfig;
use crate::node::apply::apply_queue::{FrozenState, Replacement};

/// What the applying thread needs before it applies the first command of a cluster with a machine version.
pub enum InitialState {
    /// Its own initial state, in a snapshot on disk.
    Write {
        /// What to write.
        state: Box<FrozenState>,
        /// The applying thread waits until this is dropped.
        written: oneshot::Sender<()>,
    },
    /// The state of another member, because the cluster starts at a lower version than that of this server's code.
    Fetch {
        /// Gets the first log index that the state need not cover.
        next: oneshot::Receiver<u64>,
        /// Dropped if no member can provide one.
        replace: oneshot::Sender<Replacement>,
    },
}

/// See the module.
#[derive(Default)]
pub struct MachineCode {
    /// The highest machine version that it can apply.
    pub version: u32,
    /// See [`NodeConfig::has_initial_state`].
    pub has_initial_state: bool,
    /// Set during [`InitialState::Fetch`]. The state is not the cluster's yet, so no other server may get it.
    pub is_fetching: AtomicBool,
    request: Mutex<Option<InitialState>>,
    requested: Notify,
}

impl MachineCode {
    /// That of a node with `config`.
    pub fn of(config: &NodeConfig) -> MachineCode {
        let has_initial_state = config.has_initial_state();
        MachineCode { version: config.machine_version, has_initial_state, ..MachineCode::default() }
    }

    /// Passes `request` to the core thread: the applying thread has no timers, network or threads for the disk.
    pub fn request(&self, request: InitialState) {
        *self.request.lock() = Some(request);
        self.requested.notify_one();
    }

    /// Waits for [`MachineCode::request`].
    pub async fn next_request(&self) -> InitialState {
        loop {
            if let Some(request) = self.request.lock().take() {
                return request;
            }
            self.requested.notified().await;
        }
    }
}
