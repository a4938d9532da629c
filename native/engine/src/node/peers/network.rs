//! Sends calls over a node's connection pools.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, JoinAll, join_all};
use quorate_base::error::Failure;
use quorate_raft::transport::Peers;
use quorate_raft::transport::carried::Carried;
use quorate_raft::transport::relay::Relayed;

use super::{Body, Call, Pool};

/// The receiver of a call.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    /// Where it listens.
    pub address: &'a str,
    /// If given, the call follows this member to a new address, and any other node fails with `Refused`.
    pub id: Option<u64>,
}

impl<'a> Target<'a> {
    /// The member with the Raft id `id`, and no other node.
    pub fn member(id: u64, address: &'a str) -> Target<'a> {
        Target { address, id: Some(id) }
    }

    /// Whichever node listens at `address`.
    pub fn at(address: &'a str) -> Target<'a> {
        Target { address, id: None }
    }
}

/// The connection pools and the transport below them.
pub struct Network {
    /// Opens connections, directly or through a relay. All groups of a node share it.
    pub wire: Relayed,
    /// Connections to other nodes.
    pub peers: Peers,
    /// Connections for large requests and responses, so that these do not delay a vote.
    pub bulk: Peers,
    /// Connections for forwarded commands, so that these delay neither renewals nor the confirmation of reads.
    pub forwarding: Peers,
    /// Connections on which this node names no cluster, so that servers of any cluster say who they are.
    pub probes: Peers,
    /// The host's transport, if it carries the messages between nodes.
    pub carried: Option<Carried>,
}

impl Network {
    /// Lets the next call to any server dial at once, because one that was down may be back.
    pub fn reset_backoff(&self) {
        self.peers.reset_backoff();
        self.bulk.reset_backoff();
        self.forwarding.reset_backoff();
    }

    /// Sends `request` to `target`, and waits at most `within` for the response. Fails as [`Peers::call`], and with
    /// `Corrupt` if the response cannot be decoded.
    pub async fn ask<C: Call>(
        &self,
        target: Target<'_>,
        request: C::Request,
        within: Duration,
    ) -> Result<C::Response, Failure> {
        ask_via::<C>(self.pool(C::POOL), target, request, within).await
    }

    /// Sends `request` to all `targets` at once. Returns their responses in the same order.
    pub fn ask_all<'a, C: Call<Request: Clone> + 'static>(
        &'a self,
        targets: impl IntoIterator<Item = Target<'a>>,
        request: &C::Request,
        within: Duration,
    ) -> JoinAll<BoxFuture<'a, Result<C::Response, Failure>>> {
        join_all(targets.into_iter().map(|target| self.ask::<C>(target, request.clone(), within).boxed()))
    }

    /// The connections of `pool`.
    pub fn pool(&self, pool: Pool) -> &Peers {
        match pool {
            Pool::Control => &self.peers,
            Pool::Bulk => &self.bulk,
            Pool::Forwarding => &self.forwarding,
            Pool::Probes => &self.probes,
        }
    }
}

/// [`Network::ask`] over the connections of `pool`, whichever the call normally uses.
pub async fn ask_via<C: Call>(
    pool: &Peers,
    target: Target<'_>,
    request: C::Request,
    within: Duration,
) -> Result<C::Response, Failure> {
    let body = request.encode()?;
    Body::decode(pool.call(target.address, target.id, C::KIND as u8, body, within).await?)
}
