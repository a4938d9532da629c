//! Writes under a lock (`:while`) have one writer at a time, with increasing fencing tokens. A client releases only its
//! own lock, gets its turn only at the front of the queue, and hears of a loss only if its key is gone.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use quorate_engine::coordination::Notice;
use quorate_engine::kv::op::{Condition, Event, Write};

use super::{Holds, Stored, Violation, What, ensure};

const NAME: &str = "one_holder";
/// What distinguishes the keys of one lock: a UUID, and the end of the key.
const SUFFIX_BYTES: usize = 17;

/// Writes under locks, in the order in which they took effect.
#[derive(Debug, Default)]
pub struct OneHolder {
    /// The last token with which each key was written.
    written: BTreeMap<Bytes, u64>,
    /// The create revision of each entry, which is the fencing token of a lock entry.
    created: BTreeMap<Bytes, u64>,
    /// The fencing token that each command releases, by the hash of its body.
    releases: HashMap<u64, u64>,
    /// Writes that took effect under a lock.
    pub writes: u64,
}

impl OneHolder {
    /// Records that the command `body` releases the lock entry with `token`.
    pub fn releases(&mut self, body: u64, token: u64) {
        self.releases.insert(body, token);
    }

    /// Checks that `key` still has the fencing `token` of a client whose lease has not run out.
    pub fn trusts(&self, client: usize, key: &Bytes, token: u64) -> Holds {
        match self.created.get(key) {
            Some(current) if *current == token => Ok(()),
            other => {
                Err(Violation::new(NAME, format!("client {client} trusts token {token}, but {key:?} has {other:?}")))
            }
        }
    }

    /// Checks a notice for the claim of `key`, whose id is its token. Keys ahead of it can only have gone since.
    pub fn noticed(&self, key: &Bytes, notice: &Notice) -> Holds {
        let lock = key.slice(..key.len() - SUFFIX_BYTES);
        let queue = self.created.range(lock.clone()..).take_while(|(other, _)| other.starts_with(&lock));
        let tokens: Vec<u64> = queue.map(|(_, token)| *token).collect();
        let is_right = match notice {
            Notice::Turn(token) => tokens.iter().all(|other| other >= token),
            Notice::Lost(token) => !tokens.contains(token),
            _ => false,
        };
        ensure(is_right, NAME, || format!("{key:?} got {notice:?}, but its queue has the tokens {tokens:?}"))
    }

    /// Checks a command.
    pub fn stored(&mut self, stored: &Stored) -> Holds {
        let holds = self.under_lock(stored).and_then(|()| self.given_back(stored));
        for change in stored.changes {
            match change {
                Event::Put { key, create, .. } => drop(self.created.insert(key.clone(), *create)),
                Event::Delete { key, .. } => drop(self.created.remove(key)),
                Event::Compacted { .. } | Event::Progress { .. } => {}
            }
        }
        holds
    }

    fn under_lock(&mut self, stored: &Stored) -> Holds {
        let What::Written { guards, writes } = &stored.what else { return Ok(()) };
        let token = guards.iter().find_map(|guard| match guard.condition {
            Condition::CreateRevision(token) => Some(token),
            _ => None,
        });
        let Some(token) = token else { return Ok(()) };
        for write in writes {
            let Write::Put { key, .. } = write else { continue };
            self.writes += 1;
            if let Some(last) = self.written.insert(key.clone(), token).filter(|last| *last > token) {
                let what = format!("{key:?} was written at {} with the token {token}, after {last}", stored.index);
                return Err(Violation::new(NAME, what));
            }
        }
        Ok(())
    }

    fn given_back(&self, stored: &Stored) -> Holds {
        let Some(token) = self.releases.get(&stored.body) else { return Ok(()) };
        for change in stored.changes {
            let Event::Delete { key, .. } = change else { continue };
            let freed = self.created.get(key);
            if freed != Some(token) {
                let what = format!("who gave {token} back at {} took {key:?} from its holder, {freed:?}", stored.index);
                return Err(Violation::new(NAME, what));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_engine::kv::SessionId;
    use quorate_engine::kv::op::Guard;

    fn written(index: u64, token: u64, writes: Vec<Write>, changes: &[Event]) -> Stored<'_> {
        let guards = vec![Guard { key: "line".into(), condition: Condition::CreateRevision(token) }];
        let by = SessionId { node: 1, incarnation: 1 };
        Stored {
            at: 0,
            index,
            term: 1,
            stamp_ms: None,
            by,
            body: index,
            what: What::Written { guards, writes },
            changes,
        }
    }

    #[test]
    fn a_writer_whose_successor_has_written_is_found() {
        let mut holder = OneHolder::default();
        let put = || vec![Write::Put { key: "k".into(), value: "v".into() }];
        for token in [3, 3, 5] {
            assert_eq!(holder.stored(&written(9, token, put(), &[])), Ok(()));
        }
        assert!(holder.stored(&written(9, 3, put(), &[])).is_err());
    }

    #[test]
    fn a_turn_behind_another_key_and_a_false_loss_are_found() {
        let mut holder = OneHolder::default();
        let key = |lock: &[u8], token: u64| quorate_engine::coordination::lock_key(lock, token.into());
        holder.created.extend([(b"a", 1), (b"b", 2), (b"b", 3)].map(|(lock, token)| (key(lock, token), token)));
        let is_right = |notice: fn(u64) -> Notice, token| holder.noticed(&key(b"b", token), &notice(token)).is_ok();
        assert!(is_right(Notice::Turn, 2) && !is_right(Notice::Turn, 3));
        assert!(is_right(Notice::Lost, 4) && !is_right(Notice::Lost, 3));
    }

    #[test]
    fn who_frees_the_place_of_another_is_found() {
        let mut holder = OneHolder::default();
        let entered = |create| [Event::Put { revision: create, key: "line".into(), create, value: "".into() }];
        let left = |revision| [Event::Delete { revision, key: "line".into() }];
        (4..6).for_each(|body| holder.releases(body, 3));
        assert_eq!(holder.stored(&written(3, 0, Vec::new(), &entered(3))), Ok(()));
        assert_eq!(holder.stored(&written(4, 3, Vec::new(), &left(4))), Ok(()));
        assert_eq!(holder.stored(&written(6, 0, Vec::new(), &entered(6))), Ok(()));
        assert!(holder.trusts(0, &"line".into(), 6).is_ok() && holder.trusts(0, &"line".into(), 3).is_err());
        assert!(holder.stored(&written(5, 3, Vec::new(), &left(7))).is_err(), "late, and without a revision");
    }
}
