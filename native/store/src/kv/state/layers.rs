//! Changes that are applied but not yet in the storage: two layers on top of it.
//!
//! Applying fills the *fresh* layer. The writer ([`crate::kv::state::behind`]) seals it, so that a new one is filled, writes it
//! to the storage, and then removes it. Data only moves from newer layers to older ones, so a reader that starts at the
//! newest misses nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate_base::limits::{UNWRITTEN_BYTES_MAX, UNWRITTEN_KEYS_MAX, UNWRITTEN_SMALL_BYTES_MAX};
use quorate_base::memory::{Reservation, UNWRITTEN};

use super::slots::Slots;
use crate::kv::record::{DATA, Meta, SharedBytes};
use crate::kv::storage::{Change, Order};

/// Memory used by a slot besides its bytes.
const OVERHEAD_BYTES: usize = 192;
/// Entries up to this size count as small. The storage spends more on their number than on their bytes.
const SMALL_BYTES_MAX: usize = 1 << 10;
/// Each layer costs several syncs, so no memory budget makes it smaller than this.
const LAYER_BYTES_MIN: usize = 256 << 10;
/// See [`Fill::High`].
const HIGH_SHARE: f64 = 0.75;
/// While an oversized layer is written, the next may exceed its limit on large entries by this share of the excess. It
/// is below one, so that layers of large entries shrink back to the usual size.
const CARRIED_SHARE: f64 = 0.5;

/// How long a layer that is not nearly full collects changes, so that repeated writes of a key become one.
const GATHERING: Duration = Duration::from_secs(1);
/// It collects as long again for each so many writes that it has spared the storage, if it has as many keys: a few are cheap to write, ...
const SPARED_WRITES: u32 = 512;
/// ... up to this: after a crash, so much of the log is applied again.
pub const GATHERING_MAX: Duration = Duration::from_secs(20);

/// The combined changes of consecutive calls: the last value of each key.
#[derive(Debug, Default)]
pub struct Layer {
    pub slots: Slots,
    /// The machine's metadata after the last of these calls; it matches exactly these slots.
    pub meta: Meta,
    calls: u64,
    bytes: usize,
    /// The part of `bytes` that entries take which are not small.
    large_bytes: usize,
    /// Set by each call, so that the fill never changes without the writer being told.
    bytes_max: usize,
    claim: Reservation<UNWRITTEN>,
    /// Writes of users' keys that a later one has replaced.
    spared: u32,
    /// Once it is sealed: how many of its changes the storage has.
    written: AtomicUsize,
}

impl Layer {
    /// The memory that it takes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// All changes, sorted by key.
    pub fn changes(&self) -> Vec<Change> {
        self.slots.iter().map(|(key, stored)| (key.clone(), stored.clone())).collect()
    }

    /// Notes that so many more `changes` are in the storage.
    pub fn note_written(&self, changes: usize) {
        self.written.fetch_add(changes, Ordering::Relaxed);
    }

    fn set(&mut self, (key, stored): Change, was_absent: bool) {
        let (len, is_data) = (key.len(), key.first() == Some(&DATA));
        let bytes = slot_bytes(len, &stored);
        let (former, remains) = self.slots.set(key, stored, was_absent);
        if remains {
            self.count(bytes, usize::wrapping_add);
        }
        if let Some(former) = former {
            self.count(slot_bytes(len, &former), usize::wrapping_sub);
            self.spared = self.spared.saturating_add(u32::from(is_data && remains));
        }
    }

    fn count(&mut self, slot_bytes: usize, change: fn(usize, usize) -> usize) {
        self.bytes = change(self.bytes, slot_bytes);
        if slot_bytes > OVERHEAD_BYTES + SMALL_BYTES_MAX {
            self.large_bytes = change(self.large_bytes, slot_bytes);
        }
    }

