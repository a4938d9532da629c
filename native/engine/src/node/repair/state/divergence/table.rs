//! The members' digests, and which members differ.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::{DIGESTS_KEPT, Digest};

/// If members differ and there is no majority yet, the others get this long to report before all that differ are named.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Where a member began to differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    /// The last index at which it agreed, 0 when none is known.
    pub from: u64,
    /// The first index at which it did not.
    pub to: u64,
    /// Whether a majority has a different state.
    pub certain: bool,
}

struct Seen {
    digest: Digest,
    at: Instant,
    /// Whether it may confirm a divergence.
    conclusive: bool,
}

/// What is known about the state at one index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// A majority has this hash.
    Right(u64),
    /// Members differ, and there is no majority.
    Unclear,
    /// Nothing yet.
    Open,
}

/// Members have differed without a majority, and no majority has agreed since. A state that was copied meanwhile may
/// only repeat one side, so it has no vote until all parties agree.
struct Dispute {
    /// The first index at which they differed.
    since: u64,
    /// The members that have reported such an index.
    parties: BTreeSet<u64>,
}

/// The last reported digests of every member.
#[derive(Default)]
pub struct Table {
    rows: BTreeMap<u64, Vec<Seen>>,
    /// How often each member has reported.
    spoke: BTreeMap<u64, u64>,
    /// The last index at which a member agreed.
    agreed: BTreeMap<u64, u64>,
    diverged: BTreeMap<u64, Range>,
    /// Those of `diverged` against which a majority has agreed. They stay while no majority reports.
    confirmed: BTreeSet<u64>,
    /// The index at which a member last got its state from another.
    copied_at: BTreeMap<u64, u64>,
    dispute: Option<Dispute>,
}

impl Table {
    /// Replaces the digests of `node` by these, which ascend by index. `inconclusive` has the indexes of those that
    /// cannot confirm a divergence.
    pub fn tell(&mut self, node: u64, digests: &[Digest], inconclusive: &[u64], now: Instant) {
        if digests.is_empty() {
            // The state that was wrong has been replaced.
            self.confirmed.remove(&node);
        }
        let former = self.rows.remove(&node).unwrap_or_default();
        let since = |digest: &Digest| former.iter().find(|seen| seen.digest == *digest).map_or(now, |seen| seen.at);
        let newest = &digests[digests.len().saturating_sub(DIGESTS_KEPT)..];
        let seen = |digest: &Digest| Seen {
            digest: *digest,
            at: since(digest),
            conclusive: !inconclusive.contains(&digest.index),
        };
        let row = newest.iter().map(seen).collect();
        self.rows.insert(node, row);
        *self.spoke.entry(node).or_default() += 1;
    }

    /// Notes that `node` got its state from another member at `index`.
    pub fn note_copy(&mut self, node: u64, index: u64) {
        let known = self.copied_at.entry(node).or_default();
        *known = index.max(*known);
    }

    /// How often `node` has reported.
    pub fn spoke(&self, node: u64) -> u64 {
        self.spoke.get(&node).copied().unwrap_or(0)
    }

    /// Which of `members` differ, and since which index. They stay listed until they agree with a majority of `voters`
    /// again.
    pub fn evaluate(&mut self, voters: &BTreeSet<u64>, members: &BTreeSet<u64>, now: Instant) -> BTreeMap<u64, Range> {
        self.rows.retain(|node, _| members.contains(node));
        self.spoke.retain(|node, _| members.contains(node));
        self.agreed.retain(|node, _| members.contains(node));
        self.diverged.retain(|node, _| members.contains(node));
        let indexes: BTreeSet<u64> = self.rows.values().flatten().map(|seen| seen.digest.index).collect();
        self.copied_at.retain(|node, _| members.contains(node));
        let mut verdicts = BTreeMap::new();
        for index in indexes {
            let verdict = self.verdict(index, voters, now);
            self.follow_dispute(index, verdict);
            verdicts.insert(index, verdict);
        }
        let evaluated: Vec<_> = self.rows.iter().map(|(node, row)| (*node, evaluated(row, &verdicts))).collect();
        evaluated.iter().for_each(|(node, evaluated)| self.conclude(*node, evaluated));
        self.confirmed.retain(|node| self.diverged.contains_key(node));
        for (node, evaluated) in &evaluated {
            if let Some((index, Verdict::Right(right), false)) = evaluated.last()
                && self.confirms(*node, Digest { index: *index, hash: *right }, voters)
            {
                self.confirmed.insert(*node);
            }
        }
        self.diverged.clone()
    }

