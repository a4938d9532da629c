//! openraft's network over the [`transport`](crate::transport).
//!
//! [`Network`] creates a client for each kind of traffic that openraft sends to a node: log entries, heartbeats and
//! snapshots have separate connections; votes share the connection for calls. [`RaftInbound`] is the other side: it
//! turns incoming messages into calls of the local core.

mod acknowledged;
mod alarm;
mod appends;
mod client;
mod codec;
mod confirm;
mod errors;
mod hold;
mod inbound;
mod messages;
mod pipeline;
mod receive;
mod silence;
mod snapshot_files;
mod split;
mod stream;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use openraft::network::RaftNetworkFactory;

pub use acknowledged::Forgot;
pub use client::{Client, send_snapshot};
pub use confirm::{HEAD_START, LeaderState, confirm, hands_over};
pub use hold::AwaitedCommit;
pub use inbound::RaftInbound;
pub use receive::{SnapshotReceiver, SnapshotSink};
pub use silence::Silence;

use self::acknowledged::Acknowledged;
use self::appends::Appends;
use crate::raft_types::{Member, TypeConfig};
use crate::transport::Peers;

/// Call: a candidate asks for a vote.
pub const VOTE: u8 = 16;
/// Call: a node asks whether it would get a vote.
pub const PRE_VOTE: u8 = 17;
/// Call: the leader transfers its leadership.
pub const TRANSFER: u8 = 18;
/// Call: one append request, outside of a stream.
pub const APPEND: u8 = 19;

/// Whether a call of `kind` is for [`RaftInbound::call`]: kinds 16 to 31 are.
pub fn is_consensus_call(kind: u8) -> bool {
    (16..32).contains(&kind)
}

/// Creates the clients through which openraft talks to other nodes.
#[derive(Clone)]
pub struct Network {
    peers: Peers,
    me: u64,
    by_name: bool,
    forgot: Forgot,
    hold: Duration,
    awaited: AwaitedCommit,
    silence: Silence,
}

impl Network {
    /// For node `me`, over the connections of `peers`.
    pub fn new(peers: Peers, me: u64) -> Network {
        Network {
            peers,
            me,
            by_name: false,
            forgot: Arc::new(|_| {}),
            hold: hold::BRIEF,
            awaited: AwaitedCommit::default(),
            silence: Silence::default(),
        }
    }

    /// Like [`Network::new`], but uses a member's name as its address, whatever the membership says.
    pub fn by_name(peers: Peers, me: u64) -> Network {
        Network { by_name: true, ..Network::new(peers, me) }
    }

    /// The same, but calls `forgot` when a follower has lost entries that it had acknowledged.
    pub fn telling(self, forgot: Forgot) -> Network {
        Network { forgot, ..self }
    }

    /// The same, but the commit index waits longer to be piggybacked on entries. This suits a partition: its entries
    /// are further apart, and no write waits for its followers.
    pub fn with_lazy_commits(self) -> Network {
        Network { hold: hold::LONG, ..self }
    }

    /// The same, but sends the commit index at once if it is `awaited`.
    pub fn hurried_by(self, awaited: AwaitedCommit) -> Network {
        Network { awaited, ..self }
    }

    /// The same, but sends no appends and snapshots during `silence`.
    pub fn silenced_by(self, silence: Silence) -> Network {
        Network { silence, ..self }
    }

    fn client(&self, target: u64, node: &Member, heartbeats: bool) -> Client {
        let address = if self.by_name { &node.name } else { &node.address };
        let acknowledged = Acknowledged::new(node.name.clone(), self.forgot.clone(), heartbeats);
        let appends = Appends::new(self.hold, self.awaited.clone(), self.silence.clone());
        Client::new(self.peers.clone(), self.me, target, address.clone(), acknowledged, appends, heartbeats)
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Client;

    // Snapshot clients use this too.
    async fn new_client(&mut self, target: u64, node: &Member) -> Client {
        self.client(target, node, false)
    }

    // Each client opens its own append stream, so heartbeats never wait behind entries.
    async fn new_heartbeat_client(&mut self, target: u64, node: &Member) -> Client {
        self.client(target, node, true)
    }
}
