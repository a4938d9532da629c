//! The worker that does all writing.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::error::{Code, Failure};
use quorate_base::limits::LOG_BATCH_BYTES;
use quorate_base::memory;
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::chance::is_inline;
use quorate_base::runtime::delays::{Pace, Stage};
use quorate_base::runtime::disk::Disk;
use quorate_base::runtime::panics;
use quorate_base::runtime::worker::apart;
use raft_engine::{Command, LogBatch};

use super::files::Ledger;
use super::marks::{self, Marks};
use super::on_disk::system_error;
use super::plants::{self, Plants};
use super::reader::Engine;
use super::record::Record;
use super::release;
use super::state::{Operation, Shared};
use super::sync_monitor::SyncMonitor;

/// How long the writer waits for an operation before it writes the committed position alone.
const LINGER: Duration = Duration::from_millis(20);

/// See the module.
pub(super) struct Writer {
    engine: Arc<Engine>,
    group: u64,
    seen: Arc<SyncMonitor>,
    pub shared: Arc<Shared>,
    /// The marks of the last batch written.
    marks: Marks,
    /// First and last entry in raft-engine's index, which may extend beyond the tail.
    span: Option<(u64, u64)>,
    pub ledger: Ledger,
    batch: LogBatch,
    plants: Plants,
}

/// The contents of a batch, besides the marks.
#[derive(Default)]
struct Contents {
    entries: u64,
    highest: Option<u64>,
    purges: bool,
}

impl Writer {
    /// A writer that continues after `marks`.
    pub fn new(
        engine: Arc<Engine>,
        group: u64,
        seen: Arc<SyncMonitor>,
        shared: Arc<Shared>,
        marks: Marks,
        ledger: Ledger,
    ) -> Writer {
        let span = engine.first_index(group).zip(engine.last_index(group));
        Writer {
            engine,
            group,
            seen,
            shared,
            marks,
            span,
            ledger,
            batch: LogBatch::default(),
            plants: Plants::default(),
        }
    }

    /// Writes only the marks and syncs. This makes everything found at open durable, which the page cache left by a
    /// killed process is not.
    pub fn settle(&mut self) -> Result<(), Failure> {
        self.write_caught(&[], true)
    }

    /// Writes until the store closes.
    pub async fn run(mut self, pace: Pace) {
        loop {
            let mut operations = self.shared.take(LOG_BATCH_BYTES, LINGER).await;
            if planted::is(Defect::VoteReordered) {
                operations = self.plants.keep_votes_back(operations);
            }
            let _timing = self.shared.writing.start();
            pace.pass(Stage::LogWrite).await;
            let closing = {
                let state = self.shared.state.lock();
                state.closing && state.queue.is_empty() && operations.is_empty()
            };
            let outcome = self.turn(&operations);
            pace.pass(Stage::LogSynced).await;
            self.shared.state.lock().finished(operations.len() as u64);
            self.complete(operations, &outcome);
            if closing {
                return;
            }
        }
    }

    /// Releases come last, so that no append waits for them. Their failures leave the log intact.
    fn complete(&self, operations: Vec<Operation>, outcome: &Result<(), Failure>) {
        let mut releases = Vec::new();
        for operation in operations {
            match operation {
                Operation::Release { disk, done } if outcome.is_ok() => releases.push((disk, done)),
                other => other.complete(outcome),
            }
        }
        releases.into_iter().for_each(|(disk, done)| drop(done.send(self.release_files(disk.as_ref()))));
    }

    fn release_files(&self, disk: &dyn Disk) -> Result<(), Failure> {
        let Some(purged) = self.marks.purged else { return Ok(()) };
        release::delete_before(disk, self.engine.path().as_ref(), self.ledger.first_live(purged.index))
    }

    fn turn(&mut self, operations: &[Operation]) -> Result<(), Failure> {
        let (failure, committed_is_new) = {
            let state = self.shared.state.lock();
            (state.failure.clone(), state.committed_is_new)
        };
        let outcome = match failure {
            Some(failure) => Err(failure),
            None if operations.is_empty() && !committed_is_new => Ok(()),
            None => self.write_caught(operations, !operations.is_empty() && !plants::unsynced(operations)),
        };
        if let Err(failure) = &outcome {
            self.shared.fail(failure);
        }
        outcome
    }

    fn write_caught(&mut self, operations: &[Operation], sync: bool) -> Result<(), Failure> {
        // raft-engine syncs its directory past the file system that it is given, and unwraps the result.
        panics::catch(|| self.write(operations, sync)).unwrap_or_else(|panic| match panic.os_error {
            Some(error) => Err(self.failed(error.into())),
            None => Err(Failure::new(Code::Io, format!("Writing the log in {} {panic}.", self.engine.path()))),
        })
    }

