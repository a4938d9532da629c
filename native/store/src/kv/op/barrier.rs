//! What a read barrier covers.
//!
//! ```text
//! barrier := key | SCOPED · key bytes · (prefix bytes)*
//! ```
//!
//! A bare key stands for its whole partition.

use bytes::Bytes;
use quorate_base::codec::{Reader, put_bytes};

use super::span::{Keys, Span};

/// No key of the JVM's key spaces begins with this.
const SCOPED: &[u8] = b"\xff\0scope";

/// A read barrier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Barrier {
    /// Selects the partition; empty for all of them.
    pub key: Bytes,
    /// It waits only for the prepared transactions that write under these prefixes; `None` for all transactions.
    pub scope: Option<Vec<Bytes>>,
}

impl Barrier {
    /// Anything that is not a well-formed scope is a key.
    pub fn decode(body: &Bytes) -> Barrier {
        let scoped = || {
            let mut reader = Reader::new(body.slice_ref(body.strip_prefix(SCOPED)?));
            let key = reader.bytes().ok()?;
            let mut scope = Vec::new();
            while reader.remaining() > 0 {
                scope.push(reader.bytes().ok()?);
            }
            Some(Barrier { key, scope: Some(scope) })
        };
        scoped().unwrap_or_else(|| Barrier { key: body.clone(), scope: None })
    }

    /// Encodes it.
    pub fn encode(&self) -> Vec<u8> {
        let Some(scope) = &self.scope else { return self.key.to_vec() };
        let mut out = SCOPED.to_vec();
        std::iter::once(&self.key).chain(scope).for_each(|part| put_bytes(&mut out, part));
        out
    }

    /// The keys whose prepared transactions it waits for.
    pub(in crate::kv) fn span(&self) -> Span {
        let all = [Bytes::new()];
        self.scope.as_deref().unwrap_or(&all).iter().map(|prefix| Keys::Prefix(prefix).range()).collect()
    }
}
