//! Undo logs for walks over the store ([`crate::kv::state::walk`]): from the start of a walk, each apply records the previous
//! value of a key at its first change, unless the walk has already passed the key. What does not fit into the
//! memory budget goes to a temporary file: first large values, then whole records.

use std::collections::BTreeMap;
use std::path::Path;
use std::{io, mem};

use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{UNDO_BYTES_MAX, UNDO_TOTAL_BYTES_MAX};
use quorate_base::memory::{self, Reservation, UNDO};
use quorate_base::runtime::free_space;

use super::undo_file::{Former, Run, UndoFile};
use crate::kv::record::{DATA, SharedBytes};
use crate::kv::storage::Order;

const SAVING: &str = "Saving a changed value for a reader";
/// Memory used by a recorded entry besides its bytes.
const OVERHEAD_BYTES: usize = 96;
/// A walk gets no more records at once when it has this many bytes.
const PASS_BYTES: usize = 1 << 20;
/// Fewer records always stay in memory. That limits the number of runs, which are searched for each key.
const RUN_BYTES_MIN: usize = 1 << 20;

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
    order: Order,
    /// What the walk has yet to read: `from..end`.
    from: Vec<u8>,
    end: Vec<u8>,
    before: BTreeMap<SharedBytes, Former>,
    /// Earlier contents of `before`, oldest first. A key can be in several, and then its oldest record counts.
    runs: Vec<Run>,
    /// The size of the records, and of the part of them that is in memory.
    bytes: usize,
    held: usize,
    file: Option<UndoFile>,
    claim: Reservation<UNDO>,
    lost: Option<Failure>,
}

impl UndoLog {
    fn lacks(&self, key: &SharedBytes) -> bool {
        self.from.as_slice() <= key.as_ref() && key.as_ref() < self.end.as_slice() && !self.before.contains_key(key)
    }

    fn record(&mut self, key: &SharedBytes, before: &Option<SharedBytes>, dir: &Path) -> Result<(), Failure> {
        let mut former = Former::Held(before.clone());
        self.bytes += size(key, &former);
        if self.bytes > UNDO_BYTES_MAX {
            let message =
                format!("More than {UNDO_BYTES_MAX} bytes changed while the store was being read; try again.");
            return Err(Failure::new(Code::Overloaded, message));
        }
        // The other half is left to keys: while they are in memory, a key is not recorded twice.
        if let Some(stored) = before.as_ref().filter(|stored| stored.len() > OVERHEAD_BYTES)
            && self.held + stored.len() > self.claim.allowance_with_borrowing() / 2
            && may_spill(dir, stored.len())?
        {
            former = self.file(dir).and_then(|file| file.write_value(stored)).map_err(unwritable)?;
        }
        self.held += held_size(key, &former);
        self.before.insert(key.clone(), former);
        Ok(())
    }

    /// Moves the records to the file if they are too many for the budget. As long as that has room anywhere, a walk may
    /// use it.
    fn account(&mut self, dir: &Path) -> Result<(), Failure> {
        if self.held > RUN_BYTES_MIN.max(self.claim.allowance_with_borrowing()) && memory::is_exceeded() {
            free_space::check(dir, self.held as u64, SAVING)?;
            let (records, order) = (mem::take(&mut self.before).into_iter(), self.order);
            let run = self.file(dir).and_then(|file| match order {
                Order::Ascending => file.write_run(records),
                Order::Descending => file.write_run(records.rev()),
            });
            self.runs.extend(run.map_err(unwritable)?);
            self.held = 0;
        }
        self.claim.hold(self.held);
        Ok(())
    }

    fn file(&mut self, dir: &Path) -> io::Result<&mut UndoFile> {
        let opened = self.file.take().map_or_else(|| UndoFile::create(dir), Ok)?;
        Ok(self.file.insert(opened))
    }

    /// The first recorded key in the walk's order, if it comes before `place`.
    fn next_key(&self, place: &[u8]) -> Option<SharedBytes> {
        let (heads, mut keys) = (self.runs.iter().map(|run| &run.head.0), self.before.keys());
        let next = match self.order {
            Order::Ascending => heads.chain(keys.next()).min().filter(|key| key[..] < *place),
            Order::Descending => heads.chain(keys.next_back()).max().filter(|key| key[..] >= *place),
        };
        next.cloned()
    }

