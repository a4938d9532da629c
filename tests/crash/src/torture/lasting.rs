//! Faults that last, and the check that a healthy majority serves requests meanwhile.
//!
//! The other faults change within about two seconds, which is less than the bound. So each of these is a period of its
//! own: it hits a healthy cluster, under the usual load, and stays until the probes have passed or failed.

use std::time::{Duration, Instant};

use clap::ValueEnum;
use quorate_engine::Failure;

use super::faults::Victim;
use super::{Plan, Report, splits};
use crate::process::{Answer, Process};
use crate::rng::Rng;

/// The bound of docs/guarantees.md, in election timeouts.
const TIMEOUTS: u32 = 12;
/// The shortest election timeout for which the bound is promised. Rounds with a shorter one get the bound of this one.
const TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// What a client may add to the bound, to change its gateway.
const FAILOVER: Duration = Duration::from_secs(3);
/// The pause between two requests of a probe.
const PAUSE: Duration = Duration::from_millis(100);

/// A lasting fault. Those of one node mostly hit the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Lasting {
    /// A node is killed.
    Crash,
    /// A node is stopped with SIGSTOP.
    Pause,
    /// A node's disk is full.
    FullDisk,
    /// A node reaches no other.
    Isolation,
    /// A node either only sends or only receives.
    OneWayNode,
    /// One of five nodes reaches only one other. A third may be isolated, so that the majority needs that other.
    OnePeer,
    /// Two nodes do not reach each other.
    CutLink,
    /// The link between two nodes works in one direction only.
    OneWayLink,
    /// Only one node reaches both halves of the cluster.
    Bridge,
    /// A majority is separated from the rest.
    Halves,
}

impl Victim {
    /// Causes one of the plan's lasting faults in a healthy cluster, and ends it. Fails if a write or a linearizable
    /// read exceeds the bound meanwhile, on a member of a healthy, connected majority or on an application.
    pub(super) fn endure(&mut self, plan: &Plan, rng: &mut Rng, report: &mut Report) -> Result<(), Failure> {
        let nodes = self.cluster.members.len();
        // A partition has three replicas, so only one node may be missing.
        let quorum = if self.splits.is_some() { nodes - 1 } else { nodes / 2 + 1 };
        let possible = Vec::from_iter(plan.lasting.iter().copied().filter(|fault| match fault {
            Lasting::FullDisk => !self.disks.is_empty(),
            Lasting::Bridge | Lasting::Halves => quorum == nodes / 2 + 1,
            Lasting::OnePeer => nodes > 3,
            _ => true,
        }));
        let Some(&fault) = rng.pick(&possible) else { return Ok(()) };
        let some = rng.below(nodes as u64) as usize;
        let leader = self.cluster.leader();
        let one = leader.filter(|_| rng.chance(80)).unwrap_or(some);
        self.cause(fault, one, rng)?;

        let broken = matches!(fault, Lasting::Crash | Lasting::Pause | Lasting::FullDisk).then_some(one);
        let works = |from, to| Some(from) != broken && !self.network.is_shut(from, to);
        let served = in_quorums(nodes, quorum, works);
        let probed = self.probe_all(&served, plan.slack);
        self.repair(true)?;
        let longest = probed.map_err(|failure| {
            let setting = format!("{fault:?} of process {one}, with leader {leader:?} and healthy members {served:?}");
            Failure::internal(format!("No progress during a lasting fault ({setting}): {failure}"))
        })?;
        report.lasting_faults += 1;
        report.longest_wait_ms = report.longest_wait_ms.max(longest.as_millis() as u64);
        self.wait_for_progress()?;
        self.wait_for_partitions()
    }

    fn cause(&mut self, fault: Lasting, one: usize, rng: &mut Rng) -> Result<(), Failure> {
        let nodes = self.cluster.members.len();
        let peer = (one + 1 + rng.below(nodes as u64 - 1) as usize) % nodes;
        match fault {
            Lasting::Crash => self.kill(&[one]),
            Lasting::Pause => self.pause(one)?,
            Lasting::FullDisk => self.fill(one)?,
            Lasting::Isolation => self.isolate(one),
            Lasting::OneWayNode => self.one_way(one, rng),
            Lasting::Bridge => self.bridge(rng),
            Lasting::Halves => self.halves(rng),
            Lasting::OnePeer => {
                self.count("partition, one peer left");
                (0..nodes).filter(|other| *other != peer).for_each(|other| self.cut(one, other));
                let third = (0..nodes).find(|at| *at != one && *at != peer);
                if let Some(third) = third.filter(|_| self.splits.is_none() && rng.chance(50)) {
                    self.isolate(third);
                }
            }
            Lasting::CutLink => {
                self.count("link cut");
                self.cut(one, peer);
            }
            Lasting::OneWayLink => {
                self.count("link cut, one way");
                if rng.chance(50) { self.shut(one, peer) } else { self.shut(peer, one) }
            }
        }
        Ok(())
    }

