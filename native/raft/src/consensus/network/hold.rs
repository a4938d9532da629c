//! Decides whether to hold back an append request without entries.
//!
//! After each commit openraft sends every follower a request with only the new commit index. Under load, a request
//! with entries follows immediately and carries the index as well, so holding the first one back briefly saves half
//! of all requests. Without load, or when the next command waits for a follower to apply this one, it only adds
//! delay. So each useless hold doubles the number of requests that are then sent at once. A commit index that a
//! follower's read is waiting for is never held back.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::runtime::watch;

/// How long a request waits to be merged if callers may be waiting for the follower to apply.
pub(super) const BRIEF: Duration = Duration::from_millis(1);
/// The same if only reads wait for the follower.
pub(super) const LONG: Duration = Duration::from_millis(25);
/// Limit for the number of requests sent at once after useless holds.
const SKIPPED_MAX: u32 = 1_024;

/// The highest log index that a read on a follower has had to wait for. Clones share the state.
#[derive(Clone, Default)]
pub struct AwaitedCommit(Arc<watch::Sender<Option<u64>>>);

impl AwaitedCommit {
    /// A follower is about to wait until it knows that `index` is committed.
    pub fn raise(&self, index: u64) {
        self.0.send_if_modified(|awaited| {
            let is_higher = *awaited < Some(index);
            *awaited = (*awaited).max(Some(index));
            is_higher
        });
    }

    /// Waits until it is higher than the commit index that was last `sent`.
    pub(super) async fn exceeds(&self, sent: Option<u64>) {
        drop(self.0.subscribe().wait_for(|awaited| *awaited > sent).await);
    }
}

/// Remembers the results of the last holds.
#[derive(Debug, Default)]
pub(super) struct Hold {
    penalty: u32,
    skip: u32,
}

impl Hold {
    /// Whether to hold back the next request without entries.
    pub(super) fn worthwhile(&mut self) -> bool {
        let worthwhile = self.skip == 0;
        self.skip = self.skip.saturating_sub(1);
        worthwhile
    }

    /// The held request was merged into another.
    pub(super) fn rode(&mut self) {
        self.penalty = 0;
    }

    /// The held request had to be sent by itself.
    pub(super) fn expired(&mut self) {
        self.penalty = (self.penalty * 2).clamp(1, SKIPPED_MAX);
        self.skip = self.penalty;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn under_load_every_request_is_held() {
        let mut hold = Hold::default();
        for _ in 0..1000 {
            assert!(hold.worthwhile());
            hold.rode();
        }
    }

    #[test]
    fn holds_that_come_to_nothing_become_rare_and_one_success_brings_them_back() {
        let mut hold = Hold::default();
        let mut held = 0;
        for _ in 0..100_000 {
            if hold.worthwhile() {
                held += 1;
                hold.expired();
            }
        }
        assert!((90..=120).contains(&held), "{held} of 100,000 were held");
        while !hold.worthwhile() {}
        hold.rode();
        assert!(hold.worthwhile());
    }
}
