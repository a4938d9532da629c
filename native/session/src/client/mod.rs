//! A client of a cluster: it has no name in the membership, no disk, no port and no vote.
//!
//! It keeps one connection to any server, its gateway. Command ids and watch positions belong to the client, so a
//! failover means connecting to another server and sending everything unanswered again.
//!
//! Dependencies point one way: `session` → `handle` → `run`, `coordinated` → `search`, `rejoin` → `dial`,
//! `connection` → `writer` → `pipeline`, `state` → the others.
//!
//! Invariants:
//! - **A client's command takes effect only under the registration that it was first sent with.** After that has
//!   expired, it fails as unknown and is never renumbered (`registrations`, `client::writer`).
//! - **A batch begins with the oldest unanswered command, or has no effect without the batch before it**
//!   (`quorate_base::pipelined`). So one sequence number per client detects duplicates, and no command is passed over
//!   while its client waits for it. After a gap, an error or a reconnect, the client resends from its oldest command,
//!   with one batch in flight.
//! - **All batches in flight together are no larger than one may be** (`client::pipeline`). Each carries the client's
//!   real low-water mark, so the cache keeps every result that a resend may ask for.
//! - **A client leaves its gateway for a partition's sake only if another reaches more** of those that it uses
//!   (`client::probes`, `client::search`), so a dead partition causes no reconnects.
//! - **The id of a client whose token may change does not depend on that token** (`Options::changes_token`), so its
//!   registration and session survive a rotation. Rights belong to the connection.
//! - **Snapshots name the clusters that their data has belonged to** (`Books::lineage`). A client rejoins only a
//!   related, newer cluster, and first fails all its writes (`client::rejoin`). Only then can its routes go back.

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
