//! Prepares a node for closing: it transfers its leadership and finishes the requests in flight, so that a planned stop
//! costs no election timeout. Every step is bounded and optional, since the cluster also survives a crash.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_base::error::{Code, Failure};
use tokio::time::{sleep, timeout};

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::leadership::fitness;
use crate::node::leadership::quorum::Voters;
use crate::node::leadership::succession::{self, Reason};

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
    let within = transfer_timeout(&core);
    let repeated = core.shutdown.leaving.load(Ordering::Acquire);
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

async fn step_down(core: &Core, within: Duration) {
    let Some(raft) = core.raft().ok().filter(|_| core.leads()) else { return };
    let term = core.leadership.borrow().term;
    if core.shutdown.handover_term.lock().replace(term) == Some(term) {
        return;
    }
    let late = |_| Err(Failure::new(Code::Timeout, "No successor was elected in time."));
    let group = core.config.of_group();
    let name = &core.config.name;
    match timeout(within, transfer(core, &raft)).await.unwrap_or_else(late) {
        Ok(Some(leader)) => tracing::info!("{group}{name} transferred leadership to {leader} before closing."),
        Ok(None) => {}
        Err(failure) => tracing::info!("{group}{name} closes without having transferred leadership. {failure}"),
    }
}

/// Returns the new leader, or `None` if there is no candidate.
async fn transfer(core: &Core, raft: &RaftNode) -> Result<Option<String>, Failure> {
    core.network.reset_backoff();
    // That is usual when a whole cluster is stopped.
    let Ok(successor) = succession::choose(core, raft, Reason::Closing, &[]).await else { return Ok(None) };
    let voters = Voters::of(core, raft);
    let Some((_, address)) = voters.addresses().find(|(id, _)| *id == successor) else { return Ok(None) };
    let gone = async {
        loop {
            sleep(PROBE_INTERVAL).await;
            fitness::grade_of(core, successor, address, Duration::from_millis(core.config.election_timeout_ms)).await?;
        }
    };
    let elected = succession::transfer(core, raft, Reason::Closing, successor);
    tokio::select! {
        biased;
        view = elected => Ok(view?.leader_name().map(str::to_owned)),
        outcome = gone => outcome,
    }
}

/// Waits for the writes and reads that are in flight now, as long as there is a leader to serve them.
async fn drain(core: &Core) {
    let windows: Vec<_> = core.windows().map(|window| (window, window.next_sequence())).collect();
    let ticket = core.requests.next_ticket();
    let routed = core.router.submitted();
    while core.leadership.borrow().leader.is_some()
        && (core.requests.has_read_before(ticket)
            || core.router.has_before(routed, core.windows())
            || windows.iter().any(|(window, end)| window.has_before(*end)))
    {
        sleep(DRAIN_POLL_INTERVAL).await;
    }
}