    /// The share of its changes that the storage lacks.
    fn backlog(&self) -> f64 {
        ratio(self.slots.len().saturating_sub(self.written.load(Ordering::Relaxed)), self.slots.len())
    }

    /// How full it is if it may use only this `share` of its limits on keys and bytes, and hold `large_bytes_max`.
    fn fill(&self, share: f64, large_bytes_max: usize) -> Fill {
        let of_share = ratio(self.slots.len(), UNWRITTEN_KEYS_MAX).max(ratio(self.bytes, self.bytes_max)) / share;
        let used = of_share.max(ratio(self.large_bytes, large_bytes_max));
        match self.calls {
            0 => Fill::Empty,
            _ if used >= 1.0 => Fill::Full,
            _ if used >= HIGH_SHARE => Fill::High,
            _ => Fill::Some,
        }
    }
}

/// The part of `bytes` beyond the usual size of a layer.
fn excess(bytes: usize) -> usize {
    bytes.saturating_sub(UNWRITTEN_BYTES_MAX)
}

fn ratio(part: usize, whole: usize) -> f64 {
    part as f64 / whole.max(1) as f64
}

fn slot_bytes(key: usize, stored: &Option<SharedBytes>) -> usize {
    OVERHEAD_BYTES + key + stored.as_ref().map_or(0, |stored| stored.len())
}

/// How full the fresh layer is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fill {
    Empty,
    Some,
    /// Three quarters: it should be written now.
    High,
    /// Nothing more may be applied until it is sealed.
    Full,
}

/// Both layers.
#[derive(Debug, Default)]
pub struct Layers {
    fresh: Layer,
    sealed: Option<Arc<Layer>>,
    /// See [`Layers::allow`].
    allowed_bytes: usize,
}

impl Layers {
    /// The fresh layer starts at the usual size, and grows beyond it only as fast as the sealed one is written. Writes
    /// that outpace the storage are then slowed evenly, instead of stopping for as long as an oversized layer takes.
    /// This must hold for whichever limit they reach first.
    pub fn fill(&self) -> Fill {
        let Some(sealed) = &self.sealed else { return self.fresh.fill(1.0, UNWRITTEN_BYTES_MAX) };
        let backlog = sealed.backlog();
        let withheld = ratio(excess(self.fresh.bytes_max), self.fresh.bytes_max) * backlog;
        let carried = excess(sealed.bytes) as f64 * CARRIED_SHARE * (1.0 - backlog);
        self.fresh.fill(1.0 - withheld, UNWRITTEN_BYTES_MAX + carried as usize)
    }

    /// The size of the changes that are not in the storage yet.
    pub fn bytes(&self) -> usize {
        self.fresh.bytes + self.sealed.as_ref().map_or(0, |sealed| sealed.bytes)
    }

    /// The number of keys in the fresh layer.
    pub fn keys(&self) -> usize {
        self.fresh.slots.len()
    }

    /// How long after its first change the fresh layer is written, unless it fills up before.
    pub fn gathering(&self) -> Duration {
        let spared = self.fresh.spared.min(self.fresh.slots.len() as u32);
        (GATHERING * (1 + spared / SPARED_WRITES)).min(GATHERING_MAX)
    }

    /// The new value of `key`; `None` when neither layer has the key, so that the storage decides.
    pub fn find(&self, key: &[u8]) -> Option<Option<SharedBytes>> {
        let sealed = || self.sealed.as_ref().and_then(|sealed| sealed.slots.get(key));
        self.fresh.slots.get(key).or_else(sealed).cloned()
    }

    /// Adds the changes of one call, and the metadata after it. `before` has the previous values of the first changes.
    pub fn enter(&mut self, changes: impl IntoIterator<Item = Change>, before: &[Change], meta: Meta) {
        for (at, change) in changes.into_iter().enumerate() {
            let was_absent = before.get(at).is_some_and(|(key, former)| former.is_none() && *key == change.0);
            self.fresh.set(change, was_absent);
        }
        self.fresh.meta = meta;
        self.fresh.calls += 1;
        self.fresh.claim.hold(self.fresh.bytes);
        let bytes_max = self.allowed_bytes.clamp(UNWRITTEN_BYTES_MAX, UNWRITTEN_SMALL_BYTES_MAX);
        self.fresh.bytes_max = self.fresh.claim.allowance().clamp(LAYER_BYTES_MIN, bytes_max);
    }

