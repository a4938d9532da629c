//! The policy that chooses a successor from the voters' answers.

use std::cmp::Reverse;

use crate::node::leadership::state::health::Grade;

/// What a transfer requires.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    /// The lowest grade of a successor.
    pub least: Grade,
    /// If set, the other voters with at least this grade must form a quorum without the leader.
    pub quorum: Option<Grade>,
}

/// A voter that has answered.
#[derive(Clone, Copy, Debug)]
pub struct Voter {
    pub id: u64,
    pub grade: Grade,
    /// The last log index that it is known to have.
    pub matched: Option<u64>,
    /// If the leader heard of it only through another voter, it counts towards a quorum but is no candidate.
    pub direct: bool,
}

/// The state of one choice.
#[derive(Debug)]
pub struct Choice<'a> {
    pub demand: Demand,
    /// The only candidates, the most wanted first. If it is empty, every voter is one.
    pub among: &'a [u64],
    /// The leader's commit index.
    pub committed: Option<u64>,
    pub answered: Vec<Voter>,
}

impl Choice<'_> {
    /// The best candidate so far: by its grade, then by the order of `among`, then by the length of its log.
    pub fn best(&self) -> Option<Voter> {
        let place = |voter: &Voter| self.among.iter().position(|id| *id == voter.id);
        let candidates = self.answered.iter().filter(|voter| {
            voter.direct && voter.grade >= self.demand.least && (self.among.is_empty() || place(voter).is_some())
        });
        candidates.max_by_key(|voter| (voter.grade, Reverse(place(voter)), voter.matched)).copied()
    }

    /// Whether `id` counts towards the quorum that the demand asks for.
    pub fn supports(&self, id: u64) -> bool {
        self.answered.iter().any(|voter| voter.id == id && Some(voter.grade) >= self.demand.quorum)
    }

    /// Whether no other answer can give a better candidate than `voter`.
    pub fn is_ideal(&self, voter: Voter) -> bool {
        let is_most_wanted = self.among.first().is_none_or(|first| *first == voter.id);
        voter.grade == Grade::Fit && voter.matched >= self.committed && is_most_wanted
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn voter(id: u64, grade: Grade, matched: u64) -> Voter {
        Voter { id, grade, matched: Some(matched), direct: true }
    }

    fn choice<'a>(least: Grade, among: &'a [u64], answered: &[Voter]) -> Choice<'a> {
        Choice { demand: Demand { least, quorum: Some(least) }, among, committed: Some(10), answered: answered.into() }
    }

    #[test]
    fn the_grade_comes_first_then_the_preference_then_the_log() {
        let voters = [voter(1, Grade::OnProbation, 12), voter(2, Grade::Fit, 9), voter(3, Grade::Fit, 11)];
        for (among, best) in [(&[][..], 3), (&[1, 2, 3], 2), (&[1], 1)] {
            assert_eq!(choice(Grade::Impaired, among, &voters).best().unwrap().id, best, "{among:?}");
        }
        assert!(choice(Grade::Fit, &[1], &voters).best().is_none());
        assert!(choice(Grade::Impaired, &[4], &voters).best().is_none());
    }

    #[test]
    fn a_voter_out_of_reach_supports_a_successor_but_is_none() {
        let voters = [Voter { direct: false, ..voter(1, Grade::Fit, 12) }, voter(2, Grade::Doubtful, 12)];
        let choice = choice(Grade::OnProbation, &[], &voters);
        assert!(choice.best().is_none());
        assert_eq!([1, 2, 3].map(|id| choice.supports(id)), [true, false, false]);
    }

    #[test]
    fn only_the_most_wanted_fit_voter_with_all_committed_entries_ends_the_wait() {
        let any = choice(Grade::Impaired, &[], &[]);
        assert!(any.is_ideal(voter(1, Grade::Fit, 10)));
        assert!(!any.is_ideal(voter(1, Grade::Fit, 9)));
        assert!(!any.is_ideal(voter(1, Grade::OnProbation, 10)));
        assert!(!choice(Grade::Impaired, &[2, 1], &[]).is_ideal(voter(1, Grade::Fit, 10)));
    }
}
