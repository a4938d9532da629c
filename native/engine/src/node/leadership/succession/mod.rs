//! Every voluntary change of leader: one choice of a successor ([`choose`]), and one transfer ([`transfer`]).
//!
//! Callers decide only that the leader should go, and give the [`Reason`]. The leadership of a term is transferred at
//! most once, and never to the leader itself. [`overdue`] ends a transfer that fails.

mod choice;
mod evidence;
pub mod overdue;
mod reason;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use openraft::async_runtime::WatchReceiver;
use tokio::time::sleep;

use self::choice::{Choice, Voter};
pub use self::reason::Reason;
use quorate_base::error::{Code, Failure};

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::leadership::check_quorum::{self, led_term};
use crate::node::leadership::fitness;
use crate::node::leadership::quorum::{self, Voters};
use crate::node::leadership::state::health::{Grade, Transfer};
use crate::node::leadership::state::view::View;
use crate::node::monitoring::state::event_log::Kind;

/// The longest silence, in election timeouts: enough for the promises to expire and for two rounds of voting.
pub const SILENCE_TIMEOUTS: u32 = 4;

/// Transfers the leadership to the best voter, or the best of those in `among`. Fails as [`choose`] and [`transfer`].
pub async fn hand_over(core: &Core, raft: &RaftNode, reason: Reason, among: &[u64]) -> Result<View, Failure> {
    let successor = choose(core, raft, reason, among).await?;
    transfer(core, raft, reason, successor).await
}

/// The best successor among the other voters, or among those in `among`, which lists the most wanted first. Fails with
/// `Membership` if none will do, and says why.
pub async fn choose(core: &Core, raft: &RaftNode, reason: Reason, among: &[u64]) -> Result<u64, Failure> {
    let voters = Voters::of(core, raft);
    let silent = silent(core, raft);
    let matched = quorum::matched(raft);
    let committed = raft.data_metrics().borrow_watched().local_committed.map(|log_id| log_id.index);
    let mut choice = Choice { demand: reason.demand(), among, committed, answered: Vec::new() };
    let is_asked = |id: &u64| match reason {
        // Waiting for a server that is gone would delay the close.
        Reason::Closing => !silent.contains(id),
        // A trial is expensive.
        Reason::Slow(..) => matched.get(id).copied() >= committed,
        _ => among.is_empty() || among.contains(id),
    };
    let mut answers = FuturesUnordered::new();
    for (id, address) in voters.addresses().filter(|(id, _)| is_asked(id)) {
        answers.push(evidence::grade(core, raft, reason, id, address).map(move |grade| (id, grade)));
    }
    let has_quorum =
        |choice: &Choice| choice.demand.quorum.is_none() || voters.surplus(|id| choice.supports(id)).is_some();
    let mut objections = BTreeMap::new();
    while let Some((id, answer)) = answers.next().await {
        // A voter may call itself fit before it has noticed a stalled disk, but it acknowledges no heartbeats.
        let is_doubtful = silent.contains(&id) && !matches!(reason, Reason::Slow(..));
        let answer = answer.map(|grade| if is_doubtful { grade.min(Grade::Doubtful) } else { grade });
        if let Ok(grade) = answer {
            choice.answered.push(Voter { id, grade, matched: matched.get(&id).copied(), direct: true });
        }
        objections.insert(id, answer.map_or_else(|objection| objection, evidence::objection_to));
        if choice.best().is_some_and(|best| choice.is_ideal(best)) && has_quorum(&choice) {
            break;
        }
    }
    if reason == Reason::Unfit && choice.best().is_some() && !has_quorum(&choice) {
        let direct = choice.answered.iter().map(|voter| (voter.id, voter.grade)).collect();
        let beyond = fitness::survey_indirectly(core, &voters, &direct).await;
        choice.answered.extend(beyond.into_iter().map(|(id, grade)| Voter { id, grade, matched: None, direct: false }));
    }
    let successor = choice.best().filter(|_| has_quorum(&choice));
    successor.map(|voter| voter.id).ok_or_else(|| no_successor(raft, objections))
}

