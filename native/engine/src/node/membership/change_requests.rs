//! Sends a membership change to the leader: retries while leaders change, and gives up when no majority answers.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_base::error::{Code, Failure};
use quorate_raft::raft_types::LogId;
use tokio::time::Instant;

use crate::node::core::Core;
use crate::node::leadership::state::loss::Loss;
use crate::node::leadership::state::view::Leader;
use crate::node::membership::{change_here, no_such_member};
use crate::node::peers::Target;
use crate::node::peers::calls::ChangeMembership;
use crate::node::peers::messages::Change;

/// After this many election timeouts without a majority, changes are refused: no election takes that long.
const NO_QUORUM_TIMEOUTS: u32 = 4;
/// The wait before a change is tried again with a new leader.
const RETRY: Duration = Duration::from_millis(50);
/// No attempt begins this close to the deadline (or within a tenth of the timeout), if nothing has been changed so far.
/// The deadline might interrupt it, and the caller would get an unknown outcome instead of a definite failure.
const LAST_ATTEMPT: Duration = Duration::from_millis(250);
/// How long refusals are retried. Just after a leader has joined, others may still address it by its former id, which
/// it refuses. Longer than connections wait before they repeat their introduction.
const INTRODUCTION: Duration = Duration::from_millis(600);

/// Has the leader carry out `change`, until `deadline`. Fails with `Membership`, `Invalid`, `Unavailable` (nothing was
/// changed), `Timeout` (it may still be).
pub async fn change(core: &Arc<Core>, change: Change, deadline: Instant) -> Result<(), Failure> {
    let introduced = Instant::now() + INTRODUCTION;
    let before = last_change(core);
    let mut asked = false;
    // The refusal which shows that an earlier attempt succeeded, although its answer was lost.
    let mut already_done = None;
    let mut last_obstacle = None;
    let margin = LAST_ATTEMPT.min(deadline.saturating_duration_since(Instant::now()) / 10);
    loop {
        if let Some(loss) = no_majority(core) {
            let begun = asked || last_change(core) != before;
            return Err(if begun { unfinished(&loss) } else { not_possible(&loss) });
        }
        let leader = core.leadership.borrow().leader.clone();
        let if_repeated = leader.as_ref().and_then(|_| refusal_once_done(core, &change));
        let outcome = match leader {
            Some(Leader::Me) => change_here(core, change.clone(), deadline).await,
            Some(Leader::Other { id, address, .. }) => {
                let timeout = deadline.saturating_duration_since(Instant::now());
                let outcome =
                    core.network.ask::<ChangeMembership>(Target::member(id, &address), change.clone(), timeout).await;
                // A leader that did not answer may have started the change.
                asked |=
                    outcome.as_ref().is_err_and(|failure| matches!(failure.code, Code::Unavailable | Code::Timeout));
                outcome
            }
            None => Err(Failure::not_leader()),
        };
        let definite = !asked && outcome.as_ref().is_err_and(|failure| failure.code == Code::Unavailable);
        let has_time = Instant::now() + RETRY + if definite { margin } else { Duration::ZERO } < deadline;
        match outcome {
            Err(failure) if already_done.as_ref() == Some(&failure) => return Ok(()),
            Err(failure) if is_retryable(&failure, introduced) && has_time => {
                already_done = already_done.or(if_repeated);
                last_obstacle = (failure.code != Code::NotLeader).then_some(failure);
                tokio::time::sleep(RETRY).await;
            }
            // A slow attempt is interrupted before it has found the same obstacle.
            Err(failure) if failure.code == Code::Timeout => return Err(with_obstacle(failure, last_obstacle)),
            Err(failure) if failure.code == Code::NotLeader => {
                let begun = asked || last_change(core) != before;
                return Err(if begun { late() } else { no_leader() });
            }
            outcome => return outcome,
        }
    }
}

/// Removing a current member is the only change that fails when it is repeated.
fn refusal_once_done(core: &Core, change: &Change) -> Option<Failure> {
    let Change::Remove { name } = change else { return None };
    let members = core.raft().ok()?.server_metrics().borrow_watched().membership_config.clone();
    members.nodes().any(|(_, member)| member.name == *name).then(|| no_such_member(name))
}

/// The voters that are missing for a change, if there has been no majority for long.
fn no_majority(core: &Core) -> Option<Loss> {
    let time_limit = Duration::from_millis(core.config.election_timeout_ms) * NO_QUORUM_TIMEOUTS;
    core.problems.loss().filter(|loss| loss.since.elapsed() >= time_limit)
}

fn not_possible(loss: &Loss) -> Failure {
    let missing = loss.missing();
    let until = loss.until();
    let with_data = if loss.majority_answers() { "" } else { ", with the data it had" };
    let message = format!(
        "Nothing was changed: a membership change needs a majority of the current members, and {missing}. Try \
         again once {until}{with_data}."
    );
    Failure::new(Code::Unavailable, message)
}

fn no_leader() -> Failure {
    Failure::new(Code::Unavailable, "No leader was found in time; nothing was changed.")
}

/// The error of a change that may have started, and needs a majority.
pub fn unfinished(loss: &Loss) -> Failure {
    let missing = loss.missing();
    let until = loss.until();
    let message = format!(
        "The membership change is not finished: it needs a majority of the members, and {missing}. It may take \
         effect once {until}."
    );
    Failure::new(Code::Timeout, message)
}

/// The error of a change that may have started, and did not finish before its deadline.
pub fn late() -> Failure {
    Failure::new(Code::Timeout, "The membership change did not finish in time; it may still take effect.")
}

fn with_obstacle(timeout: Failure, obstacle: Option<Failure>) -> Failure {
    match obstacle {
        Some(obstacle) => Failure::new(Code::Timeout, format!("{timeout} The previous attempt failed: {obstacle}")),
        None => timeout,
    }
}

/// The log id of the last membership change that this node knows of.
fn last_change(core: &Core) -> Option<LogId> {
    let running = core.running.read().clone()?;
    let metrics = running.raft.server_metrics();
    let metrics = metrics.borrow_watched();
    *metrics.membership_config.log_id()
}

fn is_retryable(failure: &Failure, introduced: Instant) -> bool {
    match failure.code {
        Code::Unavailable | Code::NotLeader => true,
        Code::Refused => Instant::now() < introduced,
        _ => false,
    }
}

/// Waits until there has been no majority for long.
pub async fn majority_lost(core: &Core) -> Loss {
    loop {
        if let Some(loss) = no_majority(core) {
            return loss;
        }
        tokio::time::sleep(RETRY).await;
    }
}
