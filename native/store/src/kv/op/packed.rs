//! The postcard encoding of commands and answers that only the engine uses. Logs store it: append enum variants, and
//! never change fields.

use bytes::Bytes;
use quorate_base::error::Failure;
use serde::de::{DeserializeOwned, Error as _};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Txn;

/// `value` after the bytes `head`.
pub(in crate::kv) fn pack<T: Serialize>(head: &[u8], value: &T) -> Result<Vec<u8>, Failure> {
    postcard::to_extend(value, head.to_vec())
        .map_err(|error| Failure::invalid(format!("Cannot encode a split or transaction message: {error}")))
}

/// Decodes the outcome of a [`SplitOp`](super::SplitOp) or [`TwoPhase`](super::TwoPhase) command, or the answer to a
/// [`SplitQuery`](super::SplitQuery). Fails with `Invalid` on malformed input.
pub fn unpack<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Failure> {
    let reason = match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => return Ok(value),
        Ok((_, rest)) => format!("{} trailing bytes", rest.len()),
        Err(error) => error.to_string(),
    };
    Err(Failure::invalid(format!("Malformed split or transaction message: {reason}.")))
}

/// `None` unless `bytes` are `tag` followed by a valid value.
pub(super) fn unpack_tagged<T: DeserializeOwned>(tag: u8, bytes: &[u8]) -> Option<T> {
    unpack(bytes.strip_prefix(&[tag])?).ok()
}

impl Serialize for Txn {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.encode().map_err(S::Error::custom)?)
    }
}

impl<'de> Deserialize<'de> for Txn {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Txn, D::Error> {
        Txn::decode(Bytes::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}
