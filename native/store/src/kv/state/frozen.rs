//! The whole replicated state at one revision, for snapshots and backups.
//!
//! If the storage has snapshots, it is one of those plus a copy of the layers, so that any amount may change while it
//! is read. Otherwise it is a [`Walk`]. Clients' cursors are always walks, which are cheaper to start and do not hold
//! on to disk space when they are abandoned.

use std::sync::Arc;

use quorate_base::error::Failure;

use super::layers::Layer;
use super::merged::Merged;
use super::shared::{Pin, Shared};
use super::slots::Slots;
use super::walk::{CHUNK_BYTES, CHUNK_ENTRIES, Walk};
use crate::kv::record::{DATA, STATE_END};
use crate::kv::storage::{Order, Stored};

const FROM: &[u8] = &[DATA];
const END: &[u8] = &[STATE_END];

pub enum FrozenState {
    Pinned { fresh: Slots, sealed: Option<Arc<Layer>>, stored: Arc<Pin> },
    Walked(Walk),
}

impl FrozenState {
    /// No batch may be applied during this call.
    pub fn begin(shared: &Arc<Shared>) -> Result<FrozenState, Failure> {
        let visible = shared.visible.read();
        let Some(snapshot) = visible.applied()?.db.clone().snapshot(FROM, END) else {
            return Ok(FrozenState::Walked(Walk::begin(shared, FROM.to_vec(), END.to_vec(), Order::Ascending)));
        };
        let (fresh, sealed, _) = visible.layers.part(FROM, END, Order::Ascending, usize::MAX);
        Ok(FrozenState::Pinned { fresh, sealed, stored: shared.pin(snapshot) })
    }

    /// Passes all records to `take`, in ascending chunks. Fails as [`Walk::next_chunk`] does.
    pub fn read(self, mut take: impl FnMut(&[Stored]) -> Result<(), Failure>) -> Result<(), Failure> {
        let (fresh, sealed, stored) = match self {
            FrozenState::Pinned { fresh, sealed, stored } => (fresh, sealed, stored),
            FrozenState::Walked(mut walk) => {
                return std::iter::from_fn(|| walk.next_chunk().transpose()).try_for_each(|chunk| take(&chunk?));
            }
        };
        let layers = std::iter::once(&fresh).chain(sealed.as_ref().map(|sealed| &sealed.slots));
        let stored = Box::new(std::iter::from_fn(|| stored.lock().next()));
        let mut chunk = Vec::with_capacity(CHUNK_ENTRIES);
        let mut bytes = 0;
        for item in Merged::new(layers, stored, FROM, END, Order::Ascending) {
            let (key, value) = item?;
            bytes += key.len() + value.len();
            chunk.push((key, value));
            if chunk.len() == CHUNK_ENTRIES || bytes >= CHUNK_BYTES {
                take(&chunk)?;
                chunk.clear();
                bytes = 0;
            }
        }
        take(&chunk)
    }
}
