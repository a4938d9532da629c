//! Communication between nodes: connections with a handshake, calls, append streams, snapshots. Independent of
//! consensus.
//!
//! Everything runs on the caller's tokio runtime; nothing blocks a thread. A node has one [`Transport`], which
//! accepts connections and is served by its [`Service`], and one [`Peers`], which connects to others. A connection
//! has one [`Purpose`]: `Calls` carries many concurrent requests, so a slow one does not delay others; append streams
//! and snapshots have separate connections, so that neither waits for the other.

pub mod address;
mod append;
pub mod carried;
mod dialer;
pub mod either;
pub mod frame;
mod handshake;
mod link;
mod peer_validator;
mod peers;
pub mod relay;
mod resolver;
mod segments;
mod serve;
pub mod server;
mod service;
mod slot;
mod snapshot;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
pub mod tls;
pub mod validity;
pub mod warnings;
pub mod wire;

use std::time::Duration;

use quorate_base::runtime::backoff::Backoff;

pub use append::{AppendReceiver, AppendSender};
pub use handshake::{Identity, MachineType, PROTOCOL_MAX, PROTOCOL_MIN, Peer, ProcessInfo, Purpose};
pub use peer_validator::{AcceptAll, PeerValidator};
pub use peers::Peers;
pub use quorate_base::cluster_version::CLUSTER_VERSION;
pub use server::{Transport, TransportOptions};
pub use service::Service;
pub use slot::PeerStats;

/// Calls of a kind below this are introductions, which are also served to nodes that have not joined the cluster yet;
/// all others are only for members of the same cluster.
pub const MEMBER_CALLS_FROM: u8 = 16;

/// Between attempts to connect, for members and clients.
pub const RECONNECT: Backoff = Backoff { first: Duration::from_millis(20), longest: Duration::from_secs(1) };
