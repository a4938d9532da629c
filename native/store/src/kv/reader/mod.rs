//! Reads and watches, from any thread.

mod counts;
mod cursors;
mod export;
mod low_disk;
mod splits;
mod transactions;
mod watches;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

pub use counts::Counting;
use cursors::Cursors;
use parking_lot::{Mutex, RwLockReadGuard};
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{SCAN_BYTES_MAX, SCAN_ENTRIES_MAX};
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::watch;
pub use transactions::{CommittedTxn, PreparedTxn};

use crate::kv::commands::execute::entry;
use crate::kv::commands::expiry::{self, Expiries};
use crate::kv::commands::{footprint, queues};
use crate::kv::op::{CountAnswer, Entry, GetAnswer, Keys, Read, Routed, ScanWriter};
use crate::kv::record::clock::{CLOCK, Clock};
use crate::kv::record::coordination::{Bounds, bounds};
use crate::kv::record::mark::SessionId;
use crate::kv::record::totals;
use crate::kv::record::{DATA, EXPIRY, Record, TOTAL, just_after, key_in};
use crate::kv::state::agenda::NextTick;
use crate::kv::state::behind::{Behind, guarded_read};
use crate::kv::state::coordination::Unsettled;
use crate::kv::state::shared::{Shared, Usage, Visible};
use crate::kv::state::walk::ChainedWalk;
use crate::kv::storage::{Order, Stored};
use crate::kv::watch::watching::Watches;

/// How long [`KvReader::try_read`] waits for a batch that is being applied.
const LOCK_PATIENCE: Duration = Duration::from_millis(1);

type Locked<'a> = RwLockReadGuard<'a, Visible>;

/// Reads and watches the key-value store. Cheap to clone. It outlives its machine; then every call fails with
/// `Closed`, or with `StateMachine` if the machine failed and may be reopened.
#[derive(Clone)]
pub struct KvReader {
    pub(super) shared: Arc<Shared>,
    pub(super) watches: Arc<Watches>,
    /// What ends by itself in the present state.
    pub(super) lives: Arc<watch::Sender<Expiries>>,
    pub(super) next_tick: watch::Sender<NextTick>,
    pub(super) unsettled: watch::Sender<Unsettled>,
    /// The writer of the current machine.
    pub(super) behind: Arc<Mutex<Weak<Behind>>>,
    cursors: Arc<Cursors>,
    /// Number of running counts.
    counts: Arc<AtomicUsize>,
}

impl KvReader {
    /// Estimates the memory that the effects of the command `body` would take beyond its size. Never waits for a disk.
    pub fn footprint(&self, body: &bytes::Bytes) -> usize {
        footprint::of(body, &|prefix| self.shared.entry_sizes.lock().of(prefix))
    }

    /// The reader of a store that is about to be opened at `revision`.
    pub(super) fn new(revision: u64, shares: u64) -> KvReader {
        KvReader {
            shared: Arc::new(Shared::new(shares)),
            watches: Arc::new(Watches::new(revision, shares)),
            lives: Arc::new(watch::channel(Expiries::default()).0),
            next_tick: watch::channel(NextTick::default()).0,
            unsettled: watch::channel(Unsettled::default()).0,
            behind: Arc::default(),
            cursors: Arc::default(),
            counts: Arc::default(),
        }
    }

    /// The size of this replica. Never waits for the disk.
    pub fn usage(&self) -> Usage {
        *self.shared.usage.lock()
    }

    /// The size of the applied changes that are not in the storage yet. May wait for the disk.
    pub fn unwritten_bytes(&self) -> u64 {
        self.shared.visible.read().layers.bytes() as u64
    }

    /// Rewrites this replica's files without the deleted and overwritten records, while reads and writes go on. Then
    /// calls `done`, which must not block or call this store. The store also compacts itself after large deletions.
    ///
    /// Fails with `Io` when the disk has no room for the copy, `Overloaded`, `Unavailable`, `Closed`.
    pub fn compact(&self, done: Box<dyn FnOnce(Result<(), Failure>) + Send>) {
        match self.writer() {
            Some(behind) => behind.compact(done),
            None => done(Err(Failure::new(Code::Unavailable, "The store is closed or being reopened; try again."))),
        }
    }

    /// See [`crate::kv::StoreOptions::shares`].
    pub fn shares(&self) -> u64 {
        self.shared.shares()
    }

    /// Resizes the watch history now, and the storage engine's caches at the next compaction.
    pub fn set_shares(&self, shares: u64) {
        self.shared.shares.store(shares, Ordering::Relaxed);
        self.watches.lock().history.set_shares(shares as usize);
    }