    /// The members whose divergence is confirmed, as of the last evaluation.
    pub fn confirmed(&self) -> &BTreeSet<u64> {
        &self.confirmed
    }

    /// Whether the digest of `node` is conclusive, and so are those of a majority that has `right`.
    fn confirms(&self, node: u64, right: Digest, voters: &BTreeSet<u64>) -> bool {
        let conclusive = |node: &u64| at(self.rows.get(node)?, right.index).filter(|seen| seen.conclusive);
        let witnesses = voters.iter().filter_map(conclusive).filter(|seen| seen.digest == right);
        conclusive(&node).is_some() && witnesses.count() > voters.len() / 2
    }

    /// The last index at which `node` agreed with a majority; 0 when none is known.
    pub fn agreed(&self, node: u64) -> u64 {
        self.agreed.get(&node).copied().unwrap_or(0)
    }

    /// The hash that `node` reported for `index`, if it is still kept.
    pub fn hash(&self, node: u64, index: u64) -> Option<u64> {
        at(self.rows.get(&node)?, index).map(|seen| seen.digest.hash)
    }

    fn differ(&self, index: u64) -> bool {
        let mut hashes = self.rows.values().filter_map(|row| at(row, index)).map(|seen| seen.digest.hash);
        let first = hashes.next();
        hashes.any(|hash| Some(hash) != first)
    }

    /// Called for each index in ascending order.
    fn follow_dispute(&mut self, index: u64, verdict: Verdict) {
        if matches!(verdict, Verdict::Right(_)) {
            self.dispute.take_if(|dispute| dispute.since <= index);
        } else if self.differ(index) {
            let dispute = self.dispute.get_or_insert(Dispute { since: index, parties: BTreeSet::new() });
            dispute.since = dispute.since.min(index);
            dispute.parties.extend(self.rows.iter().filter(|(_, row)| at(row, index).is_some()).map(|(node, _)| *node));
        }
    }

    fn verdict(&self, index: u64, voters: &BTreeSet<u64>, now: Instant) -> Verdict {
        let told: BTreeMap<u64, &Seen> =
            self.rows.iter().filter_map(|(node, row)| Some((*node, at(row, index)?))).collect();
        let differ = self.differ(index);
        let all = voters.iter().all(|voter| told.contains_key(voter));
        let is_unsettled = |dispute: &&Dispute| {
            differ || dispute.parties.iter().any(|party| self.rows.contains_key(party) && !told.contains_key(party))
        };
        let since = self.dispute.as_ref().filter(is_unsettled).map_or(u64::MAX, |dispute| dispute.since);
        let has_vote = |node: &u64| voters.contains(node) && self.copied_at.get(node).is_none_or(|at| *at < since);
        let votes = |hash| told.iter().filter(|(node, seen)| seen.digest.hash == hash && has_vote(node)).count();
        if let Some(right) = told.values().map(|seen| seen.digest.hash).find(|hash| votes(*hash) > voters.len() / 2) {
            return Verdict::Right(right);
        }
        let late = told.values().all(|seen| now.saturating_duration_since(seen.at) >= TIMEOUT);
        if differ && (all || late) { Verdict::Unclear } else { Verdict::Open }
    }

