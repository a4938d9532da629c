//! Splits the partitions that this server leads when they exceed `:split-bytes`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_base::error::{Code, Failure};
use quorate_session::partitions::{Routes, end_of, hex, split_keys};
use quorate_store::kv::op::{Read, ScanAnswer, SpanSize, SplitQuery, with_splits};
use tokio::time::{Instant, sleep};

use super::groups::{Group, span};
use super::{requests, rules};
use crate::node::core::Core;
use crate::node::monitoring::state::event_log::Kind;
use crate::node::partition_service;
use crate::node::partition_service::splits;

/// Looking for a split key reads the whole partition, so it is repeated this seldom unless something has changed.
const RETRY_AFTER: Duration = Duration::from_secs(600);
/// Each side must get at least one part in so many. Slivers would use up the partitions.
const PARTS: u64 = 10;

/// The last attempt to split a partition.
struct Attempt {
    at: Instant,
    bytes: u64,
    routes_version: u16,
}

impl Attempt {
    fn is_current(&self, core: &Core, bytes: u64) -> bool {
        self.at.elapsed() < RETRY_AFTER
            && self.bytes.abs_diff(bytes) <= self.bytes / PARTS
            && self.routes_version == core.routes().version()
    }
}

/// Runs until dropped, if `:split-bytes` is set.
pub async fn run(core: &Arc<Core>) {
    let Some(limit) = core.config.split_bytes else { return };
    let mut attempts = BTreeMap::<u16, Attempt>::new();
    loop {
        sleep(core.call_timeout()).await;
        let routes = core.routes();
        let mut large = splits::report(core).bytes;
        let leads = |number| partition_service::replica(core, number).is_ok_and(|replica| replica.leads());
        large.retain(|number, bytes| *bytes > limit && *number <= routes.partitions() && leads(*number));
        core.applier.links.splits.lock().unsplittable.retain(|number, _| large.contains_key(number));
        attempts.retain(|number, attempt| large.get(number).is_some_and(|bytes| attempt.is_current(core, *bytes)));
        large.retain(|number, _| !attempts.contains_key(number));
        let Some((number, bytes)) = large.into_iter().max_by_key(|(_, bytes)| *bytes) else { continue };
        match split(Group { core, number }, &routes, limit).await {
            Ok(()) => drop(core.applier.links.splits.lock().unsplittable.remove(&number)),
            Err(failure) if failure.code == Code::Invalid => report(core, number, failure.message),
            Err(failure) => {
                tracing::debug!("Partition {number} will be split later: {failure}");
                continue;
            }
        }
        attempts.insert(number, Attempt { at: Instant::now(), bytes, routes_version: routes.version() });
    }
}

fn report(core: &Core, number: u16, reason: String) {
    let text = format!("Partition {number} exceeds :split-bytes, but cannot be split. {reason}");
    if core.applier.links.splits.lock().unsplittable.insert(number, reason).is_none() {
        tracing::warn!("{text}");
        core.diagnostics.events.note(Kind::Split, core.leadership.borrow().term, text);
    }
}

/// Begins a split, unless the partition proves small enough. Fails with `Invalid` if there is no split key.
async fn split(parent: Group<'_>, routes: &Routes, limit: u64) -> Result<(), Failure> {
    let core = parent.core;
    let overtaken = || Failure::new(Code::Unavailable, "Another change of the partitions came first.");
    let idle_map = || core.map().filter(|map| map.splits.current.is_none() && map.routes() == *routes);
    rules::check_room(routes)?;
    let map = idle_map().ok_or_else(overtaken)?;
    let size = size_from(parent, routes, &[]).await?;
    // The reported size can still include keys that were just purged.
    if size.bytes <= limit {
        return Ok(());
    }
    let key = choose(parent, routes, size).await?;
    let voters = rules::check_use(core, &map, &key).await?;
    let map = idle_map().ok_or_else(overtaken)?;
    requests::begin(core, &map, &key, &voters).await?.splits.running_at(&key).map(drop).ok_or_else(overtaken)
}

/// The permitted split key nearest the median: the start of the keys that must stay with it, or the next after them.
async fn choose(parent: Group<'_>, routes: &Routes, size: SpanSize) -> Result<Vec<u8>, Failure> {
    let median = size.median.ok_or_else(|| Failure::invalid("It holds a single key: raise :split-bytes."))?;
    let prefix = rules::shorten(parent, routes, &median).await?;
    let mut best = (smaller_side(parent, routes, &prefix, size.bytes).await?, prefix.clone());
    if best.0 * 5 < size.bytes * 2
        && let Some(next) = first_after(parent, routes, &prefix).await?
    {
        let next = rules::shorten(parent, routes, &next).await?;
        best = best.max((smaller_side(parent, routes, &next, size.bytes).await?, next));
    }
    if best.0 * PARTS >= size.bytes {
        return shortest_separator(parent, routes, &best.1).await;
    }
    Err(Failure::invalid(format!(
        "Most of its data starts with #x{}. Unless that is a distributed map or set, a declared prefix or a single \
         key, split inside it once with :force? true (--force); otherwise raise :split-bytes.",
        hex(&prefix)
    )))
}

/// The shortest prefix of `key` that divides the stored keys in the same place. Every client learns the split keys, so
/// they should give away as little of a stored key as possible.
async fn shortest_separator(parent: Group<'_>, routes: &Routes, key: &[u8]) -> Result<Vec<u8>, Failure> {
    let ends = split_keys::character_ends(key);
    // A longer prefix divides them there if a shorter one does.
    let mut low = 0;
    let mut high = ends.len();
    while low < high {
        let middle = low.midpoint(high);
        let prefix = &key[..ends[middle]];
        let inside = routes.owner(prefix) == parent.number;
        if inside && first(parent, routes, prefix, None).await?.is_none_or(|first| first.as_slice() >= key) {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    Ok(ends.get(low).map_or(key, |end| &key[..*end]).to_vec())
}

/// The size of the smaller partition after a split at `key`; 0 if that is not inside the parent.
async fn smaller_side(parent: Group<'_>, routes: &Routes, key: &[u8], total: u64) -> Result<u64, Failure> {
    if routes.owner(key) != parent.number || routes.in_key_order().contains(&(parent.number, key)) {
        return Ok(0);
    }
    let moved = size_from(parent, routes, key).await?.bytes;
    Ok(moved.min(total.saturating_sub(moved)))
}

async fn size_from(parent: Group<'_>, routes: &Routes, key: &[u8]) -> Result<SpanSize, Failure> {
    parent.query(&SplitQuery::Size { span: span(routes.tail(parent.number, key)) }).await
}

/// The partition's first key after those with `prefix`.
async fn first_after(parent: Group<'_>, routes: &Routes, prefix: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
    let Some(end) = end_of(prefix) else { return Ok(None) };
    first(parent, routes, &[], Some(end)).await
}

/// The partition's first key with `prefix` that is greater than `after`.
async fn first(
    parent: Group<'_>,
    routes: &Routes,
    prefix: &[u8],
    after: Option<Vec<u8>>,
) -> Result<Option<Vec<u8>>, Failure> {
    let scan = Read::Scan { prefix: prefix.to_vec().into(), after: after.map(Into::into), limit: 1, keys_only: true };
    let scan = with_splits(routes.splits_of(parent.number), scan.encode());
    let page = ScanAnswer::decode(parent.read(scan.into(), parent.core.call_timeout()).await?)?;
    Ok(page.entries.first().map(|first| first.key.to_vec()))
}
