//! Replaces the whole store by a snapshot. It is loaded into a new generation, so a crash leaves the old state, an
//! empty store or the new state.

use std::io;

use quorate_base::error::{Code, Failure};
use quorate_base::machine::Note;
use quorate_base::runtime::free_space;

use super::KvMachine;
use crate::kv::op::check_key;
use crate::kv::record::{EXPIRY, Meta, key_in};
use crate::kv::snapshot::{Loaded, PayloadReader};
use crate::kv::state::layers::Layers;
use crate::kv::state::shared::Mode;
use crate::kv::storage::{Store, space_needed};

/// A larger store is deleted before the snapshot is loaded, so that the disk need not hold both.
const KEPT_BYTES_MAX: u64 = 16 << 20;
/// The free space is checked each time that this much has been loaded.
const CHECKED_BYTES: u64 = 1 << 20;

impl KvMachine {
    /// See [`quorate_base::machine::StateMachine::install`]. Reads fail with `Unavailable` meanwhile; running snapshots fail; every
    /// watch gets a compacted event. Durable on return.
    pub(super) fn install_all(
        &mut self,
        index: u64,
        payload: &mut dyn io::Read,
        notes: &[(Vec<u8>, Vec<u8>)],
    ) -> Result<(), Failure> {
        let mut payload = PayloadReader::begin(payload)?;
        if payload.revision > index {
            let message = format!(
                "A snapshot with revision {} cannot be installed at the older index {index}.",
                payload.revision
            );
            return Err(Failure::new(Code::Corrupt, message));
        }
        let notes: Vec<Note> = notes.iter().map(|(key, value)| (key.clone(), Some(value.clone()))).collect();
        // The writer waits meanwhile, and then finds nothing to write.
        self.behind.clone().replace(|store| self.load(store, index, &mut payload, &notes))?;
        *self.shared.lack_of_room.lock() = None;
        self.load_caches()?;
        let mut visible = self.shared.visible.write();
        self.behind.check()?;
        visible.show(&self.meta);
        let shown = visible.revision;
        drop(visible);
        self.reader.watches.lock().reset(shown);
        Ok(())
    }

    fn load(
        &mut self,
        store: &mut Store,
        index: u64,
        payload: &mut PayloadReader<impl io::Read>,
        notes: &[Note],
    ) -> Result<(), Failure> {
        self.shared.visible.write().mode = Mode::Installing;
        let replaced = Failure::new(Code::Unavailable, "The store was replaced by a snapshot while it was being read.");
        self.shared.end_walks(&replaced);
        self.shared.visible.write().layers = Layers::default();
        if store.disk_bytes()? > KEPT_BYTES_MAX {
            store.clear()?;
            self.shared.read_from(store);
            store.delete_retired();
        }
        let (mut draft, mut meta) = (store.draft()?, Meta { revision: index, ..Meta::default() });
        let mut checked = 0;
        while let Some(Loaded { space, key, stored }) = payload.next(meta.entries)? {
            if space != EXPIRY {
                check_key(&key)?;
            }
            let key = key_in(space, &key);
            meta.enter(&key, &stored);
            if meta.bytes >= checked + CHECKED_BYTES {
                let bytes = space_needed(store.storage(), meta.bytes - std::mem::replace(&mut checked, meta.bytes));
                free_space::check(&self.dir, bytes, "Loading the next part of a snapshot")
                    .inspect_err(|lack| *self.shared.lack_of_room.lock() = Some(lack.clone()))?;
            }
            draft.push((key.into(), Some(stored.into())))?;
        }
        self.notes.clear();
        let mut notes = self.take_notes(notes, &mut meta);
        notes.sort_by(|a, b| a.0.cmp(&b.0));
        notes.into_iter().try_for_each(|note| draft.push(note))?;
        self.meta = meta;
        store.switch_to(draft.finish(&meta)?)
    }
}
