//! The client port: checks each request of a client, and serves it through this node's replicas and links.
//!
//! It has its own thread, so that handshakes cannot delay Raft heartbeats, and no route to the calls between members.
//! `listener` accepts connections, `handshake` admits them, and `connection` passes their requests to `writes`, `reads`
//! and `watches`, which answer through an `outbox`. Nothing is served without a current `lease`.
//! A client's second connection goes to `renewals` instead. `audit` reports the `operations` worth logging.
//!
//! Invariants:
//! - **Every replica caches clients' results**, in memory, so any gateway can answer a retry
//!   (`writes::state::client_results`).
//! - **A gateway serves only within a second of a quorum's confirmation**, and admits a client only after a new one
//!   (`gateway::lease`). This one rule enforces revocations, keeps reads monotonic across a failover, and sends clients
//!   away from an isolated server.
//! - **Watch events are pushed in whole transactions, ahead of the responses**, together with the position from which
//!   to resume. Dropped events are reported in the message that moves the position past them (`gateway::outbox`).
//! - **The client port has no route to the calls between members.** A client's id is derived from its secret, never
//!   sent.
//! - **When a gateway's budget runs out, its largest user pays** (`gateway::budget`, `ForwardQueue::push_fairly`).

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
pub mod state;
mod users;
mod watches;
mod writes;

pub use listener::{start, start_inline};
