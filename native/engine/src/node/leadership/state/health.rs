//! Whether this replica's disk and state machine let it do a leader's job, and what other members say about theirs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::node::peers::messages::Congestion;

/// How well a replica could lead. Sent to other servers, so the order is fixed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fitness {
    /// Nothing is known against it.
    #[default]
    Fit,
    /// It works, but was slow or failing a moment ago: it would be no better than a stalled leader.
    Doubtful,
    /// Its log or its native state machine is stalled, or keeps failing.
    Unfit,
}

/// How good a leader a replica would be, from worst to best. Sent to other servers, so the order is fixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Grade {
    /// See [`Fitness::Unfit`].
    Unfit,
    /// It can store the log, but its state machine has failed, is stuck, has diverged or is out of service.
    Impaired,
    /// See [`Fitness::Doubtful`].
    Doubtful,
    /// It works, but was slow as the leader and has not been shown to be fast since.
    OnProbation,
    /// Nothing is known against it.
    Fit,
}

impl From<Grade> for Fitness {
    fn from(grade: Grade) -> Fitness {
        match grade {
            Grade::Unfit => Fitness::Unfit,
            Grade::Impaired | Grade::Doubtful => Fitness::Doubtful,
            Grade::OnProbation | Grade::Fit => Fitness::Fit,
        }
    }
}

impl From<Fitness> for Grade {
    fn from(fitness: Fitness) -> Grade {
        match fitness {
            Fitness::Unfit => Grade::Unfit,
            Fitness::Doubtful => Grade::Doubtful,
            Fitness::Fit => Grade::Fit,
        }
    }
}

/// What slows a leader down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bottleneck {
    /// Its log or its store.
    Disk,
    /// Its links to a quorum.
    Network,
    /// Its link to the member with this id.
    Link(u64),
}

/// When and why a replica gave up its leadership for being slow.
#[derive(Clone, Copy, Debug)]
pub struct Probation {
    pub since: Instant,
    pub cause: Bottleneck,
}

/// A transfer of this replica's leadership.
#[derive(Clone, Copy, Debug)]
pub struct Transfer {
    pub term: u64,
    /// The Raft id of the voter that is to take over.
    pub successor: u64,
}

/// See the module.
#[derive(Default)]
pub struct Health {
    own: Mutex<Fitness>,
    replaceable: AtomicBool,
    /// The term whose leader has not answered this replica, and until when that counts.
    complaint: Mutex<Option<(u64, Instant)>>,
    /// The leader whose appends this replica ignores, and until when.
    ignored: Mutex<Option<(u64, Instant)>>,
    /// Recent delays, longest and oldest first, and until when each counts.
    delays: Mutex<VecDeque<(Duration, Instant)>>,
    /// The members that have reported themselves unfit, and until when that counts.
    unfit: Mutex<BTreeMap<u64, Instant>>,
    /// The last report of a congested link to this server, and until when it counts.
    congestion: Mutex<Option<(Congestion, Instant)>>,
    /// Until when a failed trial of this server's links counts.
    slow_links: Mutex<Option<Instant>>,
    overdue_index: Mutex<Option<u64>>,
    probation: Mutex<Option<Probation>>,
    /// The last transfer that this replica has begun.
    transfer: Mutex<Option<Transfer>>,
    transfer_begun: Notify,
}

impl Health {
    /// This replica's fitness.
    pub fn fitness(&self) -> Fitness {
        *self.own.lock()
    }

    /// Whether this replica is [`Fitness::Unfit`].
    pub fn is_unfit(&self) -> bool {
        self.fitness() == Fitness::Unfit
    }

    /// Sets this replica's fitness.
    pub fn set(&self, fitness: Fitness) {
        *self.own.lock() = fitness;
    }

    /// Notes how long this replica has waited for its disk or its processor, which counts for `ttl`.
    pub fn note_delay(&self, delay: Duration, ttl: Duration) {
        let mut delays = self.delays.lock();
        let now = Instant::now();
        delays.retain(|(earlier, until)| *earlier > delay && *until > now);
        delays.push_back((delay, now + ttl));
    }

    /// The longest delay that still counts.
    pub fn recent_delay(&self) -> Duration {
        self.delays.lock().front().map_or(Duration::ZERO, |(delay, _)| *delay)
    }

