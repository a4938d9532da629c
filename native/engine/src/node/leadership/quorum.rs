//! Tracks which voters answer while there is no leader, for the status, the log and refusals.
//!
//! A leader knows it from its heartbeats. A node that hears from no leader calls the others, early enough to know the
//! answer when its election timeout is over.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use quorate_base::error::Code;
use quorate_base::runtime::aligned;
use tokio::time::Instant;

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::leadership::state::loss::Loss;
use crate::node::leadership::state::view::Leader;
use crate::node::monitoring::state::event_log::Kind;
use crate::node::monitoring::state::problems::Problem;
use crate::node::peers::Target;
use crate::node::peers::calls::Ping;

/// Checks in one election timeout.
pub const POLLS_PER_TIMEOUT: u32 = 8;
/// If a majority answers, a leader is normally elected within this many election timeouts. A longer delay is reported.
const ELECTIONS_EXPECTED: u32 = 6;

/// The voters as this node knows them.
#[derive(Debug, Default)]
pub struct Voters {
    me: u64,
    /// A majority of each is needed: one, or two while the membership changes.
    sets: Vec<BTreeSet<u64>>,
    /// This node is in the membership, with or without a vote.
    member: bool,
    /// The other voters: how messages name them, and their addresses.
    others: BTreeMap<u64, (String, String)>,
}

impl Voters {
    /// As openraft's newest membership has them.
    pub fn of(core: &Core, raft: &RaftNode) -> Voters {
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let others = membership.voter_ids().filter(|id| *id != metrics.id).filter_map(|id| {
            let member = membership.get_node(&id)?;
            let address = core.config.reach(&member.name, &member.address);
            let who = if address == member.name { address.into() } else { format!("{} at {address}", member.name) };
            Some((id, (who, address.to_string())))
        });
        let member = membership.get_node(&metrics.id).is_some();
        Voters { me: metrics.id, member, sets: membership.get_joint_config().to_vec(), others: others.collect() }
    }

    /// How many voters a majority lacks, besides this node and those that `answers` accepts.
    pub fn lacking(&self, answers: impl Fn(u64) -> bool) -> usize {
        let lacking = self.sets.iter().map(|set| {
            let answering = set.iter().filter(|id| **id == self.me || answers(**id)).count();
            (set.len() / 2 + 1).saturating_sub(answering)
        });
        lacking.max().unwrap_or(0)
    }

    /// By how many the voters that `counts` accepts exceed a quorum; `None` if they are no quorum.
    pub fn surplus(&self, counts: impl Fn(u64) -> bool) -> Option<usize> {
        let surplus = |set: &BTreeSet<u64>| set.iter().filter(|id| counts(**id)).count().checked_sub(set.len() / 2 + 1);
        self.sets.iter().map(surplus).min()?
    }

    /// The ids and addresses of the other voters.
    pub fn addresses(&self) -> impl Iterator<Item = (u64, &str)> {
        self.others.iter().map(|(id, (_, address))| (*id, address.as_str()))
    }
}

/// The members that have not answered this leader for two election timeouts.
pub fn silent(core: &Core, raft: &RaftNode) -> BTreeSet<u64> {
    silent_for(core, raft, Duration::from_millis(core.config.election_timeout_ms) * 2)
}

/// The members that have not answered this leader for longer than `limit`.
pub fn silent_for(core: &Core, raft: &RaftNode, limit: Duration) -> BTreeSet<u64> {
    let elected = core.diagnostics.last_election.lock().map(|(_, _, at)| at);
    let others = acknowledged(raft).into_iter().flatten().filter(|(id, _)| id != raft.node_id());
    others.filter(|(_, at)| at.or(elected).is_none_or(|at| at.elapsed() > limit)).map(|(id, _)| id).collect()
}

/// On a leader: the last log index that each member is known to have, if any.
pub fn matched(raft: &RaftNode) -> BTreeMap<u64, u64> {
    let metrics = raft.data_metrics();
    let metrics = metrics.borrow_watched();
    metrics.replication.iter().flatten().filter_map(|(id, log_id)| Some((*id, log_id.as_ref()?.index))).collect()
}

