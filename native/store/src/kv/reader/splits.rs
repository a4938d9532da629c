//! What the driver of a split asks a store.

use quorate_base::error::Failure;

use super::{KvReader, export};
use crate::kv::commands::split::obstacles;
use crate::kv::op::{ImportState, Seal, Span, SpanSize, SplitQuery, pack};
use crate::kv::record::coordination::{Bounds, bounds};
use crate::kv::record::mark::{AT, MARK_BYTES, PRESENT, UNTIL, WITH};
use crate::kv::record::{DATA, EXPIRY, SharedBytes, TOTAL, key_in};
use crate::kv::state::walk::ChainedWalk;
use crate::kv::storage::Order;

/// Keys that are kept while looking for the median.
const SAMPLES_MAX: usize = 256;
use crate::kv::state::shared::SplitUsage;

impl KvReader {
    /// The keys that this partition has given up, oldest first. Never waits for the disk or for watches.
    pub fn seals(&self) -> Vec<Seal> {
        self.shared.ownership().seals.clone()
    }

    /// The split that created this partition, if one did.
    pub fn import_state(&self) -> Option<ImportState> {
        self.shared.ownership().child.as_ref().map(|child| child.state.clone())
    }

    /// What splits occupy in this store.
    pub fn split_usage(&self) -> SplitUsage {
        *self.shared.split_usage.lock()
    }

    pub(super) fn split_query(&self, query: &SplitQuery) -> Result<Vec<u8>, Failure> {
        match query {
            SplitQuery::Export { cursor, max_bytes, from_root } => {
                // The parent notices the obstacles that arise later, but cannot afford this scan while it applies.
                if let (0, (span, None)) = (cursor.step, export::source(&self.shared.ownership(), cursor.attempt)?)
                    && let Some(reason) = self.obstacle(span)?
                {
                    return Err(Failure::invalid(reason));
                }
                pack(&[], &export::export(&self.shared, cursor, *max_bytes as usize, *from_root)?)
            }
            SplitQuery::DeclaredAround { key } => {
                let before = self.stored_keys(&[TOTAL], &key_in(TOTAL, key), usize::MAX)?;
                pack(&[], &before.iter().map(|total| &total[1..]).find(|prefix| key.starts_with(prefix)))
            }
            SplitQuery::Obstacle { span } => pack(&[], &self.obstacle(span)?),
            SplitQuery::Size { span } => pack(&[], &self.size(span)?),
        }
    }

    fn stored_keys(&self, from: &[u8], to: &[u8], max: usize) -> Result<Vec<SharedBytes>, Failure> {
        self.shared.visible.read().view()?.range(from, to).take(max).map(|item| Ok(item?.0)).collect()
    }

    /// Visits the records of `ranges`, all in one state, without blocking applies.
    fn visit(&self, ranges: Vec<Bounds>, mut visit: impl FnMut(&SharedBytes, &[u8])) -> Result<(), Failure> {
        let visible = self.shared.visible.read();
        visible.view()?;
        let mut walk = ChainedWalk::begin(&self.shared, ranges, Order::Ascending);
        drop(visible);
        while let Some(chunk) = walk.next_chunk()? {
            chunk.iter().for_each(|(key, stored)| visit(key, stored));
        }
        Ok(())
    }

    fn obstacle(&self, span: &Span) -> Result<Option<String>, Failure> {
        let mut reason = obstacles::structure(span, |from, to, max| self.stored_keys(from, to, max))?;
        let index = [AT, WITH, UNTIL].map(|kind| (vec![EXPIRY, kind], vec![EXPIRY, kind + 1]));
        self.visit(index.into(), |key, indexed| {
            let key = &key[1 + MARK_BYTES..];
            let requeue_key = &indexed[PRESENT.len()..];
            reason = reason.take().or_else(|| obstacles::requeue(span, key, requeue_key));
        })?;
        Ok(reason)
    }

    fn size(&self, span: &Span) -> Result<SpanSize, Failure> {
        let ownership = self.shared.ownership();
        let owned: Vec<_> = span.ranges().iter().flat_map(|range| ownership.moved.remove_from(range.clone())).collect();
        // The first key of each stride, with the bytes before it.
        let mut size = SpanSize::default();
        let mut samples = Vec::<(u64, SharedBytes)>::new();
        let mut stride = 1;
        self.visit(bounds(DATA, &owned), |key, stored| {
            if size.keys > 0 && samples.last().is_none_or(|(before, _)| before / stride < size.bytes / stride) {
                samples.push((size.bytes, key.clone()));
            }
            while samples.len() > SAMPLES_MAX {
                stride *= 2;
                samples.dedup_by_key(|(before, _)| *before / stride);
            }
            size.keys += 1;
            size.bytes += (key.len() + stored.len()) as u64;
        })?;
        let median = samples.iter().min_by_key(|(before, _)| before.abs_diff(size.bytes / 2));
        Ok(SpanSize { median: median.map(|(_, key)| key[1..].to_vec()), ..size })
    }
}
