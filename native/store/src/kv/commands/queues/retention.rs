//! Trims logs. A timer is set only while a log may have something to trim, so idle logs cost nothing.
//!
//! Entries have no timestamps. Instead, checkpoints record how many had been appended by a time of the replicated
//! clock. A log's state is stored beside the expiry index, where clients do not see it:
//!
//! ```text
//! 'f' 8 name := timer u64 · trimmed sums · consumed sums · (clock u64 · appended count u64)*
//! ```

use bytes::Buf;
use quorate_base::error::{Code, Failure};
use quorate_base::planted::{self, Defect};

use super::entries::Header;
use super::layout::{ESCAPE, Log, Place};
use super::options::{Keep, LogOptions, Position};
use crate::kv::commands::expiry::{LOG_STATE, TICK_MAX_MS, Timer};
use crate::kv::commands::step::Step;
use crate::kv::record::EXPIRY;
use crate::kv::record::SharedBytes;
use crate::kv::record::totals::Sums;

/// The delay between a change and the trimming that it allows.
const SOON_MS: u64 = 500;
/// Checkpoints per retention period, which determines its precision.
const CHECKPOINTS: u64 = 100;

#[derive(Clone, Copy, PartialEq, Eq)]
struct Checkpoint {
    clock: u64,
    count: u64,
}

#[derive(Clone, Default, PartialEq, Eq)]
struct State {
    /// When to trim next.
    timer: Option<u64>,
    /// The running totals of the last entry trimmed.
    trimmed: Sums,
    /// A lower bound on what no longer counts towards the limit. It saves appends from reading every position.
    consumed: Sums,
    checkpoints: Vec<Checkpoint>,
}

/// One log's retention state. Changes take effect with [`Retention::save`].
pub struct Retention<'a> {
    log: Log<'a>,
    stored: State,
    state: State,
}

/// Trims the logs whose timers are due.
pub fn trim_due(step: &mut Step) -> Result<(), Failure> {
    let now = step.overlay.clock()?.ms;
    for name in Timer::Retention.due(step.overlay, now, step.budget.removals)? {
        if step.budget.is_spent() || planted::is(Defect::NeverTrimmed) {
            break;
        }
        let mut retention = Retention::read(step, Log(&name))?;
        retention.state.timer = None;
        if let Some(LogOptions { keep, .. }) = LogOptions::read(step, Log(&name))? {
            retention.on_timer(step, keep, now)?;
        }
        retention.save(step)?;
    }
    Ok(())
}

