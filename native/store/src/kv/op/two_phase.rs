//! The commands of two-phase commit across partitions: the byte 5, then postcard.

use bytes::Bytes;
use quorate_base::error::Failure;
use serde::{Deserialize, Serialize};

use super::packed::{pack, unpack_tagged};
use super::{FailedGuard, Txn, TxnOutcome};

const TAG: u8 = 5;

/// Identifies one attempt at a transaction. It is never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TxnId {
    /// The node or client that coordinates it.
    pub owner: u64,
    /// Distinguishes the owner's incarnations.
    pub run: u64,
    /// Counts the attempts of this run.
    pub number: u64,
}

/// Which branch of a transaction takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// The `writes`.
    Then,
    /// The `else_writes`.
    Else,
    /// Neither.
    Abort,
}

/// See [`TwoPhase::Prepare`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prepare {
    /// The transaction.
    pub id: TxnId,
    /// The partition that decides it.
    pub decider: u16,
    /// The decider's abort epoch, as far as the coordinator knows.
    pub epoch: u64,
    /// How much longer than usual the resolver should wait for the decision.
    pub extension_ms: u16,
    /// The guards and writes of this partition.
    pub part: Txn,
}

/// The outcome of [`TwoPhase::Prepare`]. It stays true until the intent is finished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    /// The part's first guard that failed.
    pub failed: Option<FailedGuard>,
    /// Whether its `writes` can be applied, regardless of the guards.
    pub then: Result<(), Failure>,
    /// The same for its `else_writes`.
    pub otherwise: Result<(), Failure>,
}

/// See [`TwoPhase::Decide`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decide {
    /// The transaction.
    pub id: TxnId,
    /// The abort epoch with which it was prepared.
    pub epoch: u64,
    /// The partitions that hold its intents.
    pub participants: Vec<u16>,
    /// A guard failed in one of them.
    pub failed_elsewhere: bool,
    /// All of them can apply their `writes`.
    pub allow_then: bool,
    /// All of them can apply their `else_writes`.
    pub allow_else: bool,
    /// The guards and writes of this partition.
    pub part: Txn,
}

/// The outcome of [`TwoPhase::Decide`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// A resolver has aborted the transaction, or the abort epoch has changed.
    Stale {
        /// The epoch for the next attempt.
        epoch: u64,
    },
    /// The guards were evaluated.
    Decided {
        /// `Abort` if the chosen branch is not allowed, or a queue is full.
        verdict: Verdict,
        /// That of the decider's part.
        outcome: TxnOutcome,
    },
}

/// A step of a transaction across partitions. [`unpack`](super::unpack) decodes the outcomes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TwoPhase {
    /// Stores a part as an intent, which locks its keys. The outcome is a [`Vote`].
    Prepare(Prepare),
    /// The commit point: applies the decider's part and stores a commit record. The outcome is a [`Decision`].
    Decide(Decide),
    /// Applies or discards an intent. The outcome is an `Option<TxnOutcome>`: `None` if the intent is unknown.
    Finish {
        /// The transaction.
        id: TxnId,
        /// What was decided.
        verdict: Verdict,
        /// Keep the outcome for the coordinator, which may only be slow.
        keep: bool,
    },
    /// Asks the decider for the [`Verdict`], and aborts the transaction if it has none yet.
    Resolve {
        /// The transaction.
        id: TxnId,
        /// The abort epoch with which it was prepared.
        epoch: u64,
    },
    /// Deletes commit records.
    Forget {
        /// Transactions that all their participants have finished.
        ids: Vec<TxnId>,
    },
    /// Lifts the sender's fence. After a refusal with `Moved` or `Busy`, the fence refuses its later commands on the
    /// same keys with `Busy`, so that they cannot overtake the retry.
    Resume,
}

impl TwoPhase {
    /// The command's bytes. Fails with `Invalid` if its part cannot be encoded.
    pub fn encode(&self) -> Result<Bytes, Failure> {
        pack(&[TAG], self).map(Bytes::from)
    }

    /// The command, if `body` is one of these.
    pub fn decode(body: &[u8]) -> Option<TwoPhase> {
        unpack_tagged(TAG, body)
    }

    /// The guards and writes that it carries.
    pub fn part(&self) -> Option<&Txn> {
        match self {
            TwoPhase::Prepare(Prepare { part, .. }) | TwoPhase::Decide(Decide { part, .. }) => Some(part),
            _ => None,
        }
    }

    /// [`TwoPhase::part`], for changing it.
    pub fn part_mut(&mut self) -> Option<&mut Txn> {
        match self {
            TwoPhase::Prepare(Prepare { part, .. }) | TwoPhase::Decide(Decide { part, .. }) => Some(part),
            _ => None,
        }
    }
}
