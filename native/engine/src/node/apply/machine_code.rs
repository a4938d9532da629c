//! What the applying thread needs to know about the code of an application's state machine.

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::config::NodeConfig;
use crate::node::apply::apply_queue::FrozenState;

/// The state of an empty cluster, which the applying thread wants on disk before it applies the first command.
pub struct InitialState {
    /// What to write.
    pub state: FrozenState,
    /// The applying thread waits until this is dropped.
    pub written: oneshot::Sender<()>,
}

/// See the module.
#[derive(Default)]
pub struct MachineCode {
    /// The highest machine version that it can apply.
    pub version: u32,
    /// See [`NodeConfig::has_initial_state`].
    pub has_initial_state: bool,
    unwritten: Mutex<Option<InitialState>>,
    offered: Notify,
}

impl MachineCode {
    /// That of a node with `config`.
    pub fn of(config: &NodeConfig) -> MachineCode {
        let has_initial_state = config.has_initial_state();
        MachineCode { version: config.machine_version, has_initial_state, ..MachineCode::default() }
    }

    /// Passes `initial` to the core thread: the applying thread has neither timers nor threads for the disk.
    pub fn offer_initial_state(&self, initial: InitialState) {
        *self.unwritten.lock() = Some(initial);
        self.offered.notify_one();
    }

    /// Waits for [`MachineCode::offer_initial_state`].
    pub async fn next_initial_state(&self) -> InitialState {
        loop {
            if let Some(initial) = self.unwritten.lock().take() {
                return initial;
            }
            self.offered.notified().await;
        }
    }
}
