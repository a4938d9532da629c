//! The worker that reads old entries from the files; the parent module explains why it has its own thread.

use std::sync::Arc;

use quorate_base::error::Failure;
use quorate_base::memory;
use quorate_base::runtime::chance::is_inline;
use quorate_base::runtime::delays::{Pace, Stage};
use quorate_base::runtime::panics;
use quorate_base::runtime::worker::apart;
use raft_engine::Error;
use tokio::sync::{mpsc, oneshot};

use super::on_disk::OnDisk;
use super::record::{self, Record};
use super::state::corrupt;
use crate::raft_types::Entry;

/// Request for the entries `first..end`: as many as fit into `bytes`, at least one.
pub(super) struct Request {
    pub first: u64,
    pub end: u64,
    pub bytes: usize,
    pub reply: oneshot::Sender<Result<Option<Vec<Entry>>, Failure>>,
}

pub(super) type Engine = raft_engine::Engine<OnDisk>;

/// Answers requests until all senders are dropped.
pub(super) async fn run(engine: Arc<Engine>, group: u64, mut requests: mpsc::Receiver<Request>, pace: Pace) {
    while let Some(request) = requests.recv().await {
        pace.pass(Stage::LogRead).await;
        let read = || read(&engine, group, request.first, request.end, request.bytes);
        // raft-engine keeps the last batch that a thread has read, of any size, until that thread ends.
        let entries = if is_inline() || memory::budget().is_some() { apart(read) } else { read() };
        // The caller may have given up.
        drop(request.reply.send(entries));
    }
}

/// Reads entries; `None` when they are missing (purged meanwhile). Fails with `Corrupt` or `Io`. A thread must
/// never read more than one store.
pub(super) fn read(
    engine: &Engine,
    group: u64,
    first: u64,
    end: u64,
    bytes: usize,
) -> Result<Option<Vec<Entry>>, Failure> {
    let mut records = Vec::new();
    let fetched = panics::catch(|| engine.fetch_entries_to::<Record>(group, first, end, Some(bytes), &mut records));
    match fetched {
        Ok(Ok(_)) => {
            let entries: Result<Vec<Entry>, Failure> = records.into_iter().map(record::decode).collect();
            entries
                .map(Some)
                .map_err(|failure| damaged(engine.path(), first, end, failure.message.trim_end_matches('.')))
        }
        Ok(Err(Error::EntryCompacted | Error::EntryNotFound)) => Ok(None),
        Ok(Err(Error::Io(error))) => {
            Err(Failure::io(format!("Reading log entries {first} to {} in {}", end - 1, engine.path()), &error))
        }
        Ok(Err(error)) => Err(damaged(engine.path(), first, end, &error.to_string())),
        Err(_) => Err(damaged(engine.path(), first, end, "an entry is not where the index says")),
    }
}

fn damaged(dir: &str, first: u64, end: u64, why: &str) -> Failure {
    corrupt(format!("The log in {dir} is damaged between entries {first} and {}: {why}.", end - 1))
}
