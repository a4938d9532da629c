//! No server loses its vote unless an operator asked for that. Servers count by name, since one that joins again under
//! a new id takes over the vote of its old id.

use std::collections::{BTreeMap, BTreeSet};

use quorate_engine::node::Inspection;

use super::{Holds, Violation};

type Names = BTreeSet<String>;

/// The newest applied membership of each group.
#[derive(Debug, Default)]
pub struct Voters {
    /// Log index and voters by partition; 0 is the root group.
    newest: BTreeMap<u16, (u64, Names)>,
    dismissed: Names,
    read_replicas: Names,
}

/// The log index and the voters of a node's membership, if the node has applied it.
pub fn applied(seen: &Inspection) -> Option<(u64, Names)> {
    let index = seen.membership.map(|id| id.index).filter(|index| *index < seen.next_log_index)?;
    let voters = seen.members.iter().filter(|(_, _, votes)| *votes);
    Some((index, voters.map(|(_, member, _)| member.name.clone()).collect()))
}

impl Voters {
    /// Records a request to remove `name`.
    pub fn dismiss(&mut self, name: &str) {
        self.dismissed.insert(name.to_owned());
    }

    /// Records that `name` is a read replica, which must never vote.
    pub fn bar(&mut self, name: &str) {
        self.read_replicas.insert(name.to_owned());
    }

    /// Checks a membership of `group`. A partition may move, as long as it keeps its number of `replicas`.
    pub fn saw(&mut self, group: u16, replicas: Option<usize>, (index, voters): (u64, Names)) -> Holds {
        if let Some(name) = voters.intersection(&self.read_replicas).next() {
            return Err(Violation::new("voters", format!("the read replica {name} votes in group {group} at {index}")));
        }
        if self.newest.get(&group).is_some_and(|(newest, _)| *newest >= index) {
            return Ok(());
        }
        let Some((_, before)) = self.newest.insert(group, (index, voters.clone())) else { return Ok(()) };
        let kept = &before - &self.dismissed;
        if kept.is_subset(&voters) || replicas.is_some_and(|replicas| voters.len() >= replicas.min(kept.len())) {
            return Ok(());
        }
        let what = format!("the voters of group {group} shrank from {before:?} to {voters:?} at {index}, unasked");
        Err(Violation::new("voters", what))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: u64, names: &str) -> (u64, Names) {
        (index, names.chars().map(String::from).collect())
    }

    #[test]
    fn a_read_replica_never_votes() {
        let mut voters = Voters::default();
        voters.bar("d");
        assert!(voters.saw(0, None, at(1, "abc")).is_ok() && voters.saw(0, None, at(2, "abcd")).is_err());
    }

    #[test]
    fn only_a_dismissed_server_loses_its_vote() {
        let mut voters = Voters::default();
        voters.dismiss("d");
        for membership in [at(5, "abcd"), at(1, "a"), at(6, "abc")] {
            assert_eq!(voters.saw(0, None, membership), Ok(()));
        }
        assert!(voters.saw(0, None, at(7, "abe")).is_err());
    }

    #[test]
    fn a_partition_may_move_but_not_shrink() {
        let mut voters = Voters::default();
        for membership in [at(1, "ab"), at(2, "abcd"), at(3, "cd")] {
            assert_eq!(voters.saw(1, Some(2), membership), Ok(()));
        }
        assert!(voters.saw(1, Some(2), at(4, "c")).is_err());
    }
}
