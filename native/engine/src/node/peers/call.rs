//! What defines a call, and how its messages are encoded.

use bytes::Bytes;
use quorate_base::error::Failure;
use quorate_base::machine::Outcome;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Kind;
use crate::node::peers::messages;

/// A request that one member sends to another, and its response.
pub trait Call {
    /// Its number on the wire.
    const KIND: Kind;
    /// The connections that carry it.
    const POOL: Pool = Pool::Control;
    /// What the caller sends.
    type Request: Body;
    /// What the other member responds with.
    type Response: Body;

    /// Decodes the request in `body`, and encodes what `handler` returns for it.
    fn answer(body: Bytes, handler: impl FnOnce(Self::Request) -> Result<Self::Response, Failure>) -> Outcome {
        handler(Body::decode(body)?)?.encode()
    }

    /// [`Call::answer`] for a handler that waits.
    fn answer_async<F>(
        body: Bytes,
        handler: impl FnOnce(Self::Request) -> F + Send,
    ) -> impl Future<Output = Outcome> + Send
    where
        F: Future<Output = Result<Self::Response, Failure>> + Send,
    {
        async move {
            let response = handler(Body::decode(body)?);
            response.await?.encode()
        }
    }
}

/// The connection pools for calls. Calls in different pools do not queue behind each other.
#[derive(Clone, Copy, Debug)]
pub enum Pool {
    /// Small and urgent calls, together with votes.
    Control,
    /// Large requests and responses.
    Bulk,
    /// Forwarded commands.
    Forwarding,
    /// Calls in which this node names no cluster, so that servers of any cluster respond.
    Probes,
}

/// A request or a response. Every type that serde can write and read is one, encoded with postcard.
pub trait Body: Sized + Send {
    /// Fails only on a defect.
    fn encode(self) -> Result<Bytes, Failure>;

    /// Fails with `Corrupt`.
    fn decode(bytes: Bytes) -> Result<Self, Failure>;
}

impl<T: Serialize + DeserializeOwned + Send> Body for T {
    fn encode(self) -> Result<Bytes, Failure> {
        messages::encode(&self)
    }

    fn decode(bytes: Bytes) -> Result<T, Failure> {
        messages::decode(&bytes)
    }
}

/// Bytes that are sent as they are, without a length and without a copy.
#[derive(Clone, Debug, Default)]
pub struct Raw(pub Bytes);

impl Body for Raw {
    fn encode(self) -> Result<Bytes, Failure> {
        Ok(self.0)
    }

    fn decode(bytes: Bytes) -> Result<Raw, Failure> {
        Ok(Raw(bytes))
    }
}