    fn cut(&self, one: usize, other: usize) {
        self.shut(one, other);
        self.shut(other, one);
    }

    /// Writes and reads every partition through `members` and all applications. Returns the longest wait.
    fn probe_all(&self, members: &[usize], slack: Duration) -> Result<Duration, Failure> {
        if members.is_empty() {
            return Err(Failure::internal("The fault leaves no healthy majority."));
        }
        let bound = self.cluster.election_timeout().max(TIMEOUT_MIN) * TIMEOUTS;
        let applications = self.cluster.members.len()..self.processes.len();
        let limits = members.iter().map(|at| (*at, bound)).chain(applications.map(|at| (at, bound + FAILOVER)));
        let prefixes = splits::KEYS.iter().take(self.splits.unwrap_or(0)).chain(&["bank"]);
        let requests = prefixes.flat_map(|prefix| [format!("put {prefix}/probe 1"), format!("get {prefix}/probe")]);
        let requests = Vec::from_iter(requests);
        let until = Instant::now() + bound;
        std::thread::scope(|scope| {
            let mut probes = Vec::new();
            for (at, limit) in limits {
                for request in &requests {
                    let process = self.processes[at].read().clone().ok_or_else(Failure::closed)?;
                    probes.push((at, scope.spawn(move || probe(&process, request, until, limit + slack))));
                }
            }
            probes.into_iter().try_fold(Duration::ZERO, |longest, (at, probe)| {
                let waited = probe.join().map_err(|_| Failure::internal("A probe panicked."))?;
                Ok(longest.max(waited.map_err(|why| Failure::internal(format!("on process {at}, {why}")))?))
            })
        })
    }
}

/// Repeats `request` until it succeeds after `until`. Returns the longest wait for a success; fails beyond `limit`.
fn probe(process: &Process, request: &str, until: Instant, limit: Duration) -> Result<Duration, String> {
    let mut since = Instant::now();
    let mut longest = Duration::ZERO;
    loop {
        let answer = process.call(request, limit.saturating_sub(since.elapsed()));
        let waited = since.elapsed();
        if waited >= limit {
            let status = process.call("status", Duration::from_secs(1));
            return Err(format!("{request:?} did not succeed within {limit:?}: {answer:?} Status: {status:?}"));
        }
        std::thread::sleep(PAUSE);
        if matches!(answer, Answer::Ok(_)) {
            (since, longest) = (Instant::now(), longest.max(waited));
            if since >= until {
                return Ok(longest);
            }
        }
    }
}

/// The nodes that belong to some set of at least `quorum` in which every direction `works`.
fn in_quorums(nodes: usize, quorum: usize, works: impl Fn(usize, usize) -> bool) -> Vec<usize> {
    let members = |set: u32| (0..nodes).filter(move |at| set & (1 << at) != 0);
    let large = (0..1_u32 << nodes).filter(|set| set.count_ones() as usize >= quorum);
    let connected = large.filter(|set| members(*set).all(|from| members(*set).all(|to| works(from, to))));
    members(connected.fold(0, |all, set| all | set)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_members_of_connected_quorums_must_be_served() {
        let one_peer = |from: usize, to: usize| from.min(to) != 0 || from.max(to) <= 1;
        assert_eq!(in_quorums(5, 3, one_peer), [1, 2, 3, 4]);
        assert_eq!(in_quorums(3, 2, one_peer), [0, 1, 2], "both ends of a bridge");
        assert_eq!(in_quorums(3, 2, |from, to| from != 1 || to == 1), [0, 2], "a node that only receives");
        let halves = |from, to| (from < 2) == (to < 2);
        assert_eq!(in_quorums(5, 3, halves), [2, 3, 4]);
        assert!(in_quorums(5, 4, halves).is_empty());
    }
}
