//! The wait queues of locks, built from a scan and watch events, and the decisions for this process's claims. No I/O.
//!
//! The scan starts after the watch, so pages and events can be merged in any order as long as deletions during the scan
//! are remembered. A write can be acknowledged before the watch has delivered earlier events, so nothing is decided for
//! a claim until the queues have caught up with its token.

mod admission;
mod queue;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_base::planted::{self, Defect};
use quorate_store::kv::lock_keys::lock_of;
use quorate_store::kv::op::{ScanAnswer, ScanEntry};

use self::queue::Queue;
use super::{Notice, Notices};

/// The terms on which a committed key waits for its turn.
#[derive(Clone, Copy, Debug)]
pub struct Claim {
    /// The key's creation revision.
    pub token: u64,
    /// It has its turn once fewer keys are ahead, and fewer than any of those names. It is 1 for a plain lock.
    pub permits: u64,
    /// Whether it ends instead of waiting.
    pub now: bool,
}

struct Claimed {
    key: Bytes,
    claim: Claim,
    had_turn: bool,
}

/// See the module's documentation.
pub(super) struct WaitQueues {
    notices: Arc<dyn Notices>,
    /// By the prefix of the lock; none is empty.
    queues: BTreeMap<Bytes, Queue>,
    /// The token of each key in them.
    tokens: BTreeMap<Bytes, u64>,
    claims: BTreeMap<u64, Claimed>,
    /// The ids of the claims, by key. A retried HTTP request claims a key twice.
    claimed: BTreeSet<(Bytes, u64)>,
    /// Those that the queues have not caught up with, by token.
    undecided: BTreeSet<(u64, u64)>,
    /// By lock and id: the token that each observer was last told, with 0 for a free lock.
    observers: BTreeMap<(Bytes, u64), Option<u64>>,
    /// Whether an observer may not have been told the current holder.
    untold: bool,
    /// The revision of the scan's first page.
    scanned: u64,
    /// The revision up to which the queues are complete, once loaded.
    seen: u64,
    /// The keys deleted during the scan, with the revision; `None` once loaded.
    deleted: Option<BTreeMap<Bytes, u64>>,
}

impl WaitQueues {
    /// Queues that have yet to be loaded.
    pub fn new(notices: Arc<dyn Notices>) -> WaitQueues {
        let (queues, tokens, claims, claimed, undecided, observers) = Default::default();
        let untold = false;
        let scanned = 0;
        let seen = 0;
        let deleted = Some(BTreeMap::new());
        WaitQueues { notices, queues, tokens, claims, claimed, undecided, observers, untold, scanned, seen, deleted }
    }

    /// The number of holders and waiters in the cluster.
    pub fn len(&self) -> usize {
        self.tokens.len()
    }

    pub fn is_loaded(&self) -> bool {
        self.deleted.is_none()
    }

    /// Adds the claim `id` for `key`, in place of an earlier one with that id.
    pub fn claim(&mut self, id: u64, key: Bytes, mut claim: Claim) {
        claim.permits = claim.permits.saturating_add(planted::is(Defect::WaiterOvertakesHolder).into());
        self.withdraw(id);
        self.claimed.insert((key.clone(), id));
        self.claims.insert(id, Claimed { key, claim, had_turn: false });
        self.undecided.insert((claim.token, id));
        self.catch_up();
    }

    /// Tells `id` the holder of `lock` once loaded, and whenever it changes.
    pub fn observe(&mut self, id: u64, lock: Bytes) {
        self.observers.insert((lock.clone(), id), None);
        self.publish(&lock);
    }

    /// Ends the claim or observer `id` of `lock`.
    pub fn forget(&mut self, id: u64, lock: Bytes) {
        self.withdraw(id);
        self.observers.remove(&(lock, id));
    }

    /// Ends all claims as lost.
    pub fn dismiss_all(&mut self) {
        Vec::from_iter(self.claims.keys().copied()).into_iter().for_each(|id| self.dismiss(id, Notice::Lost));
    }

    /// Applies the event that `key`, created at `token`, was written.
    pub fn put(&mut self, key: Bytes, token: u64, value: Bytes) {
        if self.scanned < token {
            self.add(key, token, value);
            self.seen = self.seen.max(token);
            self.catch_up();
        }
    }

    /// Applies the event that `key` was deleted at `revision`. The scan may have found it written again.
    pub fn delete(&mut self, key: Bytes, revision: u64) {
        let ids = self.claimed.range((key.clone(), 0)..=(key.clone(), u64::MAX)).map(|(_, id)| *id);
        let lost: Vec<u64> = ids.filter(|id| self.claims[id].claim.token <= revision).collect();
        lost.into_iter().for_each(|id| self.dismiss(id, Notice::Lost));
        if self.tokens.get(&key).is_some_and(|token| *token <= revision) {
            self.remove(&key);
        }
        if let Some(deleted) = &mut self.deleted {
            deleted.insert(key, revision);
        }
    }

