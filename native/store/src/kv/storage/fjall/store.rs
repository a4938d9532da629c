//! Writes to fjall.

use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use fjall::{AbstractTree, PersistMode};
use quorate_base::error::{Code, Failure};
use quorate_base::limits::UNWRITTEN_SMALL_BYTES_MAX;

use super::files::{self, L0_TABLES, Memory, failure};
use super::reader::Tree;
use super::{integrity, long_keys};
use crate::kv::record::{META, Meta};
use crate::kv::storage::interface::{Change, Check, Engine, Pause, Reader};
use crate::kv::storage::verify::verify;

/// While fjall's worker is merging tables, the memtable may grow to this multiple of its size.
const MEMTABLES_MAX: u64 = 4;
const STALL_POLL: Duration = Duration::from_millis(5);

pub struct Fjall {
    tree: Arc<Tree>,
    memory: Memory,
    batches: u64,
}

impl Fjall {
    /// Creates an empty store in `dir`. Reopening it trims the journal, which fjall creates with a length of 64 MiB.
    pub fn create(dir: &Path, shares: u64) -> Result<(Fjall, Meta), Failure> {
        files::create(dir, shares)?;
        Fjall::open(dir, shares, Check::Quick)
    }

    /// Fails with `Locked`, `Corrupt`, `Io`; may panic.
    pub fn open(dir: &Path, shares: u64, check: Check) -> Result<(Fjall, Meta), Failure> {
        let memory = Memory::new(shares);
        let (db, records) = files::open(dir, shares, &memory)?;
        let tree = Arc::new(Tree { records, gaps: Default::default(), db });
        let mut meta = tree.get(META)?.map_or(Ok(Meta::default()), |stored| parse_meta(&stored))?;
        integrity::check_markers(&tree.records, meta.batches).map_err(|error| failure("Checking the store", error))?;
        if check == Check::Full {
            meta = verify(tree.as_ref(), meta)?;
        }
        Ok((Fjall { tree, memory, batches: meta.batches }, meta))
    }

    /// Waits until fjall has caught up. Its own write stalls, which begin later, never end if its worker has failed or
    /// has no compaction queued, and they do not bound the memtable.
    fn await_room(&self) -> fjall::Result<()> {
        let Tree { db, records, .. } = self.tree.as_ref();
        loop {
            // Fails if the worker has.
            db.persist(PersistMode::Buffer)?;
            let full = records.tree.active_memtable().size() > MEMTABLES_MAX * self.memory.memtable_bytes();
            let flushing = records.sealed_memtable_count();
            if records.tree.l0_run_count() >= 2 * usize::from(L0_TABLES) {
                let obsolete = db.supervisor.snapshot_tracker.get_seqno_safe_to_gc();
                records.tree.compact(records.config.compaction_strategy.clone(), obsolete)?;
            } else if full && flushing == 0 {
                records.rotate_memtable()?;
            } else if !full && flushing < 2 {
                return Ok(());
            }
            thread::sleep(STALL_POLL);
        }
    }

    fn change(&self, changes: &[Change], write: impl FnOnce(&Tree) -> fjall::Result<()>) -> Result<(), Failure> {
        let failed = |error| failure("Writing to the store", error);
        self.await_room().map_err(failed)?;
        self.tree.gaps.lock().begin_write(changes);
        write(&self.tree).map_err(failed)?;
        self.tree.gaps.lock().end_write();
        Ok(())
    }
}

impl Engine for Fjall {
    fn reader(&self) -> Arc<dyn Reader> {
        self.tree.clone()
    }

    fn write(&mut self, changes: &[Change], meta: &Meta, _pause: Pause) -> Result<(), Failure> {
        debug_assert!(changes.is_sorted_by(|one, next| one.0 < next.0), "the changes are not sorted, or repeat a key");
        self.batches += 1;
        let meta = Meta { batches: self.batches, ..*meta };
        self.change(changes, |Tree { db, records, .. }| {
            let mut batch = db.batch().durability(Some(PersistMode::SyncData));
            for (key, value) in changes.iter().map(long_keys::encode) {
                match value {
                    Some(value) => batch.insert(records, key, value),
                    None => batch.remove(records, key),
                }
            }
            batch.insert(records, META, [&meta.store()[..], &meta.bytes.to_le_bytes()].concat());
            integrity::mark(&mut batch, records, meta.batches);
            batch.commit()
        })
    }

    /// fjall only appends a layer, so a larger one would gain little, and its memtable holds another copy.
    fn layer_bytes(&self) -> usize {
        UNWRITTEN_SMALL_BYTES_MAX / 2
    }

    fn load(&mut self, changes: &[Change]) -> Result<(), Failure> {
        let mut encoded: Vec<_> = changes.iter().map(long_keys::encode).collect();
        encoded.sort();
        self.change(changes, |tree| {
            let mut table = tree.records.start_ingestion()?;
            for (key, value) in encoded {
                match value {
                    Some(value) => table.write(key, value)?,
                    None => table.write_tombstone(key)?,
                }
            }
            table.finish()
        })
    }

    fn load_bytes(&self) -> usize {
        self.memory.load_bytes() as usize
    }
}

/// The metadata, followed by the size of the records.
fn parse_meta(stored: &[u8]) -> Result<Meta, Failure> {
    let (meta, bytes) =
        stored.split_last_chunk().ok_or_else(|| Failure::new(Code::Corrupt, "The store's metadata is truncated."))?;
    Ok(Meta { bytes: u64::from_le_bytes(*bytes), ..Meta::parse(meta)? })
}
