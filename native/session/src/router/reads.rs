//! The partitions that a read may have to wait for.

use quorate_store::kv::op::Read;

use crate::partitions::{Routes, end_of};

/// The partitions that `read` may ask, as a bit set. It is empty for an open cursor, whose position is not known here.
pub fn partitions_of(routes: &Routes, read: &Read) -> u128 {
    let (from, to) = match read {
        Read::Get { key } | Read::Expiry { key } | Read::Session { key, .. } => return 1 << routes.owner(key),
        Read::Next { .. } | Read::End { .. } => return 0,
        Read::Count { prefix } | Read::Total { prefix } => (prefix, end_of(prefix)),
        Read::Scan { prefix, after, .. } | Read::Declared { prefix, after, .. } => {
            (after.as_ref().map_or(prefix, |after| after.max(prefix)), end_of(prefix))
        }
        Read::Walk { from, to, .. } => (from, Some(to.to_vec())),
    };
    routes.between(from, to.as_deref()).iter().fold(0, |set, piece| set | (1 << piece.owner))
}
