//! Crash tests: they break processes and disks on purpose, and check that no acknowledged write is lost.
//!
//! A cluster consists of three or five processes of `crash-node` ([`node`]), controlled over stdin and stdout ([`process`],
//! [`cluster`]). The tests:
//!
//! - [`powercut`]: power cuts under load; a [`disk`] keeps what a real one might keep
//! - [`damage`]: damaged files of a stopped node
//! - [`full`]: a full disk; [`eio`]: I/O errors; [`comeback`]: the part that both share
//! - [`partitions`]: a large partitioned store while nodes are killed, added and drained
//! - [`soak`]: memory and disk under a long load
//! - [`torture`]: kills, pauses, partitions and wiped nodes, with a history that [`linear`] checks
//!
//! One seed determines everything random ([`rng`]), but not the timing of the processes.
#![forbid(unsafe_code)]

pub mod cluster;
pub mod comeback;
pub mod damage;
pub mod disk;
pub mod eio;
pub mod full;
mod handle;
pub mod ledger;
pub mod load;
mod locks;
pub mod node;
pub mod partitions;
pub mod powercut;
pub mod process;
pub mod soak;
pub mod tally;
pub mod torture;
pub mod workdir;

pub use quorate_linear::{linear, rng, serializable};
