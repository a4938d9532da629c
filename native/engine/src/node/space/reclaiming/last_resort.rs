//! Frees space when a new copy does not fit beside the old one.
//!
//! A replica has its data twice: in the store, and in snapshot and log. Each last resort verifies one of the two,
//! deletes the other and writes it again. A crash in between leaves a state that every start can handle. The consensus
//! core is stopped meanwhile, so the members of a group take turns. Votes, and entries that are not known to be
//! committed, are never deleted. Only a [`fetch`] may delete both copies.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::storage::RaftLogStorage;
use quorate_base::error::{Code, Failure};
use quorate_base::runtime::chance::random_u64;
use quorate_base::runtime::durable::blocking;
use quorate_raft::consensus::log::{LogStore, delete_spare_files};
use quorate_raft::raft_types::LogId;
use quorate_store::kv::{Discard, KvReader};
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::{Instant, sleep};

use super::footprint::{Footprint, directory};
use super::members::MemberReport;
use super::{fetch, leftovers, members, steps};
use crate::node::apply::bookkeeping::Books;
use crate::node::apply::conflict;
use crate::node::core::Core;
use crate::node::leadership::quorum::Voters;
use crate::node::monitoring::state::problems::Problem;
use crate::node::repair::rebuild;
use crate::node::space::state::reclaiming::LastResort;

const POLL: Duration = Duration::from_millis(50);
/// How long the applying thread may take to finish its work, or to let go of the store.
const APPLIER_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a snapshot may take to arrive, or to be installed.
pub(super) const COPY_TIMEOUT: Duration = Duration::from_secs(6 * 3_600);
/// How long to wait for other members' last resorts.
const TURN_TIMEOUT: Duration = Duration::from_secs(3_600);
/// A random pause after two members have announced themselves at once, so that one goes first the next time.
const BACKOFF_MS: Range<u64> = 200..1_200;

/// Has `what` carried out when no other member is out of service for the same reason, and waits until this one is back.
pub async fn order(core: &Arc<Core>, what: LastResort) -> Result<(), Failure> {
    let Some(store) = &core.reader else { return Ok(()) };
    let server = core.parent.upgrade().unwrap_or_else(|| core.clone());
    if !matches!(what, LastResort::Snapshot) && server.applier.links.exports.is_in_use() && !steps::is_stuck(core) {
        return Err(Failure::new(Code::Unavailable, "A backup is reading the store, which is rebuilt after that."));
    }
    let _busy = take_turn(core).await?;
    rebuild::resign(core).await;
    let mut outcome = core.reclaiming.order(what);
    let outcome = loop {
        match outcome.try_recv() {
            Ok(outcome) => break outcome,
            Err(TryRecvError::Empty) if !core.is_closing() => sleep(POLL).await,
            Err(_) => return Err(Failure::closed()),
        }
    };
    let failing = || core.problems.of(Problem::Machine).is_some_and(|failure| failure.code != Code::Unavailable);
    let stopped = || core.problems.has(Problem::Consensus) || store.lack_of_room().is_some();
    steps::wait_until(core, COPY_TIMEOUT, || store.is_readable() || failing() || stopped()).await?;
    steps::wait_until(core, core.call_timeout() * 4, || core.leadership.borrow().leader.is_some()).await?;
    outcome
}

/// Marks a replica as out of service while it lives.
pub(super) struct Busy<'a>(&'a Core);

impl Busy<'_> {
    /// `None` if the replica is busy already.
    pub fn begin(core: &Core) -> Option<Busy<'_>> {
        (!core.reclaiming.busy.swap(true, Ordering::AcqRel)).then(|| Busy(core))
    }
}

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        self.0.reclaiming.busy.store(false, Ordering::Release);
    }
}

/// Announces first and asks then, so that of two members at least one sees the other.
async fn take_turn(core: &Core) -> Result<Busy<'_>, Failure> {
    let begun = Instant::now();
    while !core.is_closing() {
        let Some(busy) = Busy::begin(core) else {
            let message = "This server is already reclaiming disk space; wait until it is done.";
            return Err(Failure::new(Code::Overloaded, message));
        };
        let reports = members::ask(core).await;
        if begun.elapsed() > TURN_TIMEOUT || reports.iter().all(|other| !other.report.busy) {
            return check_dispensable(core, &reports).map(|()| busy);
        }
        drop(busy);
        sleep(Duration::from_millis(BACKOFF_MS.start + random_u64()? % (BACKOFF_MS.end - BACKOFF_MS.start))).await;
    }
    Err(Failure::closed())
}

/// Fails with `Unavailable` if a pause would cost a quorum that the group keeps while all its voters are up.
fn check_dispensable(core: &Core, reports: &[MemberReport]) -> Result<(), Failure> {
    let Some(raft) = core.raft().ok().filter(|_| !steps::is_stuck(core)) else { return Ok(()) };
    let voters = Voters::of(core, &raft);
    let serves = |id| reports.iter().any(|one| one.id == id && one.report.serving);
    if voters.addresses().all(|(id, _)| serves(id)) || voters.surplus(serves).is_some() {
        return Ok(());
    }
    let message =
        "This replica would have to pause, but the quorum needs it. Bring the other voters back, or add space.";
    Err(Failure::new(Code::Unavailable, message))
}

