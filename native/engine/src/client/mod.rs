//! A client of a cluster: it has no name in the membership, no disk, no port and no vote.
//!
//! It keeps one connection to any server, its gateway. Command ids and watch positions belong to the client, so a
//! failover means connecting to another server and sending everything unanswered again.
//!
//! Dependencies point one way: `session` → `handle` → `run`, `coordinated` → `search`, `rejoin` → `dial`,
//! `connection` → `writer` → `pipeline`, `state` → the others.

mod connection;
mod coordinated;
mod dial;
mod discovery;
mod download;
mod handle;
mod lineage;
mod pipeline;
mod probes;
mod reads;
mod rejoin;
mod renewals;
mod routing;
mod run;
mod search;
mod session;
mod state;
mod status;
mod token;
mod watches;
mod writer;

pub use handle::Client;
pub use session::start;
pub use status::Status;
