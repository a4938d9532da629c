//! The effects of one `apply` call before they become visible: each command sees those before it.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeSet;
use std::collections::hash_map::Entry as Place;
use std::ops::Bound;
use std::sync::Arc;

use foldhash::HashMap;
use quorate_base::error::Failure;
use quorate_base::limits::{DECLARED_MAX, REUSED_ITEMS_MAX};
use quorate_base::memory;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::queue_heads::{self, First, QueueHeads};
use super::slot::{self, Earlier, Slot};
use super::split::change_log;
use super::summaries::{Summaries, Summary};
use crate::kv::record::clock::{CLOCK, Clock};
use crate::kv::record::coordination;
use crate::kv::record::mark::{Mark, PRESENT};
use crate::kv::record::totals::{Declared, Sums, Total};
use crate::kv::record::{DATA, EXPIRY, Meta, Record, SharedBytes, TOTAL, end_of_prefix, key_in};
use crate::kv::state::coordination::Coordination;
use crate::kv::state::merged::Merged;
use crate::kv::state::shared::Shared;
use crate::kv::state::slots::Slots;
use crate::kv::state::walk::Walk;
use crate::kv::storage::{self, Order};
use crate::kv::watch::history::Change;

/// After reading this much of the store, the overlay releases what it can.
const LOADED_BYTES_MAX: usize = 8 << 20;
/// Unless memory is short, [`Effects`] for so many keys are reused: each job touches several.
const REUSED_SLOTS_MAX: usize = 2_048;
/// About what each of those takes.
const ITEM_BYTES: usize = 400;
/// So many scans of one call look at every slot. Sorting the slots costs about as much.
const UNSORTED_SCANS_MAX: usize = 32;

/// A layer on top of everything else, for the duration of one `apply` call.
pub struct Overlay<'a> {
    shared: &'a Arc<Shared>,
    declared: &'a mut Declared,
    queue_heads: &'a mut QueueHeads,
    summaries: &'a mut Summaries,
    pub coordination: &'a mut Coordination,
    /// An intent is being applied. It must not be refused because its session has ended since it was prepared.
    pub finishing: bool,
    slots: HashMap<SharedBytes, Slot>,
    /// The keys of all slots, and perhaps of former ones. Only a call with many scans keeps them.
    sorted: OnceCell<BTreeSet<SharedBytes>>,
    scans: Cell<usize>,
    /// The size of the values that were read since the last release.
    loaded: usize,
    /// Only the changes, until the end.
    effects: Effects,
    /// What the present command changed, in order, and how it was before.
    former: Vec<(SharedBytes, Earlier)>,
    /// Number of changes before that command.
    begun: usize,
    key_scratch: Vec<u8>,
    value_scratch: Vec<u8>,
}

/// The combined effects of an `apply` call.
#[derive(Default)]
pub struct Effects {
    /// Each changed key and its new value.
    pub changed: Vec<storage::Change>,
    /// Each changed key (with its space byte) and its previous value, which is empty if it was released.
    pub before: Vec<(SharedBytes, Option<SharedBytes>)>,
    /// Every change in order, for watches.
    pub changes: Vec<Change>,
    /// Empty.
    slots: HashMap<SharedBytes, Slot>,
}

impl Effects {
    /// Nothing but their memory, for [`Overlay::new`].
    pub fn spent(mut self) -> Effects {
        let items = self.slots.capacity().max(self.changes.capacity());
        if items > REUSED_ITEMS_MAX && (items > REUSED_SLOTS_MAX || memory::is_too_large_to_keep(items * ITEM_BYTES)) {
            return Effects::default();
        }
        self.changed.clear();
        self.before.clear();
        self.changes.clear();
        self
    }
}

