//! The latest samples of a measurement.

use std::collections::VecDeque;
use std::ops::Deref;

/// At most `N` samples, oldest first.
#[derive(Debug)]
pub struct Samples<T, const N: usize>(VecDeque<T>);

impl<T, const N: usize> Default for Samples<T, N> {
    fn default() -> Self {
        Samples(VecDeque::with_capacity(N))
    }
}

impl<T, const N: usize> Samples<T, N> {
    /// Adds `sample`, and drops the oldest if there is no room.
    pub fn push(&mut self, sample: T) {
        if self.0.len() == N {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }
}

impl<T, const N: usize> Deref for Samples<T, N> {
    type Target = VecDeque<T>;

    fn deref(&self) -> &VecDeque<T> {
        &self.0
    }
}
