//! Cross-partition scans: partitions are read in turn, each as a consistent view on one replica.

use bytes::Bytes;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::TOURS_MAX;
use quorate_base::machine::Outcome;
use quorate_session::partitions::{ROOT_GROUP, Routes};
use quorate_session::requests::FIRST_TICKET;
use quorate_session::session::Consistency;
use quorate_store::kv::op::{Read, WalkAnswer};

use super::calls;
use super::reading::{Answer, ReadContext};
use crate::node::partition_service::walk_lost;
use crate::node::partitions::state::links::{OpenCursor, Scan};

/// The first page of a scan of `from..to`.
pub async fn begin(context: &ReadContext<'_>, from: &[u8], to: &[u8], descending: bool) -> Outcome {
    let rest = Some((Bytes::copy_from_slice(from), Bytes::copy_from_slice(to)));
    step(context, context.ticket, Scan { present: None, rest, descending, consistency: context.consistency }).await
}

/// The next page of scan `id`. Fails with `Compacted` if it cannot continue.
pub async fn next(context: &ReadContext<'_>, id: u64) -> Outcome {
    if began_undivided(id) {
        return Ok(context.ask(ROOT_GROUP, &Read::Next { walk: id }).await?.body);
    }
    let scan = context.links.scans.lock().remove(&id).ok_or_else(walk_lost)?;
    step(context, id, scan.clone()).await.inspect_err(|failure| {
        if failure.code == Code::Moved {
            keep(context, id, scan);
        }
    })
}

/// Such a scan is a cursor of the root group's store, whose view outlasts the split.
fn began_undivided(id: u64) -> bool {
    id < FIRST_TICKET
}

/// Closes scan `id`, if it is open.
pub async fn end(context: &ReadContext<'_>, id: u64) -> Outcome {
    if began_undivided(id) {
        return Ok(context.ask(ROOT_GROUP, &Read::End { walk: id }).await?.body);
    }
    let present = context.links.scans.lock().remove(&id).and_then(|scan| scan.present);
    match present {
        Some(open) => Ok(resume(context, &open, Read::End { walk: open.walk }).await?.body),
        None => Ok(Bytes::from_static(&[0; 8])),
    }
}

async fn step(context: &ReadContext<'_>, id: u64, mut scan: Scan) -> Outcome {
    let (partition, answer) = match scan.present.take() {
        Some(open) => (open.partition, resume(context, &open, Read::Next { walk: open.walk }).await?),
        None => {
            let (owner, read) = take_piece(context.routes, &mut scan).ok_or_else(walk_lost)?;
            (owner, ReadContext { consistency: scan.consistency, ..*context }.ask(owner, &read).await?)
        }
    };
    let WalkAnswer { mut part, walk } = WalkAnswer::decode(answer.body)?;
    scan.present = part.more.then_some(OpenCursor { partition, server: answer.server, run: answer.run, walk });
    part.more |= scan.rest.is_some();
    if part.more {
        keep(context, id, scan);
    }
    Ok(WalkAnswer { part, walk: id }.encode().into())
}

/// Takes the next keys that have one owner. They are routed only now, because a split may have moved them.
fn take_piece(routes: &Routes, scan: &mut Scan) -> Option<(u16, Read)> {
    let (from, to) = scan.rest.take()?;
    let descending = scan.descending;
    let (owner, from, to) = match routes.between(&from, Some(&to)) {
        [.., _, last] if descending => {
            scan.rest = Some((from, last.from.clone().into()));
            (last.owner, last.from.clone().into(), to)
        }
        [first, second, ..] => {
            scan.rest = Some((second.from.clone().into(), to));
            (first.owner, from, second.from.clone().into())
        }
        _ => (routes.owner(&from), from, to),
    };
    Some((owner, Read::Walk { from, to, descending }))
}

fn keep(context: &ReadContext<'_>, id: u64, scan: Scan) {
    let mut scans = context.links.scans.lock();
    if scans.len() >= TOURS_MAX {
        scans.pop_first();
    }
    scans.insert(id, scan);
}

/// Not idempotent, so never retried: the replica may have advanced its cursor.
async fn resume(context: &ReadContext<'_>, open: &OpenCursor, read: Read) -> Result<Answer, Failure> {
    let context = ReadContext { consistency: Consistency::Local, ..*context };
    let reading = context.reading(open.partition, &read.encode(), 0, Some(open.run));
    let answer = context.ask_at(&open.server, open.partition, reading).await;
    answer.map_err(|failure| if calls::is_retryable(&failure) { walk_lost() } else { failure })
}
