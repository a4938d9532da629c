//! Counts of the keys with a prefix. One may visit any number of keys, so it proceeds a chunk at a time.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_base::error::{Code, Failure};
use quorate_base::limits::COUNTS_MAX;

use super::{KvReader, Locked};
use crate::kv::op::{CountAnswer, Keys, Read, Routed};
use crate::kv::record::totals::Total;
use crate::kv::record::{DATA, Record, TOTAL, key_in};
use crate::kv::state::walk::ChainedWalk;
use crate::kv::storage::Order;

/// A count in progress.
pub struct Counting {
    answer: CountAnswer,
    /// `None` if the store keeps a running count.
    walk: Option<ChainedWalk>,
    _turn: Option<Turn>,
}

impl Counting {
    /// Counts the next chunk. Returns the encoded answer after the last one.
    fn advance(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        if let Some(walk) = &mut self.walk {
            self.answer.count += walk.next_chunk()?.map_or(0, |chunk| chunk.len() as u64);
        }
        Ok(self.walk.as_ref().is_none_or(ChainedWalk::is_done).then(|| self.answer.encode()))
    }

    pub(super) fn finish(mut self) -> Result<Vec<u8>, Failure> {
        loop {
            if let Some(answer) = self.advance()? {
                return Ok(answer);
            }
        }
    }
}

impl KvReader {
    /// Begins the count `operation`. Fails as [`KvReader::read`]; `Overloaded` means that [`COUNTS_MAX`] are running.
    pub fn begin_count(&self, operation: &[u8]) -> Result<Counting, Failure> {
        let (known, routed) = Routed::decode(operation)?;
        let Routed::Read(Read::Count { prefix }) = &routed else {
            return Err(Failure::internal("This read is not a count."));
        };
        self.guarded(|| {
            let visible = self.shared.visible.read();
            visible.view()?;
            self.check_ownership(known, &routed)?;
            self.count(visible, prefix)
        })
    }

    /// Counts the next chunk, and returns the answer after the last one. Fails as [`KvReader::read`].
    pub fn continue_count(&self, counting: &mut Counting) -> Result<Option<Vec<u8>>, Failure> {
        self.guarded(|| counting.advance())
    }

    pub(super) fn count(&self, visible: Locked, prefix: &[u8]) -> Result<Counting, Failure> {
        let revision = visible.revision;
        let keys = Keys::Prefix(prefix);
        let known = |count| Counting { answer: CountAnswer { revision, count }, walk: None, _turn: None };
        // The running counts include moved keys until these are purged.
        let counted = self.shared.ownership.read().seals.iter().all(|seal| seal.purged || !seal.span.touches(keys));
        if counted && prefix.is_empty() {
            return Ok(known(visible.entries));
        }
        if counted && let Some(total) = visible.view()?.get(&key_in(TOTAL, prefix))? {
            return Ok(known(Total::of(&Record::parse(&total)?)?.count));
        }
        // Counting all keys never fails with `Overloaded`, so a split must not make it.
        let _turn = if prefix.is_empty() { None } else { Some(Turn::take(&self.counts)?) };
        let walk = Some(ChainedWalk::begin(&self.shared, self.owned(DATA, keys), Order::Ascending));
        Ok(Counting { walk, _turn, ..known(0) })
    }
}

/// One of the counts that may run concurrently.
struct Turn(Arc<AtomicUsize>);

impl Turn {
    fn take(running: &Arc<AtomicUsize>) -> Result<Turn, Failure> {
        let more = |now: usize| (now < COUNTS_MAX).then_some(now + 1);
        match running.try_update(Ordering::AcqRel, Ordering::Acquire, more) {
            Ok(_) => Ok(Turn(running.clone())),
            Err(_) => Err(Failure::new(Code::Overloaded, format!("{COUNTS_MAX} counts are running; try again."))),
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}
