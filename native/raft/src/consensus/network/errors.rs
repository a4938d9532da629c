//! Maps transport failures to openraft's errors.

use openraft::errors::{NetworkError, RPCError, Unreachable};
use quorate_base::error::Failure;

use crate::raft_types::TypeConfig;

/// A node that is unreachable or does not answer: openraft pauses before it retries.
pub(super) fn unreachable(failure: &Failure) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(failure))
}

/// A broken connection: openraft retries at once and so learns whether the node is reachable.
pub(super) fn broken(failure: &Failure) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::new(failure))
}
