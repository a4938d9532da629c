//! Writes the [`backup`] of a partitioned store, fetching a snapshot from each group's leader in turn.

use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use tokio::time::{Instant, sleep, timeout_at};

use super::calls;
use crate::base::error::{Code, Failure};
use crate::base::machine::Outcome;
use crate::base::meter::Counter;
use crate::node::apply::bookkeeping::Books;
use crate::node::core::Core;
use crate::node::state::messages::decode;
use crate::node::tasks::partition_service::Request;
use crate::partitions::EVERYWHERE;
use crate::partitions::backup::{self, Head};
use crate::runtime::durable::blocking;

/// How long a group may be without a leader, or a server may take for one piece, before the backup fails.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Answers the open request `ticket` as [`crate::node::Node::backup`] says, unless it times out.
pub async fn serve(core: Arc<Core>, ticket: u64) {
    let Some(deadline) = core.requests.deadline(ticket) else { return };
    if let Ok(outcome) = timeout_at(deadline, save(&core, deadline)).await {
        core.answer(ticket, outcome);
    }
}

async fn save(core: &Arc<Core>, deadline: Instant) -> Outcome {
    let undivided = || Failure::invalid("This store has no partitions: its snapshot is its backup.");
    let (links, layout) = core.links().zip(core.config.partitions.clone()).ok_or_else(undivided)?;
    core.check_layout()?;
    let busy = |_| Failure::new(Code::Overloaded, "This server is taking a backup already; wait until it is done.");
    let _one_at_a_time = links.saving.try_lock().map_err(busy)?;
    let counter = core.snapshots.backup.begin("backup", 0);
    let (dir, mut index) = (core.snapshots.directory(), 0);
    let mut writer = blocking(move || backup::Writer::begin(&dir, &layout)).await?;
    // The own group comes last: a partition takes new users only from a membership that is newer than the one it knows
    // (`Users`).
    for number in links.all().iter().map(|link| link.number).chain([EVERYWHERE]) {
        let export = Export::of(core, number, deadline).await.map_err(|failure| without(number, &failure))?;
        index = backup::add_index(index, export.head.index);
        writer = export.copy(core, writer, &counter).await.map_err(|failure| without(number, &failure))?;
    }
    let path = blocking(move || writer.finish()).await?;
    let mut answer = Vec::new();
    answer.put_u64_le(index);
    answer.put_slice(path.as_os_str().as_encoded_bytes());
    Ok(answer.into())
}

/// A snapshot that `server` keeps open.
struct Export {
    server: String,
    id: u64,
    head: Head,
}

impl Export {
    async fn of(core: &Arc<Core>, number: u16, deadline: Instant) -> Result<Export, Failure> {
        let (server, exported) = open_export(core, number, deadline).await?;
        let (id, mut head): (u64, Head) = decode(&exported)?;
        if number == EVERYWHERE {
            let mut books = Books::from_notes(&head.notes)?;
            books.placed.forget_servers();
            head.notes = books.to_notes()?;
        }
        Ok(Export { server, id, head })
    }

    async fn copy(
        self,
        core: &Arc<Core>,
        mut writer: backup::Writer,
        counter: &Counter,
    ) -> Result<backup::Writer, Failure> {
        let (Export { server, id, head }, mut offset) = (self, 0);
        writer = blocking(move || writer.head(&head).map(|()| writer)).await?;
        loop {
            let piece = calls::call(core, &server, Request::Piece { id, offset }, TIMEOUT).await?;
            counter.add(piece.len());
            let len = piece.len() as u64;
            writer = blocking(move || writer.piece(&piece).map(|()| writer)).await?;
            if len == 0 {
                return Ok(writer);
            }
            offset += len;
        }
    }
}

/// Starts a snapshot export of group `number`; returns the exporting server and its response.
async fn open_export(core: &Arc<Core>, number: u16, deadline: Instant) -> Result<(String, Bytes), Failure> {
    let give_up = Instant::now() + TIMEOUT;
    loop {
        let (request, left) = (Request::Export(number), deadline.saturating_duration_since(Instant::now()));
        let (exported, server) = match core.link(number) {
            None => (calls::call(core, &core.config.name, request, left).await, core.config.name.clone()),
            Some(link) => {
                let leader = timeout_at(give_up, calls::leader(link)).await.map_err(|_| calls::no_leader(link))?;
                (calls::call_leader(core, link, &leader, request, left).await, leader)
            }
        };
        match exported {
            Err(failure) if calls::is_retryable(&failure) && Instant::now() < give_up => sleep(calls::RETRY).await,
            exported => return Ok((server, exported?)),
        }
    }
}

fn without(number: u16, failure: &Failure) -> Failure {
    let part =
        if number == EVERYWHERE { "the keys that all servers have".into() } else { format!("partition {number}") };
    let code = if calls::is_retryable(failure) { Code::Unavailable } else { failure.code };
    Failure::new(code, format!("The backup failed at {part}; take it again. {failure}"))
}
