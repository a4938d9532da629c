//! The commands of the partition that receives keys.

use bytes::Bytes;
use quorate_base::error::{Code, Failure};
use quorate_base::planted::{self, Defect};

use super::delete_batch;
use crate::kv::commands::expiry;
use crate::kv::commands::overlay::Overlay;
use crate::kv::commands::step::{Abort, invalid};
use crate::kv::op::{Cursor, Import, ImportPhase, ImportState, Opening};
use crate::kv::record::clock::{Clock, INHERITED};
use crate::kv::record::coordination::{CHILD, Child, FRAGMENT};
use crate::kv::record::mark::Mark;
use crate::kv::record::page::{Copied, Page};
use crate::kv::record::{DATA, EXPIRY, Record, SharedBytes, TOTAL_END};

const FRAGMENTS: ([u8; 2], [u8; 2]) = ([EXPIRY, FRAGMENT], [EXPIRY, FRAGMENT + 1]);

pub fn clear(overlay: &mut Overlay, attempt: u64) -> Result<bool, Abort> {
    let mut child = match overlay.coordination.ownership.child.clone() {
        Some(child) if child.state.phase < ImportPhase::Active || attempt <= child.state.cursor.attempt => child,
        None if overlay.keys(&[DATA], &[TOTAL_END], 1)?.is_empty() => Child::default(),
        _ => return Err(invalid("This partition is in use, so a split cannot move keys into it.")),
    };
    if attempt > child.state.cursor.attempt {
        child = Child::default();
        child.state.cursor.attempt = attempt;
    }
    if child.state.phase != ImportPhase::Clearing {
        return Ok(true);
    }
    let ranges = [([DATA, 0], [TOTAL_END, 0]), expiry::SESSIONS, FRAGMENTS].map(|(from, to)| (from.into(), to.into()));
    let done = delete_batch(overlay, &ranges, &mut child.next_deleted)?;
    if done {
        child.state.phase = ImportPhase::Copying;
    }
    set_child(overlay, child)?;
    Ok(done)
}

/// Changes nothing unless `import` continues at the cursor.
pub fn import(overlay: &mut Overlay, import: &Import) -> Result<Cursor, Abort> {
    let state = current(overlay);
    let continues = (state.cursor.attempt, state.cursor.step) == (import.attempt, import.step);
    if state.phase != ImportPhase::Copying || !continues {
        return Ok(state.cursor);
    }
    let Some(Page { records, cursor, clock_ms, sealed }) = assemble(overlay, import)? else { return Ok(state.cursor) };
    records.iter().try_for_each(|record| store(overlay, record))?;
    if !planted::is(Defect::ChildClockRestarts) {
        let clock = overlay.clock()?;
        overlay.set_clock(Clock { ms: clock_ms, term: INHERITED, ..clock })?;
    }
    set_state(overlay, ImportState { cursor: cursor.clone(), sealed, ..state })?;
    Ok(cursor)
}

/// The page, once `import` completes it. The checksum fails if two drivers have interleaved their fragments.
fn assemble(overlay: &mut Overlay, import: &Import) -> Result<Option<Page>, Abort> {
    let Some(checksum) = import.checksum else {
        overlay.save(&[FRAGMENT, import.position], &import.fragment)?;
        return Ok(None);
    };
    let mut whole = Vec::new();
    for position in 0..import.position {
        whole.extend_from_slice(&overlay.load::<Bytes>(&[FRAGMENT, position])?);
    }
    whole.extend_from_slice(&import.fragment);
    for key in overlay.keys(&FRAGMENTS.0, &FRAGMENTS.1, usize::MAX)? {
        overlay.transfer(&key, None)?;
    }
    (Page::checksum(&whole) == checksum).then(|| Page::decode(&whole)).transpose().map_err(Abort::Refused)
}

fn store(overlay: &mut Overlay, Copied { key, stored, requeue_key }: &Copied) -> Result<(), Failure> {
    if let Some(stored) = stored.as_ref().filter(|_| planted::is(Defect::ImportDropsExpiry)) {
        return overlay.transfer(key, Some(Record::parse(stored)?.store(&mut Vec::new())));
    }
    overlay.transfer(key, stored.as_deref().map(SharedBytes::from))?;
    match stored.as_deref().and_then(Mark::of) {
        Some(mark) if !requeue_key.is_empty() => expiry::requeue_on_expiry(overlay, mark, &key[1..], requeue_key),
        _ => Ok(()),
    }
}

pub fn open(overlay: &mut Overlay, opening: &Opening, revision: u64) -> Result<u64, Abort> {
    let state = current(overlay);
    let refused = |message| Err(Abort::Refused(Failure::new(Code::Unavailable, message)));
    if state.sealed == 0 || (state.cursor.attempt, state.sealed) != (opening.attempt, opening.sealed) {
        return refused("The new partition has not imported its last page yet; try again.");
    }
    if state.phase >= ImportPhase::Open {
        return Ok(state.opened);
    }
    if revision <= state.sealed && !planted::is(Defect::ChildRevisionsRestart) {
        return refused("The new partition's revision has not been raised above its parent's yet; try again.");
    }
    tracing::debug!("A new partition opens at revision {revision} with {} sessions.", opening.sessions.len());
    expiry::import_sessions(overlay, &opening.sessions, revision)?;
    set_state(overlay, ImportState { phase: ImportPhase::Open, opened: revision, ..state })?;
    Ok(revision)
}

pub fn activate(overlay: &mut Overlay) -> Result<(), Abort> {
    overlay.coordination.ownership.check_open().map_err(Abort::Refused)?;
    if overlay.coordination.ownership.phase() == ImportPhase::Open {
        set_state(overlay, ImportState { phase: ImportPhase::Active, ..current(overlay) })?;
        overlay.coordination.agenda.hurry();
    }
    Ok(())
}

fn current(overlay: &Overlay) -> ImportState {
    overlay.coordination.ownership.child.as_ref().map(|child| child.state.clone()).unwrap_or_default()
}

fn set_state(overlay: &mut Overlay, state: ImportState) -> Result<(), Failure> {
    set_child(overlay, Child { state, next_deleted: Vec::new() })
}

fn set_child(overlay: &mut Overlay, child: Child) -> Result<(), Failure> {
    let progress = |state: &ImportState| (state.cursor.attempt, state.phase);
    debug_assert!(
        overlay.coordination.ownership.child.as_ref().is_none_or(|was| progress(&was.state) <= progress(&child.state)),
        "only a later attempt starts an import again"
    );
    overlay.save(&[CHILD], &child)?;
    overlay.coordination.ownership_mut().child = Some(child);
    Ok(())
}