impl<'a> Retention<'a> {
    pub fn read(step: &mut Step, log: Log<'a>) -> Result<Retention<'a>, Failure> {
        let stored = step.overlay.found(EXPIRY, &state_key(log))?;
        let stored = stored.as_deref().map(State::decode).transpose()?.unwrap_or_default();
        Ok(Retention { log, state: stored.clone(), stored })
    }

    pub fn save(self, step: &mut Step) -> Result<(), Failure> {
        if self.state == self.stored {
            return Ok(());
        }
        Timer::Retention.reset(step.overlay, self.log.0, self.stored.timer, self.state.timer)?;
        step.overlay.set(EXPIRY, &state_key(self.log), (self.state != State::default()).then(|| self.state.encode()))
    }

    pub fn delete(self, step: &mut Step) -> Result<(), Failure> {
        Retention { state: State::default(), ..self }.save(step)
    }

    pub fn trim_soon(&mut self, step: &mut Step) -> Result<(), Failure> {
        let soon = step.overlay.clock()?.ms + SOON_MS;
        self.state.timer = Some(self.state.timer.map_or(soon, |timer| timer.min(soon)));
        Ok(())
    }

    /// A lower bound on the result of [`Retention::update_consumed`].
    pub fn consumed(&self) -> Sums {
        self.state.consumed
    }

    pub fn forget_consumed(&mut self) {
        self.state.consumed = Sums::default();
    }

    /// The totals of the entries that were trimmed, or consumed by all readers.
    pub fn update_consumed(&mut self, step: &mut Step) -> Result<Sums, Failure> {
        let seen = slowest(step, self.log)?.unwrap_or_default().seen;
        self.state.consumed = self.removed(step)?.combine(seen, u64::max);
        Ok(self.state.consumed)
    }

    /// The totals of the entries before the oldest one.
    fn removed(&self, step: &mut Step) -> Result<Sums, Failure> {
        let Some(key) = first_keys(step, &self.log.prefix(), 1)?.pop() else { return self.appended(step) };
        let value = step.value(&key)?.unwrap_or_default();
        let oldest = Header::split(&value).0.sums;
        if oldest.count.checked_sub(1) == Some(self.state.trimmed.count) {
            return Ok(self.state.trimmed);
        }
        // They were trimmed by 0.3.0 or deleted directly. The oldest entry's own weight is unknown then.
        Ok(oldest.combine(Sums { count: 1, bytes: (key.len() + value.len()) as u64, weight: 0 }, u64::saturating_sub))
    }

    fn appended(&self, step: &mut Step) -> Result<Sums, Failure> {
        Ok(step.total(&self.log.prefix())?.unwrap_or_default().appended)
    }

    fn on_timer(&mut self, step: &mut Step, keep: Keep, now: u64) -> Result<(), Failure> {
        match keep.ms {
            Some(ms) => {
                let count = self.appended(step)?.count;
                self.state.add_checkpoint(Checkpoint { clock: now, count }, ms);
            }
            None => self.state.checkpoints.clear(),
        }
        let more = self.trim(step, keep, usize::MAX)?;
        let removed = self.removed(step)?.count;
        let State { timer, checkpoints, .. } = &mut self.state;
        checkpoints.retain(|checkpoint| checkpoint.count > removed);
        let next_expiry = checkpoints.first().zip(keep.ms).map(|(oldest, ms)| oldest.expiry(ms));
        // Later than `now`, so that other logs get their turn first.
        *timer = if more { Some(now + 1) } else { next_expiry.map(|expiry| expiry.max(now + 1)) };
        Ok(())
    }

    /// Removes at most `max` entries that need not be kept. Returns whether there may be more.
    pub fn trim(&mut self, step: &mut Step, keep: Keep, max: usize) -> Result<bool, Failure> {
        let cutoff = self.cutoff(step, keep)?;
        let prefix = self.log.prefix();
        for _ in 0..max {
            if step.budget.is_spent() {
                break;
            }
            let Some(key) = first_keys(step, &prefix, 1)?.pop() else { return Ok(false) };
            let value = step.value(&key)?.unwrap_or_default();
            step.budget.spend(value.len());
            let sums = Header::split(&value).0.sums;
            let revision = Place::parse(&key[prefix.len()..]).map_or(0, |place| place.revision);
            if revision > cutoff.revision || (sums.count > cutoff.seen.count && sums.bytes > cutoff.seen.bytes) {
                return Ok(false);
            }
            step.delete(&key)?;
            self.state.trimmed = sums;
        }
        Ok(true)
    }

    /// An entry may be trimmed if it is within this revision, and within either the count or the bytes.
    fn cutoff(&self, step: &mut Step, keep: Keep) -> Result<Position, Failure> {
        if !keep.is_set() {
            let Position { revision, seen } = slowest(step, self.log)?.unwrap_or_default();
            return Ok(Position { revision, seen: Sums { bytes: 0, ..seen } });
        }
        let appended = self.appended(step)?;
        let now = step.overlay.clock()?.ms;
        let excess = |all: u64, kept: Option<u64>| kept.map_or(0, |kept| all.saturating_sub(kept));
        let expired = keep.ms.and_then(|ms| self.state.checkpoints.iter().rfind(|at| at.expiry(ms) <= now));
        let count = excess(appended.count, keep.count).max(expired.map_or(0, |checkpoint| checkpoint.count));
        Ok(Position { revision: u64::MAX, seen: Sums { count, bytes: excess(appended.bytes, keep.bytes), weight: 0 } })
    }
}

/// What every reader has consumed; `None` if there are no readers.
fn slowest(step: &mut Step, log: Log) -> Result<Option<Position>, Failure> {
    let mut slowest: Option<Position> = None;
    for key in first_keys(step, &log.readers(), usize::MAX)? {
        let own = Position::parse(&step.value(&key)?.unwrap_or_default());
        let Position { revision, seen } =
            slowest.filter(|_| !planted::is(Defect::TrimIgnoresSlowReader)).unwrap_or(own);
        slowest = Some(Position { revision: revision.min(own.revision), seen: seen.combine(own.seen, u64::min) });
    }
    Ok(slowest)
}

/// Like [`super::catalog::keys`], but cached and without the keyspace byte.
fn first_keys(step: &mut Step, prefix: &[u8], max: usize) -> Result<Vec<SharedBytes>, Failure> {
    let keys = step.overlay.first_keys(prefix, max)?.into_iter().map(|key| key.subslice(1, key.len() - 1));
    Ok(keys.filter(|key| key.get(prefix.len()) != Some(&ESCAPE)).collect())
}

fn state_key(log: Log) -> Vec<u8> {
    [&[LOG_STATE], log.0].concat()
}

impl Checkpoint {
    fn expiry(self, keep_ms: u64) -> u64 {
        self.clock.saturating_add(keep_ms).saturating_add(TICK_MAX_MS)
    }
}

impl State {
    /// Keeps only the latest checkpoint of each fraction of the retention period.
    fn add_checkpoint(&mut self, checkpoint: Checkpoint, keep_ms: u64) {
        let slot = |checkpoint: &Checkpoint| checkpoint.clock / (keep_ms / CHECKPOINTS).max(1);
        match self.checkpoints.last_mut() {
            Some(last) if last.count >= checkpoint.count => {}
            Some(last) if slot(last) == slot(&checkpoint) => *last = checkpoint,
            _ => self.checkpoints.push(checkpoint),
        }
    }

    fn encode(&self) -> SharedBytes {
        let sums = [self.trimmed, self.consumed].into_iter().flat_map(|sums| [sums.count, sums.bytes, sums.weight]);
        let checkpoints = self.checkpoints.iter().flat_map(|checkpoint| [checkpoint.clock, checkpoint.count]);
        let numbers = std::iter::once(self.timer.unwrap_or(0)).chain(sums).chain(checkpoints);
        numbers.flat_map(u64::to_le_bytes).collect::<Vec<u8>>().into()
    }

    fn decode(mut stored: &[u8]) -> Result<State, Failure> {
        let Some(rest) = stored.len().checked_sub(7 * 8) else {
            return Err(Failure::new(Code::Corrupt, format!("A log's state has only {} bytes.", stored.len())));
        };
        let mut number = || stored.get_u64_le();
        let timer = Some(number()).filter(|timer| *timer > 0);
        let [trimmed, consumed] = [(); 2].map(|()| Sums { count: number(), bytes: number(), weight: number() });
        let checkpoints = (0..rest / 16).map(|_| Checkpoint { clock: number(), count: number() }).collect();
        Ok(State { timer, trimmed, consumed, checkpoints })
    }
}
