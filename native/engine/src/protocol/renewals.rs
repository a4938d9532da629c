//! The messages that follow the welcome on a connection for renewals, from version 2 on.

use serde::{Deserialize, Serialize};

use crate::base::error::Failure;

/// Renews the client's own session in a partition. The partition's next one must wait for the answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renew {
    /// The partition; 0 for the root group.
    pub partition: u16,
    /// How long the session lasts from now on.
    pub ttl_ms: u64,
}

/// A message to the client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RenewalResponse {
    /// The connection is alive.
    Heartbeat,
    /// The revision at which the session in this partition began, or 0 if there is none.
    Renewed(u16, Result<u64, Failure>),
}
