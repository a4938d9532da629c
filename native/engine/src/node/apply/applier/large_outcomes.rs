//! Decides about each large outcome as soon as the machine has made it, so that a round's outcomes fit into memory
//! whatever its commands are. One that nobody can ask this replica for is dropped; one that does not fit becomes
//! [`Rope::dropped`]. Neither changes the effect of its command.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use quorate_base::error::Failure;
use quorate_base::limits::KEPT_OUTCOME_BYTES_MAX;
use quorate_base::machine::{Committed, Outcome};
use quorate_base::memory;
use quorate_base::rope::Rope;

use crate::node::apply::bookkeeping::Books;
use crate::node::writes::state::client_results::ClientResults;

/// The bytes of the large outcomes that callers in this process have yet to take.
#[derive(Clone, Default)]
pub struct Untaken(Arc<AtomicUsize>);

/// Bytes that count as [`Untaken`] until the last outcome with them is dropped.
struct Counted(Bytes, Untaken);

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.1.0.fetch_sub(self.0.len(), Ordering::Relaxed);
    }
}

impl Untaken {
    fn count(&self, bytes: &Bytes) -> Bytes {
        self.0.fetch_add(bytes.len(), Ordering::Relaxed);
        Bytes::from_owner(Counted(bytes.clone(), self.clone()))
    }

    fn has_room(&self, bytes: usize) -> bool {
        self.0.load(Ordering::Relaxed) + bytes <= memory::for_results()
    }
}

/// Those of one call of the machine.
pub struct LargeOutcomes<'a> {
    books: &'a Books,
    clients: &'a ClientResults,
    untaken: &'a Untaken,
    /// Those of this process's commands, by sequence number.
    local: BTreeMap<u64, Rope>,
    /// The values in them, by address and length, so that each counts once.
    values: BTreeMap<(usize, usize), Bytes>,
    /// The bytes for each user of a partition.
    users: BTreeMap<u64, usize>,
}

impl<'a> LargeOutcomes<'a> {
    pub fn new(books: &'a Books, clients: &'a ClientResults, untaken: &'a Untaken) -> LargeOutcomes<'a> {
        let (local, values, users) = Default::default();
        LargeOutcomes { books, clients, untaken, local, values, users }
    }

    /// Returns what stands for `outcome` in the machine's answer. That is empty if it is kept elsewhere, or not at all.
    pub fn keep(&mut self, command: &Committed, outcome: Rope) -> Outcome {
        if command.id.is_client() {
            self.clients.hold(&command.id, outcome);
        } else if command.local {
            let outcome = self.count(outcome)?;
            self.local.insert(command.id.sequence, outcome);
        } else if self.books.placed.users.ids.contains(&command.id.node) {
            let bytes = self.users.entry(command.id.node).or_default();
            if *bytes + outcome.size() > KEPT_OUTCOME_BYTES_MAX {
                return Err(outcome.dropped());
            }
            *bytes += outcome.size();
            return Ok(outcome.join());
        }
        Ok(Bytes::new())
    }

    /// The outcomes for this process, by sequence number.
    pub fn into_local(self) -> BTreeMap<u64, Rope> {
        self.local
    }

    fn count(&mut self, mut rope: Rope) -> Result<Rope, Failure> {
        let identity = |value: &Bytes| (value.as_ptr().addr(), value.len());
        let new = rope.values.iter().filter(|(_, value)| !self.values.contains_key(&identity(value)));
        if !self.untaken.has_room(rope.frame.len() + new.map(|(_, value)| value.len()).sum::<usize>()) {
            return Err(rope.dropped());
        }
        for (_, value) in &mut rope.values {
            *value = match self.values.entry(identity(value)) {
                Entry::Occupied(known) => known.get().clone(),
                Entry::Vacant(place) => place.insert(self.untaken.count(value)).clone(),
            };
        }
        Ok(Rope { frame: self.untaken.count(&rope.frame), ..rope })
    }
}
