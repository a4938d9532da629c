//! Opens a [`KvMachine`], and reopens one that failed.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_base::error::Failure;
use quorate_base::machine::{Reviver, StateMachine};
use quorate_base::runtime::chance::is_inline;

use super::KvMachine;
use crate::kv::commands::expiry::Expiries;
use crate::kv::commands::summaries::Summaries;
use crate::kv::reader::KvReader;
use crate::kv::record::totals::Declared;
use crate::kv::record::{NOTE, NOTE_END, TOTAL, TOTAL_END, fingerprint};
use crate::kv::state::behind::{Behind, Drive};
use crate::kv::state::coordination::Coordination;
use crate::kv::state::entry_sizes::EntrySizes;
use crate::kv::state::layers::Layers;
use crate::kv::state::shared::{Discard, Mode, View};
use crate::kv::storage::recover::{self, Recovered};
use crate::kv::storage::{Check, Reader, StoreOptions};

/// What the machine keeps in memory of the stored state.
struct Caches {
    notes: HashMap<Vec<u8>, u64>,
    declared: Declared,
    sizes: EntrySizes,
    lives: Expiries,
    coordination: Coordination,
}

impl Caches {
    fn load(db: &Arc<dyn Reader>) -> Result<Caches, Failure> {
        let view = View { layers: &Layers::default(), db };
        let lives = Expiries::of(&view)?;
        let coordination = Coordination::load(&view)?;
        let (notes, declared, sizes) = Default::default();
        let mut caches = Caches { notes, declared, sizes, lives, coordination };
        for item in view.range(&[NOTE], &[NOTE_END]) {
            let (key, value) = item?;
            caches.notes.insert(key[1..].to_vec(), fingerprint(&key, &value));
        }
        for item in view.range(&[TOTAL], &[TOTAL_END]) {
            let (key, total) = item?;
            caches.sizes.note_total(&key[1..], Some(&total))?;
            caches.declared.get_or_insert(&key[1..], key.clone());
        }
        Ok(caches)
    }
}

impl KvMachine {
    /// Opens the store in `dir`, or creates an empty one. Damage is not an error: the directory is renamed to
    /// `<dir>.corrupt-<unix ms>` and the store starts empty.
    ///
    /// Fails with `Locked` when another process has it open, `Io` when the disk or the file system fails.
    pub fn open(dir: &Path) -> Result<(KvMachine, KvReader), Failure> {
        KvMachine::open_with(dir, StoreOptions::default())
    }

    /// [`KvMachine::open`] with `options`.
    pub fn open_with(dir: &Path, options: StoreOptions) -> Result<(KvMachine, KvReader), Failure> {
        KvMachine::open_driven(dir, options, Check::Quick, drive())
    }

    /// [`KvMachine::open`], but always reads every record to check it.
    pub fn open_verified(dir: &Path) -> Result<(KvMachine, KvReader), Failure> {
        KvMachine::open_driven(dir, StoreOptions::default(), Check::Full, drive())
    }

    pub(in crate::kv) fn open_driven(
        dir: &Path,
        options: StoreOptions,
        check: Check,
        drive: Drive,
    ) -> Result<(KvMachine, KvReader), Failure> {
        let recovered = recover::open(dir, options, check, Caches::load)?;
        let reader = KvReader::new(recovered.store.meta().revision, options.shares.max(1));
        Ok((KvMachine::over(recovered, dir, reader.clone(), drive)?, reader))
    }

    fn over(recovered: Recovered<Caches>, dir: &Path, reader: KvReader, drive: Drive) -> Result<KvMachine, Failure> {
        let Recovered { store, loaded, reset } = recovered;
        let shared = reader.shared.clone();
        let meta = store.meta();
        shared.usage.lock().storage = store.storage();
        let mut visible = shared.visible.write();
        visible.db = Some(store.reader());
        visible.show(&meta);
        drop(visible);
        let behind = Behind::start(store, shared.clone(), drive).inspect_err(|_| shared.visible.write().db = None)?;
        *reader.behind.lock() = Arc::downgrade(&behind);
        let (notes, declared, queue_heads, summaries, coordination, spent, broken) = Default::default();
        let dir = dir.to_owned();
        let mut machine = KvMachine {
            behind,
            reader,
            dir,
            shared,
            meta,
            notes,
            declared,
            queue_heads,
            summaries,
            coordination,
            spent,
            broken,
            reset,
        };
        machine.set_caches(loaded);
        Ok(machine)
    }

    /// Reads the caches again. The layers must be empty.
    pub(super) fn load_caches(&mut self) -> Result<(), Failure> {
        let caches = Caches::load(self.shared.visible.read().applied()?.db)?;
        self.set_caches(caches);
        Ok(())
    }

    fn set_caches(&mut self, Caches { notes, declared, sizes, lives, coordination }: Caches) {
        *self.shared.entry_sizes.lock() = sizes;
        (self.notes, self.declared, self.queue_heads) = (notes, declared, Default::default());
        (self.summaries, self.coordination) = (Summaries::default(), coordination);
        // A reopened machine may be behind what readers have seen.
        if self.meta.revision >= self.reader.revision() {
            self.publish_ownership();
            self.publish_transactions();
        }
        self.shared.publish_size(&self.meta, &self.coordination.ownership);
        self.reader.lives.send_if_modified(|present| std::mem::replace(present, lives) != *present);
    }
}

/// How a machine that is opened on this thread writes its layers.
fn drive() -> Drive {
    if is_inline() { Drive::Inline } else { Drive::Thread }
}

/// Reopens a store that failed, for the same readers.
pub struct KvReviver {
    pub dir: PathBuf,
    pub reader: KvReader,
}

impl Reviver for KvReviver {
    fn revive(&mut self) -> Result<Box<dyn StateMachine>, Failure> {
        let set_broken = || self.reader.shared.visible.write().mode = Mode::Broken("it is being reopened.".into());
        if !matches!(self.reader.shared.visible.read().mode, Mode::Discarded) {
            set_broken();
        }
        self.reopen().inspect_err(|failure| {
            if *failure != Discard::failure() {
                set_broken();
            }
        })
    }
}

impl KvReviver {
    fn reopen(&self) -> Result<Box<dyn StateMachine>, Failure> {
        let discard = self.reader.shared.discard.lock().upgrade();
        if let Some(discard) = discard {
            if !discard.is_done() {
                recover::delete(&self.dir)?;
                *self.reader.shared.lack_of_room.lock() = None;
                discard.done.store(true, Ordering::Release);
            }
            return Err(Discard::failure());
        }
        let options = StoreOptions { storage: Some(self.reader.usage().storage), shares: self.reader.shares() };
        // The failure may have been damage that a quick check overlooks.
        let recovered = recover::open(&self.dir, options, Check::Full, Caches::load)?;
        Ok(Box::new(KvMachine::over(recovered, &self.dir, self.reader.clone(), drive())?))
    }
}
