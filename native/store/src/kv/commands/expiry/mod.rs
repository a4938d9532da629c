//! Key expiry: TTLs, and ephemeral keys, which are deleted when the session of their writer ends.
//!
//! Time is replicated state: the sum of the leader's ticks ([`clock`]). A session is one incarnation of a node, as in
//! `dedup`. It ends when its node fails to renew it, closes, restarts or is removed ([`sessions`]). Commands in stamped
//! batches (cluster version 3) get exact deadlines, and their ticks share the budget fairly ([`backlog`]).
//!
//! An entry's [`Mark`] says when it expires. The index has its own keyspace, so that snapshots, digests and the
//! journal cover it:
//!
//! ```text
//! 'f' 1 deadline u64 · ttl u64 · key     := 16 zero bytes · requeue key    a TTL; ttl is 0, or 1 + an exact TTL
//! 'f' 2 node u64 · incarnation u64 · key := 16 zero bytes · requeue key    an ephemeral key
//! 'f' 3 node u64 · incarnation u64       := deadline u64 · began u64       a session and its first revision
//! 'f' 4                                  := clock u64 · term u64 · ticks in this term u64 · deadlines u64
//!                                           · [stamp u64 · end of the grace period u64]
//! 'f' 5 epoch ms u64 · 0 u64 · key       := 16 zero bytes · requeue key    an expiry by the leader's wall clock
//! 'f' 6 | 7 deadline u64 · set u64 · key := 16 zero bytes                  a [`Timer`]
//! 'f' 8 name                             := ...                            see `queues::retention`
//! 'f' 9                                  := 16 zero bytes · epoch ms u64   see `queues::schedules`
//! 'f' 10 and above                       := ...                            see `record::coordination`
//! ```
//!
//! An expired entry moves to its requeue key, or is deleted if that is empty. Integers in keys are big-endian, so keys
//! sort by deadline. Times are in milliseconds.

mod backlog;
mod clock;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod queue_tests;
pub(super) mod sessions;
mod summary;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
pub mod tests;
mod timers;

use bytes::Bytes;
use quorate_base::command::CommandId;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{LIVES_ENDED_MAX, LIVES_MOVED_BYTES};
use quorate_base::machine::Committed;
use quorate_base::planted::{self, Defect};

use crate::kv::commands::legacy;
use crate::kv::commands::overlay::Overlay;
use crate::kv::commands::split::change_log;
use crate::kv::commands::waiters;
use crate::kv::op::{ExpiryOp, Footprint, ImportPhase, KeyRange, Keys, Lifetime};
use crate::kv::record::SharedBytes;
use crate::kv::record::clock::Clock;
use crate::kv::record::coordination::Waiting;
use crate::kv::record::mark::{self, MARK_BYTES, Mark, PRESENT, SessionId};
use crate::kv::record::{EXPIRY, Record, end_of_prefix, key_in};

pub use clock::plan_next_tick;
pub use sessions::{ALL as SESSIONS, export_sessions, import_sessions, session_start};
pub use summary::Expiries;
pub use summary::SummaryUpdate;
pub use timers::Timer;

/// No tick counts for more. Added to the deadline of an unstamped write, as a tick may count time from before it.
pub const TICK_MAX_MS: u64 = 1_000;

/// The first key byte of a log's retention state.
pub const LOG_STATE: u8 = 8;
/// The key of the latest time at which a schedule was set or fired.
pub const LATEST_SCHEDULED: &[u8] = &[9];

/// Executes a tick or a session command and returns its outcome. `Err` means that the store failed.
pub fn execute(overlay: &mut Overlay, upkeep: &ExpiryOp, command: &Committed) -> Result<Bytes, Failure> {
    let mut budget = ExpiryBudget {
        revision: command.index,
        left: LIVES_ENDED_MAX,
        bytes_left: LIVES_MOVED_BYTES,
        moved_bytes: 0,
        exhausted: false,
        locked: Vec::new(),
    };
    match upkeep {
        // Sessions cannot be renewed in a new partition before its split is published.
        ExpiryOp::Tick { .. } if overlay.coordination.ownership.phase() != ImportPhase::Active => {}
        ExpiryOp::Tick { term, elapsed_ms } if *term == command.term || planted::is(Defect::LateTickCounts) => {
            match command.stamp_ms {
                Some(stamp_ms) => clock::stamped_tick(overlay, command, stamp_ms, &mut budget)?,
                None => legacy::tick(overlay, command, *elapsed_ms, &mut budget)?,
            }
            let agenda = &mut overlay.coordination.agenda;
            (agenda.next.backlog, agenda.locked) = (budget.exhausted, !budget.locked.is_empty());
            let queue = if budget.locked.is_empty() { waiters::leave } else { waiters::join };
            queue(overlay, Waiting::Expiry, Footprint::exclusive(budget.locked.into()), command.time_ms)?;
        }
        // A stale tick: the new leader's ticks account for the time.
        ExpiryOp::Tick { .. } => {}
        ExpiryOp::Renew { last_ms } => {
            let began = sessions::renew(overlay, command, *last_ms, &mut budget)?;
            return Ok(Bytes::copy_from_slice(&began.to_le_bytes()));
        }
        ExpiryOp::End => sessions::end_up_to(overlay, session(&command.id), &mut budget)?,
    }
    Ok(Bytes::new())
}

