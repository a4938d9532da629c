//! What the bank's processes have asked for, and what they were told.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_engine::kv::op::Lifetime;

use super::keys::{self, LOCK, VERSION};
use super::watches::Watch;
use crate::invariants::serializable::{self, Transaction};
use crate::invariants::{Holds, ensure};
use crate::partitioned::operations::number;

/// A version of each account and of the lock.
pub(super) type Versions = [i64; LOCK + 1];

/// What the sender of a write knows about it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Fate {
    #[default]
    Pending,
    Unknown,
    Refused,
    /// Acknowledged at this place in the order of events.
    Applied(u64),
}

impl Fate {
    fn is_applied_before(self, stamp: u64) -> bool {
        matches!(self, Fate::Applied(done) if done < stamp)
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Transfer {
    pub process: usize,
    /// Accounts with amounts that add up to 0.
    pub legs: Vec<(usize, i64)>,
    /// Whether it also enqueues a job, named by its id.
    pub enqueues: bool,
    /// The job that it also completes.
    pub completes: Option<u64>,
    /// Whether it also writes drafts under its first account.
    pub has_drafts: bool,
    /// The first account and the id of an acknowledged transfer whose drafts it also deletes.
    pub discards: Option<(usize, u64)>,
    pub fate: Fate,
}

impl Transfer {
    pub fn drafts(&self, id: u64) -> impl Iterator<Item = Bytes> {
        self.has_drafts.then(|| keys::drafts(self.legs[0].0, id)).into_iter().flatten()
    }

    fn discarded(&self) -> impl Iterator<Item = Bytes> {
        self.discards.into_iter().flat_map(|(account, author)| keys::drafts(account, author))
    }
}

/// A key with a TTL, or an ephemeral one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Expiring {
    /// It must last until this time, in ms.
    pub earliest: u64,
    pub life: Lifetime,
    pub process: usize,
    pub fate: Fate,
}

/// The bank's history. Transfers are identified by their start in the order of events.
#[derive(Default)]
pub struct Ledger {
    /// How often each case occurred.
    pub cases: BTreeMap<String, u64>,
    /// The tellers begin no more operations.
    pub(crate) closed: bool,
    /// They begin none for now.
    pub(crate) resting: bool,
    /// The operations in progress, by process.
    pub(super) working: BTreeMap<usize, usize>,
    /// They work at their full rate until this time, in ms.
    pub(crate) busy_until: u64,
    /// The highest revision at which each account was seen to change.
    pub(super) revisions: [u64; LOCK + 1],
    pub(super) transfers: BTreeMap<u64, Transfer>,
    pub(super) expiring: BTreeMap<Bytes, Expiring>,
    pub(super) watches: Vec<Watch>,
    /// The newest versions that any process has seen.
    pub(super) newest: Versions,
    /// By process, the oldest versions that a local read may return.
    pub(super) floors: Vec<Versions>,
    history: Vec<Transaction>,
}

impl Ledger {
    pub(crate) fn count(&mut self, case: impl Into<String>) {
        *self.cases.entry(case.into()).or_default() += 1;
    }

    /// From now on sessions may end, because their processes do.
    pub(crate) fn allow_expiry(&mut self) {
        self.expiring.values_mut().for_each(|one| one.earliest = 0);
    }

    /// The processes with a transfer between accounts in flight, oldest first.
    pub(crate) fn coordinators(&self) -> Vec<usize> {
        let open = self.transfers.values().filter(|one| one.fate == Fate::Pending && one.legs.len() > 1);
        open.map(|one| one.process).collect()
    }

    /// The next value for [`Transfer::discards`].
    pub(super) fn oldest_drafts(&self) -> Option<(usize, u64)> {
        let written = self.transfers.iter().filter(|(_, one)| one.has_drafts && matches!(one.fate, Fate::Applied(_)));
        let is_left = |drafts: &(usize, u64)| self.transfers.values().all(|one| one.discards != Some(*drafts));
        written.map(|(id, one)| (one.legs[0].0, *id)).find(is_left)
    }

    /// The drafts that may have been deleted, each with the fate of its deletion.
    pub(super) fn discarded(&self) -> impl Iterator<Item = (Bytes, Fate)> {
        let possible = self.transfers.values().filter(|one| one.fate != Fate::Refused);
        possible.flat_map(|one| one.discarded().map(|key| (key, one.fate)))
    }

