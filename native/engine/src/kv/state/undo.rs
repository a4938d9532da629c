//! Undo logs for walks over the store ([`crate::kv::state::walk`]): from the start of a walk, each apply records the previous
//! value of a key at its first change, unless the walk has already passed the key. Values that do not fit into the
//! memory budget go to a temporary file.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use parking_lot::Mutex;

use crate::base::error::{Code, Failure};
use crate::base::limits::{UNDO_BYTES_MAX, UNDO_TOTAL_BYTES_MAX};
use crate::base::memory::{self, Claim, UNDO};
use crate::kv::record::SharedBytes;
use crate::kv::storage::Order;

/// Memory used by a recorded entry besides its bytes.
const OVERHEAD_BYTES: usize = 96;
/// A walk gets no more records at once when it has this many bytes.
const PASS_BYTES: usize = 1 << 20;
/// The name that a temporary file has for a moment.
const SPILL: &str = "undo";

#[derive(Default)]
pub struct UndoLogs {
    logs: Mutex<Logs>,
}

#[derive(Default)]
struct Logs {
    next_id: u64,
    running: Vec<UndoLog>,
}

/// The previous value of a key.
enum Former {
    Held(Option<SharedBytes>),
    Spilled { at: u64, len: usize },
}

struct UndoLog {
    id: u64,
    /// What the walk has yet to read: `from..end`.
    from: Vec<u8>,
    end: Vec<u8>,
    before: BTreeMap<SharedBytes, Former>,
    /// The size of the records, and of those values among them that are in the file.
    bytes: usize,
    spilled: usize,
    /// The file, with its length.
    spill: Option<(File, u64)>,
    claim: Claim<UNDO>,
    lost: Option<Failure>,
}

impl UndoLog {
    fn record(&mut self, key: &SharedBytes, before: &Option<SharedBytes>, dir: &Path) -> Result<(), Failure> {
        let awaited = self.from.as_slice() <= key.as_ref() && key.as_ref() < self.end.as_slice();
        if !awaited || self.before.contains_key(key) {
            return Ok(());
        }
        self.bytes += OVERHEAD_BYTES + key.len() + before.as_ref().map_or(0, |stored| stored.len());
        if self.bytes > UNDO_BYTES_MAX {
            let message =
                format!("More than {UNDO_BYTES_MAX} bytes changed while the store was being read; try again.");
            return Err(Failure::new(Code::Overloaded, message));
        }
        let former = match before {
            // The other half is left to keys, which stay in memory.
            Some(stored) if stored.len() > OVERHEAD_BYTES && self.held() > self.claim.allowance() / 2 => {
                self.spill(stored, dir).map_err(|error| Failure::io("Saving a changed value for a reader", &error))?
            }
            _ => Former::Held(before.clone()),
        };
        self.before.insert(key.clone(), former);
        Ok(())
    }

    /// Fails if the log is too large for the budget. As long as that has room anywhere, a walk may use it.
    fn account(&mut self) -> Result<(), Failure> {
        self.claim.hold(self.held());
        if self.held() <= self.claim.allowance_with_borrowing() || !memory::is_exceeded() {
            return Ok(());
        }
        let message = "More keys changed while the store was being read than fit into the native memory budget. Try \
                       again when there are fewer writes, or raise the budget.";
        Err(Failure::new(Code::Overloaded, message))
    }

    fn held(&self) -> usize {
        self.bytes - self.spilled
    }

    fn spill(&mut self, stored: &[u8], dir: &Path) -> io::Result<Former> {
        let opened = self.spill.take().map_or_else(|| unnamed_file(dir).map(|file| (file, 0)), Ok)?;
        let (file, end) = self.spill.insert(opened);
        let (at, len) = (*end, stored.len());
        file.write_all_at(stored, at)?;
        *end += len as u64;
        self.spilled += len;
        Ok(Former::Spilled { at, len })
    }

    /// Removes the next record in `order` if it comes before `place`.
    fn pop(&mut self, order: Order, place: &[u8]) -> io::Result<Option<(SharedBytes, Option<SharedBytes>)>> {
        let next = match order {
            Order::Ascending => self.before.first_entry().filter(|entry| entry.key()[..] < *place),
            Order::Descending => self.before.last_entry().filter(|entry| entry.key()[..] >= *place),
        };
        let Some((key, former)) = next.map(|entry| entry.remove_entry()) else { return Ok(None) };
        let stored = match former {
            Former::Held(stored) => stored,
            Former::Spilled { at, len } => {
                let mut stored = vec![0; len];
                self.spill.as_ref().ok_or(io::ErrorKind::NotFound)?.0.read_exact_at(&mut stored, at)?;
                self.spilled -= len;
                Some(stored.into())
            }
        };
        self.bytes -= OVERHEAD_BYTES + key.len() + stored.as_ref().map_or(0, |stored| stored.len());
        Ok(Some((key, stored)))
    }

    fn lose(&mut self, why: Failure) {
        self.before.clear();
        (self.bytes, self.spilled, self.spill, self.lost) = (0, 0, None, Some(why));
        self.claim.hold(0);
    }
}

fn unnamed_file(dir: &Path) -> io::Result<File> {
    let path = dir.join(SPILL);
    let file = File::options().read(true).write(true).create(true).truncate(true).open(&path)?;
    fs::remove_file(path).map(|()| file)
}

impl UndoLogs {
    /// Must be called before the change becomes visible. Temporary files go to `dir`.
    pub fn record(&self, before: &[(SharedBytes, Option<SharedBytes>)], dir: &Path) {
        let mut logs = self.logs.lock();
        for log in logs.running.iter_mut().filter(|log| log.lost.is_none()) {
            let recorded = before.iter().try_for_each(|(key, before)| log.record(key, before, dir));
            if let Err(why) = recorded.and_then(|()| log.account()) {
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

    pub fn begin(&self, from: Vec<u8>, end: Vec<u8>) -> u64 {
        let mut logs = self.logs.lock();
        logs.next_id += 1;
        let id = logs.next_id;
        let (before, bytes, spilled, spill, claim, lost) = Default::default();
        logs.running.push(UndoLog { id, from, end, before, bytes, spilled, spill, claim, lost });
        id
    }

    /// Returns the records that come before `place` in `order`, and stops recording there. If they are too many, it
    /// moves `place` back.
    pub fn pass(
        &self,
        id: u64,
        order: Order,
        place: &mut Vec<u8>,
    ) -> Result<BTreeMap<SharedBytes, Option<SharedBytes>>, Failure> {
        let mut logs = self.logs.lock();
        let Some(log) = logs.running.iter_mut().find(|log| log.id == id) else {
            return Err(Failure::internal("A walk over the store has no undo log."));
        };
        if let Some(why) = &log.lost {
            return Err(why.clone());
        }
        let (mut passed, bytes) = (BTreeMap::new(), log.bytes);
        let unreadable = |error| Failure::io("Reading a changed value back", &error);
        while let Some((key, stored)) = log.pop(order, place).map_err(unreadable)? {
            if bytes - log.bytes >= PASS_BYTES {
                *place = order.beyond(&key);
            }
            passed.insert(key, stored);
        }
        match order {
            Order::Ascending => log.from.clone_from(place),
            Order::Descending => log.end.clone_from(place),
        }
        log.claim.hold(log.held());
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
