//! Sessions, which own ephemeral keys and last as long as their node renews them.

use bytes::Buf;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::SESSION_MS;
use quorate_base::machine::Committed;

use super::{ExpiryBudget, TICK_MAX_MS, clock};
use crate::kv::commands::overlay::Overlay;
use crate::kv::op::{MovedSession, Span};
use crate::kv::record::SharedBytes;
use crate::kv::record::mark::{MARK_BYTES, Mark, SESSION, SessionId, WITH};
use crate::kv::record::{EXPIRY, end_of_prefix, just_after, key_in};
use crate::kv::state::shared::View;

const OVER: u64 = 0;
/// The keys of all sessions, with their keyspace byte, are in this range.
pub const ALL: ([u8; 2], [u8; 2]) = ([EXPIRY, SESSION], [EXPIRY, SESSION + 1]);

struct Session {
    /// [`OVER`] when its entries are being removed.
    deadline: u64,
    /// The revision at which it began.
    began: u64,
}

/// Extends the session of `writer` to at least [`SESSION_MS`] from now, for a write of an ephemeral key. False if it
/// has expired and its keys are still being deleted.
pub fn begin(overlay: &mut Overlay, writer: &Committed) -> Result<bool, Failure> {
    let session = super::session(&writer.id);
    let revision = writer.index;
    let until = deadline(clock::now(overlay, writer)?, SESSION_MS);
    let began = match read(overlay, session)? {
        Some(present) if present.deadline == OVER => return Ok(false),
        Some(present) if present.deadline >= until => return Ok(true),
        present => present.map_or(revision, |present| present.began),
    };
    write(overlay, session, Some(Session { deadline: until, began }))?;
    Ok(true)
}

/// Extends the session of `command` to `last_ms` from now if it has entries, and returns its first revision. Ends its
/// node's earlier sessions.
pub fn renew(
    overlay: &mut Overlay,
    command: &Committed,
    last_ms: u64,
    budget: &mut ExpiryBudget,
) -> Result<u64, Failure> {
    let session = super::session(&command.id);
    if let Some(earlier) = session.incarnation.checked_sub(1) {
        end_up_to(overlay, SessionId { incarnation: earlier, ..session }, budget)?;
    }
    let present = read(overlay, session)?.filter(|session| session.deadline != OVER);
    let Some(Session { began, .. }) = present else { return Ok(0) };
    let deadline = deadline(clock::now(overlay, command)?, last_ms);
    write(overlay, session, Some(Session { deadline, began }))?;
    Ok(began)
}

/// Ends `session` and the earlier ones of its node.
pub fn end_up_to(overlay: &mut Overlay, session: SessionId, budget: &mut ExpiryBudget) -> Result<(), Failure> {
    let first = key_in(EXPIRY, &key(SessionId { incarnation: 0, ..session }));
    for ended in overlay.keys(&first, &just_after(&key_in(EXPIRY, &key(session))), usize::MAX)? {
        end(overlay, parse_key(&ended)?, budget)?;
    }
    Ok(())
}

/// The sessions that were not renewed until `now`, in order. Reads each session about once per TTL.
pub fn overdue(overlay: &mut Overlay, now: u64) -> Result<Vec<SessionId>, Failure> {
    let mut overdue = Vec::new();
    // Looking ahead replaces outdated bounds before the leader would tick for them.
    for session in overlay.coordination.agenda.take_sessions(now + TICK_MAX_MS) {
        let Some(Session { deadline, .. }) = read(overlay, session)? else { continue };
        overlay.coordination.agenda.note_session(session, deadline);
        if deadline <= now {
            overdue.push(session);
        }
    }
    overdue.sort();
    Ok(overdue)
}

/// Whether the end of the overdue `session` has yet to begin, and takes keys from its owner.
pub fn is_about_to_lose_keys(overlay: &mut Overlay, session: SessionId) -> Result<bool, Failure> {
    let from = key_in(EXPIRY, &Mark::with(session).key(b""));
    let is_live = read(overlay, session)?.is_some_and(|session| session.deadline != OVER);
    Ok(is_live && !overlay.keys(&from, &end_of_prefix(&from), 1)?.is_empty())
}

/// Ends `session`, or marks it as over if the budget does not cover its keys.
pub fn end(overlay: &mut Overlay, session: SessionId, budget: &mut ExpiryBudget) -> Result<(), Failure> {
    let from = key_in(EXPIRY, &Mark::with(session).key(b""));
    let all = budget.remove(overlay, &from, &end_of_prefix(&from))?;
    // The next tick ends what is left.
    write(overlay, session, (!all).then_some(Session { deadline: OVER, began: budget.revision }))
}

