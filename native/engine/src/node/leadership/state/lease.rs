//! A leader's lease: the voters promised to follow it for one election timeout.

use std::time::Duration;

use quorate_base::runtime::chance::Moment;
use quorate_raft::raft_types::LeaderId;

/// The part of the voters' promise that a leader relies on, in quarters: clocks run at different speeds.
const TRUSTED_QUARTERS: u32 = 3;

/// A leader's lease: the voters promised to follow it for one election timeout.
#[derive(Clone, Copy, Debug)]
pub struct LeaderLease {
    /// The leader.
    pub leader: LeaderId,
    /// Taken before the voters were asked.
    pub begun: Moment,
}

impl LeaderLease {
    /// The used part of the lease of `leader`; 1 or more once it is over. Voters follow a leader for `timeout`.
    pub fn used(&self, leader: &LeaderId, timeout: Duration) -> f64 {
        let trusted = timeout * TRUSTED_QUARTERS / 4;
        if self.leader == *leader { self.begun.elapsed().as_secs_f64() / trusted.as_secs_f64() } else { f64::INFINITY }
    }
}
