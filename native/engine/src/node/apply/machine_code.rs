//! What the applying thread needs to know about the code of an application's state machine.

use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::machine_version::CodeTraits;
use quorate_base::planted::{self, Defect};
use quorate_session::config::NodeConfig;
use tokio::sync::{Notify, oneshot};

use crate::node::apply::apply_queue::FrozenState;

/// Whether a reducer has the state to which the cluster's first command applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum InitialState {
    /// It has that state, or a later one.
    #[default]
    Present,
    /// It comes from this server's code, and is being written to a snapshot.
    Unsaved,
    /// The cluster has started with other code than this server has now, so another member must send it.
    /// Entries that leave the state alone are still applied.
    Missing,
    /// It is missing, and the next entry cannot be applied without it.
    Needed,
}

impl InitialState {
    /// Whether the machine holds its own code's initial state instead, which must not get into a snapshot.
    pub fn is_missing(self) -> bool {
        matches!(self, InitialState::Missing | InitialState::Needed)
    }
}

/// The error of a server that is asked for a state that [is missing](InitialState::is_missing).
pub fn no_initial_state() -> Failure {
    Failure::new(Code::Refused, "This server has not received the cluster's initial state from another member yet.")
}

/// Asks for a snapshot of the initial state.
pub struct Save {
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
    /// See [`NodeConfig::machine_traits`].
    pub traits: CodeTraits,
    request: Mutex<Option<Save>>,
    requested: Notify,
}

impl MachineCode {
    /// That of a node with `config`.
    pub fn of(config: &NodeConfig) -> MachineCode {
        let has_initial_state = config.has_initial_state();
        let traits = config.machine_traits;
        MachineCode { version: config.machine_version, has_initial_state, traits, ..MachineCode::default() }
    }

    /// False if its initial state is known to differ from that of the `other` code.
    pub fn may_start_from(&self, other: CodeTraits) -> bool {
        self.traits.initial_state.zip(other.initial_state).is_none_or(|(own, other)| own == other)
            || planted::is(Defect::FoundersDisagree)
    }

    /// Passes `request` to the core thread: the applying thread has no threads for the disk.
    pub fn request(&self, request: Save) {
        *self.request.lock() = Some(request);
        self.requested.notify_one();
    }

    /// Waits for [`MachineCode::request`].
    pub async fn next_request(&self) -> Save {
        loop {
            if let Some(request) = self.request.lock().take() {
                return request;
            }
            self.requested.notified().await;
        }
    }
}
