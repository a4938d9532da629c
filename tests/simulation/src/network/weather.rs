//! The current quality of the network.

use std::collections::BTreeSet;

use quorate_linear::rng::Rng;

/// Delays and losses. Only datagrams are lost; streams are reliable, like TCP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Weather {
    /// Shortest delay, in ms.
    pub delay_ms: u64,
    /// Longest additional delay, in ms.
    pub jitter_ms: u64,
    /// Percentage of lost datagrams.
    pub lost: u64,
    /// Percentage of duplicated datagrams.
    pub doubled: u64,
}

impl Weather {
    /// Everything arrives at once.
    pub const CALM: Weather = Weather { delay_ms: 0, jitter_ms: 0, lost: 0, doubled: 0 };

    /// A random delay, in ms.
    pub fn delay(&self, rng: &mut Rng) -> u64 {
        self.delay_ms + rng.below(self.jitter_ms + 1)
    }
}

/// An extra delay of the messages to one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Belated {
    /// The node.
    pub to: usize,
    /// Shortest delay, in ms.
    pub least_ms: u64,
    /// Longest additional delay, in ms.
    pub more_ms: u64,
}

/// The blocked directions between nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Blocked(BTreeSet<(usize, usize)>);

impl Blocked {
    /// Blocks one direction.
    pub fn block(&mut self, from: usize, to: usize) {
        self.0.insert((from, to));
    }

    /// Opens all directions.
    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// Whether the direction from `from` to `to` is blocked.
    pub fn is(&self, from: usize, to: usize) -> bool {
        !self.0.is_empty() && self.0.contains(&(from, to))
    }

    /// Whether nothing is blocked.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
