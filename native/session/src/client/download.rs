//! Tells whether much data is arriving, behind which answers may be waiting.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// So many bytes between two heartbeats are a quarter of a second on a slow link.
const BUSY_BYTES: usize = 64 << 10;

/// What arrives on the current connection.
#[derive(Default)]
pub struct Download {
    /// The bytes since the last heartbeat.
    received: Arc<AtomicUsize>,
    /// Those between the last two.
    before: usize,
}

impl Download {
    /// For a connection that adds to `received`.
    pub fn new(received: Arc<AtomicUsize>) -> Download {
        Download { received, before: 0 }
    }

    pub fn heartbeat(&mut self) {
        self.before = self.received.swap(0, Ordering::Relaxed);
    }

    pub fn is_busy(&self) -> bool {
        self.before.max(self.received.load(Ordering::Relaxed)) >= BUSY_BYTES
    }
}
