//! Statistics of declared prefixes: key count, size and last modification.
//!
//! ```text
//! 'e' prefix := create u64 (of the declaration or restore) · mod u64 (of the last change) · count u64 · bytes u64 ·
//!               appended (count u64 · bytes u64 · weight u64) · [completed u64 · failed u64 · extended u64 ·
//!               [failed in a row u64]]
//! ```
//!
//! A total is stored like an entry, in its own keyspace, so snapshots, digests and the journal cover it. It is the
//! only record of a deletion.

use bytes::{Buf, BufMut, Bytes};
use quorate_base::error::{Code, Failure};

use super::mark;
use crate::kv::op::{Entry, Measure};
use crate::kv::prefixes::Prefixes;
use crate::kv::record::SharedBytes;
use crate::kv::record::{HEADER_BYTES, Record};

/// The declared prefixes, each with its key in the store. The totals themselves are there.
pub type Declared = Prefixes<SharedBytes>;

/// The statistics of one prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Total {
    /// Number of keys.
    pub count: u64,
    /// Bytes of keys and values.
    pub bytes: u64,
    /// All that was ever appended below this very prefix.
    pub appended: Sums,
    /// Only queues have these, from cluster version 3 on.
    pub jobs: Jobs,
}

/// What a queue keeps in its total, which every command on it loads anyway.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Jobs {
    /// The jobs that were acknowledged.
    pub completed: u64,
    /// The attempts that ended in a retry or a dead letter.
    pub failed: u64,
    /// Those since the last acknowledged job, from cluster version 5 on.
    pub failed_in_a_row: u64,
    /// The rules of cluster version 3 apply to the queue.
    pub extended: bool,
}

/// The sums of appended entries. They only grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sums {
    pub count: u64,
    pub bytes: u64,
    pub weight: u64,
}

impl Sums {
    /// Applies `f` to each measure of both.
    pub fn combine(self, other: Sums, f: fn(u64, u64) -> u64) -> Sums {
        Sums {
            count: f(self.count, other.count),
            bytes: f(self.bytes, other.bytes),
            weight: f(self.weight, other.weight),
        }
    }
}

const TOTAL_BYTES: usize = 5 * 8;
const JOBS_BYTES: usize = 3 * 8;
const BYTES_MAX: usize = TOTAL_BYTES + JOBS_BYTES + 8;

impl Total {
    /// Fails with `Corrupt` when `record` is no total.
    pub fn of(record: &Record) -> Result<Total, Failure> {
        let mut value = record.value;
        if ![TOTAL_BYTES, TOTAL_BYTES + JOBS_BYTES, BYTES_MAX].contains(&value.len()) {
            let message = format!("A stored total has {} bytes instead of {TOTAL_BYTES}.", value.len());
            return Err(Failure::new(Code::Corrupt, message));
        }
        let mut number = || value.try_get_u64_le().unwrap_or(0);
        let count = number();
        let bytes = number();
        let appended = Sums { count: number(), bytes: number(), weight: number() };
        Ok(Total {
            count,
            bytes,
            appended,
            jobs: Jobs { completed: number(), failed: number(), extended: number() != 0, failed_in_a_row: number() },
        })
    }

    /// The value that [`Total::of`] reads.
    pub fn value(&self) -> Vec<u8> {
        let mut value = Vec::with_capacity(BYTES_MAX);
        let Sums { count, bytes, weight } = self.appended;
        [self.count, self.bytes, count, bytes, weight].iter().for_each(|n| value.put_u64_le(*n));
        if self.jobs != Jobs::default() {
            let Jobs { completed, failed, extended, failed_in_a_row } = self.jobs;
            [completed, failed, extended.into()].iter().for_each(|n| value.put_u64_le(*n));
            if failed_in_a_row > 0 {
                value.put_u64_le(failed_in_a_row);
            }
        }
        value
    }

    /// What the total has of `measure`.
    pub fn of_measure(&self, measure: Measure) -> u64 {
        match measure {
            Measure::Count => self.count,
            Measure::Bytes => self.bytes,
            Measure::AppendedCount => self.appended.count,
            Measure::AppendedBytes => self.appended.bytes,
            Measure::AppendedWeight => self.appended.weight,
        }
    }

    /// As clients see it: a value of `quorate.kv`, an EDN map.
    pub fn text(&self) -> Bytes {
        let Total { count, bytes, appended, jobs: Jobs { completed, failed, failed_in_a_row, .. } } = self;
        let Sums { count: all, bytes: all_bytes, weight } = appended;
        let appended = format!("{{:count {all}, :bytes {all_bytes}, :weight {weight}}}");
        let in_a_row = (*failed_in_a_row > 0).then(|| format!(", :failed-in-a-row {failed_in_a_row}"));
        let in_a_row = in_a_row.unwrap_or_default();
        let jobs = (completed | failed != 0).then(|| format!(", :completed {completed}, :failed {failed}{in_a_row}"));
        format!("\u{1}{{:count {count}, :bytes {bytes}, :appended {appended}{}}}", jobs.unwrap_or_default()).into()
    }

    /// The entry `stored` under `key` (with its keyspace byte) was added.
    pub fn add(&mut self, key: &[u8], stored: &[u8]) {
        self.count += 1;
        self.bytes += size(key, stored);
    }

    /// Reverses [`Total::add`].
    pub fn remove(&mut self, key: &[u8], stored: &[u8]) {
        self.count -= 1;
        self.bytes -= size(key, stored);
    }
}

/// The `stored` total in the form that clients see. Fails with `Corrupt` when it is damaged.
pub fn entry(stored: &[u8]) -> Result<Entry, Failure> {
    let record = Record::parse(stored)?;
    Ok(Entry { create: record.create, modified: record.modified, value: Total::of(&record)?.text() })
}

fn size(key: &[u8], stored: &[u8]) -> u64 {
    (key.len() - 1 + mark::split(stored).0.len() - HEADER_BYTES) as u64
}
