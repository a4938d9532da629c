//! Prepares a node for closing: it transfers its leadership and finishes the requests in flight, so that a planned stop
//! costs no election timeout. Every step is bounded and optional, since the cluster also survives a crash.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use tokio::time::{sleep, timeout};

use crate::base::error::{Code, Failure};
use crate::base::machine::Outcome;
use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::state::event_log::Kind;
use crate::node::state::messages::{CAN_LEAD, decode, encode};
use crate::node::state::problems::Problem;
use crate::node::tasks::quorum::{self, Voters};

const TRANSFER_TIMEOUT_MIN: Duration = Duration::from_secs(2);
/// The HTTP server gives its node 8 s to close.
const TRANSFER_TIMEOUT_MAX: Duration = Duration::from_secs(6);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
const PROBE_INTERVAL: Duration = Duration::from_millis(50);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(2);

fn transfer_timeout(core: &Core) -> Duration {
    core.call_timeout().clamp(TRANSFER_TIMEOUT_MIN, TRANSFER_TIMEOUT_MAX)
}

/// The longest that [`run`] takes.
pub fn time_limit(core: &Core) -> Duration {
    transfer_timeout(core) + DRAIN_TIMEOUT
}

/// Hands over `core` and, if it is a root group, all groups of its node. Must run on the core thread. Running it again
/// only transfers leadership that was won since.
pub async fn run(core: Arc<Core>) {
    let (within, repeated) = (transfer_timeout(&core), core.shutdown.leaving.load(Ordering::Acquire));
    let mut groups = if core.config.group.is_none() { core.groups.all() } else { Vec::new() };
    groups.push(core);
    groups.iter().for_each(|group| group.shutdown.leaving.store(true, Ordering::Release));
    join_all(groups.iter().map(|group| step_down(group, within))).await;
    if repeated {
        return;
    }
    // Closing fails whatever is left.
    drop(timeout(DRAIN_TIMEOUT, join_all(groups.iter().map(|group| drain(group)))).await);
}

/// Answers [`CAN_LEAD`].
pub fn can_lead(core: &Core) -> Outcome {
    let eligible = is_eligible(core)?;
    core.network.reset_backoff();
    encode(&eligible)
}

/// Whether this replica may succeed a leader. Fails if it is closing or not running.
pub fn is_eligible(core: &Core) -> Result<bool, Failure> {
    if core.shutdown.leaving.load(Ordering::Acquire) || core.is_closing() {
        return Err(Failure::new(Code::Unavailable, format!("{} is closing too.", core.config.name)));
    }
    core.raft()?;
    let has_problem = core.problems.has(Problem::Machine) || core.problems.has(Problem::Diverged);
    Ok(!core.health.is_unfit() && !has_problem && !core.applier.service.is_out())
}

async fn step_down(core: &Core, within: Duration) {
    let Some(raft) = core.raft().ok().filter(|_| core.leads()) else { return };
    let term = core.leadership.borrow().term;
    if core.shutdown.handover_term.lock().replace(term) == Some(term) {
        return;
    }
    let late = |_| Err(Failure::new(Code::Timeout, "No successor was elected in time."));
    let (group, name) = (core.config.of_group(), &core.config.name);
    match timeout(within, transfer(core, &raft)).await.unwrap_or_else(late) {
        Ok(Some(leader)) => tracing::info!("{group}{name} transferred leadership to {leader} before closing."),
        Ok(None) => {}
        Err(failure) => tracing::info!("{group}{name} closes without having transferred leadership. {failure}"),
    }
}

/// Returns the new leader, or `None` if there is no candidate.
async fn transfer(core: &Core, raft: &RaftNode) -> Result<Option<String>, Failure> {
    let (voters, mut leadership) = (Voters::of(core, raft), core.leadership.subscribe());
    let term = leadership.borrow().term;
    let Some((id, address)) = successor(core, raft, &voters).await else { return Ok(None) };
    let text = format!("{} is closing and transfers its leadership.", core.config.name);
    core.diagnostics.events.note(Kind::Election, term, text);
    raft.trigger().transfer_leader(id).await.map_err(|_| Failure::closed())?;
    let elected = async {
        let view = leadership.wait_for(|view| view.term > term && view.leader.is_some()).await;
        Ok(view.map_err(|_| Failure::closed())?.leader_name().map(str::to_owned))
    };
    let gone = async {
        loop {
            sleep(PROBE_INTERVAL).await;
            probe(core, id, address).await?;
        }
    };
    tokio::select! {
        biased;
        outcome = elected => outcome,
        outcome = gone => outcome,
    }
}

