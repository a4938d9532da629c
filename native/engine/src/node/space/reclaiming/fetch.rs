//! The last resort of a replica that has no space for what is committed: it takes another member's snapshot.
//!
//! The snapshot arrives in place of the store if it fits there. Otherwise the replica also deletes its own snapshot and
//! its committed entries, but only those that a quorum of the other voters has applied. Its log keeps the vote and the
//! id of the last entry, and its consensus core does not start before the snapshot is there. A marker file says whom to
//! ask after a failure or a crash, since the membership is deleted with the state.

use std::collections::BTreeSet;
use std::sync::Arc;

use openraft::storage::RaftLogStorage;
use quorate_base::datadir::{WAY_OUT, fetch_marker};
use quorate_base::error::{Code, Failure};
use quorate_base::runtime::chance::is_inline;
use quorate_base::runtime::durable::blocking;
use quorate_raft::consensus::log::LogStore;
use quorate_raft::raft_types::encoding::{Encoded, Encoding};
use quorate_raft::raft_types::{LogId, Member, StoredMembership, Vote};
use quorate_store::kv::KvReader;
use tokio::time::Instant;

use super::footprint::{Footprint, directory};
use super::last_resort::{Busy, COPY_TIMEOUT, delete_log, discard, incomplete, open_log};
use super::members::{self, MemberReport, Report};
use super::{leftovers, steps};
use crate::node::apply::apply_queue::Work;
use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;
use crate::node::peers::messages::{decode, encode};
use crate::node::repair::rebuild;

/// The member to take a snapshot from.
struct Offer {
    id: u64,
    member: Member,
    report: Report,
    /// A quorum of the other voters has applied the entries below this index.
    replicated: u64,
}

impl Offer {
    /// `None` unless a member that is in service has applied the entries below `next`.
    async fn best(core: &Core, membership: &StoredMembership, next: u64) -> Option<Offer> {
        let mut reports = members::ask_among(core, membership).await;
        reports.retain(|MemberReport { report, .. }| report.serving && !report.busy && report.applied >= next);
        let reached_by_majority = |voters: &BTreeSet<u64>| {
            let mut applied =
                Vec::from_iter(reports.iter().filter(|one| voters.contains(&one.id)).map(|one| one.report.applied));
            applied.sort_unstable();
            applied.into_iter().nth_back(voters.len() / 2).unwrap_or(0)
        };
        let replicated = membership.membership().get_joint_config().iter().map(reached_by_majority).min().unwrap_or(0);
        let MemberReport { id, member, report } =
            reports.into_iter().max_by_key(|other| (other.report.has_room(), other.report.applied))?;
        Some(Offer { id, member, report, replicated })
    }

    /// Whether this replica may delete all its data for the snapshot, and then has space for it.
    fn may_replace_all(&self, core: &Core, found: &Footprint) -> bool {
        let is_replicated = self.replicated >= after(core.applier.last_queued()).max(1);
        let is_safe = is_replicated && self.report.has_room() && !core.config.pins_history();
        is_safe && found.check_replacement(self.report.live_bytes).is_ok()
    }
}

fn after(last: Option<LogId>) -> u64 {
    last.map_or(0, |last| last.index + 1)
}

/// Whether another member has a state that would get this stuck replica going again. Fails with `Io`, also if that
/// state is too large for this disk.
pub async fn is_due(core: &Core) -> Result<bool, Failure> {
    let found = Footprint::of(core).await?;
    if found.room.is_none() || !steps::has_started(core) {
        return Ok(false);
    }
    let membership = core.applier.membership();
    let applied = core.applier.progress.borrow().next_log_index;
    let Some(offer) = Offer::best(core, &membership, applied).await else { return Ok(false) };
    found.check_replacement(offer.report.live_bytes)?;
    let is_ahead = offer.report.applied > applied;
    Ok((is_ahead && found.fits_beside_log(offer.report.live_bytes)) || offer.may_replace_all(core, &found))
}

/// The consensus core must be stopped. The caller closes the log afterwards, and then checks [`is_unfinished`].
pub(super) async fn carry_out(core: &Core, store: &KvReader) -> Result<(), Failure> {
    debug_assert!(core.raft().is_err(), "the consensus core is running");
    let membership = core.applier.membership();
    let applied = core.applier.progress.borrow().next_log_index;
    let offer = Offer::best(core, &membership, applied).await.ok_or_else(no_offer)?;
    let found = Footprint::of(core).await?;
    let complete = leftovers::can_rebuild(core).await?;
    if complete && found.fits_beside_log(offer.report.live_bytes) {
        let _closed = discard(core, store).await?;
        return receive(core, &mut open_log(core).await?, offer).await;
    }
    if !offer.may_replace_all(core, &found) {
        return Err(if complete { no_offer() } else { incomplete() });
    }
    // On a full disk the marker needs the store's space, but it must precede the loss of the only copy.
    let closed = if complete { Some(discard(core, store).await?) } else { None };
    let replica = directory(core);
    let content = encode(&membership.to_fields())?;
    blocking(move || fetch_marker::write(&replica, &content)).await?;
    let _closed = match closed {
        Some(closed) => closed,
        None => discard(core, store).await?,
    };
    replace_all(core, offer).await
}

