//! Entries that end by themselves: after a time, or with the session of the node that wrote them.
//!
//! Time is state: the sum of what the leader's ticks say has passed ([`clock`]). A session is one incarnation of a node, which
//! exactly-once uses too (`dedup`); it ends when its node does not renew it, closes, starts again, or is removed ([`sessions`]).
//!
//! An entry with a [`Mark`] says when it ends; everything else follows from that. In a space of its own, so that snapshots,
//! digests and journals have it:
//!
//! ```text
//! 'f' 1 deadline u64 · 0 u64 · key         := 16 zero bytes · home             this entry ends then, or gets the key `requeue_key`, unless
//!                                                                              that is empty
//! 'f' 2 node u64 · incarnation u64 · key   := the same                         this entry ends so with that session
//! 'f' 3 node u64 · incarnation u64         := deadline u64 · began u64         a session, and the revision of its beginning
//! 'f' 4                                    := clock u64 · term u64 · ticks u64 · timed u64
//!                                             the clock, how often it ticked in this term, and the number of entries with a deadline
//! ```
//!
//! Numbers in keys are big-endian, so that keys are in the order of their deadlines; times are milliseconds.

mod clock;
mod mark;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod queue_tests;
mod sessions;
mod summary;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use bytes::Bytes;
use sled::IVec;

use super::op::{Life, Upkeep};
use super::overlay::Overlay;
use super::record::{EXPIRY, Record};
use crate::base::command::CommandId;
use crate::base::error::{Code, Failure};
use crate::base::limits::{LIVES_ENDED_MAX, LIVES_MOVED_BYTES};
use crate::base::machine::Committed;
use crate::base::planted::{self, Defect};

pub(super) use mark::{MARK_BYTES, Mark, split};
pub use summary::{Lives, SessionId};

/// Added to each deadline: a tick may count time from before the write.
const TICK_MAX_MS: u64 = 1_000;

/// What each value begins with, as snapshots need it: the header of a record.
const PRESENT: [u8; 16] = [0; 16];

/// Runs a command that keeps time or a session, and returns its outcome. `Err` means that the store failed.
pub(super) fn execute(overlay: &mut Overlay, upkeep: &Upkeep, command: &Committed) -> Result<Bytes, Failure> {
    overlay.begin();
    let mut budget = ExpiryBudget { revision: command.index, left: LIVES_ENDED_MAX, bytes_left: LIVES_MOVED_BYTES };
    match upkeep {
        Upkeep::Tick { term, elapsed_ms } if *term == command.term || planted::is(Defect::LateTickCounts) => {
            clock::tick(overlay, command.term, *elapsed_ms, &mut budget)?;
        }
        // It waited for another leader, whose ticks count the time.
        Upkeep::Tick { .. } => {}
        Upkeep::Renew { last_ms } => {
            let began = sessions::renew(overlay, session(&command.id), *last_ms, &mut budget)?;
            return Ok(Bytes::copy_from_slice(&began.to_le_bytes()));
        }
        Upkeep::End => sessions::end_up_to(overlay, session(&command.id), &mut budget)?,
    }
    Ok(Bytes::new())
}

/// When an entry ends that is written now, with `life`, by the command `writer`. The inner error is a refusal.
pub(super) fn begin(overlay: &mut Overlay, life: Life, writer: &Committed) -> Result<Result<Mark, Failure>, Failure> {
    match life {
        Life::Ttl(ms) => Ok(Ok(Mark::at(clock::now(overlay)?.saturating_add(ms).saturating_add(TICK_MAX_MS)))),
        Life::Session => {
            let session = session(&writer.id);
            if sessions::begin(overlay, session, writer.index)? {
                return Ok(Ok(Mark::with(session)));
            }
            let message =
                "This server's session expired, and its ephemeral keys are still being removed. Try again in a second.";
            Ok(Err(Failure::new(Code::Unavailable, message)))
        }
    }
}

/// The entry `key` was `former` and is `now`: notes when it ends.
pub(super) fn track(
    overlay: &mut Overlay,
    key: &[u8],
    former: Option<&IVec>,
    now: Option<&IVec>,
) -> Result<(), Failure> {
    let mark = |stored: Option<&IVec>| stored.and_then(|stored| Mark::of(stored));
    let (former, now) = (mark(former), mark(now));
    if let Some(mark) = former.filter(|_| former != now) {
        overlay.set(EXPIRY, &mark.key(key), None)?;
    }
    if let Some(mark) = now {
        overlay.set(EXPIRY, &mark.key(key), Some(IVec::from(&PRESENT)))?;
    }
    let timed = |mark: Option<Mark>| mark.is_some_and(|mark| mark.is_deadline());
    clock::count(overlay, timed(former), timed(now))
}

/// The entry `key`, which was just written with `mark`, will not end, but get the key `requeue_key`.
pub(super) fn requeue_on_expiry(
    overlay: &mut Overlay,
    mark: Mark,
    key: &[u8],
    requeue_key: &[u8],
) -> Result<(), Failure> {
    overlay.set(EXPIRY, &mark.key(key), Some(IVec::from([&PRESENT[..], requeue_key].concat())))
}

fn session(id: &CommandId) -> SessionId {
    SessionId { node: id.node, incarnation: id.incarnation }
}

/// How many entries one command may still end.
struct ExpiryBudget {
    revision: u64,
    left: usize,
    /// Bytes of values that may still go home; the last one may have more.
    bytes_left: usize,
}

impl ExpiryBudget {
    /// Ends the entries that the keys of `from..to` in the space [`EXPIRY`] name. False when some are left.
    fn remove(&mut self, overlay: &mut Overlay, from: &[u8], to: &[u8]) -> Result<bool, Failure> {
        for life in overlay.keys(from, to, self.left + 1)? {
            if self.left == 0 || self.bytes_left == 0 {
                return Ok(false);
            }
            self.end(overlay, &life[1..])?;
            self.left -= 1;
        }
        Ok(true)
    }

    /// Ends the entry that `life`, without its space byte, names.
    fn end(&mut self, overlay: &mut Overlay, life: &[u8]) -> Result<(), Failure> {
        let key = &life[MARK_BYTES..];
        let says = overlay.found(EXPIRY, life)?;
        let requeue_key =
            says.as_deref().and_then(|says| says.strip_prefix(&PRESENT)).filter(|requeue_key| !requeue_key.is_empty());
        if let (Some(requeue_key), Some(stored)) = (requeue_key, overlay.get(key)?) {
            let value = Record::parse(&stored)?.value;
            self.bytes_left = self.bytes_left.saturating_sub(value.len());
            overlay.delete(key, self.revision)?;
            overlay.put(requeue_key, value, self.revision)?;
            return Ok(());
        }
        overlay.delete(key, self.revision).map(drop)
    }
}