/// The voters that do not acknowledge this leader's heartbeats.
fn silent(core: &Core, raft: &RaftNode) -> BTreeSet<u64> {
    let mut silent = quorum::silent(core, raft);
    // A server that has just restarted can serve requests before its first acknowledgement arrives here.
    let restarted = *core.diagnostics.last_restart.lock();
    if let Some((id, _)) = restarted.filter(|(_, at)| at.elapsed() < core.call_timeout() / 2) {
        silent.remove(&id);
    }
    silent
}

fn no_successor(raft: &RaftNode, objections: BTreeMap<u64, Failure>) -> Failure {
    let sentences: Vec<String> =
        objections.into_iter().map(|(id, why)| format!("The server {:?} {}", name_of(raft, id), why.message)).collect();
    let why = if sentences.is_empty() { "No other voter is available.".into() } else { sentences.join(" ") };
    Failure::new(Code::Membership, format!("Leadership was not transferred. {why}"))
}

/// Transfers the leadership to `successor`, and returns the view with the next leader, who may be another, or this
/// one again. Without a quorum that takes for ever, so the caller sets a timeout. Fails with `NotLeader`, `Closed`.
pub async fn transfer(core: &Core, raft: &RaftNode, reason: Reason, successor: u64) -> Result<View, Failure> {
    // openraft would give up its lease and its heartbeats, and another server would be elected.
    debug_assert_ne!(successor, *raft.node_id(), "a leader is not its own successor");
    let term = led_term(raft).ok_or_else(Failure::not_leader)?;
    let mut leadership = core.leadership.subscribe();
    let elected = async {
        let is_next = |view: &View| view.leader_id().is_some_and(|leader| leader == successor || view.term > term);
        Ok(leadership.wait_for(is_next).await.map_err(|_| Failure::closed())?.clone())
    };
    if !core.health.begin_transfer(Transfer { term, successor }) {
        return elected.await;
    }
    announce(core, raft, reason, successor, term);
    let transfer = async {
        // A core that is blocked or has stopped sends no heartbeats either, so an election follows anyway.
        drop(raft.trigger().transfer_leader(successor).await);
        std::future::pending().await
    };
    tokio::select! {
        biased;
        never = transfer => never,
        view = elected => view,
    }
}

fn announce(core: &Core, raft: &RaftNode, reason: Reason, successor: u64, term: u64) {
    // Any server may report a congested link, whether or not it has a replica of this group.
    let root = core.parent.upgrade().and_then(|server| server.raft().ok());
    let why = reason.describe(|id| name_of(root.as_ref().filter(|_| !is_member(raft, id)).unwrap_or(raft), id));
    let line = format!("{} transfers its leadership to {}, because {why}.", core.config.name, name_of(raft, successor));
    if reason.is_fault() {
        tracing::warn!("{}{line}", core.config.of_group());
    } else {
        tracing::info!("{}{line}", core.config.of_group());
    }
    core.diagnostics.events.note(Kind::Election, term, line);
}

/// Sends no appends until this node no longer leads in `term`, `over` completes, or the longest silence has passed.
pub async fn fall_silent(core: &Core, raft: &RaftNode, term: u64, over: impl Future<Output = ()>) {
    let _silent = core.silence.begin();
    tokio::select! {
        biased;
        () = check_quorum::until(raft, || led_term(raft) != Some(term)) => {}
        () = sleep(Duration::from_millis(core.config.election_timeout_ms) * SILENCE_TIMEOUTS) => {}
        () = over => {}
    }
}

fn is_member(raft: &RaftNode, id: u64) -> bool {
    raft.server_metrics().borrow_watched().membership_config.get_node(&id).is_some()
}

/// The name of the member `id`, or else its id.
fn name_of(raft: &RaftNode, id: u64) -> String {
    let members = raft.server_metrics().borrow_watched().membership_config.clone();
    members.get_node(&id).map_or_else(|| format!("{id:x}"), |member| member.name.clone())
}