/// The expiry mark of an entry that `writer` writes now with `life`. The inner error rejects the command.
pub fn begin(overlay: &mut Overlay, life: Lifetime, writer: &Committed) -> Result<Result<Mark, Failure>, Failure> {
    match life {
        Lifetime::Ttl(ms) if writer.stamp_ms.is_some() => {
            // Stamps are rounded down.
            let deadline = clock::now(overlay, writer)?.saturating_add(ms).saturating_add(1);
            Ok(Ok(Mark::exactly_at(deadline, ms)))
        }
        Lifetime::Ttl(ms) => Ok(Ok(Mark::at(overlay.clock()?.ms.saturating_add(ms).saturating_add(TICK_MAX_MS)))),
        Lifetime::Until(epoch_ms) => Ok(Ok(Mark::new(mark::UNTIL, epoch_ms, 0))),
        Lifetime::Session => {
            let session = session(&writer.id);
            if sessions::begin(overlay, writer)? || overlay.finishing {
                return Ok(Ok(Mark::with(session)));
            }
            let message =
                "This server's session expired, and its ephemeral keys are still being removed. Try again in a second.";
            Ok(Err(Failure::new(Code::Unavailable, message)))
        }
    }
}

/// Makes the entry `key`, just written with `mark`, move to `requeue_key` when it expires.
pub fn requeue_on_expiry(overlay: &mut Overlay, mark: Mark, key: &[u8], requeue_key: &[u8]) -> Result<(), Failure> {
    change_log::record_requeue(overlay, key, requeue_key)?;
    overlay.set(EXPIRY, &mark.key(key), Some(SharedBytes::from([&PRESENT[..], requeue_key].concat())))
}

/// Changes the value of the entry `stored` under `key`, but not when and how it expires.
pub fn overwrite(overlay: &mut Overlay, key: &[u8], stored: &[u8], value: &[u8], revision: u64) -> Result<(), Failure> {
    let Some(mark) = Mark::of(stored) else { return overlay.put(key, value, revision).map(drop) };
    let indexed = overlay.found(EXPIRY, &mark.key(key))?;
    overlay.put_until(key, value, Some(mark), revision)?;
    overlay.set(EXPIRY, &mark.key(key), indexed)
}

/// Whether the entry `stored` belongs to the session that sent `command`.
pub fn is_owned_by(stored: &[u8], command: &Committed) -> bool {
    Mark::of(stored) == Some(Mark::with(session(&command.id)))
}

/// The first keys under `prefix` that belong to the session that sent `command`.
pub fn owned_keys(overlay: &Overlay, command: &Committed, prefix: &[u8], max: usize) -> Result<Vec<Vec<u8>>, Failure> {
    let from = key_in(EXPIRY, &Mark::with(session(&command.id)).key(prefix));
    let found = overlay.keys(&from, &end_of_prefix(&from), max)?;
    Ok(found.iter().map(|key| key[1 + MARK_BYTES..].to_vec()).collect())
}

/// Whether the entry `stored` has any kind of expiry.
pub fn expires(stored: &[u8]) -> bool {
    Mark::of(stored).is_some()
}