    /// Shrinks the watch history if other stores need their share of the memory budget.
    pub fn trim_history(&self) {
        self.watches.lock().history.evict();
    }

    fn writer(&self) -> Option<Arc<Behind>> {
        self.behind.lock().upgrade()
    }

    fn guarded<T>(&self, read: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
        guarded_read(read, || self.writer())
    }

    /// The revision up to which this node has applied.
    pub fn revision(&self) -> u64 {
        self.shared.visible.read().revision
    }

    /// What ends by itself, as far as this node has applied.
    pub fn expiries(&self) -> watch::Receiver<Expiries> {
        self.lives.subscribe()
    }

    /// When the next tick is needed, as far as this node has applied.
    pub fn next_tick(&self) -> watch::Receiver<NextTick> {
        self.next_tick.subscribe()
    }

    /// Number of entries in the store.
    pub fn entries(&self) -> u64 {
        self.shared.visible.read().entries
    }

    /// Answers a read operation (see [`crate::kv::op`]) from this node's applied state. Each answer shows the store at
    /// exactly the revision with which it begins. A get or a scan blocks applies while it runs, which its caps keep
    /// short; a count does not. Blocks on the disk.
    ///
    /// Fails with `Invalid` when the operation is malformed, `Overloaded` when too many counts are running or
    /// [`WALKS_MAX`](quorate_base::limits::WALKS_MAX) walks are open, `Compacted` when a walk has ended,
    /// `Unavailable` while a snapshot is being installed, `Corrupt`, `Io` or `Internal` when the storage fails,
    /// `StateMachine` when the
    /// machine is broken, `Closed` after it was dropped, `Moved` when a split has taken the keys.
    pub fn read(&self, operation: &[u8]) -> Result<Vec<u8>, Failure> {
        let (known, routed) = Routed::decode(operation)?;
        self.guarded(|| match &routed {
            Routed::Split(query) => self.split_query(query),
            Routed::Read(Read::Next { walk }) => self.cursors.next(*walk),
            Routed::Read(Read::End { walk }) => {
                self.cursors.end(*walk);
                Ok(self.revision().to_le_bytes().to_vec())
            }
            _ => self.read_current(self.shared.visible.read(), known, &routed),
        })
    }

    /// Like [`KvReader::read`] for the get of a single key, or of the revision. `None` for any other operation, and
    /// while the store is locked.
    pub fn try_read(&self, operation: &[u8]) -> Option<Result<Vec<u8>, Failure>> {
        let (known, routed @ (Routed::Read(Read::Get { .. }) | Routed::Revision(_))) =
            Routed::decode(operation).ok()?
        else {
            return None;
        };
        let visible = self.shared.visible.try_read_for(LOCK_PATIENCE)?;
        Some(self.guarded(|| self.read_current(visible, known, &routed)))
    }

    /// Checks the ownership of the keys and reads them under one lock, so that no seal comes in between.
    fn read_current(&self, visible: Locked, known: u16, routed: &Routed) -> Result<Vec<u8>, Failure> {
        visible.view()?;
        self.check_ownership(known, routed)?;
        match routed {
            Routed::Read(Read::Get { key }) => get(visible, key),
            Routed::Read(Read::Scan { prefix, after, limit, keys_only }) => {
                scan(&visible, self.owned(DATA, Keys::Prefix(prefix)), after.as_deref(), *limit, *keys_only)
            }
            Routed::Read(Read::Declared { prefix, after, limit }) => {
                scan(&visible, self.owned(TOTAL, Keys::Prefix(prefix)), after.as_deref(), *limit, false)
            }
            Routed::Read(Read::Count { prefix }) => self.count(visible, prefix)?.finish(),
            Routed::Read(Read::Walk { from, to, descending }) => self.walk(visible, from, to, *descending),
            Routed::Read(Read::Total { prefix }) => total(&visible, prefix),
            Routed::Read(Read::Expiry { key }) => expiry(&visible, key),
            Routed::Read(Read::Session { node, incarnation, .. }) => {
                session(&visible, SessionId { node: *node, incarnation: *incarnation })
            }
            Routed::Revision(_) => Ok(visible.revision.to_le_bytes().to_vec()),
            Routed::Split(_) | Routed::Read(Read::Next { .. } | Read::End { .. }) => {
                Err(Failure::internal("This read must not lock the store."))
            }
        }
    }

