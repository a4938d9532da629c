//! Encoding of the key-value store's operations: the contract between clients (Clojure's `quorate.kv`, Rust) and the
//! machine.
//!
//! All numbers are little-endian; `bytes` is a `u32` length and the bytes. A *revision* is the user-visible index of the
//! command that made a change, so revisions grow, have gaps, and are the same on every node.
//!
//! ```text
//! command  := 1 u8 · guards u16 · guard* · writes u16 · write* · else_writes u16 · write*
//! guard    := key bytes · kind u8 (1 exists, 2 absent, 3 value equals: bytes, 4 mod revision equals: u64,
//!                                  5 create revision equals: u64; for a declared prefix as key:
//!                                  6 unchanged since: u64, 7 at most: measure u8 · u64)
//! measure  := 0 keys | 1 their bytes | 2 entries ever appended | 3 their bytes | 4 their weight
//! write    := 1 u8 · key bytes · value bytes            (put)
//!           | 2 u8 · key bytes                          (delete)
//!           | 3 u8 · key bytes · n i64                  (add)
//!           | 4 u8 · prefix bytes · end bytes · value bytes · weight u64 · delay   (append)
//!           | 5 u8 · from bytes · to bytes · limit u32    (delete range: keys from `from` on and before `to`)
//!           | 6 u8 · prefix bytes · aside bytes · max u32   (take: the first entries of the prefix)
//!           | 7 u8 · prefix bytes                       (declare)
//!           | 8 u8 · key bytes                          (get: changes nothing)
//!           | 9 u8 · key bytes · value bytes · life     (put that ends by itself)
//!           | 10 u8 · key bytes · value bytes · ms u64 · home bytes   (put of an entry that goes to the key `home` after this time)
//!           | 11 u8 · prefix bytes                      (undeclare)
//!           | 12 u8 · key bytes · value bytes · (0 u8 | life)        (put; an existing key keeps its expiry)
//!           | 13 u8 · key bytes · n i64 · keep u8 · (0 u8 | life)    (add with an expiry, or keeping an existing one)
//!           | 14 u8 · name bytes · queue-op             (see `op::queue`)
//!           | 15 u8 · name bytes · log-op
//! delay    := 0 u8 | 1 u8 · aside bytes · ms u64        (for this time the entry has another prefix)
//! life     := 1 u8                                      (with the session of the node that submits it)
//!           | 2 u8 · ms u64                             (after this time)
//!           | 3 u8 · epoch_ms u64                       (at this time of the leader's wall clock)
//! outcome  := succeeded u8 · revision u64 · failed_guard u16 (0xffff: none) ·
//!             [when a guard failed: found u8 · (create u64 · mod u64 · value bytes, when found)] ·
//!             results u16 · result*                     one a write executed
//! result   := 1 u8 · existed u8                         (put, delete, declare: whether it was there before)
//!           | 2 u8 · number i64                         (add: the new number)
//!           | 3 u8 · count u32 · more u8                (delete range: how many keys it removed, and whether some are left)
//!           | 4 u8 · found u8 · (create u64 · mod u64 · value bytes, when found)   (get)
//!           | 5 u8 · key bytes                            (append)
//!           | 6 u8 · n u32 · (key bytes · value bytes)*   (take: the entries with their new keys and values)
//!           | 7 u8 · again u8 · n u32 · (key bytes · value bytes)*   (claim)
//!
//! read     := 1 u8 · key bytes                                                            (get)
//!           | 2 u8 · prefix bytes · after u8 (0|1) · [key bytes] · limit u32 · keys_only u8   (scan)
//!           | 3 u8 · prefix bytes                                                         (count)
//!           | 4 u8 · from bytes · to bytes · descending u8            (walk: keys from `from` on and before `to`)
//!           | 5 u8 · walk u64                                         (its next part)
//!           | 6 u8 · walk u64                                         (ends it)
//!           | 7 u8 · prefix bytes                                     (total of a declared prefix)
//!           | 8 u8 · prefix bytes · after u8 (0|1) · [key bytes] · limit u32   (declared prefixes; answered as a scan)
//!           | 9 u8 · key bytes                                        (expiry; answered as a get)
//!           | 10 u8 · key bytes · node u64 · incarnation u64          (start of a session; answered as a count)
//! answer   := revision u64 · ...
//!   get, total  … found u8 · (create u64 · mod u64 · value bytes, when found)
//!   scan   … more u8 · n u32 · (key bytes · create u64 · mod u64 · value bytes)*
//!   count  … n u64
//!   walk, next  … as scan · walk u64
//!   end    … (nothing)
//!
//! event    := 1 u8 · revision u64 · key bytes · create u64 · value bytes    (put)
//!           | 2 u8 · revision u64 · key bytes                              (delete)
//!           | 3 u8 · oldest u64    (compacted: changes before `oldest` are gone; read the keys, watch from there)
//!           | 4 u8 · revision u64  (progress: every change up to `revision` has been delivered)
//! ```
//!
//! What the grammar leaves open:
//! - Keys have 1 to [`KEY_BYTES_MAX`] bytes; a prefix may be empty (every key).
//! - A command that is malformed, or names a key outside these bounds, is refused whole with `Invalid` and changes nothing.
//! - A guard on a value or a revision does not hold for an absent key. The first guard that does not hold decides.
//! - Writes take effect in order, so a later write of a command sees the earlier ones; each that changed something is an
//!   event of its own, all with the command's revision.
//! - An add counts an absent key as 0, and stores the number as `quorate.kv` does: the byte 1 and the number as EDN text. If the
//!   value is no integer of 64 bits, or the sum is none, the command is refused whole with `NoNumber` and changes nothing.
//! - From cluster version 5, an add and a guard on a value take the byte 2 and a number's digits for that number.
//! - A delete range removes at most `limit` keys (0: as many as allowed), the first ones. All of one command remove at most
//!   [`DELETE_RANGE_MAX`](quorate_base::limits::DELETE_RANGE_MAX).
//! - A get sees the earlier writes of its command. If all of one command find more than
//!   [`ENTRY_BYTES_MAX`](quorate_base::limits::ENTRY_BYTES_MAX), the command is refused whole with `TooLarge`.
//! - From a declare on, the store keeps the number and size of all keys with the prefix, and the revision of their last change:
//!   at first that of the declare, which reads them all. At most [`DECLARED_MAX`](quorate_base::limits::DECLARED_MAX) prefixes can be
//!   declared at a time; further commands are refused whole with `Invalid`.
//! - If a queue or log is full, the command changes nothing. Its `failed_guard` is the number of guards plus the position
//!   of the write that did not fit.
//! - The guard *unchanged* holds when no key with that prefix was changed or removed after the given revision. When it fails, what
//!   was found has the revisions of the declaration and of the last change, and an empty value; nothing is found when the prefix is
//!   not declared.
//! - An entry with a life ends by itself, with an ordinary delete event: never early, and later when very many end at once, or
//!   while there is no leader. Until then it is there for everybody. Each write of its key, except 12 and 13, replaces its life.
//! - The total of a declared prefix is a get's answer with an EDN map, see [`Total`](super::record::totals::Total). The guard *at most* finds
//!   the same when it fails. It does not hold for a prefix that is not declared.
//! - An append writes the key `prefix · revision · position of the write in its command · end`, both numbers as `quorate.kv` has integers
//!   in keys. So keys are in the order of their writing. Before the value it puts `4 u8 · taken u32 · count u64 · bytes u64 · weight u64`:
//!   how often the entry was taken, and the sums of all that was ever appended below this very prefix, with this entry; 0 unless it is
//!   declared.
//! - A take moves the first `max` entries of the prefix (0: as many as allowed) to the same keys below `aside`, and adds one to `taken`. They
//!   stay there as long as the session of the node that submits it; then they go back to their old keys. Together with what delete
//!   ranges remove, all takes of one command move at most [`DELETE_RANGE_MAX`](quorate_base::limits::DELETE_RANGE_MAX) entries, and they stop before
//!   [`ENTRY_BYTES_MAX`](quorate_base::limits::ENTRY_BYTES_MAX). The time that a take needs does not depend on how many entries there are.
//! - An entry that goes home by itself does so with a delete and a put event, and replaces what is there. A write of its key before then ends
//!   that, like a life.
//! - A scan answers at most `limit` entries (0: as many as the caps allow), capped by
//!   [`SCAN_ENTRIES_MAX`](quorate_base::limits::SCAN_ENTRIES_MAX) and [`SCAN_BYTES_MAX`](quorate_base::limits::SCAN_BYTES_MAX), in
//!   the order of the keys' bytes, only keys greater than `after`; with `keys_only` every value is empty. `more` says
//!   that further keys match: ask again with `after` set to the last key of the answer.
//! - All parts of a walk show the state at its begin, whatever changes meanwhile. Its revision is that of the begin. With the part
//!   without `more`, which may be empty, it has ended by itself.
//! - A watch that gets a *compacted* event goes on by itself with the changes of revision `oldest` and later.

