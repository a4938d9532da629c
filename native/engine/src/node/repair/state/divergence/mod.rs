//! Detects replicas whose states differ. Each node takes digests of its own state ([`own`]), exchanges them with the
//! others (`digest_exchange`), and compares those of the same index ([`table`]). Every node names the members that
//! differ from a majority.
//!
//! Digests are comparable if they are of the same index, whatever triggered them. So nodes that take digests at
//! different moments compare less often, but never wrongly.
//!
//! A migration changes the state but not the index, so digests must also be of the same effective machine version.
//! The same goes for the cluster version, on which the host's way of hashing depends. And a digest that needs the
//! application's code is comparable only between servers whose code has the same version.
//!
//! Replicas that applied different numbers of commands may never take a digest at the same index. So nodes also compare
//! *positions*: which index they had reached at a log entry. A position is a [`Digest`] whose `index` counts log
//! entries and whose `hash` is the user-visible index.

mod own;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use quorate_base::cluster_version::STRICT_MACHINES;
use quorate_raft::snapshot::OpenSnapshot;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::Instant;

use self::own::Own;
use self::table::Table;

pub use self::own::BatchClock;
pub use self::table::Range;

/// How many digests are kept of each member, newest first.
const DIGESTS_KEPT: usize = 16;

/// A digest of the state after the command `index`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    /// The index that users see.
    pub index: u64,
    /// 64 bits that depend on all of the state.
    pub hash: u64,
}

/// What members tell each other about their states.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The newest digests, by ascending index.
    pub digests: Vec<Digest>,
    /// The newest positions, ascending.
    pub positions: Vec<Digest>,
    /// The effective machine version of the digests.
    pub machine_version: u32,
    /// The indexes of the digests that depend on the application's code. Up to the baseline, they confirm nothing.
    pub code_dependent: Vec<u64>,
    /// The index at which it last got its state from another member; 0 if it never has.
    pub copied_at: u64,
    /// The cluster version of the digests; 0 up to the baseline.
    pub cluster_version: u16,
    /// The machine version of the server's code. Sent only above the baseline.
    pub code_version: u32,
}

/// What this node's own digests are like, which decides whose are comparable.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Basis {
    machine_version: u32,
    cluster_version: u16,
    code_version: u32,
    uses_code: bool,
}

impl Basis {
    fn of(report: &Report) -> Basis {
        let Report { machine_version, cluster_version, code_version, .. } = *report;
        Basis { machine_version, cluster_version, code_version, uses_code: !report.code_dependent.is_empty() }
    }

    fn has_versions_of(self, other: Basis) -> bool {
        (self.machine_version, self.cluster_version) == (other.machine_version, other.cluster_version)
    }

    fn is_strict(self) -> bool {
        self.cluster_version >= STRICT_MACHINES
    }

    /// Whether the code could give equal states different digests.
    fn may_hash_unlike(self, other: Basis) -> bool {
        self.is_strict() && self.code_version != other.code_version && (self.uses_code || other.uses_code)
    }
}

/// A member whose state is not what it should be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diverged {
    /// Its raft id.
    pub node: u64,
    /// Its name.
    pub server: String,
    /// The last index at which it agreed, 0 when none is known.
    pub from: u64,
    /// The first index at which it did not.
    pub to: u64,
    /// False when members differ and no majority shows which is right: then all of them are named.
    pub certain: bool,
}

/// A snapshot that this node has asked for.
pub struct Expected {
    /// Distinguishes it from openraft's snapshots.
    pub token: u64,
    /// Gets the snapshot.
    pub taken: oneshot::Sender<OpenSnapshot>,
}