    fn check_ownership(&self, known: u16, routed: &Routed) -> Result<(), Failure> {
        let ownership = self.shared.ownership.read();
        ownership.check_open()?;
        match (routed, routed.keys().filter(|_| !planted::is(Defect::SealedRangeRead))) {
            (_, None) => Ok(()),
            // These answers cannot leave out what has moved.
            (_, Some(keys @ Keys::One(_))) | (Routed::Read(Read::Total { .. }), Some(keys)) => {
                ownership.check_owned(keys, 0)
            }
            (_, Some(keys)) => ownership.check_owned(keys, known),
        }
    }

    /// The stored ranges of `keys`, without those that have moved.
    fn owned(&self, space: u8, keys: Keys) -> Vec<Bounds> {
        if planted::is(Defect::ReadNotClipped) {
            return bounds(space, &[keys.range()]);
        }
        bounds(space, &self.shared.ownership.read().moved.remove_from(keys.range()))
    }

    fn walk(&self, visible: Locked, from: &[u8], to: &[u8], descending: bool) -> Result<Vec<u8>, Failure> {
        let order = if descending { Order::Descending } else { Order::Ascending };
        let revision = visible.revision;
        let walk = ChainedWalk::begin(&self.shared, self.owned(DATA, Keys::Between(from, to)), order);
        drop(visible);
        self.cursors.begin(walk, revision)
    }
}

fn total(visible: &Visible, prefix: &[u8]) -> Result<Vec<u8>, Failure> {
    let view = visible.view()?;
    let found = view.get(&key_in(TOTAL, prefix))?.map(|stored| queues::read_total(&view, prefix, &stored));
    Ok(GetAnswer { revision: visible.revision, found: found.transpose()? }.encode())
}

fn expiry(visible: &Visible, key: &[u8]) -> Result<Vec<u8>, Failure> {
    let view = visible.view()?;
    let found = view.get(&key_in(DATA, key))?.map(|stored| {
        let Record { create, modified, .. } = Record::parse(&stored)?;
        let clock = || Clock::of(&view.get(&key_in(EXPIRY, CLOCK))?);
        expiry::describe(&stored, clock).map(|value| Entry { create, modified, value })
    });
    Ok(GetAnswer { revision: visible.revision, found: found.transpose()? }.encode())
}

fn session(visible: &Visible, session: SessionId) -> Result<Vec<u8>, Failure> {
    let count = expiry::session_start(&visible.view()?, session)?;
    Ok(CountAnswer { revision: visible.revision, count }.encode())
}

fn scan(
    visible: &Visible,
    ranges: Vec<Bounds>,
    after: Option<&[u8]>,
    limit: u32,
    keys_only: bool,
) -> Result<Vec<u8>, Failure> {
    let limit = match limit as usize {
        0 => SCAN_ENTRIES_MAX,
        limit => limit.min(SCAN_ENTRIES_MAX),
    };
    let (view, next) = (visible.view()?, after.map(just_after).unwrap_or_default());
    let mut found = ranges.into_iter().flat_map(|(from, end)| view.range(&key_in(from[0], &next).max(from), &end));
    if planted::is(Defect::PageSkips) && after.is_some() {
        drop(found.next());
    }
    let (entries, more) = page(found, limit, keys_only)?;
    Ok(entries.finish(visible.revision, more))
}

fn get(visible: Locked, key: &[u8]) -> Result<Vec<u8>, Failure> {
    let (revision, stored) = (visible.revision, visible.view()?.get(&key_in(DATA, key))?);
    drop(visible);
    Ok(GetAnswer { revision, found: stored.as_ref().map(entry).transpose()? }.encode())
}

/// The first of the entries `found`, and whether there are more.
fn page(
    found: impl Iterator<Item = Result<Stored, Failure>>,
    limit: usize,
    keys_only: bool,
) -> Result<(ScanWriter, bool), Failure> {
    let mut entries = ScanWriter::new();
    for item in found {
        let (key, stored) = item?;
        let Record { create, modified, value } = Record::parse(&stored)?;
        let total = (key[0] == TOTAL).then(|| totals::entry(&stored)).transpose()?;
        let value = if keys_only { &[] } else { total.as_ref().map_or(value, |total| &total.value) };
        let bytes = entries.bytes() + key.len() + value.len();
        if entries.len() == limit || (bytes > SCAN_BYTES_MAX && entries.len() > 0) {
            return Ok((entries, true));
        }
        entries.push(&key[1..], create, modified, value);
    }
    Ok((entries, false))
}
