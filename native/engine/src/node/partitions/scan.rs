//! Cross-partition scans: partitions are read in turn, each as a consistent view on one replica.

use bytes::Bytes;

use super::calls;
use super::reading::{Answer, Asking};
use crate::base::error::Failure;
use crate::base::limits::TOURS_MAX;
use crate::base::machine::Outcome;
use crate::kv::op::{Read, WalkAnswer};
use crate::node::state::links::{Scan, Walking};
use crate::node::tasks::partition_service::walk_lost;
use crate::partitions::Piece;
use crate::session::Consistency;

/// The first page of a scan of `from..to`.
pub async fn begin(asking: &Asking<'_>, from: &[u8], to: &[u8], descending: bool) -> Outcome {
    let within = |piece: &Piece| Piece {
        owner: piece.owner,
        from: from.max(&piece.from).to_vec(),
        to: Some(piece.to.as_deref().map_or(to, |end| end.min(to)).to_vec()),
    };
    let mut rest: Vec<Piece> = asking.links.routes().between(from, Some(to)).iter().map(within).collect();
    if !descending {
        rest.reverse();
    }
    step(asking, asking.ticket, Scan { present: None, rest, descending, consistency: asking.consistency }).await
}

/// The next page of scan `id`. Fails with `Compacted` if it cannot continue.
pub async fn next(asking: &Asking<'_>, id: u64) -> Outcome {
    let scan = asking.links.scans.lock().remove(&id).ok_or_else(walk_lost)?;
    step(asking, id, scan).await
}

/// Closes scan `id`, if it is open.
pub async fn end(asking: &Asking<'_>, id: u64) -> Outcome {
    let present = asking.links.scans.lock().remove(&id).and_then(|scan| scan.present);
    match present {
        Some(walking) => Ok(resume(asking, &walking, Read::End { walk: walking.walk }).await?.body),
        None => Ok(Bytes::from_static(&[0; 8])),
    }
}

async fn step(asking: &Asking<'_>, id: u64, mut scan: Scan) -> Outcome {
    let (partition, answer) = match scan.present.take() {
        Some(walking) => (walking.partition, resume(asking, &walking, Read::Next { walk: walking.walk }).await?),
        None => {
            let Piece { owner, from, to } = scan.rest.pop().ok_or_else(walk_lost)?;
            let read = Read::Walk { from: from.into(), to: to.unwrap_or_default().into(), descending: scan.descending };
            (owner, Asking { consistency: scan.consistency, ..*asking }.ask(owner, &read).await?)
        }
    };
    let WalkAnswer { mut part, walk } = WalkAnswer::decode(answer.body)?;
    scan.present = part.more.then_some(Walking { partition, server: answer.server, run: answer.run, walk });
    part.more |= !scan.rest.is_empty();
    if part.more {
        let mut scans = asking.links.scans.lock();
        if scans.len() >= TOURS_MAX {
            scans.pop_first();
        }
        scans.insert(id, scan);
    }
    Ok(WalkAnswer { part, walk: id }.encode().into())
}

/// Not idempotent, so never retried: the replica may have advanced its cursor.
async fn resume(asking: &Asking<'_>, walking: &Walking, read: Read) -> Result<Answer, Failure> {
    let asking = Asking { consistency: Consistency::Local, ..*asking };
    let answer = asking.ask_at(&walking.server, walking.partition, asking.reading(&read, 0, Some(walking.run))).await;
    answer.map_err(|failure| if calls::is_retryable(&failure) { walk_lost() } else { failure })
}
