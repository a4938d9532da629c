//! Caches command outcomes until the sender's low-water mark acknowledges them. Every replica of a partition does so,
//! which lets a new leader answer retries.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_base::command::CommandId;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::KEPT_OUTCOME_BYTES_MAX;
use quorate_base::machine::{Outcome, no_result};

/// The index of a command, 0 if it is not known or there is none, and its outcome.
pub type Decided = (u64, Outcome);

#[derive(Default)]
struct SenderResults {
    /// Incarnation and sequence number below which the sender waits for nothing.
    low: (u64, u64),
    outcomes: BTreeMap<(u64, u64), Decided>,
    bytes: usize,
}

/// By the id of the sender.
#[derive(Default)]
pub struct ResultCache(Mutex<BTreeMap<u64, SenderResults>>);

impl ResultCache {
    /// Evicts outcomes below each sender's mark in `low`, then adds `decided`. A command's first outcome wins.
    pub fn keep(&self, low: &BTreeMap<u64, (u64, u64)>, decided: impl Iterator<Item = (CommandId, Decided)>) {
        let mut all = self.0.lock();
        all.retain(|user, _| low.contains_key(user));
        low.iter().for_each(|(user, low)| all.entry(*user).or_default().raise(*low));
        for (id, decided) in decided {
            if let Some(results) = all.get_mut(&id.node) {
                results.add((id.incarnation, id.sequence), decided);
            }
        }
    }

    /// The outcomes of `ids`; `None` while any is pending.
    pub fn answers(&self, ids: &[CommandId]) -> Option<Vec<Decided>> {
        let all = self.0.lock();
        let answer = |id: &CommandId| {
            let results = all.get(&id.node)?;
            let place = (id.incarnation, id.sequence);
            results.outcomes.get(&place).cloned().or_else(|| (place < results.low).then(unknown))
        };
        ids.iter().map(answer).collect()
    }
}

impl SenderResults {
    fn raise(&mut self, low: (u64, u64)) {
        self.low = self.low.max(low);
        while let Some(first) = self.outcomes.first_entry().filter(|first| *first.key() < self.low) {
            self.bytes -= size(&first.remove());
        }
    }

    fn add(&mut self, place: (u64, u64), mut decided: Decided) {
        if place < self.low || self.outcomes.contains_key(&place) {
            return;
        }
        if self.bytes + size(&decided) > KEPT_OUTCOME_BYTES_MAX {
            decided.1 = Err(no_result());
        }
        self.bytes += size(&decided);
        self.outcomes.insert(place, decided);
    }
}

fn size((_, outcome): &Decided) -> usize {
    outcome.as_ref().map_or(0, |result| result.len())
}

/// For a command that this replica got in a snapshot, or before it was restarted.
pub fn unknown() -> Decided {
    let message = "The partition processed the command, but its leader does not know the result any more.";
    (0, Err(Failure::new(Code::Timeout, message)))
}
