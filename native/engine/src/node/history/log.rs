//! The history retained in this node's log, see [`crate::node::apply::history`].

use std::time::UNIX_EPOCH;

use chrono::DateTime;
use quorate_base::error::{Code, Failure};
use quorate_base::runtime::chance::wall_ms;
use quorate_raft::consensus::log::LogStore;
use quorate_raft::raft_types::{Entry, Payload};
use quorate_raft::snapshot::{Older, OpenSnapshot, SnapshotDir};

use crate::node::apply::history::Source;
use crate::node::core::{Core, OldestState};

/// The most log entries that are read at once.
const ENTRIES: u64 = 4096;
/// How far to look for an entry with a time. Those of elections and membership changes have none.
const TIMED_WITHIN: u64 = 64;

/// The log and the snapshots of a running node.
pub struct RetainedLog {
    log: LogStore,
    snapshots: SnapshotDir,
    ends: u64,
}

/// A state from which the log can be replayed. The default is the empty state before the first entry.
#[derive(Clone, Copy, Debug, Default)]
pub struct Base {
    /// The first log entry after it.
    pub next: u64,
    /// Its revision.
    pub revision: u64,
    /// The size of its snapshot.
    pub bytes: u64,
    /// When this server wrote or received that, in ms since 1970.
    pub written_ms: u64,
}

impl RetainedLog {
    /// What the node behind `core` has now. Fails with `Unavailable` while there is no log.
    pub fn of(core: &Core) -> Result<RetainedLog, Failure> {
        let log = core.applier.log.lock().clone().ok_or_else(|| core.not_ready())?;
        // A machine in the host answers before the progress says that it has the entry. What was queued is
        // committed.
        let queued = core.applier.last_queued().map_or(0, |last| last.index + 1);
        let logged = log.extent().last.map_or(0, |last| last.index + 1);
        let ends = core.applier.progress.borrow().next_log_index.max(queued.min(logged));
        Ok(RetainedLog { log, snapshots: core.snapshots.directory(), ends })
    }

    /// All bases with their snapshots, oldest first; at least one. Fails with `Io`, `Unavailable`.
    pub fn bases(&self) -> Result<Vec<(Base, Option<OpenSnapshot>)>, Failure> {
        let begins = self.begins();
        let mut bases = if begins == 0 { vec![(Base::default(), None)] } else { Vec::new() };
        for Older { head, .. } in self.older()?.into_iter().filter(|one| one.whole) {
            let written = head.file.file.metadata().and_then(|metadata| metadata.modified());
            let written = written.map_err(|error| Failure::io(head.file.path.display(), &error))?;
            let written_ms = written.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64);
            let base = Base { next: head.next_log_index(), revision: head.index, bytes: head.file.len, written_ms };
            bases.extend((base.next >= begins).then_some((base, Some(head))));
        }
        if bases.is_empty() {
            return Err(Failure::new(Code::Unavailable, "This server is waiting for a snapshot; try again."));
        }
        Ok(bases)
    }

    /// The revision of `base`, and the earliest time for which it is known to be the state. Fails with `Corrupt`, `Io`.
    pub fn state_of(&self, base: &Base) -> Result<OldestState, Failure> {
        let first = base.next.saturating_sub(1);
        let mut time_ms = if base.next == 0 { wall_ms() } else { base.written_ms };
        // A snapshot from another server comes without its last entry. It is older than its file and than the next one.
        for entry in self.entries(first, self.ends.min(first + TIMED_WITHIN))? {
            if let Some(stamped) = time_of(&entry)? {
                time_ms = if entry.log_id.index < base.next { stamped } else { stamped.min(time_ms) };
                break;
            }
        }
        Ok(OldestState { revision: base.revision, time_ms })
    }

    /// Gives `take` the entries `first..end` until it returns false. Returns the index of that entry, or `end`. Fails
    /// as `take` does, and with `Compacted`, `Corrupt`, `Io`, `Closed`.
    pub fn read(
        &self,
        first: u64,
        end: u64,
        take: &mut dyn FnMut(Entry) -> Result<bool, Failure>,
    ) -> Result<u64, Failure> {
        let mut next = first;
        while next < end {
            let entries = self.entries(next, end.min(next + ENTRIES))?;
            if entries.first().map(|entry| entry.log_id.index) != Some(next) {
                let message = "This server's log was purged while its history was being read. Try another server.";
                return Err(Failure::new(Code::Compacted, message));
            }
            for entry in entries {
                if !take(entry)? {
                    return Ok(next);
                }
                next += 1;
            }
        }
        Ok(next)
    }
}

/// The leader's wall-clock time in `entry`, if it has one. Fails with `Corrupt`.
pub fn time_of(entry: &Entry) -> Result<Option<u64>, Failure> {
    let Payload::Normal(batch) = &entry.payload else { return Ok(None) };
    Ok(Some(batch.decode_header()?.time_ms))
}

/// A time in RFC 3339, as a request can name it.
pub fn shown(time_ms: u64) -> String {
    let time = i64::try_from(time_ms).ok().and_then(DateTime::from_timestamp_millis);
    time.map_or_else(|| format!("{time_ms} ms after 1970"), |time| format!("{time:?}"))
}

impl Source for RetainedLog {
    fn begins(&self) -> u64 {
        self.log.extent().purged.map_or(0, |purged| purged.index + 1)
    }

    fn ends(&self) -> u64 {
        self.ends
    }

    fn entries(&self, first: u64, end: u64) -> Result<Vec<Entry>, Failure> {
        self.log.read_some_now(first, end)
    }

    fn older(&self) -> Result<Vec<Older>, Failure> {
        self.snapshots.older()
    }
}