    pub(super) fn record(&mut self, process: usize, transaction: Transaction) -> Holds {
        for access in &transaction.accesses {
            for versions in [&mut self.newest, &mut self.floors[process]] {
                versions[access.key] = versions[access.key].max(access.version);
            }
        }
        let mut watches = self.watches.iter().filter(|watch| watch.process == process);
        let holds = watches.try_for_each(|watch| watch.check_response(&transaction));
        self.history.push(transaction);
        holds
    }

    pub(crate) fn check_history(&self) -> Holds {
        serializable::check(&self.history)
    }

    /// The movable keys that a read from `call` until the time `now` must find, and those that it may find.
    pub(super) fn expected_keys(&self, call: u64, now: u64) -> (BTreeSet<Bytes>, BTreeSet<Bytes>) {
        let written = self.transfers.iter().flat_map(|(id, one)| {
            let keys = one.legs.iter().flat_map(|(account, _)| [keys::account(*account), keys::receipt(*account, *id)]);
            keys.chain(one.drafts(*id)).map(|key| (key, one.fate, u64::MAX))
        });
        let expiring = self.expiring.iter().map(|(key, one)| (key.clone(), one.fate, one.earliest));
        let mut must = BTreeSet::new();
        let mut may = BTreeSet::new();
        for (key, fate, earliest) in written.chain(expiring).filter(|(key, ..)| key.starts_with(keys::MOVABLE)) {
            if fate.is_applied_before(call) && now < earliest {
                must.insert(key.clone());
            }
            if fate != Fate::Refused {
                may.insert(key);
            }
        }
        for (key, fate) in self.discarded() {
            must.remove(&key);
            if fate.is_applied_before(call) {
                may.remove(&key);
            }
        }
        (must, may)
    }

    /// Checks the whole `store`, in a state that is no older than `since`.
    pub(super) fn check_store(&self, store: &BTreeMap<Bytes, Bytes>, since: u64) -> Holds {
        let stored = |key: Bytes| store.get(&key).map_or(0, |value| number(value) as i64);
        let mut values = [0; keys::ACCOUNTS];
        let mut jobs = BTreeMap::<u64, i64>::new();
        let mut drafts = BTreeMap::new();
        for (id, transfer) in &self.transfers {
            let receipts: Vec<i64> = transfer.legs.iter().map(|leg| stored(keys::receipt(leg.0, *id))).collect();
            let times = receipts[0];
            let what = || format!("{id} took effect {receipts:?} times: {transfer:?}");
            ensure(receipts.iter().all(|other| *other == times), "atomic", what)?;
            let allowed = transfer.fate.is_applied_before(since).into()..=i64::from(transfer.fate != Fate::Refused);
            ensure(allowed.contains(&times), "counted", what)?;
            transfer.legs.iter().for_each(|(account, amount)| values[*account] += times * (VERSION + amount));
            *jobs.entry(*id).or_default() += times * i64::from(transfer.enqueues);
            drafts.extend(transfer.drafts(*id).map(|key| (key, times)));
            drafts.extend(transfer.discarded().filter(|_| times > 0).map(|key| (key, 0)));
            if let Some(job) = transfer.completes {
                *jobs.entry(job).or_default() -= times;
            }
        }
        let found: Vec<i64> = (0..keys::ACCOUNTS).map(|account| stored(keys::account(account))).collect();
        ensure(found == values, "counted", || format!("the accounts are {found:?}, but the receipts give {values:?}"))?;
        drafts.retain(|key, expected| stored(key.clone()) != *expected);
        ensure(drafts.is_empty(), "atomic", || format!("drafts were lost (1) or should be absent (0): {drafts:?}"))?;
        let queue = keys::QUEUE.prefix();
        for (_, job) in store.iter().filter(|(key, _)| key.starts_with(&queue)) {
            *jobs.entry(number(job)).or_default() -= 1;
        }
        jobs.retain(|_, missing| *missing != 0);
        ensure(jobs.is_empty(), "jobs", || format!("jobs were lost (1) or duplicated (-1): {jobs:?}"))
    }
}
