//! How often a job may be tried.
//!
//! A queue's `:attempts` hold for all its jobs, however an attempt ends. Without that option, a job gets [`ATTEMPTS`],
//! enough to outlast an outage, and one with an ordering key any number, because the next one would overtake its dead
//! letter. Crashes then have their own limit, or a poison job would end that many processes.

use quorate_base::error::Failure;

use super::details::{Crashes, Details};
use super::entries::Header;
use super::layout::Queue;
use crate::kv::commands::step::Step;

/// They last about 13 hours with the default backoff.
const ATTEMPTS: u64 = 25;
/// The default below cluster version 5.
const FORMER_ATTEMPTS: u64 = 5;
/// So many crashes make a job a dead letter. They need not be consecutive.
const CRASHES: u32 = 5;

/// The rule of a queue.
#[derive(Clone, Copy)]
pub enum Attempts {
    AtMost(u64),
    /// See the module.
    Default,
}

/// What a job has left.
#[derive(Clone, Copy)]
pub struct Allowance {
    attempts: u64,
    /// Its crashes so far, if they have their own limit.
    crashes: u32,
}

impl Attempts {
    /// The rule of a queue with the `stored` option.
    pub fn of(step: &Step, stored: Option<u64>) -> Attempts {
        match stored {
            None if step.has_safe_defaults() => Attempts::Default,
            _ => Attempts::AtMost(stored.unwrap_or(FORMER_ATTEMPTS).max(1)),
        }
    }

    /// The allowance of the job at `place` after `ended` attempts, of which the last has `crashed` or not.
    pub fn after(
        self,
        step: &mut Step,
        queue: Queue,
        place: &[u8],
        ended: u32,
        crashed: bool,
    ) -> Result<Allowance, Failure> {
        match self {
            Attempts::AtMost(attempts) => Ok(Allowance { attempts, crashes: 0 }),
            // No limit is near, so most jobs need not look up their details.
            Attempts::Default if !crashed && ended < CRASHES - 1 => Ok(Allowance { attempts: ATTEMPTS, crashes: 0 }),
            Attempts::Default => {
                let Details { key, error, holder, crashes, .. } = Details::read(step, queue, place)?;
                step.budget.loaded_bytes = step.budget.loaded_bytes.saturating_sub(error.len() + holder.len());
                // A job that was released shows the same crash again.
                let is_new = crashed && crashes.last_attempt != ended;
                let attempts = if key.is_empty() { ATTEMPTS } else { u64::MAX };
                Ok(Allowance { attempts, crashes: crashes.count.saturating_add(is_new.into()) })
            }
        }
    }

    /// The allowance of the held job at `place`, as of the start of its attempt.
    pub fn of_held(self, step: &mut Step, queue: Queue, place: &[u8], header: Header) -> Result<Allowance, Failure> {
        // Its claim has recorded any crash.
        self.after(step, queue, place, header.taken.saturating_sub(1), false)
    }
}

impl Allowance {
    /// Whether the job may make this `attempt`, which counts from 1.
    pub fn covers(self, attempt: u32) -> bool {
        u64::from(attempt) <= self.attempts && self.crashes < CRASHES
    }

    /// Whether a crash in this `attempt` would make a dead letter of a job that has crashed before. It is a `suspect`
    /// if it did so in its previous attempt.
    pub fn needs_isolation(self, attempt: u32, suspect: bool) -> bool {
        (suspect && u64::from(attempt) >= self.attempts) || self.crashes >= CRASHES - 1
    }

    /// Records that the job at `place` has crashed in `attempt`, which this allowance already counts.
    pub fn record_crash(self, step: &mut Step, queue: Queue, place: &[u8], attempt: u32) -> Result<(), Failure> {
        if self.crashes > 0 {
            let crashes = Crashes { count: self.crashes, last_attempt: attempt };
            Details::update(step, queue, place, |details| details.crashes = crashes)?;
        }
        Ok(())
    }
}

/// Whether the held job with `header` may have [needed isolation](Allowance::needs_isolation).
pub fn may_be_isolated(step: &Step, header: Header) -> bool {
    header.suspect || (header.taken >= CRASHES && step.has_safe_defaults())
}
