//! Lets the followers depose a leader whose appends still arrive, but which answers none of them in time.
//!
//! Such a leader falls silent by itself (`step_down`), but that does not help while a congested link delivers its old
//! appends, each of which renews the promise to it. So the followers ignore them, once a quorum agrees. That is as safe
//! as losing them: the last promise runs out in the usual way.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::aligned;
use tokio::time::{Duration, timeout};

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::leadership::quorum::Voters;
use crate::node::leadership::{check_quorum, watchdog};
use crate::node::peers::calls::Ping;
use crate::node::peers::{Call, Kind, Target};

/// An unanswered call counts against the leader for this many periods, see [`watchdog::period`].
const COMPLAINT_PERIODS: u32 = 2;
/// The leader is ignored for at most this many: enough for the promises to expire and for two rounds of voting.
const IGNORE_PERIODS: u32 = 5;

/// Runs until dropped.
pub async fn run(core: &Core, raft: &RaftNode) {
    let period = watchdog::period(core);
    let peers = &core.network.peers;
    loop {
        check_quorum::until(raft, || followed(core, raft).is_some()).await;
        aligned::tick(period / 2).await;
        let Some(Followed { term, leader, address }) = followed(core, raft) else { continue };
        let mut unanswered = peers.unanswered(period * COMPLAINT_PERIODS);
        unanswered.extend(core.network.forwarding.unanswered(period * COMPLAINT_PERIODS));
        if !unanswered.contains(&address) || planted::is(Defect::SlowLeaderPersists) {
            continue;
        }
        peers.reset_backoff();
        // The leader answers this without its disk or its consensus core.
        if core.network.ask::<Ping>(Target::member(leader, &address), (), period).await.is_ok() {
            core.health.complain(term, Duration::ZERO);
            continue;
        }
        core.health.complain(term, period * COMPLAINT_PERIODS);
        let is_replaced = || followed(core, raft).is_none_or(|now| now.term != term);
        if quorum_agrees(core, raft, term, leader).await && !is_replaced() {
            core.health.complain(term, period * IGNORE_PERIODS);
            core.health.ignore(leader, period * IGNORE_PERIODS);
            drop(timeout(period * IGNORE_PERIODS, check_quorum::until(raft, is_replaced)).await);
            core.health.ignore(leader, Duration::ZERO);
        }
    }
}

/// Asks a voter whether the leader of a term has stopped answering it.
pub struct IsUnresponsive;

impl Call for IsUnresponsive {
    const KIND: Kind = Kind::Unresponsive;
    type Request = u64;
    type Response = bool;
}

struct Followed {
    term: u64,
    leader: u64,
    address: String,
}

/// Another node that leads, if this one votes.
fn followed(core: &Core, raft: &RaftNode) -> Option<Followed> {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let votes = metrics.membership_config.voter_ids().any(|id| id == metrics.id);
    let leader = metrics.current_leader.filter(|leader| votes && *leader != metrics.id)?;
    let member = metrics.membership_config.get_node(&leader)?;
    let stored = || core.config.reach(&member.name, &member.address).to_owned();
    let address = core.network.peers.route(leader).unwrap_or_else(stored);
    Some(Followed { term: metrics.vote.leader_id.term, leader, address })
}

/// Whether a quorum, including this node, gets no answers from the `leader` of `term`.
async fn quorum_agrees(core: &Core, raft: &RaftNode, term: u64, leader: u64) -> bool {
    let voters = Voters::of(core, raft);
    let mut agreed = Vec::<u64>::new();
    let mut calls = FuturesUnordered::new();
    for (id, address) in voters.addresses().filter(|(id, _)| *id != leader) {
        let call = core.network.ask::<IsUnresponsive>(Target::member(id, address), term, watchdog::period(core) / 2);
        calls.push(async move { (id, call.await) });
    }
    while voters.lacking(|id| agreed.contains(&id)) > 0 {
        match calls.next().await {
            Some((id, Ok(true))) => agreed.push(id),
            Some(_) => {}
            None => return false,
        }
    }
    true
}
