//! A log that does not hold the last entry of the state.
//!
//! Entries are applied, and snapshots installed, as soon as they are known to be committed. So the state may have them on disk
//! before this node's log does, and the log may still have uncommitted entries of a deposed leader. After a power cut or a
//! failed write at that moment, the log ends before the state does, or continues with entries that were never committed.
//! Nothing is lost: the state has what was committed.

use openraft::storage::{RaftLogReader, RaftLogStorage};
use quorate_base::datadir::WAY_OUT;
use quorate_base::error::{Code, Failure};
use quorate_raft::consensus::log::LogStore;
use quorate_raft::raft_types::LogId;

/// Returns `applied`, the last entry of the state, if it is missing in the log although it was not purged. Fails with `Corrupt`
/// when the log has another committed entry in its place, and with `Io`.
pub async fn beyond(log: &mut LogStore, applied: Option<LogId>) -> Result<Option<LogId>, Failure> {
    let extent = log.extent();
    let Some(applied) = applied.filter(|applied| extent.purged.is_none_or(|purged| purged.index < applied.index))
    else {
        return Ok(None);
    };
    let reading = |error| Failure::io("Reading the log", &error);
    let held = log.try_get_log_entries(applied.index..=applied.index).await.map_err(reading)?;
    let held = held.first().map(|entry| entry.log_id);
    if held == Some(applied) {
        return Ok(None);
    }
    let committed = log.read_committed().await.map_err(reading)?;
    match held {
        Some(held) if committed.is_some_and(|committed| committed.index >= held.index) => {
            Err(contradiction(held, applied))
        }
        _ => Ok(Some(applied)),
    }
}

/// Makes the log begin after `applied`, which a durable snapshot must cover. Fails with `Io`.
pub async fn drop_entries(log: &mut LogStore, applied: LogId) -> Result<(), Failure> {
    let extent = log.extent();
    if let Some(last) = extent.last.filter(|last| last.index >= applied.index) {
        tracing::warn!(
            "Dropping the log's entries up to {}: they were never committed, since the state has another entry at {}.",
            last.index,
            applied.index
        );
    }
    let writing = |error| Failure::io("Writing the log", &error);
    log.truncate_after(extent.purged).await.map_err(writing)?;
    log.purge(applied).await.map_err(writing)
}

fn contradiction(held: LogId, applied: LogId) -> Failure {
    let message = format!(
        "The committed entry {} has term {} in the log and term {} in the state: they come from different nodes. \
         {WAY_OUT}",
        held.index, held.leader_id.term, applied.leader_id.term
    );
    Failure::new(Code::Corrupt, message)
}
