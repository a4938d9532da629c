//! Foundations for all other modules: worker threads, clocks, a watch channel, durable files.

pub mod coarse;
pub mod durable;
pub mod watch;
pub mod worker;