    /// Lets layers of small entries grow beyond the usual size, up to `bytes`.
    pub fn allow(&mut self, bytes: usize) {
        self.allowed_bytes = bytes;
    }

    /// The layer to write to the storage, if there is one; later changes go to a new layer.
    pub fn seal(&mut self) -> Option<Arc<Layer>> {
        if self.sealed.is_none() && self.fresh.calls > 0 {
            self.sealed = Some(Arc::new(std::mem::take(&mut self.fresh)));
        }
        self.sealed.clone()
    }

    /// `layer` is in the storage and can be dropped.
    pub fn settle(&mut self, layer: &Arc<Layer>) {
        if self.sealed.as_ref().is_some_and(|sealed| Arc::ptr_eq(sealed, layer)) {
            self.sealed = None;
        }
    }

    /// The slots of each layer, newest first.
    pub fn slots(&self) -> impl Iterator<Item = &Slots> {
        std::iter::once(&self.fresh.slots).chain(self.sealed.as_ref().map(|sealed| &sealed.slots))
    }

    /// Copies the first `max` fresh slots of `from..end` in `order`. Also returns the sealed layer, and the place up to which the
    /// copy has them all.
    pub fn part(&self, from: &[u8], end: &[u8], order: Order, max: usize) -> (Slots, Option<Arc<Layer>>, Vec<u8>) {
        let range = self.fresh.slots.range(from, end);
        let (copied, all): (Slots, _) = match order {
            Order::Ascending => (range.take(max).collect(), end),
            Order::Descending => (range.rev().take(max).collect(), from),
        };
        let last = if order == Order::Ascending { copied.iter().next_back() } else { copied.iter().next() };
        let place = match last {
            Some((last, _)) if copied.len() == max => order.beyond(last),
            _ => all.to_vec(),
        };
        (copied, self.sealed.clone(), place)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::kv::record::{NOTE, key_in};

    fn change(key: &str, stored: Option<&str>) -> Change {
        (SharedBytes::from(key), stored.map(SharedBytes::from))
    }

    fn meta(revision: u64) -> Meta {
        Meta { revision, ..Meta::default() }
    }

    #[test]
    fn a_sealed_layer_stays_as_it_was_below_the_fresh_one() {
        let mut layers = Layers::default();
        assert!(layers.seal().is_none());
        layers.enter([change("a", Some("1")), change("b", Some("1"))], &[], meta(1));
        let sealed = layers.seal().unwrap();
        layers.enter([change("a", None), change("c", Some("2"))], &[], meta(2));
        assert_eq!(layers.find(b"a"), Some(None));
        assert_eq!(layers.find(b"b"), Some(Some(SharedBytes::from("1"))));
        assert_eq!(layers.find(b"d"), None);
        assert!(Arc::ptr_eq(&layers.seal().unwrap(), &sealed), "one at a time");
        assert_eq!((sealed.slots.len(), sealed.meta.revision), (2, 1));
        layers.settle(&sealed);
        assert_eq!(layers.find(b"b"), None);
        let next = layers.seal().unwrap();
        assert_eq!((next.slots.len(), next.meta.revision, layers.fill()), (2, 2, Fill::Empty));
        layers.settle(&sealed);
        assert_eq!(layers.find(b"a"), Some(None), "another layer was settled");
    }

    #[test]
    fn a_layer_is_full_by_keys_or_by_bytes_and_repeated_writes_fill_it_once() {
        let mut layers = Layers::default();
        let put = |layers: &mut Layers, n: usize, bytes: usize| {
            layers.enter(
                [(SharedBytes::from(n.to_string().as_str()), Some(SharedBytes::from(vec![0; bytes])))],
                &[],
                meta(1),
            );
        };
        assert_eq!(layers.fill(), Fill::Empty);
        (0..100_000).for_each(|n| put(&mut layers, n % 100, n % 50));
        assert_eq!(layers.fill(), Fill::Some);
        (0..100_000).for_each(|n| put(&mut layers, n, 1));
        assert_eq!(layers.fill(), Fill::Full, "at the usual size");
        layers.allow(usize::MAX);
        put(&mut layers, 0, 1);
        assert_eq!(layers.fill(), Fill::Some);
        (100_000..UNWRITTEN_KEYS_MAX / 4 * 3).for_each(|n| put(&mut layers, n, 1));
        assert_eq!(layers.fill(), Fill::High);
        (UNWRITTEN_KEYS_MAX / 4 * 3..UNWRITTEN_KEYS_MAX).for_each(|n| put(&mut layers, n, 1));
        assert_eq!(layers.fill(), Fill::Full);
        let mut layers = Layers::default();
        layers.allow(usize::MAX);
        put(&mut layers, 1, UNWRITTEN_BYTES_MAX);
        assert_eq!(layers.fill(), Fill::Full);
        put(&mut layers, 1, 1);
        assert_eq!(layers.fill(), Fill::Some);
    }

    /// Writes new keys until the fresh layer is full: values of `bytes`, or else deletes. Returns their number.
    fn fill_up(layers: &mut Layers, bytes: Option<usize>) -> usize {
        let value = bytes.map(|bytes| SharedBytes::from(vec![0; bytes]));
        let before = layers.keys();
        while layers.fill() != Fill::Full {
            let key = SharedBytes::from(&layers.keys().to_be_bytes()[..]);
            layers.enter([(key, value.clone())], &[], meta(1));
        }
        layers.keys() - before
    }

    fn without_size_limit() -> Layers {
        let mut layers = Layers::default();
        layers.allow(usize::MAX);
        layers
    }

    #[test]
    fn a_large_layer_grows_only_as_fast_as_the_sealed_one_is_written() {
        let mut layers = without_size_limit();
        let mebibytes = |layers: &mut Layers| {
            fill_up(layers, Some(824));
            layers.fresh.bytes >> 20
        };
        assert_eq!(mebibytes(&mut layers), 96);
        let sealed = layers.seal().unwrap();
        assert_eq!(mebibytes(&mut layers), 16);
        sealed.note_written(sealed.slots.len() / 2);
        assert_eq!(mebibytes(&mut layers), 56);
        layers.settle(&sealed);
        assert_eq!(mebibytes(&mut layers), 96);
    }

    #[test]
    fn writes_of_any_size_keep_going_while_a_large_layer_is_written() {
        const STEPS: usize = 20;
        // These reach the limit on keys, on bytes, and on the bytes of large entries.
        for bytes in [None, Some(824), Some(1 << 10), Some(64 << 10)] {
            let mut layers = without_size_limit();
            fill_up(&mut layers, Some(824));
            let sealed = layers.seal().unwrap();
            fill_up(&mut layers, bytes);
            let step = |_| {
                sealed.note_written(sealed.slots.len() / STEPS);
                fill_up(&mut layers, bytes)
            };
            let admitted = Vec::from_iter((0..STEPS).map(step));
            let even = |count: &usize| *count > 0 && count.abs_diff(admitted[0]) <= 1;
            assert!(admitted.iter().all(even), "{bytes:?}: {admitted:?}");
        }
    }

    #[test]
    fn a_few_large_values_do_not_stop_writes_while_a_large_layer_is_written() {
        let mut layers = without_size_limit();
        fill_up(&mut layers, Some(824));
        layers.seal().unwrap();
        let value = SharedBytes::from(vec![0; 7 << 20]);
        layers.enter(["a", "b"].map(|key| (SharedBytes::from(key), Some(value.clone()))), &[], meta(1));
        assert_ne!(layers.fill(), Fill::Full);
    }

    #[test]
    fn layers_of_large_entries_shrink_back_to_the_usual_size() {
        let mut layers = without_size_limit();
        fill_up(&mut layers, Some(824));
        let next_mebibytes = |_| {
            let sealed = layers.seal().unwrap();
            sealed.note_written(sealed.slots.len());
            fill_up(&mut layers, Some(4 << 10));
            layers.settle(&sealed);
            layers.fresh.bytes >> 20
        };
        assert_eq!(Vec::from_iter((0..7).map(next_mebibytes)), [56, 36, 26, 21, 18, 17, 16]);
    }

    #[test]
    fn a_layer_of_large_entries_does_not_slow_the_next() {
        let mut layers = without_size_limit();
        let first = fill_up(&mut layers, Some(1 << 20));
        layers.seal().unwrap();
        assert_eq!(fill_up(&mut layers, Some(1 << 20)), first);
    }

    #[test]
    fn a_layer_gathers_longer_only_while_that_spares_writes_and_never_for_ever() {
        let mut layers = Layers::default();
        let write = |layers: &mut Layers, space: u8, keys: u32, writes: u32| {
            let key = |n: u32| SharedBytes::from(key_in(space, &(n % keys).to_be_bytes()));
            layers.enter((0..writes).map(|n| (key(n), None)), &[], meta(1));
            layers.gathering()
        };
        assert_eq!(write(&mut layers, DATA, 5_000, 5_000), GATHERING, "all keys differ");
        assert_eq!(write(&mut layers, NOTE, 1, 5_000), GATHERING, "every call writes notes");
        assert_eq!(write(&mut layers, DATA, 10, 2 * SPARED_WRITES), 3 * GATHERING);
        assert_eq!(write(&mut layers, DATA, 12_000, 24_000), GATHERING_MAX);
        layers.seal().unwrap();
        assert_eq!(write(&mut layers, DATA, 10, 5_000), GATHERING, "a new layer with few keys");
    }

    #[test]
    fn only_keys_that_exist_below_the_layer_leave_tombstones() {
        let write = |layers: &mut Layers, former, now| {
            layers.enter([change("a", now)], &[change("a", former)], meta(1));
        };
        let mut layers = Layers::default();
        write(&mut layers, None, Some("1"));
        write(&mut layers, Some("1"), None);
        assert_eq!((layers.find(b"a"), layers.fresh.bytes), (None, 0));
        write(&mut layers, None, Some("2"));
        layers.seal().unwrap();
        write(&mut layers, Some("2"), None);
        write(&mut layers, None, Some("3"));
        write(&mut layers, Some("3"), None);
        assert_eq!(layers.find(b"a"), Some(None));
    }

    #[test]
    fn a_part_ends_where_it_was_cut() {
        let mut layers = Layers::default();
        layers.enter(["a", "b", "c", "d"].map(|key| change(key, Some(key))), &[], meta(1));
        let part = |from, end, order, max| {
            let (copied, sealed, place) = layers.part(from, end, order, max);
            assert!(sealed.is_none());
            (copied.iter().map(|(key, _)| key[0]).collect::<Vec<u8>>(), place)
        };
        assert_eq!(part(b"b", b"z", Order::Ascending, 2), (b"bc".to_vec(), b"c\0".to_vec()));
        assert_eq!(part(b"b", b"d", Order::Ascending, 9), (b"bc".to_vec(), b"d".to_vec()));
        assert_eq!(part(b"a", b"d", Order::Descending, 2), (b"bc".to_vec(), b"b".to_vec()));
        assert_eq!(part(b"a\0", b"z", Order::Descending, 9), (b"bcd".to_vec(), b"a\0".to_vec()));
    }
}