impl<'a> Overlay<'a> {
    /// For so many `commands`; `effects` are empty.
    pub fn new(
        shared: &'a Arc<Shared>,
        (declared, queue_heads, coordination): (&'a mut Declared, &'a mut QueueHeads, &'a mut Coordination),
        summaries: &'a mut Summaries,
        mut effects: Effects,
        commands: usize,
    ) -> Overlay<'a> {
        let mut slots = std::mem::take(&mut effects.slots);
        slots.reserve(commands);
        effects.changes.reserve(commands);
        let (former, key_scratch, value_scratch) = (Vec::new(), Vec::new(), Vec::new());
        Overlay {
            shared,
            declared,
            queue_heads,
            summaries,
            coordination,
            finishing: false,
            slots,
            sorted: OnceCell::new(),
            scans: Cell::new(0),
            loaded: 0,
            effects,
            former,
            begun: 0,
            key_scratch,
            value_scratch,
        }
    }

    /// Begins a command, which [`Overlay::undo`] takes back.
    pub fn begin(&mut self) {
        self.former.clear();
        self.begun = self.effects.changes.len();
    }

    /// Takes back everything since [`Overlay::begin`].
    pub fn undo(&mut self) {
        self.effects.changes.truncate(self.begun);
        for (key, former) in self.former.drain(..).rev() {
            if key[0] == DATA {
                self.queue_heads.forget(&key);
            }
            let Earlier::Held(former) = former else {
                self.slots.remove(&key);
                continue;
            };
            if key[0] == TOTAL && former.is_none() {
                self.declared.remove(&key[1..]);
            } else if key[0] == TOTAL {
                self.declared.get_or_insert(&key[1..], key.clone());
            }
            if let Some(slot) = self.slots.get_mut(&key) {
                slot.now = former;
            }
        }
    }

    /// The stored entry of a user's key, after the commands so far.
    pub fn get(&mut self, key: &[u8]) -> Result<Option<SharedBytes>, Failure> {
        Ok(self.slot(DATA, key)?.1.now.clone())
    }

    /// The stored total of `prefix`, if it is declared.
    pub fn total(&mut self, prefix: &[u8]) -> Result<Option<SharedBytes>, Failure> {
        Ok(self.slot(TOTAL, prefix)?.1.now.clone())
    }

    /// What is stored under `key` in `space`.
    pub fn found(&mut self, space: u8, key: &[u8]) -> Result<Option<SharedBytes>, Failure> {
        Ok(self.slot(space, key)?.1.now.clone())
    }

    /// Stores the machine's own data: neither watches nor totals see it.
    pub fn set(&mut self, space: u8, key: &[u8], stored: Option<SharedBytes>) -> Result<(), Failure> {
        if let (EXPIRY, Some(stored)) = (space, &stored) {
            self.coordination.agenda.note(key, stored);
        }
        let (full, slot) = self.slot(space, key)?;
        let former = slot.set(stored);
        self.former.push((full, Earlier::Held(former)));
        Ok(())
    }

    /// A record of [`coordination`], or the default if it is absent.
    pub fn load<T: DeserializeOwned + Default>(&mut self, key: &[u8]) -> Result<T, Failure> {
        coordination::parse_or_default(self.found(EXPIRY, key)?)
    }

    /// Stores a record of [`coordination`].
    pub fn save<T: Serialize>(&mut self, key: &[u8], value: &T) -> Result<(), Failure> {
        self.set(EXPIRY, key, Some(coordination::store(value)?))
    }

    /// Stores or removes a record that moves between partitions; `full` has its keyspace byte. To users nothing
    /// changes, so neither watches nor totals see it.
    pub fn transfer(&mut self, full: &[u8], stored: Option<SharedBytes>) -> Result<(), Failure> {
        let (space, key) = (full[0], &full[1..]);
        match space {
            DATA => {
                let former = self.get(key)?;
                self.index_expiry(key, former.as_ref(), stored.as_ref())?;
                self.queue_heads.forget(full);
            }
            TOTAL if stored.is_some() => {
                self.declared.get_or_insert(key, full.into());
            }
            TOTAL => self.declared.remove(key),
            _ => {}
        }
        self.set(space, key, stored)
    }

    /// Sets a key; returns whether it was there.
    pub fn put(&mut self, key: &[u8], value: &[u8], revision: u64) -> Result<bool, Failure> {
        self.put_until(key, value, None, revision)
    }

