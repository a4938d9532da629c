//! A watch that wants progress sees all changes of a command together: `progress` never comes between two of them.
//! Every watch sees the same changes.

use std::collections::BTreeMap;

use quorate_engine::kv::op::Event;

use super::{Holds, Violation};
use crate::command::hash;

const NAME: &str = "atomic_watch";

/// What one watch has shown.
#[derive(Debug, Default)]
pub struct Seen {
    /// All changes up to this revision are complete.
    complete: u64,
    /// The revision whose changes are coming, and a hash of those that have come.
    coming: Option<(u64, u64)>,
}

/// The changes of each revision, as the first watch showed them.
#[derive(Debug, Default)]
pub struct AtomicWatch {
    revisions: BTreeMap<u64, (u64, usize)>,
}

impl AtomicWatch {
    /// Checks an event that a watch of all keys on `node` has shown after those that it has `seen`.
    pub fn saw(&mut self, node: usize, seen: &mut Seen, event: &Event) -> Holds {
        match event {
            Event::Put { revision, .. } | Event::Delete { revision, .. } => {
                if *revision <= seen.complete {
                    let what =
                        format!("node {node} shows a change of {revision} after progress up to {}", seen.complete);
                    return Err(Violation::new(NAME, what));
                }
                let before = match seen.coming {
                    Some((coming, hash)) if coming == *revision => hash,
                    _ => {
                        self.complete(node, seen)?;
                        0
                    }
                };
                seen.coming = Some((*revision, before.rotate_left(1) ^ hash(&event.encode())));
                Ok(())
            }
            Event::Progress { revision } => {
                seen.complete = *revision;
                self.complete(node, seen)
            }
            // What is missing is lost to this watch, and it knows that.
            Event::Compacted { oldest } => {
                *seen = Seen { complete: oldest.saturating_sub(1), coming: None };
                Ok(())
            }
        }
    }

    /// Compares the changes that have come with what other watches saw.
    fn complete(&mut self, node: usize, seen: &mut Seen) -> Holds {
        let Some((revision, hash)) = seen.coming.take() else { return Ok(()) };
        let (first, other) = *self.revisions.entry(revision).or_insert((hash, node));
        if first != hash {
            let what = format!("nodes {node} and {other} show different changes of revision {revision}");
            return Err(Violation::new(NAME, what));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_inside_a_command_and_missing_changes_are_found() {
        let put = |revision, key: &'static str| Event::Put { revision, key: key.into(), create: 1, value: "v".into() };
        let mut atomic_watch = AtomicWatch::default();
        let mut show = |node, events: &[Event]| {
            let mut seen = Seen::default();
            events.iter().try_for_each(|event| atomic_watch.saw(node, &mut seen, event))
        };
        let progress = Event::Progress { revision: 3 };
        assert_eq!(show(0, &[put(2, "a"), put(2, "b"), put(3, "a"), progress.clone()]), Ok(()));
        assert_eq!(show(1, &[put(3, "a"), progress.clone(), put(4, "a")]), Ok(()));
        assert!(show(1, &[put(2, "a"), put(3, "a")]).is_err(), "a change is missing");
        assert!(show(1, &[put(3, "a"), progress, put(3, "b")]).is_err(), "progress in between");
        assert_eq!(show(1, &[put(2, "a"), Event::Compacted { oldest: 3 }, put(3, "a")]), Ok(()));
    }
}
