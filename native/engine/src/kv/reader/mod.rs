//! Reads and watches, from any thread.

mod walks;
mod watches;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, RwLockReadGuard};
use walks::Walks;

use crate::base::error::{Code, Failure};
use crate::base::limits::{COUNTS_MAX, SCAN_BYTES_MAX, SCAN_ENTRIES_MAX};
use crate::base::planted::{self, Defect};
use crate::kv::commands::execute::entry;
use crate::kv::commands::expiry::{self, Lives};
use crate::kv::commands::queues;
use crate::kv::op::{CountAnswer, Entry, GetAnswer, Read, ScanWriter};
use crate::kv::record::mark::SessionId;
use crate::kv::record::totals::{self, Total};
use crate::kv::record::{DATA, Record, TOTAL, end_of_prefix, key_in};
use crate::kv::state::behind::Behind;
use crate::kv::state::shared::{Shared, Usage, Visible};
use crate::kv::state::walk::Walk;
use crate::kv::storage::panics::guarded_read;
use crate::kv::storage::{Order, Stored};
use crate::kv::watch::watching::Watches;
use crate::runtime::watch;

/// How long [`KvReader::try_read`] waits for a batch that is being applied.
const LOCK_PATIENCE: Duration = Duration::from_millis(1);

/// Reads and watches the key-value store. Cheap to clone. It outlives its machine; then every call fails with
/// `Closed`, or with `StateMachine` if the machine failed and may be reopened.
#[derive(Clone)]
pub struct KvReader {
    pub(super) shared: Arc<Shared>,
    pub(super) watches: Arc<Watches>,
    /// What ends by itself in the present state.
    pub(super) lives: Arc<watch::Sender<Lives>>,
    /// The writer of the current machine.
    pub(super) behind: Arc<Mutex<Weak<Behind>>>,
    walks: Arc<Walks>,
    /// Number of running counts.
    counts: Arc<AtomicUsize>,
}

impl KvReader {
    /// The reader of a store that is about to be opened at `revision`.
    pub(super) fn new(revision: u64, shares: u64) -> KvReader {
        KvReader {
            shared: Arc::new(Shared::new(shares)),
            watches: Arc::new(Watches::new(revision, shares)),
            lives: Arc::new(watch::channel(Lives::default()).0),
            behind: Arc::default(),
            walks: Arc::default(),
            counts: Arc::default(),
        }
    }

