//! A remote client's watch gets every change once, in order and in whole transactions, unless it is told of a gap. It
//! gets a change before the client's callers see it.

use super::client_history::Effect;
use super::{Holds, Violation};

/// An event of a watch, or a response that its client got.
#[allow(missing_docs)] // the variants document their fields
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seen {
    /// The first change of a transaction: the counter.
    Count { revision: u64, count: u64 },
    /// Its second change: the key of the write `id`.
    Mark { revision: u64, id: u64 },
    /// All changes up to this revision were delivered.
    Progress(u64),
    /// Changes before this revision are lost.
    Compacted(u64),
    /// A caller saw this revision.
    Response(u64),
}

/// The record of one watch.
#[derive(Debug)]
pub struct Watch {
    /// The place of its start in the order of events.
    pub id: u64,
    /// Its first revision; 0 for "from now".
    pub from: u64,
    /// What it saw, in order.
    pub seen: Vec<Seen>,
}

impl Watch {
    /// Checks the record against all `effects`, which are sorted by revision.
    pub fn check(&self, effects: &[Effect]) -> Holds {
        let place = |revision| effects.partition_point(|effect| effect.revision < revision);
        let mut next = place(self.start(effects));
        let mut seen = self.seen.iter().copied();
        while let Some(event) = seen.next() {
            let due = effects.get(next);
            let holds = match event {
                Seen::Count { revision, count } => {
                    next += 1;
                    let mark =
                        due.filter(|due| due.revision == revision).map(|due| Seen::Mark { revision, id: due.id });
                    count == next as u64 && mark.is_some() && seen.next() == mark
                }
                Seen::Mark { .. } => false,
                Seen::Progress(revision) | Seen::Response(revision) => due.is_none_or(|due| due.revision > revision),
                Seen::Compacted(oldest) => {
                    next = next.max(place(oldest));
                    true
                }
            };
            if !holds {
                let what = format!("watch {} got {event:?} when both changes of {due:?} were due", self.id);
                return Err(Violation::new("client_watch", what));
            }
        }
        Ok(())
    }

    /// A watch "from now" may begin in the past, but not after a write that was submitted later.
    fn start(&self, effects: &[Effect]) -> u64 {
        if self.from > 0 {
            return self.from;
        }
        let later = effects.iter().find(|effect| effect.id > self.id).map_or(u64::MAX, |effect| effect.revision);
        let revision = |seen: &Seen| if let Seen::Count { revision, .. } = seen { Some(*revision) } else { None };
        self.seen.iter().find_map(revision).map_or(later, |first| first.min(later))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_repeats_split_transactions_and_late_events_are_found() {
        let effects = [1, 2, 3].map(|n| Effect { id: 10 * n, revision: n, times: 1 });
        let holds = |from, seen: &[&[Seen]]| Watch { id: 15, from, seen: seen.concat() }.check(&effects).is_ok();
        let [a, b, c] =
            &[1, 2, 3].map(|n| [Seen::Count { revision: n, count: n }, Seen::Mark { revision: n, id: 10 * n }]);
        assert!(holds(1, &[a, &[Seen::Progress(1), Seen::Response(1), Seen::Compacted(3)], c]));
        assert!(holds(0, &[a, b]) && holds(0, &[b]) && !holds(0, &[c]));
        assert!(!holds(1, &[a, c]) && !holds(1, &[a, a]) && !holds(1, &[&[Seen::Compacted(2)], c]));
        assert!(!holds(1, &[&[a[0], Seen::Progress(0), a[1]]]));
        assert!(!holds(1, &[&[Seen::Response(1)], a]));
    }
}
