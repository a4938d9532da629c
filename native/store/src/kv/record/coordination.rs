//! The records of splits and of transactions across partitions. They share the expiry keyspace, so snapshots, digests
//! and the journal cover them. A store that uses neither feature has none.
//!
//! A key is `'f'`, one of the kinds below, and an id. A value is 16 zero bytes, then postcard.

use quorate_base::command::CommandId;
use quorate_base::error::{Code, Failure};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::mark::{Mark, PRESENT};
use super::{SharedBytes, key_in};
use crate::kv::op::{Footprint, ImportState, KeyRange, Prepare, Span, TxnId, Verdict, pack, unpack};

/// A [`Seal`](crate::kv::op::Seal), by [`seal_key`].
pub const SEAL: u8 = 10;
/// The [`Tracking`].
pub const TRACKING: u8 = 11;
/// The [`TrackingHealth`].
pub const TRACKING_HEALTH: u8 = 12;
/// The change log: an empty record for the last change of each tracked key, by [`change_key`].
pub const CHANGE: u8 = 13;
/// The [`Child`].
pub const CHILD: u8 = 14;
/// A fragment of the page that is being imported, by its position.
pub const FRAGMENT: u8 = 15;
/// A [`StoredIntent`], by [`txn_key`].
pub const INTENT: u8 = 16;
/// A [`Commit`], by [`txn_key`].
pub const COMMIT: u8 = 17;
/// The abort epoch: the revision at which all undecided transactions were last aborted.
pub const ABORT_EPOCH: u8 = 18;
/// All [`Receipt`]s, oldest first.
pub const RECEIPTS: u8 = 19;
/// The outcome that belongs to a [`Receipt`], by [`txn_key`].
pub const KEPT_OUTCOME: u8 = 20;
/// A [`Fence`], by [`fence_key`].
pub const FENCE: u8 = 21;
/// All [`Waiter`]s, oldest first.
pub const WAITERS: u8 = 22;
/// An abort record (`true`), by [`txn_key`].
pub const ABORT: u8 = 23;
/// The [`TxnId`]s of all abort records.
pub const ABORTED_IDS: u8 = 24;

/// A parent's latest split.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Tracking {
    pub attempt: u64,
    /// The keys whose changes are logged; `None` once the split is sealed or cancelled.
    pub span: Option<Span>,
    /// The revision at which logging began.
    pub since: u64,
    /// Where deleting the log of a cancelled split continues.
    pub next_deleted: Vec<u8>,
}

/// The part of [`Tracking`] that transactions change. It is never cached, because they can be rolled back.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct TrackingHealth {
    /// Only deletions make the change log outgrow the data.
    pub deletions: u64,
    /// Why the split cannot be sealed.
    pub obstacle: Option<String>,
}

/// A partition that a split has created.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Child {
    pub state: ImportState,
    /// Where clearing continues.
    pub next_deleted: Vec<u8>,
}

/// A prepared part of a transaction.
#[derive(Debug, Serialize, Deserialize)]
pub struct StoredIntent {
    /// Its ephemeral keys belong to this sender's session, whoever finishes it.
    pub sender: CommandId,
    pub prepare: Prepare,
}

/// A decided transaction that some participants may not have finished.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Commit {
    pub id: TxnId,
    pub verdict: Verdict,
    pub participants: Vec<u16>,
}

/// An intent that was finished for its coordinator, which has not fetched the outcome yet.
#[derive(Debug, Serialize, Deserialize)]
pub struct Receipt {
    pub id: TxnId,
    pub bytes: usize,
}

/// The keys of the commands that a sender has to retry.
#[derive(Debug, Serialize, Deserialize)]
pub struct Fence {
    pub node: u64,
    pub incarnation: u64,
    /// The revision at which it last grew.
    pub revision: u64,
    pub span: Span,
}

/// What waits for intents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Waiting {
    /// A command of this node or client.
    Sender(u64),
    Seal,
    Expiry,
}

/// A place in the queue for locked keys. Times are the leader's wall clock, from the log.
#[derive(Debug, Serialize, Deserialize)]
pub struct Waiter {
    pub who: Waiting,
    pub footprint: Footprint,
    pub first_ms: u64,
    pub last_ms: u64,
}

pub fn seal_key(position: usize) -> Vec<u8> {
    key_in(SEAL, &(position as u16).to_be_bytes())
}

pub fn change_key(revision: u64, key: &[u8]) -> Vec<u8> {
    Mark::new(CHANGE, revision, 0).key(key)
}

pub fn txn_key(kind: u8, id: TxnId) -> Vec<u8> {
    key_in(kind, [id.owner, id.run, id.number].map(u64::to_be_bytes).as_flattened())
}

pub fn fence_key(node: u64) -> Vec<u8> {
    key_in(FENCE, &node.to_be_bytes())
}

/// A half-open range of stored keys.
pub type Bounds = (Vec<u8>, Vec<u8>);

/// The stored keys of `ranges` in the keyspace `space`.
pub fn bounds(space: u8, ranges: &[KeyRange]) -> Vec<Bounds> {
    let end = |range: &KeyRange| range.to.as_ref().map_or(vec![space + 1], |to| key_in(space, to));
    ranges.iter().map(|range| (key_in(space, &range.from), end(range))).collect()
}

pub fn store<T: Serialize>(value: &T) -> Result<SharedBytes, Failure> {
    pack(&PRESENT, value).map(SharedBytes::from)
}

/// Reverses [`store`]. Fails with `Corrupt`.
pub fn parse<T: DeserializeOwned>(stored: &[u8]) -> Result<T, Failure> {
    unpack(stored.strip_prefix(&PRESENT).unwrap_or_default())
        .map_err(|reason| Failure::new(Code::Corrupt, format!("A stored record is damaged. {reason}")))
}

/// [`parse`], with the default for an absent record.
pub fn parse_or_default<T: DeserializeOwned + Default>(stored: Option<SharedBytes>) -> Result<T, Failure> {
    stored.map_or_else(|| Ok(T::default()), |stored| parse(&stored))
}
