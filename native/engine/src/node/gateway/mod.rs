//! The client port: checks each request of a client, and serves it through this node's replicas and links.
//!
//! It has its own thread, so that handshakes cannot delay Raft heartbeats, and no route to the calls between members.
//! `listener` accepts connections, `handshake` admits them, and `connection` passes their requests to `writes`, `reads`
//! and `watches`, which answer through an `outbox`. Nothing is served without a current `lease`.
//! A client's second connection goes to `renewals` instead. `audit` reports the `operations` worth logging.

mod audit;
mod budget;
mod connection;
mod context;
mod cursors;
mod directory;
mod handshake;
mod lease;
mod listener;
mod operations;
mod outbox;
mod reads;
mod renewals;
mod users;
mod watches;
mod writes;

pub use listener::{start, start_inline};
