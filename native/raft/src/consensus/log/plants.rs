//! Planted defects of the log that need state; see [`quorate_base::planted`].

use quorate_base::planted::{self, Defect};
use quorate_base::runtime::worker::apart;
use raft_engine::LogBatch;
use raft_proto::eraftpb;

use super::reader::Engine;
use super::record::Record;
use super::state::Operation;
use crate::raft_types::{LogId, Vote};

/// State of the planted defects of one log.
#[derive(Default)]
pub(super) struct Plants {
    /// A vote that was answered but not written, and one that must be written next.
    late: Option<Vote>,
    ripe: Option<Vote>,
    /// Entries that a truncation should have removed, and the last of them.
    behind: Vec<eraftpb::Entry>,
    last_behind: Option<LogId>,
}

/// True when `operations` are to be written without a sync.
pub(super) fn unsynced(operations: &[Operation]) -> bool {
    let appends = || operations.iter().any(|operation| matches!(operation, Operation::Append { .. }));
    let votes = || operations.iter().any(|operation| matches!(operation, Operation::Vote { .. }));
    (planted::is(Defect::AckBeforeSync) && appends() && !votes())
        || (planted::is(Defect::VoteNotDurable) && votes() && !appends())
}

impl Plants {
    /// Answers votes at once without writing them; returns the other operations.
    pub fn keep_votes_back(&mut self, operations: Vec<Operation>) -> Vec<Operation> {
        let (votes, others): (Vec<_>, Vec<_>) =
            operations.into_iter().partition(|operation| matches!(operation, Operation::Vote { .. }));
        for operation in votes {
            if let Operation::Vote { vote, .. } = &operation {
                self.late = Some(*vote);
            }
            operation.complete(&Ok(()));
        }
        others
    }

    /// The vote that is to be written with a batch after one with entries.
    pub fn vote_of_before(&mut self, appends: bool) -> Option<Vote> {
        let ripe = self.ripe.take();
        if appends {
            self.ripe = self.late.take();
        }
        ripe
    }

    /// Keeps the entries `first..=tail` that are being truncated.
    pub fn keep_behind(&mut self, engine: &Engine, group: u64, first: u64, tail: Option<LogId>) {
        let Some(last) = tail.filter(|tail| tail.index >= first) else { return };
        let read = apart(|| {
            let mut records = Vec::new();
            // Entries that are missing are not left behind.
            let found = engine.fetch_entries_to::<Record>(group, first, last.index + 1, None, &mut records);
            Ok(found.map_or(Vec::new(), |_| records))
        });
        self.behind = read.unwrap_or_default();
        self.last_behind = tail;
    }

    /// Adds the entries after index `tail` to `batch` again, and returns the new last entry.
    pub fn leave_behind(&mut self, batch: &mut LogBatch, group: u64, tail: u64) -> Option<LogId> {
        self.behind.retain(|record| record.index > tail);
        let last = self.last_behind.filter(|_| !self.behind.is_empty())?;
        batch.add_entries::<Record>(group, &self.behind).ok().map(|()| last)
    }
}