/// Whether this leader's commits are stuck because too many voters have stalled disks. They still acknowledge its
/// heartbeats.
pub fn is_stalled(core: &Core, raft: &RaftNode) -> bool {
    let committed = raft.data_metrics().borrow_watched().cluster_committed.map(|log_id| log_id.index);
    committed < core.health.overdue_index() && {
        let unfit = core.health.unfit_members();
        Voters::of(core, raft).lacking(|id| !unfit.contains(&id)) > 0
    }
}

/// How many more voters may fail; those that are unfit or far behind count as failed. `None` on a follower, which does
/// not hear from the others.
pub fn failure_tolerance(core: &Core) -> Option<u64> {
    let leader = core.leadership.borrow().leader.clone();
    match (leader, core.raft()) {
        (Some(Leader::Me), Ok(raft)) => {
            let silent = silent(core, &raft);
            let heard = acknowledged(&raft).unwrap_or_default();
            let up = |id| id == *raft.node_id() || heard.get(&id).is_some_and(Option::is_some) && !silent.contains(&id);
            let mut unfit = core.health.unfit_members();
            unfit.extend(core.health.is_unfit().then_some(*raft.node_id()));
            let matched = matched(&raft);
            let overdue = core.health.overdue_index();
            let works = |id| up(id) && !unfit.contains(&id) && matched.get(&id).copied() >= overdue;
            Some(Voters::of(core, &raft).surplus(works).unwrap_or(0) as u64)
        }
        (Some(Leader::Other { .. }), _) => None,
        _ => Some(0),
    }
}

/// Whether each voter answers, and since when it does not.
#[derive(Default)]
struct Liveness(BTreeMap<u64, (bool, Instant)>);

impl Liveness {
    fn answered(&mut self, id: u64, at: Instant) {
        self.0.insert(id, (true, at));
    }

    /// It did not answer what it was asked at `asked`.
    fn silent(&mut self, id: u64, asked: Instant) {
        self.0.entry(id).or_insert((false, asked)).0 = false;
    }

    fn answers(&self, id: u64) -> bool {
        self.0.get(&id).is_some_and(|(answers, _)| *answers)
    }

    fn loss(&self, voters: &Voters, since: Instant) -> Loss {
        let silent = voters.others.iter().filter(|(id, _)| !self.answers(**id));
        let silent = silent.map(|(id, (who, _))| (who.clone(), self.0.get(id).map_or(since, |(_, at)| *at)));
        let mut silent: Vec<_> = silent.collect();
        silent.sort();
        Loss { since, silent, lacking: voters.lacking(|id| self.answers(id)) }
    }
}

/// Withdraws the report when the consensus core ends: its own problem matters more then.
struct Reported<'a>(&'a Core);

impl Drop for Reported<'_> {
    fn drop(&mut self) {
        self.0.problems.lose(None);
    }
}

/// Keeps [`Problems::loss`](crate::node::monitoring::state::problems::Problems::loss) up to date until dropped.
pub async fn watch(core: &Core, raft: &RaftNode) {
    let timeout = Duration::from_millis(core.config.election_timeout_ms);
    let mut leadership = core.leadership.subscribe();
    let mut watch = Watch {
        core,
        timeout,
        liveness: Liveness::default(),
        called: None,
        leaderless: None,
        led: false,
        refusing: BTreeSet::new(),
    };
    let _reported = Reported(core);
    loop {
        let leader = leadership.borrow_and_update().leader.clone();
        let voters = Voters::of(core, raft);
        match acknowledged(raft) {
            Some(acknowledged) => watch.read(&voters, &acknowledged),
            None => watch.ask(&voters, leader.as_ref()).await,
        }
        report(core, watch.evaluate(&voters));
        tokio::select! {
            biased;
            changed = leadership.changed() => if changed.is_err() { return },
            () = watch.pause(leader.as_ref()) => {}
        }
    }
}

struct Watch<'a> {
    core: &'a Core,
    timeout: Duration,
    liveness: Liveness,
    /// When the others were last asked.
    called: Option<Instant>,
    /// Since when there is no leader.
    leaderless: Option<Instant>,
    /// Whether there was one since this node was started.
    led: bool,
    /// The voters whose refusal was logged since there was a leader.
    refusing: BTreeSet<u64>,
}

