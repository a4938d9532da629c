//! Strict serializability: one order of all transactions explains the versions that they saw and respects real time.
//! Every write increments its key's version and returns it, so the check needs no search.

use super::{Holds, Violation};

/// A version of a key that a transaction read or wrote.
#[derive(Clone, Copy, Debug)]
pub struct Access {
    /// The key.
    pub key: usize,
    /// The number of writes to it so far.
    pub version: i64,
    /// Whether the transaction created this version.
    pub wrote: bool,
}

/// A transaction or a linearizable read whose result is known.
#[derive(Clone, Debug)]
pub struct Transaction {
    /// Its start in the order of events, which also identifies it.
    pub call: u64,
    /// Its end in that order.
    pub done: u64,
    /// The process that submitted it. `None` for reads, which may overtake commands.
    pub sender: Option<usize>,
    /// What it saw.
    pub accesses: Vec<Access>,
}

impl Transaction {
    /// Two writes of the same version precede each other, which is a cycle.
    fn took_effect_before(&self, other: &Transaction) -> bool {
        self.accesses.iter().any(|mine| {
            let mut shared = other.accesses.iter().filter(|theirs| theirs.key == mine.key);
            shared.any(|theirs| mine.version < theirs.version + i64::from(mine.wrote))
        })
    }

    fn conflicts_with(&self, other: &Transaction) -> bool {
        let conflict = |mine: &Access, theirs: &Access| mine.key == theirs.key && (mine.wrote || theirs.wrote);
        self.accesses.iter().any(|mine| other.accesses.iter().any(|theirs| conflict(mine, theirs)))
    }

    fn precedes(&self, other: &Transaction) -> bool {
        self.call != other.call && (self.done < other.call || self.took_effect_before(other))
    }
}

/// Checks `history`, and that a sender's conflicting commands took effect in submission order.
pub fn check(history: &[Transaction]) -> Holds {
    for one in history.iter().filter(|one| one.sender.is_some()) {
        let mut earlier = history.iter().filter(|other| other.sender == one.sender && other.call < one.call);
        if let Some(other) = earlier.find(|other| one.conflicts_with(other) && one.took_effect_before(other)) {
            return Err(Violation::new("submission_order", format!("{one:?} overtook {other:?}")));
        }
    }
    // Follows predecessors until one has none and can go first.
    let mut left: Vec<&Transaction> = history.iter().collect();
    let mut path: Vec<&Transaction> = Vec::new();
    while let Some(last) = path.pop().or(left.first().copied()) {
        if let Some(start) = path.iter().rposition(|one| one.precedes(last)) {
            return Err(Violation::new("serializable", format!("a cycle: {:?}, {last:?}", &path[start..])));
        }
        match left.iter().find(|one| one.precedes(last)) {
            Some(before) => path.extend([last, *before]),
            None => left.retain(|one| one.call != last.call),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_concurrent_readers_may_overtake_each_other() {
        let holds = |first_wrote, second_wrote, first_done| {
            let command = |call, done, version, wrote| Transaction {
                call,
                done,
                sender: Some(0),
                accesses: vec![Access { key: 0, version, wrote }],
            };
            check(&[command(1, first_done, 2, first_wrote), command(3, 4, 1, second_wrote)]).is_ok()
        };
        assert!(holds(false, false, 5));
        assert!(!holds(false, false, 2), "the first had already ended");
        assert!(!holds(true, false, 5) && !holds(false, true, 5) && !holds(true, true, 5));
    }
}
