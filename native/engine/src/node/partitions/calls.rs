//! Reaches other servers by name, and the leaders of partitions.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use openraft::ReadPolicy;
use quorate_base::error::{Code, Failure};
use quorate_base::machine::Outcome;
use quorate_session::partitions::map::{Control, Map};
use tokio::time::{sleep, timeout};

use crate::node::backup::snapshot_export::Step;
use crate::node::core::Core;
use crate::node::partition_service::{self, AskPartitions, Request};
use crate::node::partitions::state::links::Link;
use crate::node::peers::messages::decode;
use crate::node::peers::{Raw, Target, ask_via, members};
use crate::node::reads;

/// The pause after a call that failed.
pub const RETRY: Duration = Duration::from_millis(20);

/// Where the member `server` is reached. Fails with `Unavailable`.
pub fn address(core: &Core, server: &str) -> Result<String, Failure> {
    let address = members::named(&core.config, &core.applier.membership(), server).map(|contact| contact.address);
    address.ok_or_else(|| Failure::new(Code::Unavailable, format!("There is no member {server:?} to ask.")))
}

/// Asks `server`, which may be this one. Fails as [`quorate_raft::transport::Peers::call`].
pub async fn call(core: &Arc<Core>, server: &str, request: Request, within: Duration) -> Outcome {
    if server == core.config.name {
        return timeout(within, partition_service::answer(core, request)).await.map_err(|_| Failure::not_leader())?;
    }
    // Small, urgent calls must not queue behind bulk data.
    let urgent = matches!(request, Request::Reports | Request::Control(_) | Request::Leads(_));
    let urgent = urgent || matches!(request, Request::Backup(_, _, Step::Freeze { .. } | Step::Confirm | Step::Close));
    let urgent = urgent || matches!(request, Request::OpenAround(_));
    let peers = if urgent { &core.network.peers } else { &core.network.bulk };
    let Raw(response) = ask_via::<AskPartitions>(peers, Target::at(&address(core, server)?), request, within).await?;
    Ok(response)
}

/// Whether the call may succeed later, or on another server.
pub fn is_retryable(failure: &Failure) -> bool {
    matches!(failure.code, Code::NotLeader | Code::Unavailable | Code::Timeout | Code::Closed | Code::Refused)
}

/// Waits until the partition has a leader.
pub async fn leader(link: &Link) -> String {
    let mut known = link.leader.subscribe();
    let leader = known.wait_for(Option::is_some).await.ok().and_then(|leader| leader.clone());
    match leader {
        Some(leader) => leader,
        None => pending().await,
    }
}

/// The error for a request that timed out waiting for [`leader`].
pub fn no_leader(link: &Link) -> Failure {
    let number = link.number;
    Failure::new(Code::Unavailable, format!("Partition {number} has no leader; the status names its servers."))
}

/// A [`call`] to `leader`, cancelled if the leader changes. A retryable failure triggers leader discovery.
pub async fn call_leader(core: &Arc<Core>, link: &Link, leader: &str, request: Request, within: Duration) -> Outcome {
    let mut known = link.leader.subscribe();
    let outcome = tokio::select! {
        biased;
        outcome = call(core, leader, request, within) => outcome,
        _ = known.wait_for(|known| known.as_ref().is_some_and(|known| known != leader)) => Err(Failure::not_leader()),
    };
    outcome.inspect_err(|failure| {
        if is_retryable(failure) {
            link.doubt(leader);
        }
    })
}

/// Polls the partition's servers for the leader whenever it is unknown. Runs until dropped.
pub async fn find_leader(core: &Arc<Core>, link: &Link) {
    let mut known = link.leader.subscribe();
    let mut pause = Duration::ZERO;
    let longest = Duration::from_millis(core.config.heartbeat_ms) / 2;
    while known.wait_for(Option::is_none).await.is_ok() {
        match ask_around(core, link).await {
            Some(leader) => {
                pause = Duration::ZERO;
                link.leader.send_modify(|known| *known = Some(leader));
            }
            None => {
                // Short at first, because a leadership transfer takes only milliseconds.
                pause = (pause + RETRY / 4).min(longest);
                sleep(pause).await;
            }
        }
    }
}

async fn ask_around(core: &Arc<Core>, link: &Link) -> Option<String> {
    let map = core.map()?;
    let partition = map.partition(link.number).filter(|partition| partition.cluster.is_some())?;
    let within = Duration::from_millis(core.config.election_timeout_ms) * 2;
    let mut answers = FuturesUnordered::new();
    for server in partition.servers.iter().chain(&partition.leaving) {
        answers.push(async move { (server, call(core, server, Request::Leads(link.number), within).await) });
    }
    while let Some((server, answer)) = answers.next().await {
        if let Ok(revision) = answer.and_then(|answer| decode(&answer)) {
            link.heard.fetch_max(revision, Ordering::AcqRel);
            return Some(server.clone());
        }
    }
    None
}

/// Waits until `core` has applied all that its group had committed. Fails with `Unavailable`, `NotLeader`.
pub async fn catch_up(core: &Arc<Core>) -> Result<(), Failure> {
    let passed = timeout(core.call_timeout(), reads::barrier(core, ReadPolicy::ReadIndex)).await;
    passed.map_err(|_| core.read_timeout())?
}

/// A linearizable read of the map. Fails as [`catch_up`].
pub async fn confirmed_map(core: &Arc<Core>) -> Result<Arc<Map>, Failure> {
    catch_up(core).await?;
    core.check_layout()?;
    core.map().ok_or_else(|| Failure::new(Code::Unavailable, "The partitions have not been bootstrapped yet."))
}

/// Has the cluster's leader commit `control`, and returns the map after it. After a failure it may still take effect.
pub async fn control(core: &Arc<Core>, control: Control) -> Result<Arc<Map>, Failure> {
    let leader = core.leadership.borrow().leader_name().map(str::to_owned).ok_or_else(Failure::not_leader)?;
    call(core, &leader, Request::Control(control), core.call_timeout()).await?;
    confirmed_map(core).await
}
