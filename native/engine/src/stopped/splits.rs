//! Refuses a recovery that would lose the keys that a split moved. A survivor's groups replicate independently, so its
//! map, the parent and the child can each be at a different step.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_base::datadir::group_dir;
use quorate_base::error::Failure;
use quorate_raft::consensus::log::OfflineLog;
use quorate_raft::raft_types::Payload;
use quorate_session::partitions::group_name;
use quorate_session::partitions::map::Map;
use quorate_store::kv::op::ImportPhase;
use quorate_store::kv::split_history::SplitHistory;

use crate::stopped::offline::Offline;
use crate::stopped::partitions::last_map;

/// Checks the partitions that are `present` in `dir`. Fails with `Invalid`, `Corrupt`, `Io`.
pub(super) fn check(dir: &Path, offline: &Offline, log: &OfflineLog, present: &[u16]) -> Result<(), Failure> {
    let Some(map) = last_map(offline, log)? else { return Ok(()) };
    let refuse = |cause: String| {
        Failure::invalid(format!(
            "Recovering {} could lose the keys that a split moved. {cause} Recover another survivor, restore a backup, \
             or accept the loss with --lose-moved-keys (:lose-moved-keys? in Clojure).",
            dir.display()
        ))
    };
    let unknown_child = group_dir(dir, &group_name(map.partitions.len() as u16 + 1));
    let splitting = map.splits.current.is_some() || unknown_child.exists();
    let mut histories = BTreeMap::new();
    for &number in present {
        match history(&group_dir(dir, &group_name(number))) {
            Ok(history) => drop(histories.insert(number, history)),
            Err(failure) if splitting => return Err(refuse(format!("Partition {number} is unreadable: {failure}"))),
            // The node may repair it at startup, and nothing suggests a split.
            Err(failure) => tracing::warn!("Cannot check partition {number} for splits that the map lacks: {failure}"),
        }
    }
    find_loss(&map, &histories).map(refuse).map_or(Ok(()), Err)
}

fn find_loss(map: &Map, histories: &BTreeMap<u16, SplitHistory>) -> Option<String> {
    let routes = map.routes();
    let behind = |child: u16| {
        let state = if histories.contains_key(&child) { "missed the end of the split" } else { "is missing" };
        format!("Its replica of partition {child} {state}; an up-to-date copy of it would also do.")
    };
    for (&number, history) in histories {
        if routes.origin(number).is_some() && history.phase < Some(ImportPhase::Open) {
            return Some(behind(number));
        }
        for (&sealed, &attempt) in &history.purged {
            if routes.splits().iter().any(|split| (split.parent, split.sealed) == (number, sealed)) {
                continue;
            }
            let Some(plan) = map.splits.current.as_ref().filter(|it| (it.parent, it.id) == (number, attempt)) else {
                return Some(format!("Its partition map missed a split of partition {number}."));
            };
            // Recovery empties an unpublished child unless it is active.
            if histories.get(&plan.child).is_none_or(|child| child.phase != Some(ImportPhase::Active)) {
                return Some(behind(plan.child));
            }
        }
    }
    None
}

fn history(replica: &Path) -> Result<SplitHistory, Failure> {
    let offline = Offline::open(replica)?;
    let mut history = SplitHistory::default();
    let newest = offline.snapshots()?.into_iter().rfind(|snapshot| snapshot.whole);
    if let Some(snapshot) = &newest {
        history.read_snapshot(&mut snapshot.head.payload()?)?;
    }
    if !replica.join("group-0/log").exists() {
        return Ok(history);
    }
    let log = offline.log()?;
    let (first, end) = log.range();
    for index in newest.map_or(0, |snapshot| snapshot.head.next_log_index()).max(first)..end {
        if let Payload::Normal(batch) = log.entry(index)?.0.payload {
            batch.decode_header()?.commands.for_each(|command| history.read_command(&command.body))?;
        }
    }
    Ok(history)
}
