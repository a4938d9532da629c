//! Replaces the whole store by a snapshot. A crash leaves either the new state or a store that knows that it is
//! empty.
//!
//! First a mark is made durable; a store that is opened with this mark is emptied. The last batch writes the notes
//! and removes the mark.

use std::io;

use sled::{Batch, IVec};

use super::layers::Layers;
use super::machine::KvMachine;
use super::op::check_key;
use super::queue_heads::QueueHeads;
use super::record::{Digest, EXPIRY, Meta, Phase, TOTAL, key_in};
use super::shared::Mode;
use super::snapshot::{Loaded, PayloadReader};
use super::store::Store;
use super::totals::Declared;
use crate::base::error::{Code, Failure};
use crate::base::machine::Note;

const BATCH_ENTRIES: usize = 512;
const BATCH_BYTES: usize = 1 << 20;

impl KvMachine {
    /// See [`crate::base::machine::StateMachine::install`]. Reads fail with `Unavailable` meanwhile; running snapshots fail; every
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
        // The writer waits meanwhile, and then finds nothing to write.
        let behind = self.behind.clone();
        let mut store = behind.store();
        self.begin_install(&mut store)?;
        let entries = self.load(&mut store, &mut payload)?;
        store.sync()?;
        self.finish_install(&mut store, index, entries, notes)
    }

    fn begin_install(&mut self, store: &mut Store) -> Result<(), Failure> {
        self.shared.visible.write().mode = Mode::Installing;
        let replaced = Failure::new(Code::Unavailable, "The store was replaced by a snapshot while it was being read.");
        self.shared.undo.lose_all(&replaced);
        self.shared.visible.write().layers = Layers::default();
        self.meta = Meta { phase: Phase::Installing, ..Meta::default() };
        self.notes.clear();
        self.declared = Declared::default();
        self.queue_heads = QueueHeads::default();
        store.commit(Batch::default(), &self.meta)?;
        store.sync()?;
        store.clear()
    }

    fn load(&mut self, store: &mut Store, payload: &mut PayloadReader) -> Result<Digest, Failure> {
        let mut entries = Digest::default();
        let (mut batch, mut count, mut bytes) = (Batch::default(), 0, 0);
        while let Some(Loaded { space, key, stored }) = payload.next(entries)? {
            if space != EXPIRY {
                check_key(&key)?;
            }
            let key = key_in(space, &key);
            entries.enter(&key, &stored);
            if space == TOTAL {
                self.declared.get_or_insert(&key[1..], IVec::from(key.as_slice()));
            }
            count += 1;
            bytes += key.len() + stored.len();
            batch.insert(key, stored);
            if count == BATCH_ENTRIES || bytes >= BATCH_BYTES {
                store.commit(std::mem::take(&mut batch), &self.meta)?;
                store.pace()?;
                (count, bytes) = (0, 0);
            }
        }
        store.commit(batch, &self.meta)?;
        Ok(entries)
    }

    fn finish_install(
        &mut self,
        store: &mut Store,
        index: u64,
        entries: Digest,
        notes: &[(Vec<u8>, Vec<u8>)],
    ) -> Result<(), Failure> {
        let mut meta = Meta { revision: index, entries, ..Meta::default() };
        let notes: Vec<Note> = notes.iter().map(|(key, value)| (key.clone(), Some(value.clone()))).collect();
        let mut batch = Batch::default();
        for (key, value) in self.take_notes(&notes, &mut meta) {
            match value {
                Some(value) => batch.insert(key, value),
                None => batch.remove(key),
            }
        }
        store.commit(batch, &meta)?;
        store.sync()?;
        self.meta = meta;
        let mut visible = self.shared.visible.write();
        (visible.mode, visible.entries) = (Mode::at(meta.revision, visible.revision), meta.entries.count);
        visible.revision = visible.revision.max(meta.revision);
        let shown = visible.revision;
        drop(visible);
        self.shared.hub.lock().reset(shown);
        self.publish_expiry_summary()
    }
}