    /// [`Overlay::put`] of an entry that ends as `mark` says.
    pub fn put_until(&mut self, key: &[u8], value: &[u8], mark: Option<Mark>, revision: u64) -> Result<bool, Failure> {
        if mark.is_none() && self.overwrite_unread(key, value, revision) {
            return Ok(true);
        }
        let mut scratch = std::mem::take(&mut self.value_scratch);
        let (full, slot) = self.slot(DATA, key)?;
        let old = slot.now.as_deref().map(Record::parse).transpose()?;
        let create = old.map_or(revision, |old| old.create);
        let stored = Record { create, modified: revision, value }.store_with(mark, &mut scratch);
        let former = slot.set(Some(stored.clone()));
        self.value_scratch = scratch;
        let existed = former.is_some();
        self.changed(Change { revision, key: full, stored: Some(stored) }, former)?;
        Ok(existed)
    }

    /// Replaces an entry whose summary is cached, unless a total or a split needs all of it. False if it did not.
    fn overwrite_unread(&mut self, key: &[u8], value: &[u8], revision: u64) -> bool {
        let is_tracked = self.coordination.ownership.tracking.span.is_some();
        if is_tracked || self.declared.covering(key).next().is_some() {
            return false;
        }
        let Some(Summary { create, fingerprint, bytes }) = self.summaries.get(key) else { return false };
        let full = self.full_key(DATA, key);
        // Summaries are as of the start of the call.
        let Place::Vacant(place) = self.slots.entry(full.clone()) else { return false };
        let released = || Earlier::Released { fingerprint, bytes: bytes as usize };
        let stored = Record { create, modified: revision, value }.store(&mut self.value_scratch);
        place.insert(Slot { before: released(), now: Some(stored.clone()), changed: true });
        if let Some(sorted) = self.sorted.get_mut() {
            sorted.insert(full.clone());
        }
        self.check_changeable(key);
        self.former.push((full.clone(), released()));
        self.effects.changes.push(Change { revision, key: full, stored: Some(stored) });
        true
    }

    /// Removes a key; returns whether it was there.
    pub fn delete(&mut self, key: &[u8], revision: u64) -> Result<bool, Failure> {
        let (full, slot) = self.slot(DATA, key)?;
        if slot.now.is_none() {
            return Ok(false);
        }
        let former = slot.set(None);
        self.changed(Change { revision, key: full, stored: None }, former)?;
        Ok(true)
    }

    /// Removes the first keys of `from..to`, at most `max`; returns how many, and whether there are more.
    pub fn delete_range(
        &mut self,
        from: &[u8],
        to: &[u8],
        max: usize,
        revision: u64,
    ) -> Result<(usize, bool), Failure> {
        let keys = self.keys(&key_in(DATA, from), &key_in(DATA, to), max.saturating_add(1))?;
        for key in keys.iter().take(max) {
            self.delete(&key[1..], revision)?;
        }
        Ok((keys.len().min(max), keys.len() > max))
    }

    /// The first keys of `from..to`, at most `max`, all with their space byte.
    pub fn keys(&self, from: &[u8], to: &[u8], max: usize) -> Result<Vec<SharedBytes>, Failure> {
        self.keys_within(from, to, max, usize::MAX)
    }

    /// Like [`Overlay::keys`], but only one more key follows once their entries add up to `bytes`. The storage reads
    /// the values even to list keys.
    pub fn keys_within(
        &self,
        from: &[u8],
        to: &[u8],
        max: usize,
        mut bytes: usize,
    ) -> Result<Vec<SharedBytes>, Failure> {
        self.scan(from, to, |entries| {
            let mut keys = Vec::new();
            for item in entries.take(max) {
                let (key, stored) = item?;
                keys.push(key);
                if bytes == 0 {
                    break;
                }
                bytes = bytes.saturating_sub(stored.len());
            }
            Ok(keys)
        })
    }

