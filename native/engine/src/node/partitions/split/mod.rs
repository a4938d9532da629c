//! Online splits. An operator (`requests`) or a partition's leader (`by_size`) checks the `rules` and records a plan in
//! the map. The `driver` carries it out.

mod announce;
mod by_size;
mod driver;
mod groups;
mod memory;
mod plans;
pub mod requests;
mod rules;
mod shares;

use std::sync::Arc;

use crate::node::core::Core;

/// Runs until dropped.
pub async fn run(core: &Arc<Core>) {
    tokio::join!(announce::run(core), driver::run(core), memory::run(core), by_size::run(core), shares::run(core));
}
