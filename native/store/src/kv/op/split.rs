//! The commands (the byte 6, then postcard) and queries (the byte 13) that move keys from a parent partition to a
//! child.
//!
//! Each split has a higher *attempt* number than those before it, which makes late commands harmless.

use bytes::Bytes;
use quorate_base::error::Failure;
use serde::{Deserialize, Serialize};

use super::Span;
use super::packed::{pack, unpack_tagged};

const COMMAND: u8 = 6;
const QUERY: u8 = 13;

/// An idempotent step of a split. [`unpack`](super::unpack) decodes the outcomes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SplitOp {
    /// Parent: starts logging which keys change.
    Track {
        /// The split.
        attempt: u64,
        /// The keys to move.
        span: Span,
    },
    /// Parent: cancels the split, or fails with `Invalid` if it is sealed. Repeat until the outcome is `true`.
    Untrack {
        /// The split.
        attempt: u64,
    },
    /// Parent: gives up the tracked keys for good. The outcome is the seal's revision. Fails with `Busy` while they
    /// have intents, and with `Invalid` if this attempt can never be sealed.
    Seal {
        /// The split.
        attempt: u64,
    },
    /// Parent: deletes moved keys, without events. Repeat until the outcome is `true`.
    Purge {
        /// The revision of their seal.
        sealed: u64,
        /// How many to delete; 0 for as many as allowed.
        max_keys: u32,
    },
    /// Child: deletes what earlier attempts imported, and awaits this one. Repeat until the outcome is `true`.
    Clear {
        /// The split.
        attempt: u64,
    },
    /// Child: one of [`Export::commands`]. The outcome is the child's [`Cursor`].
    Import(Import),
    /// Child: starts serving. The outcome is the revision at which it did.
    Open(Opening),
    /// Child: starts the clock, once session holders can know where to renew.
    Activate,
}

/// One fragment of an encoded page. The largest values do not fit into a command together with their metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    pub(in crate::kv) attempt: u64,
    pub(in crate::kv) step: u64,
    pub(in crate::kv) position: u8,
    /// In the last fragment: the fingerprint of the whole page.
    pub(in crate::kv) checksum: Option<u64>,
    pub(in crate::kv) fragment: Bytes,
}

/// How far a child has copied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// The split.
    pub attempt: u64,
    /// The number of pages imported.
    pub step: u64,
    /// The size of the entries passed so far, as in [`SpanSize::bytes`].
    pub bytes: u64,
    /// The parent's revision at the last page.
    pub(in crate::kv) revision: u64,
    /// The stored key at which copying continues.
    pub(in crate::kv) next_record: Vec<u8>,
    /// The same for the change log.
    pub(in crate::kv) next_change: Vec<u8>,
}

/// A session that owns moved keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedSession {
    /// Its node or client, as the child knows it.
    pub node: u64,
    /// Its incarnation.
    pub incarnation: u64,
    pub(in crate::kv) deadline: u64,
    pub(in crate::kv) began: u64,
}

/// What a child needs besides the keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opening {
    /// The revision of the seal. The child's revisions must be raised to it first.
    pub sealed: u64,
    /// The live sessions that own moved keys.
    pub sessions: Vec<MovedSession>,
    pub(in crate::kv) attempt: u64,
}

/// The answer to [`SplitQuery::Export`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Export {
    /// To be submitted to the child, in order.
    pub commands: Vec<Bytes>,
    /// Every key has been copied once.
    pub copied: bool,
    /// So has every change up to now.
    pub caught_up: bool,
    /// Present once the keys are sealed and nothing is left to copy.
    pub opening: Option<Opening>,
}

/// The phases of a child, in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ImportPhase {
    /// It deletes what an earlier attempt left.
    #[default]
    Clearing,
    /// It accepts pages.
    Copying,
    /// It serves, but nothing expires yet.
    Open,
    /// It is an ordinary partition.
    Active,
}

/// The state of a child.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportState {
    /// Its phase.
    pub phase: ImportPhase,
    /// How far it has copied.
    pub cursor: Cursor,
    /// The revision of the parent's seal; 0 until the copy is complete.
    pub sealed: u64,
    /// The revision at which it opened; 0 before.
    pub opened: u64,
}

/// Keys that a partition has given up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seal {
    /// The split.
    pub attempt: u64,
    /// The keys.
    pub span: Span,
    /// The revision since which they have not changed here.
    pub revision: u64,
    /// Whether they have all been deleted here.
    pub purged: bool,
    /// The stored key at which the purge continues; empty until it begins.
    pub(in crate::kv) next_purged: Vec<u8>,
}

/// The answer to [`SplitQuery::Size`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpanSize {
    /// The number of keys.
    pub keys: u64,
    /// The size of their records.
    pub bytes: u64,
    /// A key with about half of the bytes before it. It is never the first one.
    pub median: Option<Vec<u8>>,
}

/// A read of a parent. [`unpack`](super::unpack) decodes the answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SplitQuery {
    /// The next page, as an [`Export`]. Fails with `Unavailable` on a replica that lags, and with `Invalid` if the
    /// attempt cannot go on.
    Export {
        /// The child's cursor.
        cursor: Cursor,
        /// The approximate size of a page; 0 for the default.
        max_bytes: u32,
        /// The parent is the root group, where servers' sessions have other ids than in partitions.
        from_root: bool,
    },
    /// The shortest declared prefix that a split would cut, as an `Option<Vec<u8>>`.
    DeclaredAround {
        /// The split key.
        key: Vec<u8>,
    },
    /// Why keys cannot move, as an `Option<String>`.
    Obstacle {
        /// The keys.
        span: Span,
    },
    /// The [`SpanSize`] of keys. Reads them all, without blocking writes.
    Size {
        /// The keys.
        span: Span,
    },
}

impl SplitOp {
    /// The command's bytes.
    pub fn encode(&self) -> Result<Bytes, Failure> {
        pack(&[COMMAND], self).map(Bytes::from)
    }

    /// The command, if `body` is one of these.
    pub fn decode(body: &[u8]) -> Option<SplitOp> {
        unpack_tagged(COMMAND, body)
    }
}

impl SplitQuery {
    /// The read's bytes.
    pub fn encode(&self) -> Result<Bytes, Failure> {
        pack(&[QUERY], self).map(Bytes::from)
    }

    /// The query, if `read` is one of these.
    pub fn decode(read: &[u8]) -> Option<SplitQuery> {
        unpack_tagged(QUERY, read)
    }
}
