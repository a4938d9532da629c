//! What members ask each other about an application's state machine, whose code may differ from server to server.
//!
//! - [`versions`]: the effective version rises only when every member is ready for it.
//! - [`initial_state`]: the founders start from the same state.
//! - [`newcomers`]: a server joins only with code for the effective version, and starts from the cluster's state.
//! - [`readers`]: a server that cannot read an entry stops only if a majority can.

pub mod initial_state;
pub mod newcomers;
pub mod readers;
pub mod versions;

use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::base::error::Failure;
use crate::base::machine::{Outcome, VersionChange};
use crate::base::machine_version::REQUIRED_CLUSTER_VERSION;
use crate::node::core::Core;
use crate::node::peers::{Call, Kind, Raw};
use crate::node::state::messages::{decode, encode};
use crate::raft_types::Member;

/// Asks about a server's state machine. The type of the response depends on the question.
pub struct AskMachine;

impl Call for AskMachine {
    const KIND: Kind = Kind::Machine;
    type Request = Question;
    type Response = Raw;
}

/// The request of [`AskMachine`]. Later releases only append variants.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Question {
    /// → the version of its code, a `u32`.
    Version,
    /// → its `Readiness` for this change. Starts a dry run if one is due.
    Prepare(VersionChange),
    /// → a [`newcomers::Newcomer`].
    Newcomer,
    /// → the tags that it can read, a `Vec<String>`.
    Readers,
    /// → the first log index that it has not applied, an `Option<u64>`; `None` while it is out of service.
    Applied,
}

/// Whether this node answers [`AskMachine`]. Tests let a node claim the cluster version of a release that does not.
pub fn is_understood(core: &Core) -> bool {
    core.config.level >= REQUIRED_CLUSTER_VERSION
}

/// Answers `question` about this server, without waiting for its state machine.
pub fn answer(core: &Arc<Core>, question: Question) -> Outcome {
    match question {
        Question::Version => encode(&core.config.machine_version),
        Question::Prepare(change) => encode(&versions::prepare(core, change)),
        Question::Newcomer => encode(&newcomers::introduce(core)),
        Question::Readers => encode(&core.config.machine_readers),
        Question::Applied => encode(&newcomers::applied(core)),
    }
}

/// The answer of the server `id`, which may be this one; `None` if its release does not know the question.
async fn ask<T: DeserializeOwned>(
    core: &Arc<Core>,
    id: u64,
    member: &Member,
    question: Question,
) -> Result<Option<T>, Failure> {
    if id == core.identity.read().node {
        return is_understood(core).then(|| decode(&answer(core, question)?)).transpose();
    }
    let timeout = Duration::from_millis(core.config.election_timeout_ms) * 2;
    let response = core.network.ask_if_supported::<AskMachine>(core.target(id, member), question, timeout).await?;
    response.map(|Raw(response)| decode(&response)).transpose()
}
