//! A limit on memory that all connections share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

/// The bytes that all connections use for one purpose.
pub struct Budget {
    used: AtomicUsize,
    max: usize,
}

/// One connection's part of a [`Budget`], returned when it is dropped.
pub struct Share {
    budget: Arc<Budget>,
    used: usize,
    max: usize,
}

/// A [`Share`] for requests in progress, which may end on any thread.
pub struct Allowance(Arc<Mutex<Share>>);

/// The bytes of one request, returned when it is dropped.
pub struct Held(Arc<Mutex<Share>>, usize);

/// Every connection may use this much, however much the others have taken.
const GUARANTEED_BYTES: usize = 4 << 10;

impl Budget {
    pub fn new(max: usize) -> Arc<Budget> {
        Arc::new(Budget { used: AtomicUsize::new(0), max })
    }

    pub fn is_half_used(&self) -> bool {
        self.used.load(Ordering::Relaxed) >= self.max / 2
    }

    /// A share of up to `max` bytes.
    pub fn share(self: &Arc<Budget>, max: usize) -> Share {
        Share { budget: self.clone(), used: 0, max }
    }

    /// An allowance that only fairness limits.
    pub fn allowance(self: &Arc<Budget>) -> Allowance {
        Allowance(Arc::new(Mutex::new(self.share(self.max))))
    }
}

impl Share {
    /// Takes `bytes` if both limits allow it.
    pub fn try_take(&mut self, bytes: usize) -> bool {
        let wanted = self.used + bytes;
        let fits = wanted <= GUARANTEED_BYTES
            || wanted <= self.max && self.budget.used.load(Ordering::Relaxed) + bytes <= self.budget.max;
        if fits {
            self.used = wanted;
            self.budget.used.fetch_add(bytes, Ordering::Relaxed);
        }
        fits
    }

    /// As [`Share::try_take`], but leaves twice as much free as this share has already. So the largest users are
    /// refused first, while there is still room for the others (Choudhury and Hahne's dynamic threshold).
    pub fn try_take_fairly(&mut self, bytes: usize) -> bool {
        let fair = self.budget.used.load(Ordering::Relaxed) + bytes + 2 * self.used <= self.budget.max;
        (fair || self.used + bytes <= GUARANTEED_BYTES) && self.try_take(bytes)
    }

    /// As [`Share::try_take`], but leaves a quarter of the budget for more important uses.
    pub fn try_take_spare(&mut self, bytes: usize) -> bool {
        let spare = self.budget.used.load(Ordering::Relaxed) < self.budget.max / 4 * 3;
        (spare || self.used + bytes <= GUARANTEED_BYTES) && self.try_take(bytes)
    }

    /// Its size with `bytes` more, unless that exceeds its own limit.
    pub fn size_with(&self, bytes: usize) -> Option<usize> {
        Some(self.used + bytes).filter(|wanted| *wanted <= self.max)
    }

    pub fn release(&mut self, bytes: usize) {
        self.used -= bytes;
        self.budget.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.release(self.used);
    }
}

impl Allowance {
    /// See [`Share::try_take_fairly`].
    pub fn hold(&self, bytes: usize) -> Option<Held> {
        let taken = self.0.lock().try_take_fairly(bytes);
        taken.then(|| Held(self.0.clone(), bytes))
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.0.lock().release(self.1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_limited_singly_and_together() {
        let budget = Budget::new(30_000);
        let [mut a, mut b, mut c] = [(); 3].map(|()| budget.share(20_000));
        assert!(a.try_take(20_000) && !a.try_take(1));
        assert!(b.try_take_spare(5_000) && !b.try_take_spare(1));
        assert!(b.try_take(5_000) && !b.try_take(1));
        assert!(c.try_take(GUARANTEED_BYTES) && !c.try_take(1));
        drop(a);
        assert!(b.try_take(10_000));
    }

    #[test]
    fn greedy_users_leave_room_for_a_modest_one() {
        let budget = Budget::new(1_000_000);
        let greedy = [(); 8].map(|()| budget.allowance());
        let mut held = Vec::new();
        for _ in 0..1_000 {
            held.extend(greedy.iter().filter_map(|one| one.hold(1_000)));
        }
        assert!(greedy.iter().all(|one| one.hold(1_000).is_none()));
        assert!(budget.allowance().hold(150_000).is_some());
        drop(held);
        assert!(greedy[0].hold(1_000_000).is_some());
    }
}
