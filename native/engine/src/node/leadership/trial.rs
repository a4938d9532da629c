//! Tests whether a server reaches a quorum whose disks and links are fast enough, without the help of a given one.
//!
//! Times are in periods, see [`watchdog::period`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::TRIAL_BYTES_MAX;
use quorate_raft::transport::relay::Traffic;
use tokio::time::Instant;

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::leadership::quorum::Voters;
use crate::node::leadership::state::health::Grade;
use crate::node::leadership::{fitness, watchdog};
use crate::node::peers::messages::Trial;
use crate::node::peers::{Call, Kind, Pool, Raw, Target};

/// The others must be this many times as fast.
pub const MARGIN: u32 = 4;
/// The least load of a trial of links. Byte counts leave out the packets' headers and retransmissions.
pub const BYTES_MIN: usize = 8 << 10;

/// The bytes that have passed between this server and each other voter.
pub fn traffic(core: &Core, voters: &Voters) -> BTreeMap<u64, Traffic> {
    let with = |id, stored: &str| core.network.wire.traffic(core.network.peers.route(id).as_deref().unwrap_or(stored));
    voters.addresses().map(|(id, address)| (id, with(id, address))).collect()
}

/// Answers [`RunTrial`](crate::node::peers::calls::RunTrial): whether this replica would be faster than `leader`.
pub async fn answer(core: &Core, leader: u64, trial: Trial) -> Result<bool, Failure> {
    let raft = core.raft()?;
    if trial.bytes > TRIAL_BYTES_MAX || recent_delay(core)? > trial.delay {
        return Ok(false);
    }
    Ok(fast_quorum(core, &raft, trial, |id| id != leader).await.is_some())
}

/// The other voters that have passed `trial`, once they form a quorum with this one. Only `candidates` are tried.
pub async fn fast_quorum(
    core: &Core,
    raft: &RaftNode,
    trial: Trial,
    candidates: impl Fn(u64) -> bool,
) -> Option<BTreeSet<u64>> {
    let voters = Voters::of(core, raft);
    let load = Bytes::from(vec![0; trial.bytes]);
    let mut passed = BTreeSet::new();
    let mut links = FuturesUnordered::new();
    for (id, address) in voters.addresses().filter(|(id, _)| candidates(*id)) {
        links.push(try_link(core, id, address, trial.delay, load.clone()));
    }
    while voters.lacking(|id| passed.contains(&id)) > 0 {
        passed.extend(links.next().await?);
    }
    Some(passed)
}

/// Returns `id` if that voter and the link to it are fast enough.
pub async fn try_link(core: &Core, id: u64, address: &str, limit: Duration, load: Bytes) -> Option<u64> {
    let period = watchdog::period(core);
    let ask = |load: Bytes, within: Duration| async move {
        let begun = Instant::now();
        let delay = core.network.ask::<RecentDelay>(Target::member(id, address), Raw(load), within).await.ok()?;
        (delay <= limit).then(|| begun.elapsed())
    };
    // The first call may have to connect.
    ask(Bytes::new(), period).await?;
    let round_trip = ask(Bytes::new(), limit).await?;
    ask(load, round_trip + period / MARGIN).await.map(|_| id)
}

/// Asks a voter for its [`recent_delay`]. The request is padding, which puts a load on the link.
pub struct RecentDelay;

impl Call for RecentDelay {
    const KIND: Kind = Kind::Delay;
    const POOL: Pool = Pool::Bulk;
    type Request = Raw;
    type Response = Duration;
}

/// The longest that this replica has lately waited for its disk or its processor. Fails unless it is fit to lead.
pub fn recent_delay(core: &Core) -> Result<Duration, Failure> {
    if fitness::grade(core)? != Grade::Fit {
        return Err(Failure::new(Code::Unavailable, format!("{} has been slow lately.", core.config.name)));
    }
    Ok(core.health.recent_delay())
}
