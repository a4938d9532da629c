//! Cuts a transaction into one part per partition, and assembles the outcome that a single log would have given.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes};
use quorate_base::error::Failure;
use quorate_base::machine::Outcome;
use quorate_store::kv::op::{FailedGuard, Txn, TxnOutcome, Write, Written};

use crate::partitions::{Piece, Routes};

/// The index of `writes` where both branches are listed.
pub const THEN: usize = 0;
/// The index of `else_writes`.
pub const ELSE: usize = 1;

/// One partition's share of a transaction.
#[derive(Default)]
pub struct Part {
    pub partition: u16,
    pub txn: Txn,
    /// The positions of its guards in the whole transaction.
    guards: Vec<usize>,
    /// The same for the writes of each branch.
    writes: [Vec<usize>; 2],
}

/// A transaction in parts.
pub struct Plan {
    /// Ascending by partition.
    pub parts: Vec<Part>,
    guards: usize,
}

impl Plan {
    /// Fails with `CrossPartition` if a split key cuts a single guard or write, other than an unlimited delete range.
    pub fn of(txn: &Txn, routes: &Routes) -> Result<Plan, Failure> {
        let mut parts = BTreeMap::<u16, Part>::new();
        for (position, guard) in txn.guards.iter().enumerate() {
            let part = parts.entry(routes.of_txn(&Txn { guards: vec![guard.clone()], ..Txn::default() })?).or_default();
            part.txn.guards.push(guard.clone());
            part.guards.push(position);
        }
        for (branch, writes) in [(THEN, &txn.writes), (ELSE, &txn.else_writes)] {
            for (position, write) in writes.iter().enumerate() {
                for (partition, write) in cut(write, routes)? {
                    let part = parts.entry(partition).or_default();
                    if branch == THEN { &mut part.txn.writes } else { &mut part.txn.else_writes }.push(write);
                    part.writes[branch].push(position);
                }
            }
        }
        let parts = parts.into_iter().map(|(partition, part)| Part { partition, ..part }).collect();
        Ok(Plan { parts, guards: txn.guards.len() })
    }

    /// Its partitions as a bit set.
    pub fn partitions(&self) -> u128 {
        self.parts.iter().map(|part| 1 << part.partition).sum()
    }

    /// Renumbers the failed guard of a part, or its full queue in `branch`, for the whole transaction.
    pub fn renumber(&self, part: usize, branch: usize, failed: FailedGuard) -> Result<FailedGuard, Failure> {
        let part = &self.parts[part];
        let writes = part.writes[branch].iter().map(|position| self.guards + position);
        let index = part.guards.iter().copied().chain(writes).nth(failed.index.into()).ok_or_else(mismatch)?;
        Ok(FailedGuard { index: index.min(usize::from(u16::MAX - 1)) as u16, ..failed })
    }

    /// The outcome of the whole, given that of each part and the first failed guard with its part.
    pub fn assemble(&self, outcomes: &[TxnOutcome], failed: Option<(usize, FailedGuard)>) -> Outcome {
        let branch = usize::from(failed.is_some());
        let mut results = BTreeMap::new();
        for (part, outcome) in self.parts.iter().zip(outcomes) {
            if part.writes[branch].len() != outcome.results.len() {
                return Err(mismatch());
            }
            for (position, result) in part.writes[branch].iter().zip(&outcome.results) {
                results.entry(position).and_modify(|sum| add_removed(sum, result)).or_insert_with(|| result.clone());
            }
        }
        let (failed_part, failed) = failed.unzip();
        let revision = outcomes[self.main_part(branch, failed_part)].revision;
        let mut out = TxnOutcome { revision, failed, results: results.into_values().collect() }.encode();
        out.put_u16_le(self.parts.len() as u16);
        for (part, outcome) in self.parts.iter().zip(outcomes) {
            out.put_u16_le(part.partition);
            out.put_u64_le(outcome.revision);
        }
        Ok(out.into())
    }

    /// The part whose revision the caller gets: preferably that of the first key written, for use in a later guard.
    fn main_part(&self, branch: usize, failed_part: Option<usize>) -> usize {
        let rank = |write: &Write| match write {
            Write::Get { .. } => 4,
            Write::Queue { .. } | Write::Log { .. } => 2,
            Write::Delete { .. } | Write::DeleteRange { .. } | Write::Declare { .. } | Write::Undeclare { .. } => 1,
            _ => 0,
        };
        let writes = self.parts.iter().enumerate().flat_map(|(at, part)| {
            let writes = [&part.txn.writes, &part.txn.else_writes][branch].iter().zip(&part.writes[branch]);
            writes.map(move |(write, position)| (rank(write), *position, at))
        });
        writes.chain(failed_part.map(|at| (3, 0, at))).min().map_or(0, |(.., at)| at)
    }
}

fn cut(write: &Write, routes: &Routes) -> Result<Vec<(u16, Write)>, Failure> {
    let Write::DeleteRange { from, to, limit: 0 } = write else {
        return Ok(vec![(routes.of_txn(&Txn { writes: vec![write.clone()], ..Txn::default() })?, write.clone())]);
    };
    let clip = |piece: &Piece| {
        let from = Bytes::copy_from_slice(piece.from.as_slice().max(from));
        let to = Bytes::copy_from_slice(piece.to.as_deref().unwrap_or(to).min(to));
        (piece.owner, Write::DeleteRange { from, to, limit: 0 })
    };
    Ok(routes.between(from, Some(to)).iter().map(clip).collect())
}

fn add_removed(sum: &mut Written, piece: &Written) {
    if let (Written::Removed { count, more }, Written::Removed { count: added, more: left }) = (sum, piece) {
        *count += added;
        *more |= left;
    }
}

fn mismatch() -> Failure {
    Failure::internal("A partition's answer does not match its part of the transaction.")
}