    /// Notes that the leader of `term` has not answered, which counts for `ttl`.
    pub fn complain(&self, term: u64, ttl: Duration) {
        *self.complaint.lock() = Some((term, Instant::now() + ttl));
    }

    /// Whether the leader of `term` has not answered lately.
    pub fn complains(&self, term: u64) -> bool {
        self.complaint.lock().is_some_and(|(about, until)| about == term && Instant::now() < until)
    }

    /// Ignores the appends of `leader` for `ttl`.
    pub fn ignore(&self, leader: u64, ttl: Duration) {
        *self.ignored.lock() = Some((leader, Instant::now() + ttl));
    }

    /// Whether the appends of `node` are to be ignored.
    pub fn ignores(&self, node: u64) -> bool {
        self.ignored.lock().is_some_and(|(leader, until)| leader == node && Instant::now() < until)
    }

    /// Notes a `report` about this server, which counts for `ttl`.
    pub fn note_congestion(&self, report: Congestion, ttl: Duration) {
        *self.congestion.lock() = Some((report, Instant::now() + ttl));
    }

    /// Removes the last report, and returns it if it still counts.
    pub fn take_congestion(&self) -> Option<Congestion> {
        self.congestion.lock().take().filter(|(_, until)| Instant::now() < *until).map(|(report, _)| report)
    }

    /// Notes whether this server's links to a quorum have `passed` a trial. A failure counts for `ttl`.
    pub fn note_link_trial(&self, passed: bool, ttl: Duration) {
        *self.slow_links.lock() = (!passed).then(|| Instant::now() + ttl);
    }

    /// Whether this server's links have failed their last trial, lately.
    pub fn has_slow_links(&self) -> bool {
        self.slow_links.lock().is_some_and(|until| Instant::now() < until)
    }

    /// This replica's probation, while it lasts.
    pub fn probation(&self) -> Option<Probation> {
        *self.probation.lock()
    }

    /// Begins or ends it.
    pub fn set_probation(&self, probation: Option<Probation>) {
        *self.probation.lock() = probation;
    }

    /// Notes a `transfer`. False if its term already has one.
    pub fn begin_transfer(&self, transfer: Transfer) -> bool {
        let mut last = self.transfer.lock();
        let is_first = last.is_none_or(|last| last.term != transfer.term);
        if is_first {
            *last = Some(transfer);
            self.transfer_begun.notify_one();
        }
        is_first
    }

    /// Waits for a transfer that no earlier call has returned.
    pub async fn next_transfer(&self) -> Transfer {
        loop {
            self.transfer_begun.notified().await;
            if let Some(transfer) = *self.transfer.lock() {
                return transfer;
            }
        }
    }

    /// On a leader: a log index that every working voter has had ample time to receive.
    pub fn overdue_index(&self) -> Option<u64> {
        *self.overdue_index.lock()
    }

    /// Sets that index.
    pub fn set_overdue_index(&self, index: Option<u64>) {
        *self.overdue_index.lock() = index;
    }

    /// Notes whether a quorum of the other voters is fit while this replica is not.
    pub fn set_replaceable(&self, replaceable: bool) {
        self.replaceable.store(replaceable, Ordering::Relaxed);
    }

    /// Fails with `Unavailable` if clients are better served elsewhere.
    pub fn check_serving(&self) -> Result<(), Failure> {
        if self.is_unfit() && self.replaceable.load(Ordering::Relaxed) {
            return Err(Failure::new(
                Code::Unavailable,
                "The server's disk is stalled or failing. Use another server.",
            ));
        }
        Ok(())
    }

    /// Notes that `member` has reported itself unfit, which counts for `ttl`.
    pub fn note_unfit(&self, member: u64, ttl: Duration) {
        let mut unfit = self.unfit.lock();
        let now = Instant::now();
        unfit.retain(|_, until| *until > now);
        unfit.insert(member, now + ttl);
    }

    /// The other members that have reported themselves unfit lately.
    pub fn unfit_members(&self) -> BTreeSet<u64> {
        let now = Instant::now();
        self.unfit.lock().iter().filter(|(_, until)| **until > now).map(|(member, _)| *member).collect()
    }
}
