//! Shows how long a worker's current operation has been running, while the worker itself may be blocked in it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Times one operation at a time.
#[derive(Debug, Default)]
pub struct Stopwatch(Arc<Mutex<Option<Instant>>>);

/// An operation in progress, until it is dropped.
#[must_use]
pub struct Timing(Arc<Mutex<Option<Instant>>>);

impl Stopwatch {
    /// Begins an operation.
    pub fn start(&self) -> Timing {
        self.resume(Duration::ZERO)
    }

    /// Continues an operation that has taken so long already.
    pub fn resume(&self, elapsed: Duration) -> Timing {
        let now = Instant::now();
        *self.0.lock() = Some(now.checked_sub(elapsed).unwrap_or(now));
        Timing(self.0.clone())
    }

    /// The age of the operation in progress; zero without one.
    pub fn elapsed(&self) -> Duration {
        self.0.lock().map_or(Duration::ZERO, |began| began.elapsed())
    }
}

impl Drop for Timing {
    fn drop(&mut self) {
        *self.0.lock() = None;
    }
}
