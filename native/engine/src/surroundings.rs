//! The node's environment, which a simulation can replace: network, disk, threads, random numbers, the wall clock.
//! The engine measures time with tokio's clock, which a runtime with paused time replaces, except for [`Moment`]s.

use std::sync::Arc;

use crate::hosted::Bounds;
pub use quorate_base::runtime::chance::{Chance, Entered, Moment, enter, fill_random, is_inline, random_u64, wall_ms};
pub use quorate_base::runtime::delays::{Delays, Pace, Stage};
use quorate_base::runtime::disk::Disk;
use quorate_raft::transport::wire::Wire;

/// The environment of a node without its own threads, which runs on its caller's runtime.
#[derive(Clone)]
pub struct Surroundings {
    /// Connections to other nodes.
    pub wire: Arc<dyn Wire>,
    /// Files, except for the directory of the applied state.
    pub disk: Arc<dyn Disk>,
    /// How long work takes.
    pub delays: Arc<dyn Delays>,
    /// Limits for the commands that the host of a hosted machine has not acknowledged.
    pub host_bounds: Bounds,
}
