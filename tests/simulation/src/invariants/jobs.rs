//! A job of a work queue is handed to one process at a time, ended by that one, once, and never lost.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_engine::kv::SessionId;
use quorate_engine::kv::op::Event;

use super::{Holds, Stored, Violation, What};
use crate::store::work::{HELD, READY};

const NAME: &str = "jobs";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Ready,
    Held(SessionId),
    Done,
}

/// The jobs of a run, by their places.
#[derive(Debug, Default)]
pub struct Jobs {
    all: BTreeMap<Bytes, State>,
    acknowledged: BTreeSet<Bytes>,
    /// How many were done.
    pub done: u64,
}

impl Jobs {
    /// Checks a command.
    pub fn stored(&mut self, stored: &Stored) -> Holds {
        let written = matches!(stored.what, What::Written { .. });
        // What is left of each job after the command: whether it waits, and whether somebody has it.
        let mut now: BTreeMap<Bytes, (bool, bool)> = BTreeMap::new();
        for change in stored.changes {
            let (key, there) = match change {
                Event::Put { key, .. } => (key, true),
                Event::Delete { key, .. } => (key, false),
                Event::Compacted { .. } | Event::Progress { .. } => continue,
            };
            let (place, held) = match (key.strip_prefix(READY.as_bytes()), key.strip_prefix(HELD.as_bytes())) {
                (Some(place), _) => (place, false),
                (_, Some(place)) => (place, true),
                _ => continue,
            };
            let place = Bytes::copy_from_slice(place);
            let state = self.all.get(&place);
            let before = (state == Some(&State::Ready), matches!(state, Some(State::Held(_))));
            let (waits, has) = now.entry(place).or_insert(before);
            *(if held { has } else { waits }) = there;
        }
        for (place, (waits, has)) in now {
            let state = match (waits, has) {
                (true, false) => State::Ready,
                (false, true) => State::Held(stored.by),
                (false, false) => State::Done,
                (true, true) => return Err(wrong(stored, "waits although a process has it")),
            };
            match (self.all.insert(place, state), state) {
                (Some(State::Done), _) => return Err(wrong(stored, "came back after it was done")),
                (Some(State::Held(_)), State::Held(_)) => return Err(wrong(stored, "was handed to two")),
                (Some(State::Ready), State::Done) => return Err(wrong(stored, "is gone without being taken")),
                (Some(State::Held(holder)), State::Done) if !written || holder != stored.by => {
                    return Err(wrong(stored, "was ended by a process that did not have it"));
                }
                (_, State::Done) => self.done += 1,
                _ => {}
            }
        }
        Ok(())
    }

    /// A client was told that it ended the job with this key.
    pub fn acknowledged(&mut self, held: &Bytes) -> Holds {
        match self.acknowledged.insert(held.clone()) {
            true => Ok(()),
            false => Err(Violation::new(NAME, format!("two clients were told that they ended {held:?}"))),
        }
    }
}

fn wrong(stored: &Stored, what: &str) -> Violation {
    Violation::new(NAME, format!("a job {what}, at {}", stored.index))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &'static str) -> Event {
        Event::Put { revision: 1, key: key.into(), create: 1, value: "".into() }
    }

    fn delete(key: &'static str) -> Event {
        Event::Delete { revision: 1, key: key.into() }
    }

    /// The verdict on commands of the nodes with these numbers.
    fn judged(commands: &[(u64, &[Event])]) -> Holds {
        let mut jobs = Jobs::default();
        commands.iter().try_for_each(|(node, changes)| {
            let what = What::Written { guards: Vec::new(), writes: Vec::new() };
            let by = SessionId { node: *node, incarnation: 1 };
            jobs.stored(&Stored { at: 0, index: 1, term: 1, stamp_ms: None, by, body: 0, what, changes })
        })
    }

    #[test]
    fn a_job_has_one_owner_at_a_time_and_one_end() {
        let taken = [delete("ready/1"), put("held/1")];
        let back = [delete("held/1"), put("ready/1")];
        let ready = [put("ready/1")];
        let done = [delete("held/1")];
        assert_eq!(judged(&[(1, &ready), (1, &taken), (3, &back), (2, &taken), (2, &done)]), Ok(()));
        assert!(judged(&[(1, &ready), (1, &[put("held/1")])]).is_err(), "it still waits");
        assert!(judged(&[(1, &ready), (1, &taken), (2, &done)]).is_err(), "another process ends it");
        assert!(judged(&[(1, &ready), (1, &taken), (1, &done), (1, &ready)]).is_err(), "it comes back");
        assert!(judged(&[(1, &ready), (1, &[delete("ready/1")])]).is_err(), "it is lost");
    }

    #[test]
    fn two_clients_cannot_both_have_ended_a_job() {
        let mut jobs = Jobs::default();
        assert_eq!(jobs.acknowledged(&"held/1".into()), Ok(()));
        assert!(jobs.acknowledged(&"held/1".into()).is_err());
    }
}
