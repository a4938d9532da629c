//! Client cursors: paged reads of a consistent view of a key range.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::WALKS_MAX;

use crate::kv::op::{ScanWriter, WalkAnswer};
use crate::kv::record::Record;
use crate::kv::state::walk::ChainedWalk;

/// A cursor that is idle for this long may be evicted.
const IDLE: Duration = Duration::from_secs(60);

struct Open {
    walk: ChainedWalk,
    revision: u64,
    asked: Instant,
}

/// The open cursors, by id.
#[derive(Default)]
pub struct Cursors(Mutex<(u64, BTreeMap<u64, Open>)>);

impl Cursors {
    /// The first part of `walk`, which begins at `revision`, as an encoded [`WalkAnswer`]. Fails with `Overloaded` when
    /// [`WALKS_MAX`] others are in use.
    pub fn begin(&self, walk: ChainedWalk, revision: u64) -> Result<Vec<u8>, Failure> {
        let mut cursors = self.0.lock();
        let (last, open) = &mut *cursors;
        if open.len() >= WALKS_MAX {
            let idle = open.iter().min_by_key(|(_, open)| open.asked).filter(|(_, open)| open.asked.elapsed() >= IDLE);
            let Some(idle) = idle.map(|(id, _)| *id) else {
                let message = format!("{WALKS_MAX} cursors are open. Close those that are not needed, or try again.");
                return Err(Failure::new(Code::Overloaded, message));
            };
            open.remove(&idle);
        }
        *last += 1;
        let id = *last;
        drop(cursors);
        self.read(id, Open { walk, revision, asked: Instant::now() })
    }

    /// The next part of walk `id`, as an encoded [`WalkAnswer`]. Fails with `Compacted` when it has ended, and as
    /// [`ChainedWalk::next_chunk`] does.
    pub fn next(&self, id: u64) -> Result<Vec<u8>, Failure> {
        let open = self.0.lock().1.remove(&id).ok_or_else(|| {
            Failure::new(Code::Compacted, "This cursor was closed, or was idle for too long. Open a new one.")
        })?;
        self.read(id, open)
    }

    /// Ends walk `id`, if it is open.
    pub fn end(&self, id: u64) {
        self.0.lock().1.remove(&id);
    }

    fn read(&self, id: u64, mut open: Open) -> Result<Vec<u8>, Failure> {
        let mut entries = ScanWriter::new();
        while entries.len() == 0
            && let Some(chunk) = open.walk.next_chunk()?
        {
            for (key, stored) in &chunk {
                let Record { create, modified, value } = Record::parse(stored)?;
                entries.push(&key[1..], create, modified, value);
            }
        }
        let revision = open.revision;
        let more = !open.walk.is_done();
        if more {
            open.asked = Instant::now();
            self.0.lock().1.insert(id, open);
        }
        Ok(WalkAnswer::ending(entries.finish(revision, more), id))
    }
}