impl Watch<'_> {
    /// Waits for the next check, which is unnecessary while the leader's heartbeats arrive.
    async fn pause(&mut self, leader: Option<&Leader>) {
        match (leader, self.core.diagnostics.arrivals.last()) {
            // `leadership` detects a lost quorum, and openraft keeps the times that the report then needs.
            (Some(Leader::Me), _) => aligned::tick(self.timeout).await,
            (Some(Leader::Other { id, .. }), Some(mut heard))
                if self.called.is_none() && heard.elapsed() < self.silence() =>
            {
                loop {
                    self.liveness.answered(*id, heard);
                    tokio::time::sleep_until(heard + self.silence()).await;
                    match self.core.diagnostics.arrivals.last() {
                        Some(later) if later > heard => heard = later,
                        _ => break,
                    }
                }
            }
            _ => tokio::time::sleep(self.timeout / POLLS_PER_TIMEOUT).await,
        }
    }

    /// How long the leader may be silent before the others are called.
    fn silence(&self) -> Duration {
        let missed = Duration::from_millis(self.core.config.heartbeat_ms) + self.timeout / POLLS_PER_TIMEOUT;
        // This leaves as much time for the answers as they get without a leader.
        missed.max(self.timeout / 2)
    }

    /// On the leader: `acknowledged` has the times at which the heartbeats were sent that the others answered.
    fn read(&mut self, voters: &Voters, acknowledged: &BTreeMap<u64, Option<Instant>>) {
        let now = Instant::now();
        self.led = true;
        let unfit = self.core.health.unfit_members();
        for id in voters.others.keys() {
            let last = acknowledged.get(id).copied().flatten().filter(|_| !unfit.contains(id));
            last.into_iter().for_each(|at| self.liveness.answered(*id, at));
            if last.is_none_or(|at| at + self.timeout <= now) {
                self.liveness.silent(*id, now);
            }
        }
    }

    /// Asks the others, when a heartbeat of the leader is missing.
    async fn ask(&mut self, voters: &Voters, leader: Option<&Leader>) {
        let now = Instant::now();
        let heard = self.core.diagnostics.arrivals.last();
        self.led |= heard.is_some();
        match (leader, heard) {
            (Some(Leader::Other { id, .. }), Some(heard)) if heard + self.silence() > now => {
                // What was known about the others is outdated.
                self.liveness.0.clear();
                self.liveness.answered(*id, heard);
                self.called = None;
            }
            _ if self.called.is_some_and(|called| called + self.timeout / 2 > now) => {}
            _ => {
                self.called = Some(now);
                // While a leader still counts as one, the answers are needed by the time that this ends.
                let rest = heard.filter(|_| leader.is_some()).map(|heard| (heard + self.timeout).duration_since(now));
                let within = rest.unwrap_or(self.timeout / 2).max(self.timeout / POLLS_PER_TIMEOUT);
                self.call(voters, within).await;
            }
        }
    }

    /// Calls every other voter to see whether it answers. One that refuses counts as silent, but waiting may not help,
    /// so the log gets its reason.
    async fn call(&mut self, voters: &Voters, within: Duration) {
        let core = self.core;
        let asked = Instant::now();
        let calls = voters.others.iter().map(|(id, (who, address))| async move {
            (*id, who, core.network.ask::<Ping>(Target::member(*id, address), (), within).await)
        });
        for (id, who, answer) in join_all(calls).await {
            let Err(failure) = answer else {
                self.liveness.answered(id, Instant::now());
                continue;
            };
            self.liveness.silent(id, asked);
            if failure.code == Code::Refused && core.problems.loss().is_some() && self.refusing.insert(id) {
                tracing::warn!("{who} is running, but refuses {}. {}", core.config.name, failure.message);
            }
        }
    }

    /// What to report, if anything.
    fn evaluate(&mut self, voters: &Voters) -> Option<Loss> {
        // A server that was removed misses no leader.
        let led = self.core.leadership.borrow().leader.is_some()
            || voters.others.is_empty()
            || self.core.problems.has(Problem::TakenOut);
        if led {
            self.refusing.clear();
        }
        self.leaderless = if led { None } else { self.leaderless.or(Some(Instant::now())) };
        let loss = self.liveness.loss(voters, self.leaderless?);
        let late = loss.since.elapsed() > self.timeout * ELECTIONS_EXPECTED;
        // Servers that are started together do not come up at the same moment. A newcomer that catches up sees former
        // memberships, whose voters may all be gone.
        let lost = loss.lacking > 0 && self.led && voters.member;
        (lost || late || self.core.problems.loss().is_some()).then_some(loss)
    }
}