    /// Calls `read` with the entries of `from..to` in order, all keys with their space byte.
    pub fn scan<T>(
        &self,
        from: &[u8],
        to: &[u8],
        read: impl FnOnce(Merged<'_>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.scan_in(Order::Ascending, from, to, read)
    }

    /// The last key with `prefix`, with its space byte.
    pub fn last_key(&self, prefix: &[u8]) -> Result<Option<SharedBytes>, Failure> {
        let from = key_in(DATA, prefix);
        let last = self.scan_in(Order::Descending, &from, &end_of_prefix(&from), |mut all| all.next().transpose())?;
        Ok(last.map(|(key, _)| key))
    }

    fn scan_in<T>(
        &self,
        order: Order,
        from: &[u8],
        to: &[u8],
        read: impl FnOnce(Merged<'_>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let own = self.changed_within(from, to);
        let visible = self.shared.visible.read();
        let layers = std::iter::once(&own).chain(visible.layers.slots());
        read(Merged::over(layers, visible.applied()?.db.as_ref(), from, to, order))
    }

    fn changed_within(&self, from: &[u8], to: &[u8]) -> Slots {
        if self.scans.replace(self.scans.get() + 1) < UNSORTED_SCANS_MAX {
            let within = |key: &SharedBytes| from <= key.as_ref() && key.as_ref() < to;
            let own = self.slots.iter().filter(|(key, slot)| slot.changed && within(key));
            return own.map(|(key, slot)| (key, &slot.now)).collect();
        }
        let sorted = self.sorted.get_or_init(|| self.slots.keys().cloned().collect());
        let keys = sorted.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to.max(from))));
        let own = keys.filter_map(|key| self.slots.get_key_value(key)).filter(|(_, slot)| slot.changed);
        own.map(|(key, slot)| (key, &slot.now)).collect()
    }

    /// Frees what [`Overlay::first_keys`] has cached for `prefix`.
    pub fn uncache(&mut self, prefix: &[u8]) {
        self.queue_heads.remove(prefix);
    }

    /// The first keys with `prefix`, at most `max`, all with their space byte.
    pub fn first_keys(&mut self, prefix: &[u8], max: usize) -> Result<Vec<SharedBytes>, Failure> {
        loop {
            match self.queue_heads.first(prefix, max) {
                First::Keys(keys) => return Ok(keys),
                First::Unknown(from, to) => {
                    let found = self.keys(&from, &to, queue_heads::PART)?;
                    self.queue_heads.learn(prefix, found);
                }
            }
        }
    }

    fn check_changeable(&self, key: &[u8]) {
        let Coordination { ownership, unsettled, .. } = &*self.coordination;
        debug_assert!(!ownership.moved.contains(key), "sealed keys never change");
        debug_assert!(ownership.check_open().is_ok(), "only imports change a child before it opens");
        debug_assert!(!unsettled.locks(key), "only its own transaction changes a key that an intent has locked");
    }

    /// Notes a change of an entry that was `former`.
    fn changed(&mut self, change: Change, former: Option<SharedBytes>) -> Result<(), Failure> {
        let key = change.user_key();
        self.check_changeable(key);
        self.index_expiry(key, former.as_ref(), change.stored.as_ref())?;
        change_log::record(self, &change, former.as_deref())?;
        if former.is_some() != change.stored.is_some() {
            self.queue_heads.note(&change.key, change.stored.is_some());
        }
        let totals: Vec<SharedBytes> = self.declared.covering(change.user_key()).cloned().collect();
        for total in totals {
            self.count(&total, &change, former.as_deref())?;
        }
        self.former.push((change.key.clone(), Earlier::Held(former)));
        self.effects.changes.push(change);
        Ok(())
    }

    /// Updates the expiry index after the entry `key` changed from `former` to `now`.
    fn index_expiry(
        &mut self,
        key: &[u8],
        former: Option<&SharedBytes>,
        now: Option<&SharedBytes>,
    ) -> Result<(), Failure> {
        let mark = |stored: Option<&SharedBytes>| stored.and_then(|stored| Mark::of(stored));
        let (former, now) = (mark(former), mark(now));
        if let Some(mark) = former.filter(|_| former != now) {
            self.set(EXPIRY, &mark.key(key), None)?;
        }
        if let Some(mark) = now {
            self.set(EXPIRY, &mark.key(key), Some(SharedBytes::from(&PRESENT)))?;
        }
        let timed = |mark: Option<Mark>| mark.is_some_and(|mark| mark.is_deadline());
        self.count_deadline(timed(former), timed(now))
    }

    /// Updates the count of entries with a deadline, given whether an entry had one `before` and has one `now`.
    pub fn count_deadline(&mut self, before: bool, now: bool) -> Result<(), Failure> {
        if before == now {
            return Ok(());
        }
        let clock = self.clock()?;
        self.set_clock(Clock { timed: if now { clock.timed + 1 } else { clock.timed - 1 }, ..clock })
    }

    /// The replicated clock.
    pub fn clock(&mut self) -> Result<Clock, Failure> {
        Clock::of(&self.found(EXPIRY, CLOCK)?)
    }

    pub fn set_clock(&mut self, clock: Clock) -> Result<(), Failure> {
        self.set(EXPIRY, CLOCK, Some(clock.store()))
    }

    /// Updates the total `full` for `change`.
    fn count(&mut self, full: &SharedBytes, change: &Change, former: Option<&[u8]>) -> Result<(), Failure> {
        let Some(stored) = self.total(&full[1..])? else { return Ok(()) };
        let record = Record::parse(&stored)?;
        let mut total = Total::of(&record)?;
        if let Some(former) = former {
            total.remove(&change.key, former);
        }
        if let Some(now) = &change.stored {
            total.add(&change.key, now);
        }
        let stored =
            Record { modified: change.revision, value: &total.value(), ..record }.store(&mut self.value_scratch);
        self.set(TOTAL, &full[1..], Some(stored))
    }

    /// Counts an entry that is appended below `prefix`. Returns the sums with it; they are 0 unless the prefix is declared.
    pub fn count_appended(&mut self, prefix: &[u8], bytes: u64, weight: u64) -> Result<Sums, Failure> {
        let total = self.update_total(prefix, |total| {
            total.appended.count += 1;
            total.appended.bytes += bytes;
            total.appended.weight = total.appended.weight.saturating_add(weight);
        });
        Ok(total?.unwrap_or_default().appended)
    }

    /// Changes the total of `prefix` and returns it, if the prefix is declared. That does not count as a modification.
    pub fn update_total(&mut self, prefix: &[u8], change: impl FnOnce(&mut Total)) -> Result<Option<Total>, Failure> {
        if self.declared.get_mut(prefix).is_none() {
            return Ok(None);
        }
        let Some(stored) = self.total(prefix)? else { return Ok(None) };
        let record = Record::parse(&stored)?;
        let mut total = Total::of(&record)?;
        change(&mut total);
        let stored = Record { value: &total.value(), ..record }.store(&mut self.value_scratch);
        self.set(TOTAL, prefix, Some(stored)).map(|()| Some(total))
    }

    /// Keeps a total for `prefix` from now on; returns whether there was one before. The inner error is a refusal.
    pub fn declare(&mut self, prefix: &[u8], revision: u64) -> Result<Result<bool, Failure>, Failure> {
        if self.total(prefix)?.is_some() {
            return Ok(Ok(true));
        }
        let intents = self.coordination.unsettled.intents.values().filter(|_| !self.finishing);
        if self.declared.len() + intents.map(|intent| intent.declares).sum::<usize>() >= DECLARED_MAX {
            let message = format!(
                "The store already has {DECLARED_MAX} queues, logs and declared prefixes (such as those of shared maps), \
                 which is the maximum. Delete some that are no longer used."
            );
            return Ok(Err(Failure::invalid(message)));
        }
        let value = self.sum(prefix)?.value();
        let stored = Record { create: revision, modified: revision, value: &value }.store(&mut Vec::new());
        let (full, slot) = self.slot(TOTAL, prefix)?;
        let former = slot.set(Some(stored));
        self.former.push((full.clone(), Earlier::Held(former)));
        self.declared.get_or_insert(prefix, full);
        Ok(Ok(false))
    }

    /// Stops keeping a total for `prefix`; returns whether there was one.
    pub fn undeclare(&mut self, prefix: &[u8]) -> Result<bool, Failure> {
        let existed = self.total(prefix)?.is_some();
        if existed {
            self.set(TOTAL, prefix, None)?;
            self.declared.remove(prefix);
        }
        Ok(existed)
    }

    /// What there is below `prefix`: reads it all.
    fn sum(&self, prefix: &[u8]) -> Result<Total, Failure> {
        let mut total = Total::default();
        let from = key_in(DATA, prefix);
        let mut walk = Walk::begin(self.shared, from.clone(), end_of_prefix(&from), Order::Ascending);
        while let Some(chunk) = walk.next_chunk()? {
            chunk.iter().for_each(|(key, stored)| total.add(key, stored));
        }
        // The walk saw the state before this call.
        for (key, slot) in self.slots.iter().filter(|(key, slot)| slot.changed && key.starts_with(&from)) {
            if let Some(now) = &slot.now {
                total.add(key, now);
            }
            let before = match &slot.before {
                Earlier::Held(before) => before.clone(),
                Earlier::Released { .. } => self.shared.visible.read().applied()?.get(key)?,
            };
            if let Some(before) = before {
                total.remove(key, &before);
            }
        }
        Ok(total)
    }

    /// The key with its space byte. It is allocated only once in a call.
    fn full_key(&mut self, space: u8, key: &[u8]) -> SharedBytes {
        self.key_scratch.clear();
        self.key_scratch.push(space);
        self.key_scratch.extend_from_slice(key);
        let full = self.key_scratch.as_slice();
        self.slots.get_key_value(full).map_or_else(|| full.into(), |(known, _)| known.clone())
    }

    fn slot(&mut self, space: u8, key: &[u8]) -> Result<(SharedBytes, &mut Slot), Failure> {
        let full = self.full_key(space, key);
        // Only on the way to another of the users' keys, when the last change is completely recorded.
        if self.loaded > LOADED_BYTES_MAX && space == DATA && !self.slots.contains_key(&full) {
            slot::release(&mut self.slots, &mut self.former);
            self.loaded = 0;
        }
        let slot = match self.slots.entry(full.clone()) {
            Place::Occupied(found) => found.into_mut(),
            Place::Vacant(place) => {
                let before = self.shared.visible.read().applied()?.get(&full)?;
                if let Some(sorted) = self.sorted.get_mut() {
                    sorted.insert(full.clone());
                }
                self.loaded += before.as_ref().map_or(0, |stored| stored.len());
                place.insert(Slot { now: before.clone(), before: Earlier::Held(before), changed: false })
            }
        };
        Ok((full, slot))
    }

    /// The combined effects; updates `meta` accordingly.
    pub fn finish(self, meta: &mut Meta) -> Effects {
        let Overlay { mut slots, mut effects, declared, summaries, shared, .. } = self;
        summaries.fit(shared.shares() as usize);
        effects.changed.reserve(slots.len());
        effects.before.reserve(slots.len());
        for (key, Slot { before, now, changed }) in slots.drain() {
            if !changed || (matches!(before, Earlier::Held(None)) && now.is_none()) {
                continue;
            }
            let before = match before {
                Earlier::Held(before) => before.inspect(|before| meta.leave(&key, before)),
                Earlier::Released { fingerprint, bytes } => {
                    meta.leave_entry(fingerprint, key.len() + bytes);
                    Some(SharedBytes::default())
                }
            };
            let fingerprint = now.as_ref().map(|now| meta.enter(&key, now));
            if key[0] == DATA {
                // Entries that a total counts, such as jobs, are read anyway, and would only evict others.
                let plain = now.as_deref().filter(|_| declared.covering(&key[1..]).next().is_none());
                summaries.update(&key[1..], plain.zip(fingerprint).and_then(Summary::of));
            }
            effects.changed.push((key.clone(), now));
            effects.before.push((key, before));
        }
        Effects { slots, ..effects }
    }
}
