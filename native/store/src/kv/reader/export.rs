//! Reads the pages of a split from the parent.
//!
//! A page has the current state of the copied keys that the change log lists, then the next keys. Both have their own
//! budget, so the copy advances under any write load. Totals follow once the keys are sealed.

use bytes::Bytes;
use quorate_base::command::CLIENT_INCARNATIONS;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{SCAN_BYTES_MAX, SCAN_ENTRIES_MAX};
use quorate_base::planted::{self, Defect};

use crate::kv::commands::expiry;
use crate::kv::op::{Cursor, Export, Opening, Span};
use crate::kv::record::clock::{CLOCK, Clock};
use crate::kv::record::coordination::{CHANGE, TRACKING_HEALTH, TrackingHealth, bounds, change_key, parse_or_default};
use crate::kv::record::mark::{self, MARK_BYTES, Mark, PRESENT, SessionId};
use crate::kv::record::page::{Copied, Page};
use crate::kv::record::{DATA, EXPIRY, SharedBytes, TOTAL, just_after, key_in};
use crate::kv::state::coordination::Ownership;
use crate::kv::state::shared::{Shared, View};

/// Changes get this many times the budget of new keys, so that their backlog shrinks.
const CHANGES_SHARE: usize = 2;

/// The keys of the split `attempt`, and the revision of its seal if it has one.
pub fn source(ownership: &Ownership, attempt: u64) -> Result<(&Span, Option<u64>), Failure> {
    match ownership.seal_of(attempt) {
        Some(seal) if seal.next_purged.is_empty() && !seal.purged => Ok((&seal.span, Some(seal.revision))),
        Some(_) => Err(Failure::invalid("This split is complete, and its keys are gone from their former partition.")),
        None if attempt > ownership.tracking.attempt => Err(lagging()),
        None => Ok((ownership.tracked(attempt)?, None)),
    }
}

fn lagging() -> Failure {
    Failure::new(Code::Unavailable, "This replica has not caught up with the split; try again.")
}

/// See [`SplitQuery::Export`](crate::kv::op::SplitQuery::Export).
pub fn export(shared: &Shared, cursor: &Cursor, max_bytes: usize, from_root: bool) -> Result<Export, Failure> {
    let visible = shared.visible.read();
    let view = visible.view()?;
    let ownership = shared.ownership();
    let (span, sealed) = source(&ownership, cursor.attempt)?;
    if visible.revision < cursor.revision {
        return Err(lagging());
    }
    let health: TrackingHealth = parse_or_default(view.get(&[EXPIRY, TRACKING_HEALTH])?)?;
    if let (Some(reason), None) = (health.obstacle, sealed) {
        return Err(Failure::invalid(reason));
    }
    let next = Cursor { step: cursor.step.saturating_add(1), revision: visible.revision, ..cursor.clone() };
    let page = Page { cursor: next, clock_ms: Clock::of(&view.get(&key_in(EXPIRY, CLOCK))?)?.ms, ..Page::default() };
    let max_bytes = if max_bytes == 0 { SCAN_BYTES_MAX } else { max_bytes.min(SCAN_BYTES_MAX) };
    let mut builder = PageBuilder { view: &view, span, max_bytes, from_root, page };
    let drained = (sealed.is_some() && planted::is(Defect::OpenBeforeLastChanges)) || builder.add_changes()?;
    let copied = builder.add_records(DATA)?;
    let opening = match sealed {
        Some(sealed) if drained && copied && builder.add_records(TOTAL)? => Some(builder.opening(sealed)?),
        _ => None,
    };
    let page = builder.page;
    drop(visible);
    Ok(Export { commands: page.commands(cursor)?, copied, caught_up: drained && copied, opening })
}

struct PageBuilder<'a> {
    view: &'a View<'a>,
    span: &'a Span,
    max_bytes: usize,
    from_root: bool,
    page: Page,
}

impl PageBuilder<'_> {
    /// True if it has reached the end of the change log.
    fn add_changes(&mut self) -> Result<bool, Failure> {
        if !self.page.cursor.next_change.is_empty() && !planted::is(Defect::CopyMissesChanges) {
            let from = self.page.cursor.next_change.clone().max(vec![EXPIRY, CHANGE]);
            let mut bytes = 0;
            for (seen, item) in self.view.range(&from, &[EXPIRY, CHANGE + 1]).enumerate() {
                let (logged, _) = item?;
                if bytes >= CHANGES_SHARE * self.max_bytes || seen >= CHANGES_SHARE * SCAN_ENTRIES_MAX {
                    self.page.cursor.next_change = logged.to_vec();
                    return Ok(false);
                }
                let key = key_in(DATA, &logged[1 + MARK_BYTES..]);
                if key < self.page.cursor.next_record && self.span.contains(&key[1..]) {
                    bytes += self.add(&key, self.view.get(&key)?)?;
                }
            }
        }
        self.page.cursor.next_change = key_in(EXPIRY, &change_key(self.page.cursor.revision + 1, b""));
        Ok(true)
    }

    /// True if it has reached the end of the keyspace `space`.
    fn add_records(&mut self, space: u8) -> Result<bool, Failure> {
        let mut bytes = 0;
        let before = self.page.records.len();
        for (from, to) in bounds(space, self.span.ranges()) {
            for item in self.view.range((&from).max(&self.page.cursor.next_record), &to) {
                if bytes >= self.max_bytes || self.page.records.len() - before >= SCAN_ENTRIES_MAX {
                    return Ok(false);
                }
                let (key, stored) = item?;
                let size = if space == DATA { key.len() + stored.len() } else { 0 };
                self.page.cursor.bytes = self.page.cursor.bytes.saturating_add(size as u64);
                self.page.cursor.next_record = just_after(&key);
                bytes += self.add(&key, Some(stored))?;
            }
        }
        self.page.cursor.next_record = std::mem::take(&mut self.page.cursor.next_record).max(vec![space + 1]);
        Ok(true)
    }

    /// Returns the bytes added.
    fn add(&mut self, key: &[u8], mut stored: Option<SharedBytes>) -> Result<usize, Failure> {
        let mut requeue_key = Bytes::new();
        if let Some(mark) = stored.as_deref().and_then(Mark::of) {
            let indexed = self.view.get(&key_in(EXPIRY, &mark.key(&key[1..])))?.unwrap_or_default();
            requeue_key = Bytes::copy_from_slice(indexed.strip_prefix(&PRESENT).unwrap_or_default());
            if let Some(session) = mark.session() {
                stored = stored.map(|stored| Mark::with(self.in_child(session)).put_on(mark::split(&stored).0));
            }
        }
        let copied = Copied { key: Bytes::copy_from_slice(key), stored: stored.map(Bytes::from_owner), requeue_key };
        let bytes = copied.bytes();
        self.page.records.push(copied);
        Ok(bytes)
    }

    /// A server submits to partitions under the complement of its id (`partitions::map::user`).
    fn in_child(&self, session: SessionId) -> SessionId {
        let renamed = self.from_root && session.incarnation < CLIENT_INCARNATIONS;
        SessionId { node: if renamed { !session.node } else { session.node }, ..session }
    }

    fn opening(&mut self, sealed: u64) -> Result<Opening, Failure> {
        self.page.sealed = sealed;
        let mut sessions = expiry::export_sessions(self.view, self.span, sealed)?;
        for session in &mut sessions {
            session.node = self.in_child(SessionId { node: session.node, incarnation: session.incarnation }).node;
        }
        Ok(Opening { sealed, sessions, attempt: self.page.cursor.attempt })
    }
}