/// For each member, when the last heartbeat that it acknowledged was sent; `None` when this node does not lead.
fn acknowledged(raft: &RaftNode) -> Option<BTreeMap<u64, Option<Instant>>> {
    let metrics = raft.data_metrics();
    let metrics = metrics.borrow_watched();
    let heartbeat = metrics.heartbeat.as_ref()?;
    Some(heartbeat.iter().map(|(id, at)| (*id, at.as_ref().and_then(|at| ago(at.elapsed())))).collect())
}

/// The time `elapsed` ago, to translate times of openraft's clock.
pub fn ago(elapsed: Duration) -> Option<Instant> {
    Instant::now().checked_sub(elapsed)
}

/// Updates the status, and logs the beginning and the end of a loss.
fn report(core: &Core, loss: Option<Loss>) {
    let name = &core.config.name;
    let view = core.leadership.borrow().clone();
    match (core.problems.lose(loss.clone()), loss) {
        // The term distinguishes this loss from the next.
        (None, Some(loss)) => {
            let line = format!(
                "{name} has no leader with a majority in term {}: {}. Nothing is acknowledged until {}.",
                view.term,
                loss.missing(),
                loss.until()
            );
            tracing::warn!("{line}");
            core.diagnostics.events.note(Kind::Majority, view.term, line);
        }
        (Some(loss), None) => {
            let leader = view.leader_name().unwrap_or("nobody");
            let seconds = loss.since.elapsed().as_secs();
            let term = view.term;
            let line =
                format!("{name} has a leader with a majority again after {seconds} s: {leader}, in term {term}.");
            tracing::info!("{line}");
            core.diagnostics.events.note(Kind::Majority, term, line);
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters(sets: &[&[u64]]) -> Voters {
        let sets: Vec<BTreeSet<u64>> = sets.iter().map(|set| set.iter().copied().collect()).collect();
        let others = sets.iter().flatten().filter(|id| **id != 1);
        let others = others.map(|id| (*id, (format!("n{id} at h:{id}"), format!("h:{id}")))).collect();
        Voters { me: 1, member: true, sets, others }
    }

    /// What is said when `answering` do and the others were silent for 4 s.
    fn said(voters: &Voters, answering: &[u64]) -> String {
        let mut liveness = Liveness::default();
        let now = Instant::now();
        for id in voters.others.keys() {
            liveness.answered(*id, now - Duration::from_secs(4));
            if !answering.contains(id) {
                liveness.silent(*id, now);
            }
        }
        liveness.loss(voters, now).sentence()
    }

    #[tokio::test(start_paused = true)]
    async fn the_sentence_names_who_is_missing_since_when_and_how_many_must_be_back() {
        tokio::time::advance(Duration::from_secs(10)).await;
        let three = voters(&[&[1, 2, 3]]);
        assert_eq!(
            said(&three, &[]),
            "No majority answers: no reply from n2 at h:2 for 4 s, n3 at h:3 for 4 s. Nothing is acknowledged \
             until one of them is back."
        );
        let two = voters(&[&[1, 2]]);
        assert!(said(&two, &[]).ends_with("n2 at h:2 for 4 s. Nothing is acknowledged until it is back."));
        let five = voters(&[&[1, 2, 3, 4, 5]]);
        assert!(said(&five, &[]).ends_with("until 2 of them are back."));
        assert!(said(&five, &[3]).ends_with("until one of them is back."));
        assert!(said(&five, &[3, 4]).starts_with("No leader was elected for 0 s, though a majority answers."));
    }

    #[test]
    fn a_membership_that_changes_needs_both_majorities() {
        let joint = voters(&[&[1, 2], &[1]]);
        assert_eq!(joint.lacking(|_| false), 1, "who is to be alone still needs the other");
        assert_eq!(joint.lacking(|id| id == 2), 0);
        let learner = voters(&[&[2, 3, 4]]);
        assert_eq!(learner.lacking(|id| id == 2), 1, "who has no vote is no part of a majority");
        assert_eq!(Voters::default().lacking(|_| false), 0);
    }
}