/// Carries `what` out. The consensus core must be stopped, and the caller closes the log afterwards.
pub async fn carry_out(core: &Arc<Core>, what: LastResort) -> Result<(), Failure> {
    debug_assert!(core.raft().is_err(), "the consensus core is running");
    let Some(store) = &core.reader else { return Ok(()) };
    let announce = |doing: &str| {
        tracing::warn!("{}The disk is nearly full, so this replica pauses and {doing}.", core.config.of_group());
    };
    let log = directory(core).join("log");
    blocking(move || delete_spare_files(&log)).await?;
    match what {
        LastResort::Snapshot => {
            announce("replaces its snapshot and log");
            replace_snapshot(core, store).await
        }
        LastResort::Store => {
            announce("rebuilds its store");
            if leftovers::can_rebuild(core).await? { discard(core, store).await.map(drop) } else { Err(incomplete()) }
        }
        LastResort::Fetch => {
            announce("takes the state of another member");
            fetch::carry_out(core, store).await
        }
    }
}

/// Deletes the snapshot, and the log as far as the store is durable. That also makes room for changes that the store
/// could not write, so the new snapshot is taken after them. After a crash, the next start takes it.
async fn replace_snapshot(core: &Arc<Core>, store: &KvReader) -> Result<(), Failure> {
    let mut log = open_log(core).await?;
    let queued = core.applier.last_queued().map_or(0, |last| last.index + 1);
    let is_idle = || core.applier.progress.borrow().next_log_index >= queued || store.lack_of_room().is_some();
    steps::wait_until(core, APPLIER_TIMEOUT, is_idle).await?;
    let reader = store.clone();
    let owner = core.clone();
    let snapshots = core.snapshots.directory();
    let counter = snapshots.meter().begin("verify", store.usage().data_bytes);
    let verified = blocking(move || {
        let notes = reader.verify_durable(|bytes| {
            counter.add(bytes);
            if owner.is_closing() { Err(Failure::closed()) } else { Ok(()) }
        })?;
        Ok((Books::from_notes(&notes)?.applied.log_id, reader.unwritten_bytes()))
    });
    let (durable, unwritten) = verified.await?;
    let covered = log.extent().purged.max(core.applier.progress.borrow().snapshot_log_id);
    let Some(durable) = durable.filter(|durable| Some(*durable) >= covered) else { return Err(slow()) };
    let found = Footprint::of(core).await?;
    found.check_snapshot(found.history.saturating_sub(log.bytes_found_after(Some(durable.index)) + unwritten))?;
    delete_log(&mut log, durable).await?;
    blocking(move || snapshots.delete_all()).await?;
    core.snapshots.cover(Some(durable)).await
}

/// Deletes the store's files. It stays closed until the result is dropped, and is then rebuilt.
pub(super) async fn discard(core: &Core, store: &KvReader) -> Result<Arc<Discard>, Failure> {
    let discard = Arc::new(Discard::default());
    let deadline = Instant::now() + APPLIER_TIMEOUT;
    while !discard.is_done() {
        if Instant::now() > deadline {
            return Err(slow());
        }
        let store = store.clone();
        let discard = discard.clone();
        let asked = blocking(move || {
            store.discard(&discard);
            Ok(())
        });
        asked.await?;
        sleep(POLL).await;
    }
    core.reclaiming.peak.store(0, Ordering::Relaxed);
    core.problems.clear(Problem::Headroom);
    Ok(discard)
}

/// Deletes the entries up to `committed`, and their files.
pub(super) async fn delete_log(log: &mut LogStore, committed: LogId) -> Result<(), Failure> {
    if conflict::beyond(log, Some(committed)).await?.is_some() {
        conflict::drop_entries(log, committed).await?;
    } else if log.extent().purged < Some(committed) {
        log.purge(committed).await.map_err(|error| Failure::io("Purging the log", &error))?;
    }
    log.release_files().await
}

/// Opens the log of the stopped consensus core.
pub(super) async fn open_log(core: &Core) -> Result<LogStore, Failure> {
    let log = core.open_log().await?;
    *core.applier.log.lock() = Some(log.clone());
    // Writing to a lost log would hide the loss from the next start.
    log.extent().vote.map(|_| log).ok_or_else(|| Failure::new(Code::Corrupt, "The log of this node is gone."))
}

/// Why a store that may be the only copy is not deleted.
pub(super) fn incomplete() -> Failure {
    Failure::new(Code::Io, "The store was kept, because its snapshot or log is incomplete. Add disk space.")
}

fn slow() -> Failure {
    Failure::new(Code::Unavailable, "The store has yet to apply what is committed; it is compacted after that.")
}