/// The most up-to-date candidate in the first quorum to answer. This node does not count towards that quorum: without
/// one, the successor could commit nothing.
async fn successor<'a>(core: &Core, raft: &RaftNode, voters: &'a Voters) -> Option<(u64, &'a str)> {
    core.network.reset_backoff();
    let mut silent = quorum::silent(core, raft);
    // A server that has just restarted can serve requests before its first acknowledgement arrives here.
    let restarted = *core.diagnostics.last_restart.lock();
    if let Some((id, _)) = restarted.filter(|(_, at)| at.elapsed() < core.call_timeout() / 2) {
        silent.remove(&id);
    }
    let others = || voters.addresses().filter(|(id, _)| !silent.contains(id));
    let (mut possible, mut probes) = (BTreeSet::new(), FuturesUnordered::new());
    for (id, address) in others() {
        possible.insert(id);
        probes.push(async move { (id, address, probe(core, id, address).await) });
    }
    let (mut staying, mut candidates) = (BTreeSet::new(), Vec::new());
    while candidates.is_empty() || voters.surplus(|id| staying.contains(&id)).is_none() {
        voters.surplus(|id| possible.contains(&id))?;
        match probes.next().await? {
            (id, address, Ok(can_lead)) => {
                staying.insert(id);
                candidates.extend(can_lead.then_some((id, address)));
            }
            (id, _, Err(_)) => drop(possible.remove(&id)),
        }
    }
    // It may have been deposed meanwhile.
    raft.data_metrics().borrow_watched().replication.as_ref()?;
    let best = most_up_to_date(raft, candidates.iter().map(|(id, _)| *id))?;
    candidates.into_iter().find(|(id, _)| *id == best)
}

/// The one of `candidates` with the longest log, as far as this node knows.
pub fn most_up_to_date(raft: &RaftNode, candidates: impl Iterator<Item = u64>) -> Option<u64> {
    let matched = raft.data_metrics().borrow_watched().replication.clone().unwrap_or_default();
    candidates.max_by_key(|id| matched.get(id).copied().flatten().map(|log_id| log_id.index))
}

/// Whether a voter is fit to lead. Fails if it is unreachable or closing.
async fn probe(core: &Core, id: u64, address: &str) -> Result<bool, Failure> {
    let within = Duration::from_millis(core.config.election_timeout_ms);
    fitness(core.network.peers.call(address, Some(id), CAN_LEAD, Bytes::new(), within).await)
}

/// Reads the response to [`CAN_LEAD`].
pub fn fitness(response: Outcome) -> Result<bool, Failure> {
    match response {
        // Releases before 0.4.0 reject the call as unknown, but accept a transfer.
        Err(failure) if failure.code == Code::Invalid => Ok(true),
        response => decode(&response?),
    }
}

/// Waits for the writes and reads that are in flight now, as long as there is a leader to serve them.
async fn drain(core: &Core) {
    let windows: Vec<_> = core.windows().map(|window| (window, window.next_sequence())).collect();
    let (ticket, routed) = (core.requests.next_ticket(), core.router.submitted());
    while core.leadership.borrow().leader.is_some()
        && (core.requests.has_read_before(ticket)
            || core.router.has_before(routed, core.windows())
            || windows.iter().any(|(window, end)| window.has_before(*end)))
    {
        sleep(DRAIN_POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_of_an_older_release_is_a_candidate() {
        assert_eq!(fitness(Err(Failure::invalid("There is no call of kind 45."))), Ok(true));
        assert_eq!(fitness(encode(&false)), Ok(false));
        assert!(fitness(Err(Failure::closed())).is_err());
    }
}