    /// Writes `operations` and the marks as one batch.
    fn write(&mut self, operations: &[Operation], sync: bool) -> Result<(), Failure> {
        let contents = self.fill(operations)?;
        self.marks.seq += 1;
        self.adopt_committed(operations.len() as u64);
        if planted::is(Defect::PurgedNotDurable) {
            self.marks.purged = None;
        }
        self.batch.put(self.group, marks::KEY.to_vec(), self.marks.encode()).map_err(|error| self.failed(error))?;
        let bytes = self.engine.write(&mut self.batch, sync).map_err(|error| self.failed(error))?;
        if memory::is_too_large_to_keep(bytes) {
            self.batch = LogBatch::default();
        }
        if let Some(failure) = self.seen.failure() {
            return Err(failure);
        }
        if sync {
            self.marks.synced = self.marks.seq;
        }
        self.count(&contents, bytes);
        let new_file = self.ledger.wrote(self.seen.current(), contents.highest);
        if sync && (contents.purges || new_file) {
            self.drop_files()?;
        }
        Ok(())
    }

    fn fill(&mut self, operations: &[Operation]) -> Result<Contents, Failure> {
        let mut contents = Contents::default();
        if let Some(vote) = self.plants.vote_of_before(!operations.is_empty()) {
            self.marks.vote = Some(vote);
        }
        for operation in operations {
            match operation {
                Operation::Append { records, tail, .. } => {
                    let Some(first) = records.first() else { continue };
                    self.resign(first.index, tail.index);
                    self.batch.add_entries::<Record>(self.group, records).map_err(|error| self.failed(error))?;
                    self.marks.append(first.index, *tail);
                    if let Some(last) = self.plants.leave_behind(&mut self.batch, self.group, tail.index) {
                        self.marks.append(first.index, last);
                    }
                    contents.entries += records.len() as u64;
                    contents.highest = contents.highest.max(Some(tail.index));
                }
                Operation::Truncate { after } => {
                    if planted::is(Defect::HoleAfterTruncate) {
                        let first = after.map_or(0, |after| after.index + 1);
                        self.plants.keep_behind(&self.engine, self.group, first, self.marks.tail);
                    }
                    self.marks.truncate(*after);
                }
                Operation::Purge { upto } => {
                    self.marks.purge(*upto);
                    self.compact(upto.index + 1);
                    contents.purges = true;
                }
                Operation::Release { .. } => {}
                Operation::Vote { vote, .. } => self.marks.vote = Some(*vote),
            }
        }
        Ok(contents)
    }

    /// raft-engine accepts only entries that overwrite or extend what it has; other entries there are dropped first.
    fn resign(&mut self, first: u64, last: u64) {
        match self.span {
            Some((from, to)) if first < from || first > to + 1 => {
                self.compact(to + 1);
                self.span = Some((first, last));
            }
            Some((from, _)) => self.span = Some((from, last)),
            None => self.span = Some((first, last)),
        }
    }

    fn compact(&mut self, first: u64) {
        self.batch.add_command(self.group, Command::Compact { index: first });
        self.span = self.span.filter(|span| span.1 >= first).map(|(from, to)| (from.max(first), to));
    }

    /// Records the newest committed position in a batch of `operations`, unless it lies beyond them.
    fn adopt_committed(&mut self, operations: u64) {
        let mut state = self.shared.state.lock();
        if let Some(committed) = state.committed_by(operations, self.marks.tail) {
            self.marks.committed = committed;
            state.committed_is_new = false;
        }
    }

    fn count(&self, contents: &Contents, bytes: usize) {
        let mut state = self.shared.state.lock();
        state.batches += 1;
        state.entries += contents.entries;
        state.bytes += bytes as u64;
    }

    /// Releases files for reuse. The purged position that allows it is already durable.
    fn drop_files(&mut self) -> Result<(), Failure> {
        let Some(purged) = self.marks.purged else { return Ok(()) };
        let count = self.ledger.droppable(purged.index);
        if count == 0 {
            return Ok(());
        }
        self.purge_files()?;
        self.ledger.dropped(count);
        self.seen.failure().map_or(Ok(()), Err)
    }

    /// raft-engine may read here, and would mix up several stores on one thread.
    fn purge_files(&self) -> Result<(), Failure> {
        let purge = || self.engine.purge_expired_files().map(drop).map_err(|error| self.failed(error));
        if is_inline() { apart(purge) } else { purge() }
    }

    fn failed(&self, error: raft_engine::Error) -> Failure {
        let doing = format!("Writing the log in {}", self.engine.path());
        match system_error(error) {
            Ok(error) => Failure::io(doing, &error),
            Err(other) => Failure::new(Code::Io, format!("{doing}: {other}")),
        }
    }
}
