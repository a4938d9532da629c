//! The permanent faults of servers outside the healthy majority.

use std::io;

use crate::chance::Slow;
use crate::driver::Run;
use crate::network::Bandwidth;
use crate::plan::{Kind, Shape, Who};

/// Longer than any run, in ms.
pub(super) const FOREVER_MS: u64 = 1 << 40;

/// A permanent fault of one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastingFault {
    /// It loses power.
    Crashed,
    /// Its process is paused, with its connections open.
    Paused,
    /// All of its links are cut.
    Isolated,
    /// It sends, but receives nothing.
    Deaf,
    /// It receives, but what it sends is lost.
    Mute,
    /// It reaches only one healthy server.
    ReachesOne,
    /// Its link to one healthy server is cut, so the others are a bridge between the two.
    Bridged,
    /// One direction of its link to one healthy server is cut.
    OneWay,
    /// All of its links carry only 2 to 50 kB/s.
    SlowLinks,
    /// Its log writes never return.
    StalledLog,
    /// Neither its log writes nor those of its store return.
    StalledDisk,
    /// Each log write and each sync takes up to between one and six election timeouts.
    SlowDisk,
    /// Its disk is full, for the log and for the store.
    FullDisk,
    /// Its state machine applies nothing.
    StuckMachine,
    /// Its state machine returns errors.
    FailingMachine,
}

impl LastingFault {
    /// Whether relays can make up for it, so that the server is as good a leader as any.
    pub(super) fn is_bypassed(self) -> bool {
        matches!(self, LastingFault::Bridged | LastingFault::OneWay | LastingFault::ReachesOne)
    }

    /// All of them, with their names in the summary.
    pub const ALL: [(LastingFault, &'static str); 15] = [
        (LastingFault::Crashed, "lasting: crashed"),
        (LastingFault::Paused, "lasting: paused"),
        (LastingFault::Isolated, "lasting: isolated"),
        (LastingFault::Deaf, "lasting: deaf"),
        (LastingFault::Mute, "lasting: mute"),
        (LastingFault::ReachesOne, "lasting: reaches one server"),
        (LastingFault::Bridged, "lasting: bridged"),
        (LastingFault::OneWay, "lasting: one-way link"),
        (LastingFault::SlowLinks, "lasting: slow links"),
        (LastingFault::StalledLog, "lasting: stalled log"),
        (LastingFault::StalledDisk, "lasting: stalled disk"),
        (LastingFault::SlowDisk, "lasting: slow disk"),
        (LastingFault::FullDisk, "lasting: full disk"),
        (LastingFault::StuckMachine, "lasting: state machine stuck"),
        (LastingFault::FailingMachine, "lasting: state machine fails"),
    ];
}

impl Run<'_> {
    /// Gives `host` a permanent fault. Those of a single link concern the healthy server `peer`.
    pub(super) fn afflict(&mut self, host: usize, fault: LastingFault, peer: usize) -> io::Result<()> {
        self.shared.lock().note(format_args!("n{host}"), format_args!("is {fault:?} from now on, peer n{peer}"));
        for (_, name) in LastingFault::ALL.into_iter().filter(|(one, _)| *one == fault) {
            self.count(name);
        }
        let who = Who::Exactly(host);
        let ms = FOREVER_MS;
        let others = (0..self.hosts.len()).filter(move |other| *other != host);
        let both_ways = move |other: usize| [(host, other), (other, host)];
        let slow = |slow| Kind::SlowDisk { who, slow, ms };
        let kind = match fault {
            LastingFault::Crashed => Kind::Crash { who, power: true, down_ms: ms },
            LastingFault::Paused => Kind::Pause { who, ms },
            LastingFault::Isolated => Kind::Part { shape: Shape::Alone(who), ms },
            LastingFault::Deaf => Kind::Part { shape: Shape::Deaf(who), ms },
            LastingFault::Mute => Kind::Part { shape: Shape::Mute(who), ms },
            LastingFault::StalledLog => slow(Slow { hung: true, ..Slow::default() }),
            LastingFault::StalledDisk => slow(Slow { hung: true, stuck: true, ..Slow::default() }),
            LastingFault::SlowDisk => {
                slow(Slow { log_ms: self.plan.election_ms * self.rng.range(1, 7), ..Slow::default() })
            }
            LastingFault::FullDisk => {
                // The store's files are not on the simulated disk.
                self.hosts[host].break_machine(true);
                Kind::Full { who, strict: self.rng.chance(50), ms }
            }
            LastingFault::StuckMachine => slow(Slow { stuck: true, ..Slow::default() }),
            LastingFault::FailingMachine => Kind::Broken { who, ms },
            LastingFault::ReachesOne => {
                self.block_for(others.filter(|other| *other != peer).flat_map(both_ways).collect(), ms);
                return Ok(());
            }
            LastingFault::Bridged => {
                self.block_for(both_ways(peer).to_vec(), ms);
                return Ok(());
            }
            LastingFault::OneWay => {
                let direction = both_ways(peer)[self.rng.below(2) as usize];
                self.block_for(vec![direction], ms);
                return Ok(());
            }
            LastingFault::SlowLinks => {
                let bandwidth = Bandwidth { bytes_per_second: self.rng.range(2_000, 50_001), queue_bytes: 64 << 10 };
                others.flat_map(both_ways).for_each(|(from, to)| self.network.limit(from, to, Some(bandwidth)));
                return Ok(());
            }
        };
        self.inflict(kind).map(drop)
    }

    /// Gives every link the plan's bandwidth again. Recovery ends the other faults.
    pub(super) fn restore_bandwidth(&self) {
        let endpoints = 0..self.hosts.len() + self.applications.len();
        for from in endpoints.clone() {
            endpoints.clone().for_each(|to| self.network.limit(from, to, self.plan.bandwidth));
        }
    }
}
