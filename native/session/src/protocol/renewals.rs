//! The messages that follow the welcome on a connection for renewals.

use bytes::Bytes;
use quorate_base::error::Failure;
use serde::{Deserialize, Serialize};

/// Renews the client's own session in a partition. The partition's next one must wait for the answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renew {
    /// The partition; 0 for the root group.
    pub partition: u16,
    /// How long the session lasts from now on.
    pub ttl_ms: u64,
    /// Lock keys to look up first.
    pub keys: Vec<Bytes>,
}

/// The result of a [`Renew`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewed {
    /// The revision at which the session began, or 0 if there is none.
    pub began: u64,
    /// The creation revision of each key; 0 if it does not exist, or if the client may not read it.
    pub tokens: Vec<u64>,
}

/// A message to the client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RenewalResponse {
    /// The connection is alive.
    Heartbeat,
    /// The answer for this partition.
    Renewed(u16, Result<Renewed, Failure>),
}
