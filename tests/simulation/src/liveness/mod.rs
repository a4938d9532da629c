//! The liveness mode: a healthy majority must serve its clients while the other servers' faults last.
//!
//! After a plan's ordinary faults, the `phase` heals a majority and gives every other server a permanent fault
//! (`faults`). The `probes` then use each service on each healthy server, and the `waits` check their time limits.

mod faults;
mod phase;
mod probes;
mod waits;

pub use faults::LastingFault;
pub use waits::BOUND;

/// The permanent faults of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Liveness {
    /// One for each server outside the healthy majority.
    pub faults: Vec<LastingFault>,
    /// Whether the first one hits the leader. Otherwise the leader is in the healthy majority.
    pub hits_leader: bool,
}
