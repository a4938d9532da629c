//! A client that remembers revisions across restores and recoveries, as a fenced system or a cache does. It creates
//! *marks* in every group. The revision that creates an entry is what a lock hands out as its fencing token.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_engine::Failure;
use quorate_engine::kv::WatchSink;
use quorate_engine::kv::op::{Event, Read, ScanAnswer, Txn, TxnOutcome};
use quorate_engine::session::Consistency;
use tokio::sync::oneshot::{Receiver, error::TryRecvError};

use super::waiting::{TIMEOUT, send};
use super::{Step, violated};
use crate::driver::Run;
use crate::plan::{Kind, Plan, Procedure};
use crate::store::operations::text;

/// Interval between two marks, in ms.
const MARK_MS: u64 = 200;

/// The revisions of marks, by group and number.
pub(super) type Marks = BTreeMap<(u16, u64), u64>;

type Answer = Receiver<Result<u64, Failure>>;

/// The marks written so far, and the writes in flight.
pub(super) struct RevisionTracker {
    /// The marks that the current cluster must have.
    pub marks: Marks,
    open: BTreeMap<(u16, u64), Answer>,
    sent: u64,
    next_at: u64,
}

impl RevisionTracker {
    /// It is idle unless `plan` has the store, and a backup or a recovery.
    pub fn new(plan: &Plan) -> RevisionTracker {
        let needs = |kind| matches!(kind, Kind::Operate(Procedure::Backup | Procedure::Recover { .. }));
        let next_at =
            if plan.store.is_some() && plan.faults.iter().any(|fault| needs(fault.kind)) { 0 } else { u64::MAX };
        RevisionTracker { marks: Marks::new(), open: BTreeMap::new(), sent: 0, next_at }
    }
}

fn key(group: u16, number: impl std::fmt::Display) -> Bytes {
    match group {
        0 => text(format_args!("mark/{number}")),
        _ => text(format_args!("{group}/mark/{number}")),
    }
}

/// Writes a mark through `host`; the answer is its revision.
pub(super) fn mark(host: &crate::host::Host, group: u16, number: impl std::fmt::Display) -> Answer {
    let body = Txn::put(key(group, number), "").encode();
    send(host, |node| {
        let written = body.map(|body| node.write(body.into(), TIMEOUT));
        Box::pin(async move { Ok(TxnOutcome::decode(written?.await?)?.revision) })
    })
}

/// Keeps the first event of a watch.
#[derive(Default)]
struct First(Mutex<Option<Vec<u8>>>);

impl WatchSink for First {
    fn event(&self, event: Vec<u8>) -> bool {
        self.0.lock().get_or_insert(event);
        true
    }
}

impl Run<'_> {
    /// The root group, 0, and the partitions.
    pub(super) fn groups(&self) -> std::ops::RangeInclusive<u16> {
        0..=*self.plan.partitions().end()
    }

    /// Runs one step of the revision tracker.
    pub(crate) fn revision_tracker(&mut self) {
        self.collect_marks();
        if self.now >= self.operator.revision_tracker.next_at {
            let via = self.any_server();
            let groups = self.groups().len() as u64;
            let revision_tracker = &mut self.operator.revision_tracker;
            (revision_tracker.sent, revision_tracker.next_at) = (revision_tracker.sent + 1, self.now + MARK_MS);
            let group = (revision_tracker.sent % groups) as u16;
            revision_tracker
                .open
                .insert((group, revision_tracker.sent), mark(&self.hosts[via], group, revision_tracker.sent));
        }
    }

    pub(super) fn collect_marks(&mut self) {
        let RevisionTracker { marks, open, .. } = &mut self.operator.revision_tracker;
        open.retain(|(group, number), answer| match answer.try_recv() {
            Ok(Ok(revision)) => {
                marks.insert((*group, *number), revision);
                let mut world = self.shared.lock();
                world.note("witness", format_args!("has mark {number} in group {group} at {revision}"));
                let holds = world.revisions.issued(*group, revision);
                world.judge.note(holds);
                false
            }
            Ok(Err(_)) | Err(TryRecvError::Closed) => false,
            Err(TryRecvError::Empty) => true,
        });
    }

    /// Waits until every group has acknowledged a new mark.
    pub(super) fn mark_every_group(&mut self) -> Step {
        if self.plan.store.is_none() {
            return Ok(());
        }
        let from = self.operator.revision_tracker.sent + 1;
        self.until("progress", |run| {
            let marks = &run.operator.revision_tracker.marks;
            let silent = run.groups().find(|group| marks.range((*group, from)..(*group + 1, 0)).next().is_none());
            Ok(silent.map_or(Ok(()), |group| Err(format!("group {group} acknowledges no write"))))
        })
    }

    /// Checks that the marks have kept their revisions, and that a cursor of the lost cluster is told of its gap.
    pub(super) fn audit_marks(&mut self) -> Step {
        if self.plan.store.is_none() {
            return Ok(());
        }
        for group in self.groups() {
            let marks = self.operator.revision_tracker.marks.clone();
            let found = self.read_marks(group)?;
            for ((_, number), revision) in marks.range((group, 0)..(group + 1, 0)) {
                let has = found.get(&key(group, number));
                if has != Some(revision) {
                    let what = format!("mark {number} of group {group} had revision {revision}, and now has {has:?}");
                    return Err(violated("acknowledged", what));
                }
            }
            self.resume_old_watch(group)?;
        }
        Ok(())
    }

    fn read_marks(&mut self, group: u16) -> Step<BTreeMap<Bytes, u64>> {
        let mut found = BTreeMap::new();
        loop {
            let after = found.keys().next_back().cloned();
            let scan = Read::Scan { prefix: key(group, ""), after, limit: 0, keys_only: true };
            let page = ScanAnswer::decode(self.until("progress", |run| {
                let via = run.any_server();
                let scan = scan.encode().into();
                let page = send(&run.hosts[via], |node| node.read(Consistency::Linearizable, scan, TIMEOUT));
                Ok(run.answer(page)?.map_err(|failure| format!("group {group} cannot be read: {failure}")))
            })?)?;
            found.extend(page.entries.into_iter().map(|one| (one.key, one.entry.create)));
            if !page.more {
                return Ok(found);
            }
        }
    }

    fn resume_old_watch(&mut self, group: u16) -> Step {
        let from = self.shared.lock().revisions.floor(group) + 1;
        let first = Arc::new(First::default());
        let via = self.servers()[0];
        let mut watched = None;
        let event = self.until("revisions", |run| {
            // A watch ends with its process.
            let life = run.hosts[via].with(|life| life.number);
            if std::mem::replace(&mut watched, life) != life {
                run.hosts[via].with(|life| life.node.watch(from, false, &key(group, ""), first.clone())).transpose()?;
            }
            Ok(first.0.lock().clone().ok_or_else(|| format!("a watch of group {group} from {from} gets nothing")))
        })?;
        match Event::decode(event.into())? {
            Event::Compacted { .. } => Ok(()),
            event => {
                let what = format!("a watch of group {group} from {from}, in the lost cluster, got {event:?}");
                Err(violated("revisions", what))
            }
        }
    }
}