mod barrier;
mod envelope;
mod event;
mod keepalive;
mod outcome;
mod packed;
mod query;
mod queue;
mod shortage;
mod span;
mod split;
mod two_phase;
mod txn;
mod write;

pub(in crate::kv) use envelope::Routed;
pub(in crate::kv) use packed::pack;
pub(in crate::kv) use span::{Keys, QUEUES};
pub use {
    barrier::Barrier,
    envelope::{open_envelope, revision_read, scoped_revision_read, with_splits},
    packed::unpack,
    shortage::Shortage,
    span::{Footprint, KeyRange, Span},
    split::{Cursor, Export, Import, ImportPhase, ImportState, MovedSession, Opening, Seal},
    split::{SpanSize, SplitOp, SplitQuery},
    two_phase::{Decide, Decision, Prepare, TwoPhase, TxnId, Verdict, Vote},
};

pub use event::Event;
pub use keepalive::{ExpiryOp, LimitedTick};
pub use outcome::{Entry, FailedGuard, TxnOutcome, Written};
pub(in crate::kv) use query::ScanWriter;
pub use query::{CountAnswer, GetAnswer, Read, ScanAnswer, ScanEntry, WalkAnswer};
pub use queue::{Due, Enqueue, JobRef, LogOp, QueueOp, Schedule, Settlement};
pub use txn::{Condition, Guard, Measure, Txn};
pub use write::{Append, Lifetime, Write};

use quorate_base::error::Failure;
use quorate_base::limits::KEY_BYTES_MAX;

/// Fails with `Invalid` unless `key` may be the key of an entry.
pub fn check_key(key: &[u8]) -> Result<(), Failure> {
    if key.is_empty() {
        return Err(Failure::invalid("A key must not be empty."));
    }
    check_prefix(key)
}

/// Fails with `Invalid` when `prefix` is longer than a key can be.
pub fn check_prefix(prefix: &[u8]) -> Result<(), Failure> {
    if prefix.len() > KEY_BYTES_MAX {
        return Err(Failure::invalid(format!("A key of {} bytes is too long; at most {KEY_BYTES_MAX}.", prefix.len())));
    }
    Ok(())
}

fn malformed(what: &str, reason: &Failure) -> Failure {
    Failure::invalid(format!("Malformed {what}: {reason}"))
}

fn flag(byte: u8) -> Result<bool, Failure> {
    match byte {
        0 => Ok(false),
        1 => Ok(true),
        other => Err(Failure::invalid(format!("Invalid flag: {other}."))),
    }
}