/// What a node knows about its own state and the others'.
#[derive(Default)]
pub struct Divergence {
    /// The digests of this node's own state.
    pub own: Arc<Own>,
    /// All members' digests.
    pub table: Mutex<Table>,
    /// All members' positions.
    pub positions: Mutex<Table>,
    /// What everything in these two tables is comparable with.
    basis: Mutex<Basis>,
    /// That of each member's last report.
    bases: Mutex<BTreeMap<u64, Basis>>,
    /// The members that differ.
    pub diverged: Mutex<Vec<Diverged>>,
    /// While this node's own divergence is confirmed: an index at which its state was wrong.
    pub wrong_at: Mutex<Option<u64>>,
    /// What the data directory has of that. Locked while it is written.
    pub saved_wrong_at: tokio::sync::Mutex<Option<u64>>,
    /// What the data directory has of [`Report::copied_at`].
    pub saved_copied_at: AtomicU64,
    /// Held while this node's state is being replaced.
    pub rebuilding: tokio::sync::Mutex<()>,
    /// The snapshot that is to replace it.
    pub expected: Mutex<Option<Expected>>,
}

impl Divergence {
    /// The members that differ, ordered by raft id.
    pub fn diverged(&self) -> Vec<Diverged> {
        self.diverged.lock().clone()
    }

    /// Enters this node's own digests under its id `me`, and returns [`Own::report`]. It first discards the digests and
    /// verdicts that are no longer comparable. Only for the core thread, like [`Divergence::enter`].
    pub fn enter_own(&self, me: u64, code_version: u32) -> (Report, u64) {
        let (report, revision) = self.own.report();
        let report = Report { code_version, ..report };
        let basis = Basis::of(&report);
        let former = std::mem::replace(&mut *self.basis.lock(), basis);
        if !former.has_versions_of(basis) {
            *self.table.lock() = Table::default();
            *self.positions.lock() = Table::default();
            self.bases.lock().clear();
        }
        self.enter(me, &report);
        for (node, _) in self.bases.lock().extract_if(.., |_, theirs| basis.may_hash_unlike(*theirs)) {
            self.table.lock().tell(node, &[], &[], Instant::now());
        }
        (report, revision)
    }

    /// Replaces the digests of `node`. Those that are not comparable count as none.
    pub fn enter(&self, node: u64, report: &Report) {
        let own = *self.basis.lock();
        let none = Report::default();
        let report = if own.has_versions_of(Basis::of(report)) { report } else { &none };
        let theirs = Basis::of(report);
        let digests = if own.may_hash_unlike(theirs) { &none.digests } else { &report.digests };
        let inconclusive = if own.is_strict() { &none.code_dependent } else { &report.code_dependent };
        self.bases.lock().insert(node, theirs);
        self.table.lock().tell(node, digests, inconclusive, Instant::now());
        self.table.lock().note_copy(node, report.copied_at);
        self.positions.lock().tell(node, &report.positions, &[], Instant::now());
    }

    /// As [`Divergence::enter`], for the answer to a request that was sent when `node` had reported `before` times. If
    /// it has reported since, the answer is ignored: it may be older, and `node` reports newer digests by itself.
    pub fn enter_answer(&self, node: u64, before: u64, report: &Report) {
        if self.table.lock().spoke(node) == before {
            self.enter(node, report);
        }
    }

    /// Whether the digests of an application's state machine may take a server out of service. A reducer's may not
    /// before its first version, since records count by class until then.
    pub fn can_confirm(&self, is_reducer: bool) -> bool {
        let basis = self.basis.lock();
        basis.machine_version > 0 || basis.is_strict() && !is_reducer
    }

    /// Updates and returns [`Divergence::wrong_at`] for this node, `me`, after an evaluation. A confirmed divergence
    /// lasts until the node agrees with a majority again. None counts if a majority of `voters` has one, as it may
    /// after others were removed.
    pub fn judge_own(&self, me: u64, voters: &BTreeSet<u64>) -> Option<u64> {
        let mut confirmed = self.table.lock().confirmed().clone();
        confirmed.extend(self.positions.lock().confirmed());
        let found = self.diverged().iter().find(|one| one.node == me).map(|one| one.to);
        let agreed = self.agreed(me);
        let mut wrong_at = self.wrong_at.lock();
        *wrong_at = if confirmed.intersection(voters).count() > voters.len() / 2 {
            None
        } else if confirmed.contains(&me) {
            wrong_at.or(found)
        } else {
            // The tables know nothing of a verdict from before a restart.
            wrong_at.filter(|index| agreed < *index)
        };
        *wrong_at
    }

