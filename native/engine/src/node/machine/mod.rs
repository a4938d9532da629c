//! An application's state machine, whose code may differ from server to server, and what members ask about it.
//!
//! - [`versions`]: the effective version rises only when every member is ready for it.
//! - [`initial_state`]: the founders start from the same state.
//! - [`newcomers`]: a server joins only with code for the effective version, and starts from the cluster's state.
//! - [`readers`]: a server that cannot read an entry stops only if a majority can.
//! - [`visibility`]: a host shows neither the past nor a wrong state.
//! - [`stalls`]: a host that gets stuck is reported.
//!
//! Invariants:
//! - **No code sees an entry or a snapshot of a higher version than its own** (`applier::versions`). The applying
//!   thread stops before it, and the log keeps everything for the next start.
//! - **The effective version rises only when every member has the code and has migrated a copy of its state**
//!   (`machine::versions`). The entry names the version that it starts from, so an outdated one has no effect.
//! - **Progress is published after the migration**, so a barrier that follows the entry sees the migrated state.
//! - **An empty cluster logs its version before its first command** (`Needs::machine_started`). Otherwise it would
//!   migrate an initial state that is already the new one.
//! - **Only a snapshot says what a reducer's log was applied to**, since its initial state comes from its code. The
//!   founders must have the same version and initial state, and each takes a snapshot of it before the first command.
//!   One whose code has changed by then fetches a snapshot instead (`machine::initial_state`). No server submits before
//!   a majority has one, so it is as durable as the commands, and a cluster in which nobody has it is still empty and
//!   can start again at a higher version. The leader sends one to a newcomer before it adds it, and gives it a vote
//!   once it is loaded (`machine::newcomers`).
//! - **A snapshot follows each migration**, and code without a migration stops before a raise that had one.
//! - **A replica that is out of service answers no barrier, submission or client** (`machine::state::service`). It
//!   still votes and stores the log, and as the leader it still proposes the others' commands, so it never costs a
//!   quorum.
//! - **A missing reader stops a server only if a majority has it** (`machine::readers`), so no entry can stop a
//!   cluster.

pub mod asking;
pub mod initial_state;
pub mod newcomers;
pub mod out_of_service;
pub mod readers;
pub mod stalls;
pub mod state;
pub mod versions;
pub mod visibility;

use std::sync::Arc;
use std::time::Duration;

use quorate_base::error::Failure;
use quorate_base::machine::{Outcome, VersionChange};
use quorate_raft::raft_types::Member;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::node::core::Core;
use crate::node::peers::messages::{decode, encode};
use crate::node::peers::{Call, Kind, Raw};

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
    /// → whether it has the cluster's initial state or a later one, a `bool`.
    Started,
    /// → the `CodeTraits` of its code. 0.6.0 answers with `Corrupt`.
    Traits,
}

/// Answers `question` about this server, without waiting for its state machine.
pub fn answer(core: &Arc<Core>, question: Question) -> Outcome {
    match question {
        Question::Version => encode(&core.config.machine_version),
        Question::Prepare(change) => encode(&versions::prepare(core, change)),
        Question::Newcomer => encode(&newcomers::introduce(core)),
        Question::Readers => encode(&core.config.machine_readers),
        Question::Applied => encode(&newcomers::applied(core)),
        Question::Started => encode(&core.applier.progress.borrow().has_started()),
        Question::Traits => encode(&core.config.machine_traits),
    }
}

/// The answer of the server `id`, which may be this one.
async fn ask<T: DeserializeOwned>(
    core: &Arc<Core>,
    id: u64,
    member: &Member,
    question: Question,
) -> Result<T, Failure> {
    if id == core.identity.read().node {
        return decode(&answer(core, question)?);
    }
    let timeout = Duration::from_millis(core.config.election_timeout_ms) * 2;
    let Raw(response) = core.network.ask::<AskMachine>(core.target(id, member), question, timeout).await?;
    decode(&response)
}