/// The sessions that own keys in `span`, and have lasted since these were `sealed`.
pub fn export_sessions(view: &View, span: &Span, sealed: u64) -> Result<Vec<MovedSession>, Failure> {
    let mut moved = Vec::new();
    for item in view.range(&ALL.0, &ALL.1) {
        let (key, stored) = item?;
        let id = parse_key(&key)?;
        if let Some(Session { deadline, began }) = parse(Some(stored))?
            && deadline != OVER
            && began < sealed
            && owns_any(view, id, span)?
        {
            moved.push(MovedSession { node: id.node, incarnation: id.incarnation, deadline, began });
        }
    }
    Ok(moved)
}

fn owns_any(view: &View, session: SessionId, span: &Span) -> Result<bool, Failure> {
    let indexed = |key: &[u8]| key_in(EXPIRY, &Mark::with(session).key(key));
    for range in span.ranges() {
        let end = range.to.as_deref().map_or_else(|| end_of_prefix(&indexed(b"")), indexed);
        if view.range(&indexed(&range.from), &end).next().transpose()?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Gives the `live` sessions at least [`SESSION_MS`] to be renewed here. All other owners of imported keys have ended.
pub fn import_sessions(overlay: &mut Overlay, live: &[MovedSession], revision: u64) -> Result<(), Failure> {
    let mut owners = Vec::new();
    let mut from = vec![EXPIRY, WITH];
    while let Some(indexed) = overlay.keys(&from, &[EXPIRY, WITH + 1], 1)?.pop() {
        owners.push(parse_key(&indexed[..=MARK_BYTES])?);
        from = end_of_prefix(&indexed[..=MARK_BYTES]);
    }
    for owner in owners {
        write(overlay, owner, Some(Session { deadline: OVER, began: revision }))?;
    }
    let grace = deadline(overlay.clock()?.ms, SESSION_MS);
    live.iter().try_for_each(|&MovedSession { node, incarnation, deadline, began }| {
        write(overlay, SessionId { node, incarnation }, Some(Session { deadline: deadline.max(grace), began }))
    })
}

/// The session whose key, with its keyspace byte, is `key`. Fails with `Corrupt`.
pub fn parse_key(key: &[u8]) -> Result<SessionId, Failure> {
    if key.len() != 1 + MARK_BYTES {
        return Err(Failure::new(Code::Corrupt, format!("The key of a session has {} bytes.", key.len())));
    }
    let mut numbers = &key[2..];
    Ok(SessionId { node: numbers.get_u64(), incarnation: numbers.get_u64() })
}

/// Sessions keep their slack in stamped batches too. It covers what an outage adds to the clock, and an owner whose
/// clock is slower than the leader's.
fn deadline(now: u64, last_ms: u64) -> u64 {
    now.saturating_add(last_ms).saturating_add(TICK_MAX_MS)
}

fn key(session: SessionId) -> Vec<u8> {
    Mark::new(SESSION, session.node, session.incarnation).key(b"")
}

fn read(overlay: &mut Overlay, session: SessionId) -> Result<Option<Session>, Failure> {
    parse(overlay.found(EXPIRY, &key(session))?)
}

/// See [`Read::Session`](crate::kv::op::Read::Session).
pub fn session_start(view: &View, session: SessionId) -> Result<u64, Failure> {
    let found = parse(view.get(&key_in(EXPIRY, &key(session)))?)?;
    Ok(found.map_or(0, |session| if session.deadline == OVER { u64::MAX } else { session.began }))
}

fn parse(stored: Option<SharedBytes>) -> Result<Option<Session>, Failure> {
    let Some(stored) = stored else { return Ok(None) };
    if stored.len() != 16 {
        return Err(Failure::new(Code::Corrupt, format!("A session has {} bytes instead of 16.", stored.len())));
    }
    let mut numbers = &stored[..];
    Ok(Some(Session { deadline: numbers.get_u64_le(), began: numbers.get_u64_le() }))
}

fn write(overlay: &mut Overlay, session: SessionId, to: Option<Session>) -> Result<(), Failure> {
    let stored = to.map(|to| SharedBytes::from([to.deadline.to_le_bytes(), to.began.to_le_bytes()].concat()));
    overlay.set(EXPIRY, &key(session), stored)
}
