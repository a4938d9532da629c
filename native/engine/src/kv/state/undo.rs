//! Undo logs for walks over the store ([`crate::kv::state::walk`]): from the start of a walk, each apply records the previous
//! value of a key at its first change, unless the walk has already passed the key.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::base::error::{Code, Failure};
use crate::base::limits::{UNDO_BYTES_MAX, UNDO_TOTAL_BYTES_MAX};
use crate::kv::record::SharedBytes;

/// Memory used by a recorded entry besides its bytes.
const OVERHEAD_BYTES: usize = 96;

#[derive(Default)]
pub struct UndoLogs {
    logs: Mutex<Logs>,
}

#[derive(Default)]
struct Logs {
    next_id: u64,
    running: Vec<UndoLog>,
}

struct UndoLog {
    id: u64,
    /// What the walk has yet to read: `from..end`.
    from: Vec<u8>,
    end: Vec<u8>,
    before: BTreeMap<SharedBytes, Option<SharedBytes>>,
    bytes: usize,
    bytes_max: usize,
    lost: Option<Failure>,
}

impl UndoLog {
    fn record(&mut self, key: &SharedBytes, before: &Option<SharedBytes>) {
        let awaited = self.from.as_slice() <= key.as_ref() && key.as_ref() < self.end.as_slice();
        if self.lost.is_some() || !awaited || self.before.contains_key(key) {
            return;
        }
        self.bytes += OVERHEAD_BYTES + key.len() + before.as_ref().map_or(0, |stored| stored.len());
        if self.bytes > self.bytes_max {
            let message =
                format!("More than {} bytes changed while the store was being read; try again.", self.bytes_max);
            return self.lose(Failure::new(Code::Overloaded, message));
        }
        self.before.insert(key.clone(), before.clone());
    }

    fn lose(&mut self, why: Failure) {
        self.before.clear();
        self.bytes = 0;
        self.lost = Some(why);
    }
}

impl UndoLogs {
    /// Must be called before the change becomes visible.
    pub fn record(&self, before: &[(SharedBytes, Option<SharedBytes>)]) {
        let mut logs = self.logs.lock();
        for log in &mut logs.running {
            before.iter().for_each(|(key, before)| log.record(key, before));
        }
        while logs.running.iter().map(|log| log.bytes).sum::<usize>() > UNDO_TOTAL_BYTES_MAX
            && let Some(largest) = logs.running.iter_mut().max_by_key(|log| log.bytes)
        {
            let message = "Too much changed while many scans were open. Close those that are not needed.";
            largest.lose(Failure::new(Code::Overloaded, message));
        }
    }

    /// Ends every running walk with `why` at its next step.
    pub fn lose_all(&self, why: &Failure) {
        self.logs.lock().running.iter_mut().for_each(|log| log.lose(why.clone()));
    }

    pub fn begin(&self, from: Vec<u8>, end: Vec<u8>) -> u64 {
        let mut logs = self.logs.lock();
        logs.next_id += 1;
        let id = logs.next_id;
        let (before, bytes_max) = (BTreeMap::new(), UNDO_BYTES_MAX);
        logs.running.push(UndoLog { id, from, end, before, bytes: 0, bytes_max, lost: None });
        id
    }

    /// Returns the records outside `from..end`, which is what the walk has yet to read, and stops recording there.
    pub fn pass(
        &self,
        id: u64,
        from: &[u8],
        end: &[u8],
    ) -> Result<BTreeMap<SharedBytes, Option<SharedBytes>>, Failure> {
        let mut logs = self.logs.lock();
        let Some(log) = logs.running.iter_mut().find(|log| log.id == id) else {
            return Err(Failure::internal("A walk over the store has no undo log."));
        };
        if let Some(why) = &log.lost {
            return Err(why.clone());
        }
        let mut rest = log.before.split_off(from);
        let mut beyond = rest.split_off(end);
        let mut passed = std::mem::replace(&mut log.before, rest);
        passed.append(&mut beyond);
        for (key, before) in &passed {
            log.bytes -= OVERHEAD_BYTES + key.len() + before.as_ref().map_or(0, |stored| stored.len());
        }
        (log.from, log.end) = (from.to_vec(), end.to_vec());
        Ok(passed)
    }

    pub fn end(&self, id: u64) {
        self.logs.lock().running.retain(|log| log.id != id);
    }

    #[cfg(test)]
    pub fn running(&self) -> usize {
        self.logs.lock().running.len()
    }
}