    /// `evaluated` has indexes, each with its verdict and whether the member agrees with that.
    fn conclude(&mut self, node: u64, evaluated: &[(u64, Verdict, bool)]) {
        let Some((last, verdict, agrees)) = evaluated.last() else { return };
        if *agrees {
            self.agreed.insert(node, *last);
            self.diverged.remove(&node);
            return;
        }
        let began = evaluated.iter().rposition(|(_, _, agrees)| *agrees).map_or(0, |last| last + 1);
        let to = evaluated[began].0;
        let agreed = began.checked_sub(1).map(|last| evaluated[last].0);
        let from = agreed.unwrap_or(Some(self.agreed(node)).filter(|agreed| *agreed < to).unwrap_or(0));
        let certain = matches!(verdict, Verdict::Right(_));
        let range = match self.diverged.get(&node) {
            // The digests that showed where it began are gone.
            Some(known) if known.to <= to && from < known.to => Range { certain, ..*known },
            _ => Range { from, to, certain },
        };
        self.diverged.insert(node, range);
    }
}

fn at(row: &[Seen], index: u64) -> Option<&Seen> {
    row.iter().find(|seen| seen.digest.index == index)
}

fn evaluated(row: &[Seen], verdicts: &BTreeMap<u64, Verdict>) -> Vec<(u64, Verdict, bool)> {
    let evaluate = |seen: &Seen| match verdicts.get(&seen.digest.index)? {
        Verdict::Open => None,
        verdict => Some((seen.digest.index, *verdict, *verdict == Verdict::Right(seen.digest.hash))),
    };
    row.iter().filter_map(evaluate).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Cluster {
        table: Table,
        members: BTreeSet<u64>,
        now: Instant,
    }

    impl Cluster {
        fn of(members: u64) -> Cluster {
            Cluster { table: Table::default(), members: (1..=members).collect(), now: Instant::now() }
        }

        fn tell(&mut self, node: u64, digests: &[(u64, u64)]) {
            let digests: Vec<Digest> =
                digests.iter().map(|(index, hash)| Digest { index: *index, hash: *hash }).collect();
            self.table.tell(node, &digests, &[], self.now);
        }

        fn diverged(&mut self) -> Vec<(u64, u64, u64, bool)> {
            let diverged = self.table.evaluate(&self.members, &self.members, self.now);
            diverged.into_iter().map(|(node, range)| (node, range.from, range.to, range.certain)).collect()
        }
    }

    #[test]
    fn who_differs_from_a_majority_is_named_with_where_it_began_until_it_agrees_again() {
        let mut cluster = Cluster::of(3);
        cluster.tell(1, &[(10, 1), (20, 2), (30, 3), (40, 4)]);
        cluster.tell(3, &[(10, 1), (30, 7), (40, 8)]);
        assert_eq!(cluster.diverged(), [], "one against one");
        cluster.tell(2, &[(10, 1), (20, 2), (30, 3), (40, 4)]);
        assert_eq!(cluster.diverged(), [(3, 10, 30, true)]);
        [1, 2].iter().for_each(|node| cluster.tell(*node, &[(50, 5), (60, 6)]));
        cluster.tell(3, &[(50, 9)]);
        assert_eq!(cluster.diverged(), [(3, 10, 30, true)], "where it began is remembered");
        cluster.tell(3, &[]);
        assert_eq!(cluster.diverged(), [(3, 10, 30, true)], "its state was replaced and is not known yet");
        cluster.tell(3, &[(60, 6)]);
        assert_eq!(cluster.diverged(), []);
        [1, 2].iter().for_each(|node| cluster.tell(*node, &[(70, 7), (80, 8)]));
        cluster.tell(3, &[(80, 9)]);
        assert_eq!(cluster.diverged(), [(3, 60, 80, true)]);
        cluster.members.remove(&3);
        assert_eq!(cluster.diverged(), []);
    }

    #[test]
    fn without_a_majority_all_that_differ_are_named_once_the_others_had_time_to_speak() {
        let mut two = Cluster::of(2);
        [1, 2].iter().for_each(|node| two.tell(*node, &[(10, 1), (20, *node)]));
        assert_eq!(two.diverged(), [(1, 10, 20, false), (2, 10, 20, false)]);
        let mut three = Cluster::of(3);
        [1, 2].iter().for_each(|node| three.tell(*node, &[(20, *node)]));
        assert_eq!(three.diverged(), []);
        three.now += TIMEOUT;
        [1, 2].iter().for_each(|node| three.tell(*node, &[(20, *node)]));
        assert_eq!(three.diverged(), [(1, 0, 20, false), (2, 0, 20, false)]);
        three.tell(3, &[(20, 1)]);
        assert_eq!(three.diverged(), [(2, 0, 20, true)]);
    }

    #[test]
    fn a_confirmed_divergence_lasts_until_the_member_agrees_with_a_majority() {
        let mut cluster = Cluster::of(3);
        [(1, 1), (2, 1), (3, 7)].into_iter().for_each(|(node, hash)| cluster.tell(node, &[(10, hash)]));
        cluster.diverged();
        assert!(cluster.table.confirmed().iter().eq(&[3]));
        // The second member is down, so no majority shows who is right.
        [(1, 2), (3, 8)].into_iter().for_each(|(node, hash)| cluster.tell(node, &[(20, hash)]));
        cluster.now += TIMEOUT;
        assert!(cluster.diverged().iter().all(|(.., certain)| !certain));
        assert!(cluster.table.confirmed().iter().eq(&[3]));
        [1, 3].into_iter().for_each(|node| cluster.tell(node, &[(30, 3)]));
        cluster.diverged();
        assert!(cluster.table.confirmed().is_empty());
    }

    #[test]
    fn a_state_that_was_copied_during_a_dispute_has_no_vote_until_the_parties_agree() {
        for (copied_at, is_independent) in [(5, true), (10, false)] {
            let mut cluster = Cluster::of(3);
            [1, 2].into_iter().for_each(|node| cluster.tell(node, &[(10, node)]));
            cluster.diverged();
            cluster.table.note_copy(3, copied_at);
            [1, 3].into_iter().for_each(|node| cluster.tell(node, &[(20, 1)]));
            cluster.diverged();
            cluster.tell(2, &[(20, 2)]);
            assert_eq!(cluster.diverged().iter().any(|(.., certain)| *certain), is_independent);
            assert_eq!(cluster.table.confirmed().contains(&2), is_independent);
            [2, 3].into_iter().for_each(|node| cluster.table.note_copy(node, 30));
            [1, 2, 3].into_iter().for_each(|node| cluster.tell(node, &[(30, 3)]));
            assert_eq!(cluster.diverged(), []);
        }
    }

    #[test]
    fn an_inconclusive_digest_on_either_side_confirms_nothing() {
        for doubtful in [1, 3] {
            let mut cluster = Cluster::of(3);
            for (node, hash) in [(1, 1), (2, 1), (3, 7)] {
                let inconclusive: &[u64] = if node == doubtful { &[10] } else { &[] };
                cluster.table.tell(node, &[Digest { index: 10, hash }], inconclusive, cluster.now);
            }
            assert_eq!(cluster.diverged(), [(3, 0, 10, true)]);
            assert!(cluster.table.confirmed().is_empty());
        }
    }

    #[test]
    fn a_minority_that_agrees_says_nothing_and_a_learner_has_no_vote() {
        let mut five = Cluster::of(5);
        [1, 2].iter().for_each(|node| five.tell(*node, &[(10, 1)]));
        five.now += TIMEOUT;
        assert_eq!(five.diverged(), []);
        let mut table = Table::default();
        let now = Instant::now();
        let tell = |table: &mut Table, node, hash| table.tell(node, &[Digest { index: 5, hash }], &[], now);
        [2, 3].iter().for_each(|node| tell(&mut table, *node, 8));
        tell(&mut table, 1, 7);
        let diverged = table.evaluate(&BTreeSet::from([1]), &BTreeSet::from([1, 2, 3]), now);
        assert!(diverged.keys().eq(&[2, 3]));
    }
}
