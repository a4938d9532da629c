//! Random numbers and clocks, which a simulation replaces for its thread.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

use crate::error::Failure;
use crate::planted::{self, Defect};
use crate::runtime::platform;

/// The source of random numbers and wall-clock time for one thread.
pub trait Chance {
    /// Fills `bytes` with random data.
    fn fill(&self, bytes: &mut [u8]);
    /// Milliseconds since 1970.
    fn wall_ms(&self) -> u64;
    /// How long the machine has been suspended so far, which tokio's clock does not count.
    fn suspended(&self) -> Duration {
        Duration::ZERO
    }
}

thread_local! {
    static CHANCE: RefCell<Option<Arc<dyn Chance>>> = const { RefCell::new(None) };
}

/// While this exists, everything on this thread uses another source of random numbers and wall-clock time.
pub struct Entered(Option<Arc<dyn Chance>>);

/// Makes this thread use `chance` for random numbers and the wall clock.
pub fn enter(chance: Arc<dyn Chance>) -> Entered {
    Entered(CHANCE.replace(Some(chance)))
}

/// True when this thread was [`enter`]ed. A node on such a thread has no threads of its own: its workers are tasks,
/// and disk access blocks in place.
pub fn is_inline() -> bool {
    // The panic hook calls this, perhaps while the thread is ending, and must not panic itself.
    CHANCE.try_with(|chance| chance.borrow().is_some()).unwrap_or(false)
}

impl Drop for Entered {
    fn drop(&mut self) {
        CHANCE.set(self.0.take());
    }
}

/// Fills `bytes` with random data. Fails with `Internal` when the operating system has none.
pub fn fill_random(bytes: &mut [u8]) -> Result<(), Failure> {
    match CHANCE.with_borrow(Clone::clone) {
        Some(chance) => {
            chance.fill(bytes);
            Ok(())
        }
        None => {
            getrandom::fill(bytes).map_err(|error| Failure::internal(format!("Cannot get random numbers: {error}")))
        }
    }
}

/// A random number. Fails with `Internal` when the operating system has none.
pub fn random_u64() -> Result<u64, Failure> {
    let mut bytes = [0; 8];
    fill_random(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

/// A moment on a clock that continues while the machine is suspended. `Instant`s, tokio's and the standard library's,
/// use one that stops then.
#[derive(Clone, Copy, Debug)]
pub enum Moment {
    /// Time on the system's clock.
    Real(Duration),
    /// Time on tokio's clock, and how long the machine had been suspended.
    Simulated(Instant, Duration),
}

impl Moment {
    /// The current moment.
    pub fn now() -> Moment {
        match CHANCE.with_borrow(Clone::clone) {
            Some(chance) => Moment::Simulated(Instant::now(), chance.suspended()),
            None if planted::is(Defect::LeaseForgetsSuspension) => Moment::Real(platform::monotonic_time()),
            None => Moment::Real(platform::time_with_suspensions()),
        }
    }

    /// Time since this moment.
    pub fn elapsed(self) -> Duration {
        match (self, Moment::now()) {
            (Moment::Real(then), Moment::Real(now)) => now.saturating_sub(then),
            (Moment::Simulated(then, _), Moment::Simulated(now, _)) if planted::is(Defect::LeaseForgetsSuspension) => {
                now - then
            }
            (Moment::Simulated(then, before), Moment::Simulated(now, suspended)) => now - then + (suspended - before),
            // Moments of different clocks.
            _ => Duration::MAX,
        }
    }
}

/// Milliseconds since 1970 by the wall clock, 0 before.
pub fn wall_ms() -> u64 {
    match CHANCE.with_borrow(Clone::clone) {
        Some(chance) => chance.wall_ms(),
        None => SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64),
    }
}
