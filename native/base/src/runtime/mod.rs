//! What the other modules run on: threads, panics, clocks, random numbers, a watch channel, the disk, durable files.

pub mod aligned;
pub mod backoff;
pub mod chance;
pub mod coarse;
pub mod cooldown;
pub mod delays;
pub mod disk;
pub mod durable;
pub mod free_space;
pub mod histogram;
pub mod panics;
pub mod pipe;
pub mod platform;
pub mod repetitions;
pub mod samples;
pub mod stopwatch;
pub mod watch;
pub mod worker;
