//! Lets a leader stop sending appends and snapshots, each of which renews its receiver's promise to vote for nobody
//! else.
//!
//! openraft has no call to step down. Its `quorum_loss_probe_interval` holds back the same messages, but would also
//! silence a leader whose followers are merely slow to sync. Silence is always safe: to the other nodes it is the same
//! as lost messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_base::error::{Code, Failure};

use super::appends::BACKOFF;

/// Whether a leader is silent. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct Silence(Arc<AtomicUsize>);

/// Keeps a leader silent until it is dropped.
#[must_use]
pub struct Silent(Silence);

impl Silence {
    /// Begins a silence.
    pub fn begin(&self) -> Silent {
        self.0.fetch_add(1, Ordering::Relaxed);
        Silent(self.clone())
    }

    /// Fails with `Unavailable` during a silence.
    pub fn check(&self) -> Result<(), Failure> {
        if self.0.load(Ordering::Relaxed) == 0 {
            return Ok(());
        }
        Err(Failure::new(Code::Unavailable, "The leader is standing back, so that a majority can elect another."))
    }

    /// Like [`Silence::check`], but pauses before it fails, because openraft may retry at once.
    pub(super) async fn pass(&self) -> Result<(), Failure> {
        if self.check().is_err() {
            tokio::time::sleep(BACKOFF.first).await;
        }
        self.check()
    }
}

impl Drop for Silent {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}
