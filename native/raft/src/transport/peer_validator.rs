//! Decides which members a node talks to: asked at each handshake between members of a cluster, before anything else
//! is sent.

use futures_util::future::{BoxFuture, ready};
use quorate_base::error::Failure;

use super::handshake::Peer;

/// Accepts or rejects members when they connect.
pub trait PeerValidator: Send + Sync + 'static {
    /// Called with the `peer` of a new connection. A failure closes the connection; a client is rejected with it.
    fn validate(&self, peer: Peer) -> BoxFuture<'static, Result<(), Failure>>;

    /// The server at `address` rejected this node in a handshake, for any reason.
    fn refused(&self, address: &str, reason: &Failure);
}

/// Accepts every peer.
pub struct AcceptAll;

impl PeerValidator for AcceptAll {
    fn validate(&self, _peer: Peer) -> BoxFuture<'static, Result<(), Failure>> {
        Box::pin(ready(Ok(())))
    }

    fn refused(&self, _address: &str, _reason: &Failure) {}
}
