//! The interface between the transport and its node.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use quorate_base::error::{Code, Failure};

use super::handshake::{Identity, Peer};
use super::peer_validator::{AcceptAll, PeerValidator};
use super::relay::Onward;

/// Serves the peers that connect to a node. Futures and streams are dropped when their connection ends or the
/// transport closes, at any await point.
pub trait Service: Send + Sync + 'static {
    /// This node's current identity. Called once for each handshake.
    fn identity(&self) -> Identity;

    /// Who serves the named group `name`; `None` when it does not run here.
    fn group(&self, _name: &str) -> Option<Arc<dyn Service>> {
        None
    }

    /// Resolves when this service has ended while the transport goes on, as a group does. Its connections are closed then, so that
    /// peers connect again and reach its successor.
    fn ended(&self) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }

    /// Accepts or rejects the members that connect.
    fn validator(&self) -> Arc<dyn PeerValidator> {
        Arc::new(AcceptAll)
    }

    /// Connects to `address` on behalf of a member, or refuses to.
    fn relay(&self, _from: Peer, _address: String) -> BoxFuture<'static, Result<Onward, Failure>> {
        Box::pin(std::future::ready(Err(Failure::new(Code::Refused, "This server does not relay connections."))))
    }

    /// Answers one call. Strangers can only make calls of kinds below [`super::MEMBER_CALLS_FROM`]. The caller gets
    /// the code and message of a failure.
    fn call(&self, from: Peer, kind: u8, body: Bytes) -> BoxFuture<'static, Result<Bytes, Failure>>;

    /// Answers a stream of append requests, in order. `input` ends when the peer ends it or the connection breaks; the
    /// connection ends when the returned stream does.
    fn append_stream(&self, from: Peer, input: BoxStream<'static, Bytes>) -> BoxStream<'static, Bytes>;

    /// Receives one snapshot: its metadata (`head`) and its file in chunks. `chunks` yields an error, and ends, when
    /// the connection breaks or the file is incomplete. The answer is sent back to the sender.
    fn snapshot(
        &self,
        from: Peer,
        head: Bytes,
        chunks: BoxStream<'static, Result<Bytes, Failure>>,
    ) -> BoxFuture<'static, Result<Bytes, Failure>>;
}