/// Whether the replica may have deleted its data for a snapshot that has not arrived.
pub async fn is_unfinished(core: &Arc<Core>) -> bool {
    let core = core.clone();
    !is_inline() && blocking(move || Ok(is_marked(&core))).await != Ok(false)
}

/// [`is_unfinished`] for a thread that may block. A marker that cannot be read counts, and is reported by [`resume`].
pub fn is_marked(core: &Core) -> bool {
    fetch_marker::read(&directory(core)) != Ok(None)
}

/// Tries once more to get that snapshot. The consensus core must be stopped, and the caller closes the log afterwards.
pub async fn resume(core: &Arc<Core>) -> Result<(), Failure> {
    debug_assert!(core.raft().is_err(), "the consensus core is running");
    let replica = directory(core);
    let marker = blocking(move || match leftovers::has_gap(&replica)? {
        true => fetch_marker::read(&replica),
        // Nothing was deleted yet, the snapshot has arrived, or an operator has recovered the directory.
        false => fetch_marker::remove(&replica).map(|()| None),
    });
    let (Some(marker), Some(store)) = (marker.await?, &core.reader) else { return Ok(()) };
    let _busy = Busy::begin(core);
    let next = after(core.applier.last_queued());
    let offer = Offer::best(core, &decode::<Encoded<_>>(&marker)?.0, next).await.ok_or_else(no_offer)?;
    Footprint::of(core).await?.check_replacement(offer.report.live_bytes)?;
    let _closed = discard(core, store).await?;
    replace_all(core, offer).await
}

/// Reports why [`resume`], which had `begun` then, has failed, and waits until the next attempt.
pub async fn wait_after(core: &Core, failure: &Failure, begun: Instant) {
    let message = format!(
        "This replica has deleted its data to make room for another member's, which has not arrived: {failure} If that \
         does not pass: {WAY_OUT}"
    );
    let failure = Failure::new(Code::Unavailable, message);
    core.problems.set(Problem::Consensus, failure.clone());
    super::retry_later(core, &failure, begun).await;
}

/// The marker must exist, and the store be discarded.
async fn replace_all(core: &Core, offer: Offer) -> Result<(), Failure> {
    let mut log = open_log(core).await?;
    let committed = log.read_committed().await.map_err(|error| Failure::io("Reading the log", &error))?;
    let purged = log.extent().purged;
    let queued = core.applier.last_queued();
    let replicated = [committed, queued].into_iter().flatten().filter(|entry| entry.index < offer.replicated).max();
    if let Some(upto) = replicated.max(purged) {
        delete_log(&mut log, upto).await?;
        let snapshots = core.snapshots.directory();
        blocking(move || snapshots.delete_all()).await?;
    }
    receive(core, &mut log, offer).await?;
    let replica = directory(core);
    blocking(move || fetch_marker::remove(&replica)).await
}

/// The snapshot holds only committed entries. The next start compares the log with it, as after any installation.
async fn receive(core: &Core, log: &mut LogStore, Offer { id, member, .. }: Offer) -> Result<(), Failure> {
    let next = after(log.extent().purged.max(core.applier.last_queued()));
    let snapshot = rebuild::take_from_member(core, id, member, next, Instant::now() + COPY_TIMEOUT).await?;
    let Some(last) = snapshot.meta.last_log_id else { return Ok(()) };
    // As if that leader had sent it: no log may be ahead of its vote.
    let vote = Vote::new_committed(last.leader_id.term, last.leader_id.node_id);
    if log.extent().vote.is_some_and(|own| own.leader_id.term < last.leader_id.term) {
        log.save_vote(&vote).await.map_err(|error| Failure::io("Saving a vote", &error))?;
    }
    let snapshots = core.snapshots.directory();
    let snapshot = blocking(move || snapshots.adopt(snapshot)).await?;
    core.applier.reset_queued(Some(last), snapshot.meta.last_membership.clone());
    core.applier.has_snapshot(&snapshot);
    core.applier.queue.push(Work::Install(snapshot));
    delete_log(log, last).await
}

fn no_offer() -> Failure {
    Failure::new(Code::Unavailable, "No other member can send its state now. Bring the others back.")
}
