//! The liveness mode: a healthy majority must serve its users while the other servers' faults last.
//!
//! After a plan's ordinary faults, the `phase` heals a majority and gives every other server a permanent fault
//! (`faults`). The `cast` then starts a `probe` for each of the `services` on each healthy server and remote client,
//! and the `floods` that compete with them. The `waits` check their time limits, and `stability` that the
//! cluster then comes to rest.
//!
//! Plans with `filling` use the same probes on a cluster whose space `runaway` writers have used up. They add
//! the `indirect` writers, and check the bounds of a `quota`.

mod cast;
mod faults;
mod filling;
mod floods;
mod indirect;
mod phase;
mod probe;
mod quota;
mod runaway;
mod services;
mod stability;
mod waits;

pub use faults::LastingFault;
pub use filling::{Filling, Scarce};
pub use floods::Flood;
pub use waits::BOUND;

/// The permanent faults of a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Liveness {
    /// One for each server outside the healthy majority.
    pub faults: Vec<LastingFault>,
    /// Whether the first one hits the leader. Otherwise the leader is spared, if possible.
    pub hits_leader: bool,
    /// A partition whose voters get the faults before any other server.
    pub partition: Option<u16>,
    /// The load that competes with the probes. All but a backlog need a third remote client.
    pub flood: Option<Flood>,
    /// A lack of space, which takes the place of all the above.
    pub filling: Option<Filling>,
    /// Whether the faults then last much longer, to check that leaders and clients stay where they are.
    pub stability: bool,
}