    /// Discards the queues, and suspends all decisions until the last page of a new scan.
    pub fn begin_load(&mut self) {
        (self.queues, self.tokens, self.deleted) = (BTreeMap::new(), BTreeMap::new(), Some(BTreeMap::new()));
        self.undecided.extend(self.claims.iter().map(|(id, claimed)| (claimed.claim.token, *id)));
    }

    /// Applies a page of the scan.
    pub fn page(&mut self, is_first: bool, page: &ScanAnswer) {
        if is_first {
            // The scan supersedes earlier events, whose keys may have been deleted without the watch saying so yet.
            let earlier = self.tokens.iter().filter(|(_, token)| **token <= page.revision).map(|(key, _)| key.clone());
            Vec::from_iter(earlier).iter().for_each(|key| self.remove(key));
            (self.scanned, self.seen) = (page.revision, self.seen.max(page.revision));
        }
        for ScanEntry { key, entry } in &page.entries {
            let deleted = self.deleted.as_ref().and_then(|deleted| deleted.get(key));
            if deleted.is_none_or(|revision| *revision < entry.create) {
                // Copied, so that one key does not keep its whole page in memory.
                self.add(Bytes::copy_from_slice(key), entry.create, Bytes::copy_from_slice(&entry.value));
            }
        }
        if !page.more {
            (self.deleted, self.untold) = (None, true);
            self.catch_up();
            self.publish_untold();
        }
    }

    /// Offers the current holders to the observers that have missed them.
    pub fn publish_untold(&mut self) {
        if std::mem::take(&mut self.untold) {
            let locks: BTreeSet<Bytes> = self.observers.keys().map(|(lock, _)| lock.clone()).collect();
            locks.iter().for_each(|lock| self.publish(lock));
        }
    }

    fn add(&mut self, key: Bytes, token: u64, value: Bytes) {
        let Some(lock) = lock_of(&key) else { return };
        // A key that was deleted and written again, of which pages and events tell in any order.
        match self.tokens.get(&key) {
            Some(known) if *known > token => return,
            Some(known) if *known < token => self.remove(&key),
            _ => {}
        }
        self.tokens.insert(key.clone(), token);
        self.queues.entry(lock.clone()).or_default().insert((token, key), value);
        self.publish(&lock);
    }

    fn remove(&mut self, key: &Bytes) {
        let (Some(token), Some(lock)) = (self.tokens.remove(key), lock_of(key)) else { return };
        if let Some(queue) = self.queues.get_mut(&lock) {
            queue.remove(&(token, key.clone()));
            if queue.is_empty() {
                self.queues.remove(&lock);
            }
        }
        self.promote(&lock);
        self.publish(&lock);
    }

    fn catch_up(&mut self) {
        while let Some(&(token, id)) = self.undecided.first()
            && self.is_loaded()
            && token <= self.seen
        {
            self.undecided.pop_first();
            self.decide(id);
        }
    }

    fn decide(&mut self, id: u64) {
        let Claimed { key, claim, had_turn } = &self.claims[&id];
        let lock = lock_of(key).filter(|_| self.tokens.get(key) == Some(&claim.token));
        let claim = *claim;
        let Some(lock) = lock else { return self.dismiss(id, Notice::Lost) };
        if !had_turn && let Some(queue) = self.queues.get_mut(&lock) {
            queue.wait((claim.token, key.clone()), id, claim.permits);
            self.promote(&lock);
            if claim.now && !self.claims[&id].had_turn {
                self.dismiss(id, Notice::NotNow);
            }
        }
    }

    /// Gives waiting claims their turn.
    fn promote(&mut self, lock: &Bytes) {
        for id in self.queues.get_mut(lock).map(Queue::take_due).unwrap_or_default() {
            self.claims.entry(id).and_modify(|claimed| claimed.had_turn = true);
            self.notices.send(Notice::Turn(id));
        }
    }

    fn dismiss(&mut self, id: u64, notice: fn(u64) -> Notice) {
        self.withdraw(id);
        self.notices.send(notice(id));
    }

    fn withdraw(&mut self, id: u64) {
        let Some(Claimed { key, claim, .. }) = self.claims.remove(&id) else { return };
        self.undecided.remove(&(claim.token, id));
        if let Some(queue) = lock_of(&key).and_then(|lock| self.queues.get_mut(&lock)) {
            queue.withdraw((claim.token, key.clone()), id, claim.permits);
        }
        self.claimed.remove(&(key, id));
    }

    fn publish(&mut self, lock: &Bytes) {
        if !self.is_loaded() || self.observers.is_empty() {
            return;
        }
        let holder = self.queues.get(lock).and_then(Queue::holder);
        let token = Some(holder.as_ref().map_or(0, |(token, _)| *token));
        let observers = self.observers.range_mut((lock.clone(), 0)..=(lock.clone(), u64::MAX));
        let (ids, told): (Vec<u64>, Vec<_>) =
            observers.filter(|(_, told)| **told != token).map(|((_, id), told)| (*id, told)).unzip();
        // One notice for all, because the value can be large.
        if ids.is_empty() || self.notices.offer(Notice::Holder(ids, holder)) {
            told.into_iter().for_each(|told| *told = token);
        } else {
            self.untold = true;
        }
    }
}
