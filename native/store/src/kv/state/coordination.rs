//! The in-memory copy of the records of splits and of transactions across partitions, which every command consults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use quorate_base::error::{Code, Failure};
use quorate_base::planted::{self, Defect};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::agenda::Agenda;
use super::shared::View;
use crate::kv::op::{Footprint, ImportPhase, Keys, Seal, Span, TxnId, Write};
use crate::kv::record::EXPIRY;
use crate::kv::record::coordination::{
    CHILD, COMMIT, Child, Commit, FENCE, Fence, INTENT, SEAL, StoredIntent, TRACKING, Tracking, WAITERS, Waiter, parse,
};
use crate::kv::record::mark::SESSION;

/// Which keys a partition has given up, is giving up, or is receiving.
#[derive(Clone, Debug, Default)]
pub struct Ownership {
    pub seals: Vec<Seal>,
    /// The union of the seals.
    pub moved: Span,
    pub tracking: Tracking,
    pub child: Option<Child>,
    /// The size of the moved records that were purged since the last seal, or since this state was loaded.
    pub purged_bytes: u64,
}

impl Ownership {
    pub fn set_seals(&mut self, seals: Vec<Seal>) {
        self.moved = seals.iter().flat_map(|seal| seal.span.ranges()).cloned().collect();
        self.seals = seals;
    }

    pub fn seal_of(&self, attempt: u64) -> Option<&Seal> {
        self.seals.iter().find(|seal| seal.attempt == attempt)
    }

    /// The keys of the split `attempt`. Fails with `Invalid` unless their changes are being logged.
    pub fn tracked(&self, attempt: u64) -> Result<&Span, Failure> {
        let span = self.tracking.span.as_ref().filter(|_| self.tracking.attempt == attempt);
        span.ok_or_else(|| Failure::invalid("This split was cancelled or replaced by another. Repeat it."))
    }

    pub fn phase(&self) -> ImportPhase {
        self.child.as_ref().map_or(ImportPhase::Active, |child| child.state.phase)
    }

    /// Fails with `Unavailable` while the keys are being imported.
    pub fn check_open(&self) -> Result<(), Failure> {
        if self.phase() >= ImportPhase::Open {
            return Ok(());
        }
        Err(Failure::new(Code::Unavailable, "This partition is still receiving its keys from a split; try again."))
    }

    /// Fails with `Moved` if `keys` overlap a seal after the first `known` ones.
    pub fn check_owned(&self, keys: Keys, known: u16) -> Result<(), Failure> {
        if self.seals.iter().skip(known.into()).any(|seal| seal.span.touches(keys)) {
            return Err(Failure::new(Code::Moved, "A split has moved these keys to another partition; try again."));
        }
        Ok(())
    }
}

/// A prepared part of a transaction, and what it holds.
#[derive(Debug)]
pub struct Intent {
    pub stored: StoredIntent,
    pub footprint: Footprint,
    /// The approximate memory that it uses.
    pub bytes: usize,
    /// How many prefixes it may declare.
    pub declares: usize,
    /// When a read on this replica first had to wait for it.
    pub awaited: OnceLock<Instant>,
}

impl Intent {
    pub fn new(stored: StoredIntent, stored_bytes: usize) -> Intent {
        let part = &stored.prepare.part;
        let writes = part.writes.iter().chain(&part.else_writes);
        let declares = writes.filter(|write| matches!(write, Write::Declare { .. })).count();
        let footprint = part.footprint();
        let bytes = stored_bytes + footprint.all.bytes() + footprint.written.bytes();
        Intent { stored, footprint, bytes, declares, awaited: OnceLock::new() }
    }
}

/// The transactions that are not complete in all their partitions.
#[derive(Clone, Debug, Default)]
pub struct Unsettled {
    pub intents: BTreeMap<TxnId, Arc<Intent>>,
    pub commits: BTreeMap<TxnId, Commit>,
}

impl Unsettled {
    /// Whether an intent depends on `key`.
    pub fn locks(&self, key: &[u8]) -> bool {
        self.intents.values().any(|intent| intent.footprint.all.contains(key))
    }

    pub fn conflicts(&self, footprint: &Footprint) -> bool {
        self.intents.values().any(|intent| intent.footprint.conflicts(footprint))
    }

    /// Copies the state of the transaction `id` from `source`.
    pub fn follow(&mut self, source: &Unsettled, id: TxnId) {
        self.intents.remove(&id);
        self.intents.extend(source.intents.get(&id).map(|intent| (id, intent.clone())));
        self.commits.remove(&id);
        self.commits.extend(source.commits.get(&id).map(|commit| (id, commit.clone())));
    }
}

/// The machine's own copy. Commands change it together with the records, and only where they cannot be rolled back.
#[derive(Default)]
pub struct Coordination {
    pub ownership: Arc<Ownership>,
    pub unsettled: Unsettled,
    pub fences: BTreeMap<u64, Fence>,
    pub waiters: Vec<Waiter>,
    pub agenda: Agenda,
    /// The transactions that changed since readers were last told; `None` for all.
    pub unpublished: Option<BTreeSet<TxnId>>,
}

impl Coordination {
    /// Fails with `Corrupt`, and when the storage does.
    pub fn load(view: &View) -> Result<Coordination, Failure> {
        let tracking = all(view, TRACKING)?.pop().unwrap_or_default();
        let child = all(view, CHILD)?.pop();
        let mut ownership = Ownership { tracking, child, ..Ownership::default() };
        ownership.set_seals(all(view, SEAL)?);
        let mut intents = BTreeMap::new();
        let stored = view.range(&[EXPIRY, INTENT], &[EXPIRY, INTENT + 1]);
        for item in stored.filter(|_| !planted::is(Defect::SnapshotWithoutIntents)) {
            let (_, stored) = item?;
            let intent = Intent::new(parse(&stored)?, stored.len());
            intents.insert(intent.stored.prepare.id, Arc::new(intent));
        }
        let commits = all(view, COMMIT)?.into_iter().map(|commit: Commit| (commit.id, commit)).collect();
        let mut agenda = Agenda::default();
        for item in view.range(&[EXPIRY, SESSION], &[EXPIRY, SESSION + 1]) {
            let (key, stored) = item?;
            agenda.note(&key[1..], &stored);
        }
        Ok(Coordination {
            agenda,
            ownership: Arc::new(ownership),
            unsettled: Unsettled { intents, commits },
            fences: all(view, FENCE)?.into_iter().map(|fence: Fence| (fence.node, fence)).collect(),
            waiters: all(view, WAITERS)?.pop().unwrap_or_default(),
            unpublished: None,
        })
    }

    pub fn ownership_mut(&mut self) -> &mut Ownership {
        Arc::make_mut(&mut self.ownership)
    }

    /// For a change of the transaction `id`.
    pub fn unsettled_mut(&mut self, id: TxnId) -> &mut Unsettled {
        if let Some(unpublished) = &mut self.unpublished {
            unpublished.insert(id);
        }
        if self.agenda.locked {
            self.agenda.hurry();
        }
        &mut self.unsettled
    }
}

fn all<T: DeserializeOwned>(view: &View, kind: u8) -> Result<Vec<T>, Failure> {
    view.range(&[EXPIRY, kind], &[EXPIRY, kind + 1]).map(|item| parse(&item?.1)).collect()
}
