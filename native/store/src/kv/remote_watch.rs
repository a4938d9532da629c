//! Watches on a remote store. The remote server is stateless: it is long-polled for changes, so any replica can take
//! over from another.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_base::error::Failure;
use quorate_base::limits::{FRAME_BYTES_MAX, SCAN_BYTES_MAX};
use quorate_base::planted::{self, Defect};
use serde::{Deserialize, Serialize};

use crate::kv::op::Event;
use crate::kv::reader::KvReader;
use crate::kv::watch::hub::{SealedRange, Watch};
use crate::kv::watch::interest::Interest;

/// A request for changes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Wanted {
    /// The first revision.
    pub from: u64,
    /// Keys (`true`) and prefixes.
    keys: BTreeSet<(bool, Vec<u8>)>,
}

/// All requested changes in the revisions `from` to `upto`. Earlier ones have been compacted.
#[derive(Debug, Serialize, Deserialize)]
pub struct Changes {
    /// The first revision.
    pub from: u64,
    /// The last revision.
    pub upto: u64,
    events: Vec<Bytes>,
}

impl KvReader {
    /// The ranges that have left this store, up to the revision that its watches have.
    pub fn sealed_ranges(&self) -> Vec<SealedRange> {
        self.watches.lock().seals().to_vec()
    }

    /// See [`crate::kv::watch::hub::Hub::position`].
    pub fn watch_position(&self, id: u64) -> (u64, bool) {
        self.watches.lock().position(id)
    }

    /// See [`Watch::progress_prefix`].
    pub fn progress_prefixes(&self) -> BTreeSet<Vec<u8>> {
        self.watches.lock().progress_prefixes()
    }

    /// The first of the `wanted` changes, in whole revisions.
    pub fn changes(&self, wanted: &Wanted) -> Changes {
        let mut interest = Interest::default();
        wanted.keys.iter().for_each(|(exact, key)| interest.add(0, *exact, key));
        let hub = self.watches.lock();
        let from = wanted.from.max(hub.history.oldest());
        let mut events = Vec::new();
        let mut bytes = 0;
        let mut last = 0;
        for change in hub.history.since(from).filter(|change| interest.of(change.user_key()).next().is_some()) {
            if bytes > SCAN_BYTES_MAX && change.revision > last {
                return Changes { from, upto: last, events };
            }
            if bytes > FRAME_BYTES_MAX / 2 {
                // No answer can carry this revision: it counts as lost.
                return Changes { from: last + 1, upto: last, events: Vec::new() };
            }
            let event = change.event();
            (bytes, last) = (bytes + event.len(), change.revision);
            events.push(event.into());
        }
        Changes { from, upto: hub.history.current(), events }
    }
}

/// A node's watches on one remote store. Each one's `from` is the next revision that it needs.
#[derive(Default)]
pub struct RemoteWatches {
    watches: BTreeMap<u64, Watch>,
    interest: Interest,
    /// Watches that lost an event, and have not been told yet.
    owing: BTreeSet<u64>,
    /// Watches that started at a past revision; they get a progress event even without matching changes.
    past: BTreeSet<u64>,
    /// From the last answer.
    seals: Vec<SealedRange>,
    last_id: u64,
}

impl RemoteWatches {
    /// Starts a watch, see [`KvReader::watch`], and returns its id.
    pub fn watch(&mut self, watch: Watch, past: bool) -> u64 {
        self.last_id += 1;
        self.interest.add(self.last_id, watch.exact, &watch.key);
        self.watches.insert(self.last_id, watch);
        self.past.extend(past.then_some(self.last_id));
        self.last_id
    }

    /// Ends a watch.
    pub fn unwatch(&mut self, id: u64) {
        if let Some(watch) = self.watches.remove(&id) {
            self.interest.remove(id, watch.exact, &watch.key);
            self.owing.remove(&id);
            self.past.remove(&id);
        }
    }

    /// What to ask for; `None` without watches.
    pub fn wanted(&self) -> Option<Wanted> {
        let from = self.watches.values().map(|watch| watch.from).min()?;
        let keys = self.watches.values().map(|watch| (watch.exact, watch.key.clone())).collect();
        Some(Wanted { from, keys })
    }

    /// The revision up to which the watch `id` has been served, and whether it is owed a compacted event.
    pub fn position(&self, id: u64) -> Option<(u64, bool)> {
        self.watches.get(&id).map(|watch| (watch.from - 1, self.owing.contains(&id)))
    }

    /// The ranges that have left the store, up to the revision that the watches have.
    pub fn seals(&self) -> &[SealedRange] {
        &self.seals
    }

    /// See [`Watch::progress_prefix`].
    pub fn progress_prefixes(&self) -> impl Iterator<Item = Vec<u8>> {
        self.watches.values().filter_map(Watch::progress_prefix)
    }

    /// The id of the newest watch.
    pub fn newest(&self) -> u64 {
        self.last_id
    }

    /// Whether the watches up to `newest` that want progress have all changes up to `revision`.
    pub fn has(&self, revision: u64, newest: u64) -> bool {
        self.watches.range(..=newest).all(|(_, watch)| watch.from > revision || !watch.sink.wants_progress())
    }

    /// Gives the watches up to `covered` their `changes`: all events first, then progress. Fails with `Invalid`, and
    /// then gives none.
    pub fn deliver(&mut self, changes: Changes, seals: &[SealedRange], covered: u64) -> Result<(), Failure> {
        let events: Vec<Event> = changes.events.into_iter().map(Event::decode).collect::<Result<_, _>>()?;
        self.seals = seals.to_vec();
        for (id, watch) in self.watches.range_mut(..=covered) {
            watch.observe(seals);
            let skips = watch.skip_to(changes.from);
            if (self.owing.remove(id) || skips) && !watch.compacted(watch.from) {
                self.owing.insert(*id);
            }
        }
        let mut concerned = BTreeSet::new();
        events.iter().for_each(|event| self.deliver_one(event, covered, &mut concerned));
        for (id, watch) in self.watches.range_mut(..=covered).filter(|(_, watch)| watch.from <= changes.upto) {
            watch.from = changes.upto + 1 + u64::from(planted::is(Defect::WatchAfarSkips));
            let due = self.past.remove(id) || concerned.contains(id);
            if due && !self.owing.contains(id) && !watch.complete(changes.upto) {
                self.owing.insert(*id);
            }
        }
        Ok(())
    }

    fn deliver_one(&mut self, event: &Event, covered: u64, concerned: &mut BTreeSet<u64>) {
        let (Event::Put { revision, key, .. } | Event::Delete { revision, key }) = event else { return };
        for id in self.interest.of(key).filter(|id| *id <= covered) {
            let Some(watch) = self.watches.get(&id).filter(|watch| watch.from <= *revision) else { continue };
            let encoded = || match event {
                Event::Put { create, .. } if !watch.sink.wants_values() => {
                    Event::put_bytes(*revision, key, *create, &[])
                }
                _ => event.encode(),
            };
            if self.owing.contains(&id) || !watch.sink.event(encoded()) {
                self.owing.insert(id);
            }
            concerned.insert(id);
        }
    }
}
