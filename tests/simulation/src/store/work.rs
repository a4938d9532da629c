//! A work queue and a log, built from the commands of cluster version 1. See [`crate::queues`] for version 2.
//!
//! ```text
//! ready/PLACE := job      waits
//! held/PLACE := job       while a process has it
//! log/PLACE := entry      numbered by the store
//! ```

use bytes::Bytes;
use quorate_engine::kv::op::{Append, Condition, Guard, Read, ScanEntry, Txn, Write};

use super::operations::text;
use crate::invariants::readers::number;

/// Where jobs wait.
pub const READY: &str = "ready/";
/// Where jobs are that somebody has.
pub const HELD: &str = "held/";
/// Where the log is.
pub const LOG: &str = "log/";
/// How many entries a reader asks for: few, so that most readings have several pages.
const PAGE: u32 = 3;

/// A job that a client has.
#[derive(Clone, Debug)]
pub struct Job {
    /// Its key.
    pub held: Bytes,
    /// The revision at which it was taken.
    pub token: u64,
}

/// How far a reader of the log has come.
#[derive(Clone, Debug, Default)]
pub struct Place {
    /// The key of the last entry.
    after: Option<Bytes>,
    /// Its number.
    pub number: u64,
}

fn txn(guards: Vec<Guard>, writes: Vec<Write>, id: u64) -> Txn {
    // Makes the command different from others that do the same.
    let unique = Write::Get { key: text(format_args!("none/{id}")) };
    Txn { guards, writes: writes.into_iter().chain([unique]).collect(), else_writes: Vec::new() }
}

fn append(prefix: &'static str, id: u64) -> Write {
    Write::Append(Append { prefix: prefix.into(), end: Bytes::new(), value: text(id), weight: 0, aside: None })
}

/// Puts a job into the queue.
pub fn put(id: u64) -> Txn {
    txn(Vec::new(), vec![append(READY, id)], id)
}

/// Takes a job.
pub fn take(id: u64) -> Txn {
    txn(Vec::new(), vec![Write::Take { prefix: READY.into(), aside: HELD.into(), max: 1 }], id)
}

/// Ends a job, if the client still has it.
pub fn done(job: &Job, id: u64) -> Txn {
    let guard = Guard { key: job.held.clone(), condition: Condition::ModRevision(job.token) };
    txn(vec![guard], vec![Write::Delete { key: job.held.clone() }], id)
}

/// Appends to the log.
pub fn log(id: u64) -> Txn {
    txn(Vec::new(), vec![Write::Declare { prefix: LOG.into() }, append(LOG, id)], id)
}

impl Place {
    /// Removes what the reader has seen. Others may not have seen it.
    pub fn trim(&self, id: u64) -> Option<Txn> {
        let to = self.after.clone()?;
        Some(txn(Vec::new(), vec![Write::DeleteRange { from: LOG.into(), to, limit: 0 }], id))
    }

    /// Reads the next entries.
    pub fn read(&self) -> Read {
        Read::Scan { prefix: LOG.into(), after: self.after.clone(), limit: PAGE, keys_only: false }
    }

    /// The reader has seen these entries.
    pub fn pass(&mut self, entries: &[ScanEntry]) {
        if let Some(last) = entries.last() {
            (self.after, self.number) = (Some(last.key.clone()), number(&last.entry.value));
        }
    }
}