    /// The last index at which the state of `node` is known to match the majority's; 0 for none.
    pub fn agreed(&self, node: u64) -> u64 {
        self.table.lock().agreed(node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(machine_version: u32, index: u64, hash: u64) -> Report {
        Report { digests: vec![Digest { index, hash }], machine_version, ..Report::default() }
    }

    /// Whether the first of `voters` is confirmed to be wrong.
    fn is_wrong(divergence: &Divergence, voters: &[u64]) -> bool {
        let voters = BTreeSet::from_iter(voters.iter().copied());
        let found = divergence.table.lock().evaluate(&voters, &voters, Instant::now());
        let name = |(node, Range { from, to, certain })| Diverged { node, server: String::new(), from, to, certain };
        *divergence.diverged.lock() = found.into_iter().map(name).collect();
        divergence.judge_own(1, &voters).is_some()
    }

    #[test]
    fn an_answer_that_is_late_takes_nothing_back() {
        let divergence = Divergence::default();
        divergence.enter(1, &report(0, 20, 2));
        divergence.enter_answer(1, 0, &report(0, 10, 1));
        assert_eq!(divergence.table.lock().hash(1, 20), Some(2));
        divergence.enter_answer(1, 1, &report(0, 20, 3));
        assert_eq!(divergence.table.lock().hash(1, 20), Some(3));
    }

    #[test]
    fn digests_of_another_machine_version_are_not_compared_and_a_raise_discards_all_verdicts() {
        let divergence = Divergence::default();
        divergence.enter(1, &report(0, 10, 7));
        [2, 3].into_iter().for_each(|node| divergence.enter(node, &report(1, 10, 8)));
        assert!(!is_wrong(&divergence, &[1, 2, 3]));
        [2, 3].into_iter().for_each(|node| divergence.enter(node, &report(0, 10, 8)));
        assert!(is_wrong(&divergence, &[1, 2, 3]));
        divergence.own.forget_for(1);
        divergence.enter_own(2, 1);
        assert!(divergence.table.lock().confirmed().is_empty() && divergence.table.lock().hash(1, 10).is_none());
    }

    #[test]
    fn digests_that_need_the_code_confirm_a_divergence_only_from_version_5_and_within_one_version_of_the_code() {
        for (cluster_version, their_code, is_confirmed) in [(4, 1, false), (5, 1, true), (5, 2, false)] {
            let divergence = Divergence::default();
            divergence.own.follow_cluster_version(cluster_version);
            let (before, _) = divergence.enter_own(1, 1);
            let theirs = Report { digests: report(0, 10, 8).digests, code_version: their_code, ..before };
            [2, 3].into_iter().for_each(|node| divergence.enter(node, &theirs));
            divergence.own.mark_code_dependent(10);
            divergence.own.begin(10, true).into_iter().for_each(|done| done(7, std::time::Duration::ZERO));
            divergence.enter_own(1, 1);
            assert_eq!(is_wrong(&divergence, &[1, 2, 3]), is_confirmed);
            assert_eq!(divergence.diverged().is_empty(), their_code == 2, "a deploy raises no alarm");
        }
    }

    #[test]
    fn digests_from_before_cluster_version_5_meet_none_from_after_it() {
        let divergence = Divergence::default();
        let late = divergence.own.begin(10, true);
        divergence.own.follow_cluster_version(5);
        late.into_iter().for_each(|done| done(7, std::time::Duration::ZERO));
        assert!(divergence.enter_own(1, 0).0.digests.is_empty());
        divergence.enter(2, &report(0, 10, 8));
        assert_eq!(divergence.table.lock().hash(2, 10), None);
    }

    #[test]
    fn a_majority_is_never_confirmed_to_be_wrong() {
        let divergence = Divergence::default();
        (1..=5).for_each(|node| divergence.enter(node, &report(0, 10, node.min(3))));
        assert!(is_wrong(&divergence, &[1, 2, 3, 4, 5]));
        assert!(!is_wrong(&divergence, &[1, 2, 3]));
    }
}
