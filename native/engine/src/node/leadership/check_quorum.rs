//! Check quorum. Heartbeats show a follower that its leader is alive, but not that it has a quorum. Unless the two form
//! a quorum themselves, the follower asks the leader, as for a lease read.

use std::time::Duration;

use futures_util::FutureExt;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use quorate_base::error::Code;
use quorate_base::runtime::aligned;
use quorate_base::runtime::watch::Sender;
use tokio::time::Instant;

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::leadership::quorum::{POLLS_PER_TIMEOUT, Voters};
use crate::node::peers::Target;
use crate::node::peers::calls::{ReadIndex, ReadIndexRequest};

/// Checks per election timeout.
const QUESTIONS: u32 = 4;
/// Asks whether a lease is valid, not for a round of heartbeats.
const BY_LEASE: ReadIndexRequest = ReadIndexRequest { by_lease: true };

/// Sets `doubt` to the term whose leader says that it has no majority. Runs until dropped.
pub async fn watch(core: &Core, raft: &RaftNode, doubt: &Sender<Option<u64>>) {
    let timeout = Duration::from_millis(core.config.election_timeout_ms);
    loop {
        if doubt.borrow().is_none() {
            until(raft, || to_ask(core, raft).is_some()).await;
        }
        tokio::time::sleep(timeout / QUESTIONS).await;
        let doubted = match to_ask(core, raft) {
            None => None,
            Some((term, leader, address)) => {
                match core.network.ask::<ReadIndex>(Target::member(leader, &address), BY_LEASE, timeout).await {
                    Ok(_) => None,
                    Err(failure) if failure.code == Code::NotLeader => Some(term),
                    // No answer proves nothing: heartbeats show whether the leader is alive.
                    Err(_) => doubt.borrow().filter(|doubted| *doubted == term),
                }
            }
        };
        doubt.send_if_modified(|known| std::mem::replace(known, doubted) != doubted);
    }
}

/// Sets `confirmed` to the time when a majority last confirmed that it follows this node, if openraft's heartbeats do
/// not show it: they wait for answers for only half an election timeout. Runs until dropped.
pub async fn confirm(core: &Core, raft: &RaftNode, confirmed: &Sender<Option<Instant>>) {
    let timeout = Duration::from_millis(core.config.election_timeout_ms);
    let mut acknowledged = None;
    let mut since = Instant::now();
    loop {
        aligned::tick(timeout / POLLS_PER_TIMEOUT).await;
        let last = raft.data_metrics().borrow_watched().last_quorum_acked.as_deref().copied();
        if std::mem::replace(&mut acknowledged, last) != last {
            since = Instant::now();
        }
        if since.elapsed() < timeout / 2 {
            continue;
        }
        if !leads_others(raft) {
            until(raft, || leads_others(raft)).await;
            continue;
        }
        if core.reads.next_round().await.is_ok() {
            confirmed.send_if_modified(|at| {
                *at = Some(Instant::now());
                true
            });
        }
    }
}

/// Waits for a condition that depends only on the vote, the role and the membership.
pub async fn until(raft: &RaftNode, holds: impl Fn() -> bool) {
    let mut metrics = raft.server_metrics();
    while !holds() {
        if metrics.changed().await.is_err() {
            // A core that stopped is reported by its own watch.
            return std::future::pending().await;
        }
    }
}

/// Runs `work` in every term in which this node leads other voters, for as long as it does. Runs until dropped.
pub async fn while_leading<F: Future<Output = ()>>(raft: &RaftNode, work: impl Fn() -> F) {
    loop {
        until(raft, || leads_others(raft)).await;
        let term = led_term(raft);
        tokio::select! {
            biased;
            () = until(raft, || led_term(raft) != term || !leads_others(raft)) => {}
            () = work().then(|()| std::future::pending()) => {}
        }
    }
}

/// The term in which this node leads, with or without a quorum.
pub fn led_term(raft: &RaftNode) -> Option<u64> {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    (metrics.state == ServerState::Leader).then_some(metrics.vote.leader_id.term)
}

/// Whether this node leads and is not the only voter.
pub fn leads_others(raft: &RaftNode) -> bool {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    metrics.state == ServerState::Leader && !metrics.membership_config.voter_ids().eq([metrics.id])
}

/// Term, id and address of another node that leads, unless it and this one are a majority.
fn to_ask(core: &Core, raft: &RaftNode) -> Option<(u64, u64, String)> {
    let voters = Voters::of(core, raft);
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let leader = metrics.current_leader.filter(|leader| *leader != metrics.id)?;
    let member = metrics.membership_config.get_node(&leader)?;
    let address = core.config.reach(&member.name, &member.address).to_string();
    (voters.lacking(|id| id == leader) > 0).then_some((metrics.vote.leader_id.term, leader, address))
}