    /// The size of this replica. Never waits for the disk.
    pub fn usage(&self) -> Usage {
        *self.shared.usage.lock()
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

    fn writer(&self) -> Option<Arc<Behind>> {
        self.behind.lock().upgrade()
    }

    fn guarded(&self, read: impl FnOnce() -> Result<Vec<u8>, Failure>) -> Result<Vec<u8>, Failure> {
        guarded_read(read).inspect_err(|failure| self.writer().iter().for_each(|behind| behind.read_failed(failure)))
    }

    /// The revision up to which this node has applied.
    pub fn revision(&self) -> u64 {
        self.shared.visible.read().revision
    }

    /// What ends by itself, as far as this node has applied.
    pub fn lives(&self) -> watch::Receiver<Lives> {
        self.lives.subscribe()
    }

    /// Number of entries in the store.
    pub fn entries(&self) -> u64 {
        self.shared.visible.read().entries
    }

    /// Answers a read operation (see [`crate::kv::op`]) from this node's applied state. Each answer shows the store at
    /// exactly the revision with which it begins. A get or a scan blocks applies while it runs, which its caps keep
    /// short; a count does not. Blocks on the disk.
    ///
    /// Fails with `Invalid` when the operation is malformed, `Overloaded` when [`COUNTS_MAX`] counts are running or
    /// [`WALKS_MAX`](crate::base::limits::WALKS_MAX) walks are open, `Compacted` when a walk has ended,
    /// `Unavailable` while a snapshot is being installed, `Corrupt` or `Io` when the storage fails, `StateMachine` when the
    /// machine is broken, `Closed` after it was dropped.
    pub fn read(&self, operation: &[u8]) -> Result<Vec<u8>, Failure> {
        let read = Read::decode(operation)?;
        self.guarded(|| match &read {
            Read::Get { key } => get(self.shared.visible.read(), key),
            Read::Scan { prefix, after, limit, keys_only } => {
                self.scan(DATA, prefix, after.as_deref(), *limit, *keys_only)
            }
            Read::Count { prefix } => self.count(prefix),
            Read::Walk { from, to, descending } => self.walk(from, to, *descending),
            Read::Next { walk } => self.walks.next(*walk),
            Read::End { walk } => {
                self.walks.end(*walk);
                Ok(self.revision().to_le_bytes().to_vec())
            }
            Read::Total { prefix } => self.total(prefix),
            Read::Declared { prefix, after, limit } => self.scan(TOTAL, prefix, after.as_deref(), *limit, false),
            Read::Expiry { key } => self.expiry(key),
            Read::Session { node, incarnation, .. } => {
                self.session(SessionId { node: *node, incarnation: *incarnation })
            }
        })
    }

    /// Like [`KvReader::read`] for the get of a single key. `None` for any other operation, and while the store is
    /// locked.
    pub fn try_read(&self, operation: &[u8]) -> Option<Result<Vec<u8>, Failure>> {
        let Ok(Read::Get { key }) = Read::decode(operation) else { return None };
        let visible = self.shared.visible.try_read_for(LOCK_PATIENCE)?;
        Some(self.guarded(|| get(visible, &key)))
    }

    fn total(&self, prefix: &[u8]) -> Result<Vec<u8>, Failure> {
        let visible = self.shared.visible.read();
        let revision = visible.revision;
        let view = visible.view()?;
        let found = view.get(&key_in(TOTAL, prefix))?.map(|stored| queues::read_total(&view, prefix, &stored));
        Ok(GetAnswer { revision, found: found.transpose()? }.encode())
    }

    fn expiry(&self, key: &[u8]) -> Result<Vec<u8>, Failure> {
        let visible = self.shared.visible.read();
        let view = visible.view()?;
        let found = view.get(&key_in(DATA, key))?.map(|stored| {
            let Record { create, modified, .. } = Record::parse(&stored)?;
            expiry::describe(&view, &stored).map(|value| Entry { create, modified, value })
        });
        Ok(GetAnswer { revision: visible.revision, found: found.transpose()? }.encode())
    }

    fn session(&self, session: SessionId) -> Result<Vec<u8>, Failure> {
        let visible = self.shared.visible.read();
        let count = expiry::session_start(&visible.view()?, session)?;
        Ok(CountAnswer { revision: visible.revision, count }.encode())
    }

    fn scan(
        &self,
        space: u8,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: u32,
        keys_only: bool,
    ) -> Result<Vec<u8>, Failure> {
        let limit = match limit as usize {
            0 => SCAN_ENTRIES_MAX,
            limit => limit.min(SCAN_ENTRIES_MAX),
        };
        let prefix = key_in(space, prefix);
        let end = end_of_prefix(&prefix);
        let mut from = prefix;
        if let Some(after) = after {
            let mut next = key_in(space, after);
            next.push(0);
            from = from.max(next);
        }
        let visible = self.shared.visible.read();
        let view = visible.view()?;
        let mut found = view.range(&from, &end);
        if planted::is(Defect::PageSkips) && after.is_some() {
            drop(found.next());
        }
        let (entries, more) = page(found, limit, keys_only)?;
        Ok(entries.finish(visible.revision, more))
    }

    fn count(&self, prefix: &[u8]) -> Result<Vec<u8>, Failure> {
        let visible = self.shared.visible.read();
        let view = visible.view()?;
        let revision = visible.revision;
        if prefix.is_empty() {
            return Ok(CountAnswer { revision, count: visible.entries }.encode());
        }
        if let Some(total) = view.get(&key_in(TOTAL, prefix))? {
            let count = Total::of(&Record::parse(&total)?)?.count;
            return Ok(CountAnswer { revision, count }.encode());
        }
        let _turn = Turn::take(&self.counts)?;
        let from = key_in(DATA, prefix);
        let end = end_of_prefix(&from);
        let mut walk = Walk::begin(&self.shared, from, end, Order::Ascending);
        drop(visible);
        let mut count = 0;
        while let Some(chunk) = walk.next_chunk()? {
            count += chunk.len() as u64;
        }
        Ok(CountAnswer { revision, count }.encode())
    }

    fn walk(&self, from: &[u8], to: &[u8], descending: bool) -> Result<Vec<u8>, Failure> {
        let order = if descending { Order::Descending } else { Order::Ascending };
        let visible = self.shared.visible.read();
        visible.view()?;
        let revision = visible.revision;
        let walk = Walk::begin(&self.shared, key_in(DATA, from), key_in(DATA, to), order);
        drop(visible);
        self.walks.begin(walk, revision)
    }
}

fn get(visible: RwLockReadGuard<Visible>, key: &[u8]) -> Result<Vec<u8>, Failure> {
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

/// One of the counts that may run concurrently.
struct Turn<'a>(&'a AtomicUsize);

impl<'a> Turn<'a> {
    fn take(running: &'a AtomicUsize) -> Result<Turn<'a>, Failure> {
        let more = |now: usize| (now < COUNTS_MAX).then_some(now + 1);
        match running.fetch_update(Ordering::AcqRel, Ordering::Acquire, more) {
            Ok(_) => Ok(Turn(running)),
            Err(_) => Err(Failure::new(Code::Overloaded, format!("{COUNTS_MAX} counts are running; try again."))),
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}