    /// Removes all records of the next `key`, and returns the value in the oldest.
    fn take(&mut self, key: &SharedBytes) -> io::Result<Option<SharedBytes>> {
        let mut oldest = self.before.remove(key);
        if let Some(former) = &oldest {
            self.bytes -= size(key, former);
            self.held -= held_size(key, former);
        }
        let file = || self.file.as_ref().ok_or(io::ErrorKind::NotFound);
        for n in (0..self.runs.len()).rev() {
            if self.runs[n].head.0 == *key {
                let (_, former) = match file()?.rest_of(&self.runs[n])? {
                    Some(rest) => mem::replace(&mut self.runs[n], rest).head,
                    None => self.runs.remove(n).head,
                };
                self.bytes -= size(key, &former);
                oldest = Some(former);
            }
        }
        match oldest.ok_or(io::ErrorKind::NotFound)? {
            Former::Held(stored) => Ok(stored),
            Former::Spilled { at, len } => file()?.read(at, len).map(Some),
        }
    }

    fn lose(&mut self, why: Failure) {
        (self.before, self.runs, self.bytes, self.held, self.file) = Default::default();
        self.lost = Some(why);
        self.claim.hold(0);
    }
}

fn size(key: &[u8], former: &Former) -> usize {
    OVERHEAD_BYTES + key.len() + former.bytes()
}

fn held_size(key: &[u8], former: &Former) -> usize {
    OVERHEAD_BYTES + key.len() + if matches!(former, Former::Held(_)) { former.bytes() } else { 0 }
}

/// Whether `bytes` fit on the disk without taking the log's room. If not, they stay in memory while the budget lasts.
fn may_spill(dir: &Path, bytes: usize) -> Result<bool, Failure> {
    match free_space::check(dir, bytes as u64, SAVING) {
        Err(_) if bytes <= memory::unused() => Ok(false),
        checked => checked.map(|()| true),
    }
}

fn unwritable(error: io::Error) -> Failure {
    Failure::io(SAVING, &error)
}

impl UndoLogs {
    /// Must be called before the change becomes visible. A user's entry that is empty in `before` is `read` again if
    /// it is needed. Temporary files go to `dir`.
    pub fn record(
        &self,
        before: &[(SharedBytes, Option<SharedBytes>)],
        read: impl Fn(&[u8]) -> Result<Option<SharedBytes>, Failure>,
        dir: &Path,
    ) {
        let mut logs = self.logs.lock();
        for log in logs.running.iter_mut().filter(|log| log.lost.is_none()) {
            let recorded = before.iter().try_for_each(|(key, before)| match before {
                _ if !log.lacks(key) => Ok(()),
                Some(stored) if stored.is_empty() && key[0] == DATA => log.record(key, &read(key)?, dir),
                _ => log.record(key, before, dir),
            });
            if let Err(why) = recorded.and_then(|()| log.account(dir)) {
                log.lose(why);
            }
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

    pub fn begin(&self, from: Vec<u8>, end: Vec<u8>, order: Order) -> u64 {
        let mut logs = self.logs.lock();
        logs.next_id += 1;
        let id = logs.next_id;
        let (before, runs, bytes, held, file, claim, lost) = Default::default();
        logs.running.push(UndoLog { id, order, from, end, before, runs, bytes, held, file, claim, lost });
        id
    }

    /// Returns the records that come before `place`, and stops recording there. If they are too many, it moves `place`
    /// back.
    pub fn pass(&self, id: u64, place: &mut Vec<u8>) -> Result<BTreeMap<SharedBytes, Option<SharedBytes>>, Failure> {
        let mut logs = self.logs.lock();
        let Some(log) = logs.running.iter_mut().find(|log| log.id == id) else {
            return Err(Failure::internal("A walk over the store has no undo log."));
        };
        if let Some(why) = &log.lost {
            return Err(why.clone());
        }
        let (mut passed, bytes, order) = (BTreeMap::new(), log.bytes, log.order);
        while let Some(key) = log.next_key(place) {
            // Taken records are gone, so the walk cannot repeat this step.
            let unreadable = |error| Failure::io("Reading a changed value back", &error);
            let stored = log.take(&key).map_err(unreadable).inspect_err(|why| log.lose(why.clone()))?;
            if bytes - log.bytes >= PASS_BYTES {
                *place = order.beyond(&key);
            }
            passed.insert(key, stored);
        }
        match order {
            Order::Ascending => log.from.clone_from(place),
            Order::Descending => log.end.clone_from(place),
        }
        log.claim.hold(log.held);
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
