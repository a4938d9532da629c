//! A bank that runs unchanged, on members and remote clients, while its store is split.
//!
//! Each process has a `teller` that runs the `workload` and its `watches`. The [`Ledger`] checks every result, and an
//! `audit` compares it with the store. The operator splits, backs up and recovers (`operator/elastic`).

mod audit;
pub(crate) mod keys;
mod ledger;
mod teller;
mod watches;
mod workload;

pub use ledger::Ledger;
pub(crate) use teller::Teller;

/// The settings of a run with the bank.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bank {
    /// The initial number of partitions; 0 for an undivided store.
    pub partitions: usize,
    /// The replication factor.
    pub replicas: usize,
    /// The size at which partitions split by themselves.
    pub split_bytes: Option<u64>,
    /// The longest pause between two operations of a task, in ms.
    pub think_ms: u64,
    /// There are no faults, so no request may fail, no session expire and no watch lose events.
    pub calm: bool,
    /// Whether a partition loses its quorum in the end, and is recovered.
    pub disaster: bool,
}

/// A manual split, with an incident that occurs `after_ms` after it has reached `phase`.
#[allow(missing_docs)] // documented above
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Split {
    /// The first account of the new partition.
    pub account: usize,
    pub phase: &'static str,
    pub after_ms: u64,
    pub incident: Incident,
}

/// What happens during a split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Incident {
    /// The operator cancels it.
    Cancel,
    /// The operator takes a backup, which is restored in the end.
    Backup,
    /// A process is out for so many ms.
    Fault(Target, Disruption, u64),
}

/// A fault at one step of a transaction between partition 1, which decides, and partition 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitRace {
    /// The decision arrives after the participant has aborted.
    LateDecision,
    /// The coordinator times out before it learns of the commit.
    LostDecision,
    /// The participant has to learn of the commit from the decider.
    LostFinish,
    /// A backup takes a snapshot with a committed intent, and the participant's leader restarts from it.
    ParticipantRestarts,
    /// The coordinator is killed after the prepare.
    CoordinatorDies,
    /// A backup reaches the participant long after the decider.
    SlowBackup,
    /// A server takes the lock while its replica of the participant lacks the transaction.
    StaleReplica,
}

/// A fault at one step of a split of partition 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SplitRace {
    /// A server gets the new routes while its commands are still on their way to the parent.
    LateCommands,
    /// A server gets the new routes before its watch has read the parent up to the seal.
    LateWatch,
    /// A server keeps using the parent, because it does not get the new routes.
    LateRoutes,
    /// A moving key has an intent when the seal is due.
    IntentAtSeal,
    /// The operator cancels once some keys are copied.
    CancelAfterCopy,
    /// The operator tries to cancel between the seal and its publication.
    CancelAfterSeal,
}

/// The role that a fault is aimed at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The leader of the root group.
    Root,
    /// The leader of the partition that is split.
    Parent,
    /// The leader of the new partition, which drives the split.
    Child,
    /// The member or client with the oldest transfer in flight.
    Coordinator,
}

/// How a process fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disruption {
    /// It is killed.
    Kill,
    /// Its machine loses power.
    PowerCut,
    /// It is paused.
    Pause,
    /// What it sends is held back.
    Mute,
    /// It receives nothing.
    Deaf,
}
