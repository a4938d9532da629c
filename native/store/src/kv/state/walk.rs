//! Consistent walks over a store that keeps changing, by copy on write.
//!
//! The layers and the storage change during a walk. So each [`Walk`] has an undo log ([`crate::kv::state::undo`]). The
//! walk reads chunk by chunk: it copies its part of the fresh layer, then reads the sealed layer and the storage, so data
//! that moves down meanwhile is seen at least once, unchanged. Then it replaces what changed by the recorded previous
//! entries. Walk and applies block each other only while the log is accessed or that part is copied.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use quorate_base::error::Failure;

use super::merged::Merged;
use super::shared::Shared;
use crate::kv::record::SharedBytes;
use crate::kv::record::coordination::Bounds;
use crate::kv::storage::{Order, Stored};

pub const CHUNK_ENTRIES: usize = 512;
pub const CHUNK_BYTES: usize = 256 << 10;

/// Reads a range of keys as of the start of the walk. Dropping it stops the recording.
pub struct Walk {
    shared: Arc<Shared>,
    id: u64,
    /// What is left to read: `from..end`.
    from: Vec<u8>,
    end: Vec<u8>,
    order: Order,
}

impl Walk {
    /// Begins a walk over the keys of `from..end`. No batch may be applied during this call.
    pub fn begin(shared: &Arc<Shared>, from: Vec<u8>, end: Vec<u8>, order: Order) -> Walk {
        let id = shared.undo.begin(from.clone(), end.clone(), order);
        Walk { shared: shared.clone(), id, from, end, order }
    }

    /// The next entries in `order`, possibly none; `None` at the end. Fails when the storage does, when the state was
    /// replaced or closed meanwhile, or with `Overloaded` when too much changed.
    pub fn next_chunk(&mut self) -> Result<Option<Vec<Stored>>, Failure> {
        if self.is_done() {
            return Ok(None);
        }
        let (mut chunk, mut place) = self.read_chunk()?;
        let undo = self.shared.undo.pass(self.id, &mut place)?;
        while chunk.last().is_some_and(|(key, _)| (key[..] < place[..]) != (self.order == Order::Ascending)) {
            chunk.pop();
        }
        match self.order {
            Order::Ascending => self.from = place,
            Order::Descending => self.end = place,
        }
        Ok(Some(if undo.is_empty() { chunk } else { overlaid(chunk, undo, self.order) }))
    }

    /// Whether everything was read.
    pub fn is_done(&self) -> bool {
        self.from >= self.end
    }

    /// The current entries, and the place up to which they are all that there are.
    fn read_chunk(&self) -> Result<(Vec<Stored>, Vec<u8>), Failure> {
        let visible = self.shared.visible.read();
        let db = visible.db.clone().ok_or_else(Failure::closed)?;
        let (fresh, sealed, place) = visible.layers.part(&self.from, &self.end, self.order, CHUNK_ENTRIES);
        drop(visible);
        let layers = std::iter::once(&fresh).chain(sealed.as_ref().map(|sealed| &sealed.slots));
        let (from, end) = match self.order {
            Order::Ascending => (&self.from, &place),
            Order::Descending => (&place, &self.end),
        };
        let (mut chunk, mut bytes) = (Vec::with_capacity(CHUNK_ENTRIES), 0);
        for item in Merged::over(layers, db.as_ref(), from, end, self.order) {
            let (key, stored) = item?;
            bytes += key.len() + stored.len();
            if chunk.len() + 1 < CHUNK_ENTRIES && bytes < CHUNK_BYTES {
                chunk.push((key, stored));
                continue;
            }
            let place = self.order.beyond(&key);
            chunk.push((key, stored));
            return Ok((chunk, place));
        }
        Ok((chunk, place))
    }
}

impl Drop for Walk {
    fn drop(&mut self) {
        self.shared.undo.end(self.id);
    }
}

/// A [`Walk`] over several ranges.
pub struct ChainedWalk(VecDeque<Walk>);

impl ChainedWalk {
    /// `ranges` are ascending. No batch may be applied during this call.
    pub fn begin(shared: &Arc<Shared>, mut ranges: Vec<Bounds>, order: Order) -> ChainedWalk {
        if order == Order::Descending {
            ranges.reverse();
        }
        ChainedWalk(ranges.into_iter().map(|(from, end)| Walk::begin(shared, from, end, order)).collect())
    }

    /// See [`Walk::next_chunk`].
    pub fn next_chunk(&mut self) -> Result<Option<Vec<Stored>>, Failure> {
        self.0.retain(|walk| !walk.is_done());
        self.0.front_mut().map_or(Ok(None), Walk::next_chunk)
    }

    /// Whether everything was read.
    pub fn is_done(&self) -> bool {
        self.0.iter().all(Walk::is_done)
    }
}

fn overlaid(chunk: Vec<Stored>, undo: BTreeMap<SharedBytes, Option<SharedBytes>>, order: Order) -> Vec<Stored> {
    let mut merged: BTreeMap<SharedBytes, SharedBytes> = chunk.into_iter().collect();
    for (key, before) in undo {
        match before {
            Some(stored) => merged.insert(key, stored),
            None => merged.remove(&key),
        };
    }
    match order {
        Order::Ascending => merged.into_iter().collect(),
        Order::Descending => merged.into_iter().rev().collect(),
    }
}