/// When the entry `stored` expires by the `clock` of its group, as an EDN value.
pub fn describe(stored: &[u8], clock: impl FnOnce() -> Result<Clock, Failure>) -> Result<Bytes, Failure> {
    let mark = Mark::of(stored);
    let fields = match mark.map(|mark| mark.parts()) {
        Some((mark::AT, deadline)) => {
            let left = deadline.saturating_sub(clock()?.ms);
            let left = match mark.and_then(|mark| mark.exact_ttl()) {
                // Until the next tick, the clock may be up to a second behind the write.
                Some(ttl) => ttl.clamp(left.saturating_sub(1 + TICK_MAX_MS), left.saturating_sub(1)),
                None => left.saturating_sub(TICK_MAX_MS),
            };
            format!(":ttl-ms {left}")
        }
        Some((mark::UNTIL, epoch_ms)) => format!(":expires-at {epoch_ms}"),
        Some((mark::WITH, _)) => ":ephemeral? true".into(),
        _ => String::new(),
    };
    Ok(format!("\u{1}{{{fields}}}").into())
}

fn session(id: &CommandId) -> SessionId {
    SessionId { node: id.node, incarnation: id.incarnation }
}

/// How many more entries one command may expire.
pub(super) struct ExpiryBudget {
    revision: u64,
    left: usize,
    /// How many more value bytes may be requeued; the last value may exceed this.
    bytes_left: usize,
    /// How many value bytes were requeued.
    moved_bytes: usize,
    /// Something was left for lack of budget.
    exhausted: bool,
    /// The overdue keys that intents have locked.
    locked: Vec<KeyRange>,
}

impl ExpiryBudget {
    /// Expires the entries indexed in `from..to` of the [`EXPIRY`] keyspace. False if some remain.
    pub(super) fn remove(&mut self, overlay: &mut Overlay, from: &[u8], to: &[u8]) -> Result<bool, Failure> {
        let locked = self.locked.len();
        for life in self.due(overlay, from, to)? {
            if self.left == 0 || self.bytes_left == 0 {
                self.exhausted = true;
                return Ok(false);
            }
            self.end(overlay, &life[1..])?;
            self.left -= 1;
        }
        Ok(self.locked.len() == locked)
    }

    /// Calls `expire` for each of `users` with an equal share of what those before it have left.
    fn share<T>(
        &mut self,
        users: Vec<T>,
        mut expire: impl FnMut(&mut ExpiryBudget, T) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        for (waiting, user) in (1..=users.len()).rev().zip(users) {
            let left = self.left;
            let bytes_left = self.bytes_left;
            let moved = self.moved_bytes;
            let share = left.div_ceil(waiting);
            (self.left, self.bytes_left) = (share, bytes_left.div_ceil(waiting));
            expire(self, user)?;
            self.left += left - share;
            self.bytes_left = bytes_left.saturating_sub(self.moved_bytes - moved);
        }
        Ok(())
    }

    /// The first index keys of `from..to`, except those of entries that have moved to another partition or are locked.
    fn due(&mut self, overlay: &Overlay, from: &[u8], to: &[u8]) -> Result<Vec<SharedBytes>, Failure> {
        let state = &overlay.coordination;
        let mut due = Vec::new();
        overlay.scan(from, to, |mut index| {
            while due.len() <= self.left
                && let Some((life, indexed)) = index.next().transpose()?
            {
                let key = &life[1 + MARK_BYTES..];
                let requeue_key = &indexed[PRESENT.len()..];
                let touched = [key, requeue_key].into_iter().filter(|key| !key.is_empty());
                if touched.clone().any(|key| state.unsettled.locks(key)) {
                    self.locked.extend(touched.map(|key| Keys::One(key).range()));
                    if self.locked.len() > LIVES_ENDED_MAX {
                        break;
                    }
                } else if !state.ownership.moved.contains(key) {
                    due.push(life.clone());
                }
            }
            Ok(due)
        })
    }

    /// Expires the entry with this index key, given without its keyspace byte.
    fn end(&mut self, overlay: &mut Overlay, life: &[u8]) -> Result<(), Failure> {
        let key = &life[MARK_BYTES..];
        let says = overlay.found(EXPIRY, life)?;
        let requeue_key =
            says.as_deref().and_then(|says| says.strip_prefix(&PRESENT)).filter(|requeue_key| !requeue_key.is_empty());
        if let (Some(requeue_key), Some(stored)) = (requeue_key, overlay.get(key)?) {
            let value = Record::parse(&stored)?.value;
            self.bytes_left = self.bytes_left.saturating_sub(value.len());
            self.moved_bytes += value.len();
            overlay.delete(key, self.revision)?;
            overlay.put(requeue_key, value, self.revision)?;
            return Ok(());
        }
        overlay.delete(key, self.revision).map(drop)
    }
}
