//! Finds out which partitions a stopped server's data directory can recover.

use std::path::Path;
use std::sync::Arc;

use quorate_base::datadir::{group_dir, ordered_in, stored_in};
use quorate_base::error::{Code, Failure};
use quorate_raft::consensus::log::OfflineLog;
use quorate_raft::raft_types::Payload;
use quorate_session::partitions::group_name;
use quorate_session::partitions::map::Map;
use quorate_session::partitions::splits::Phase;

use crate::node::apply::bookkeeping::Books;
use crate::stopped::offline::Offline;

/// The partitions of a store, as one data directory has them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holdings {
    /// Those with data in the directory.
    pub present: Vec<u16>,
    /// The others, each with the servers that had it.
    pub missing: Vec<(u16, Vec<String>)>,
}

impl Holdings {
    /// Those of `dir`, which belongs to `server`. Fails with `Invalid`, `Corrupt`, `Io`.
    pub(super) fn of(dir: &Path, server: &str, offline: &Offline, log: &OfflineLog) -> Result<Holdings, Failure> {
        let (mut holdings, Some(map)) = (Holdings::default(), last_map(offline, log)?) else {
            return match offline.is_partitioned()? {
                false => Ok(Holdings::default()),
                true => Err(Failure::invalid(format!(
                    "{} has no partition map. Name the data directory of a whole server, choose another survivor, or \
                     restore a backup.",
                    dir.display()
                ))),
            };
        };
        // The lost end of the log may have published this child.
        let sealing = map.splits.current.as_ref().is_some_and(|plan| plan.phase == Phase::Sealing);
        let needed = map.routes().partitions() + u16::from(sealing);
        for (number, partition) in map.numbered() {
            if has_data(&group_dir(dir, &group_name(number)), server)? {
                holdings.present.push(number);
            } else if number <= needed {
                let others = partition.servers.iter().chain(&partition.leaving).filter(|other| *other != server);
                holdings.missing.push((number, others.cloned().collect()));
            }
        }
        Ok(holdings)
    }

    /// Fails with `Invalid` if partitions are missing.
    pub(super) fn check_complete(&self, dir: &Path) -> Result<(), Failure> {
        if self.missing.is_empty() {
            return Ok(());
        }
        let named = |(number, servers): &(u16, Vec<String>)| match servers.is_empty() {
            true => format!("group-{}", group_name(*number)),
            false => format!("group-{} (on {})", group_name(*number), servers.join(", ")),
        };
        Err(Failure::invalid(format!(
            "{} lacks these partitions: {}. Stop the other survivors and copy those directories into it. If no copy is \
             left, add --partial (:partial? in Clojure), start the server, and recover each missing partition from a \
             backup or as empty.",
            dir.display(),
            self.missing.iter().map(named).collect::<Vec<_>>().join(", ")
        )))
    }
}

/// The map after the last log entry, committed or not, since recovery keeps them all.
pub(super) fn last_map(offline: &Offline, log: &OfflineLog) -> Result<Option<Arc<Map>>, Failure> {
    let newest = offline.snapshots()?.pop().map(|newest| newest.head);
    let mut books = newest.as_ref().map_or_else(|| Ok(Books::default()), |head| Books::from_notes(&head.notes))?;
    let (first, end) = log.range();
    for index in newest.map_or(0, |head| head.next_log_index()).max(first)..end {
        let entry = log.entry(index)?.0;
        books.applied.log_id = Some(entry.log_id);
        match entry.payload {
            Payload::Blank => {}
            Payload::Membership(membership) => books.enter_membership(entry.log_id, membership),
            Payload::Normal(batch) => {
                let decoded = batch.decode_header()?;
                books.raise(decoded.cluster_version)?;
                decoded.commands.for_each(|command| _ = books.admit(&command))?;
            }
        }
    }
    Ok(books.placed.map)
}

fn has_data(replica: &Path, server: &str) -> Result<bool, Failure> {
    let marked = ordered_in(replica)?.is_some();
    let Some((identity, noted)) = stored_in(replica)?.filter(|_| !marked) else { return Ok(marked) };
    if identity.name != server && !noted.closed {
        return Err(Failure::invalid(format!(
            "{} comes from {:?}, which was not shut down cleanly, so its last writes may be in that server's shared \
             WAL. Start and stop that server once, then copy the directory again.",
            replica.display(),
            identity.name
        )));
    }
    let offline = Offline::open(replica)?;
    if !replica.join("group-0/log").exists() {
        return Ok(!offline.snapshots()?.is_empty());
    }
    match offline.log() {
        Ok(log) => Ok(log.last().is_some() || !offline.snapshots()?.is_empty()),
        // The node completes the log from its shared WAL when it starts.
        Err(failure) if failure.code == Code::Unavailable => Ok(true),
        Err(failure) => Err(Failure::new(
            failure.code,
            format!("Replace {} with another survivor's copy, or move it away. {failure}", replica.display()),
        )),
    }
}
