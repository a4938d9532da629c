//! The parts of a backup that this server takes from its own replicas: its named groups, and its root group unless the
//! store has partitions. Groups are independent, so their parts are not of one moment.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::ReadPolicy;
use quorate_base::datadir::{self, GROUP_PREFIX};
use quorate_base::error::{Code, Failure};
use quorate_base::machine::Frozen;
use quorate_base::runtime::durable::blocking;
use quorate_raft::snapshot::Payload;
use tokio::time::{Instant, sleep, timeout_at};

use crate::node::apply::apply_queue::FrozenState;
use crate::node::apply::freezing;
use crate::node::backup::{last_backup, snapshot_export};
use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;
use crate::node::peers::{Call, Kind, members};
use crate::node::reads;
use crate::partitions::backup::{Head, Writer};

/// How long a group may be without a leader before the backup fails.
pub const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// The wait before a failed barrier is tried again.
const RETRY: Duration = Duration::from_millis(50);
/// The share of a backup's time that its groups may use. The request's own timeout would not name the group.
const TIME_SHARE: f64 = 0.9;

/// How long the other members get to name their groups. One that is down must not prevent a backup.
const LIST_TIMEOUT: Duration = Duration::from_millis(700);

/// Asks a member for its [`common_groups`].
pub struct ListGroups;

impl Call for ListGroups {
    const KIND: Kind = Kind::Groups;
    type Request = ();
    type Response = Vec<String>;
}

/// The named groups of `node` that their `:servers` do not confine to some of its servers.
pub fn common_groups(node: &Core) -> Vec<String> {
    let mut groups = node.named_groups();
    groups.retain(|group| node.config.servers.keys().all(|server| group.config.servers.contains_key(server)));
    groups.iter().filter_map(|group| group.config.group.clone()).collect()
}

/// The state of one group, ready to be written.
pub struct Part {
    pub head: Head,
    state: Box<dyn Frozen>,
}

impl Part {
    /// Adds it to `backup`. Blocks. Fails with `Io`, `Corrupt`.
    pub fn write_to(self, backup: &mut Writer) -> Result<(), Failure> {
        backup.part(&self.head, |out| self.state.write_to(out))
    }
}

/// The state in a snapshot file, which stays readable when a newer one replaces it.
struct Saved(Payload);

impl Frozen for Saved {
    fn write_to(mut self: Box<Self>, out: &mut dyn io::Write) -> Result<(), Failure> {
        io::copy(&mut self.0, out).map(drop).map_err(|error| Failure::io("Copying a snapshot", &error))
    }
}

/// The present state of `group`: its snapshot, or a view if it cannot write one. Fails as a snapshot
/// does.
pub async fn take(group: &Core) -> Result<Part, Failure> {
    if snapshot_export::must_stream(group).await? {
        let FrozenState { meta, index, notes, view } = freezing::begin(&group.applier).view().await?;
        return Ok(Part { head: Head { meta, index, notes }, state: view });
    }
    let snapshot = group.snapshots.newest(&group.raft()?).await?;
    let state = Box::new(Saved(snapshot.payload()?));
    Ok(Part { head: Head::of(snapshot), state })
}

/// The names and the states of the named groups of `node`, with every write that was acknowledged before the call.
/// Fails, and names the group, if one cannot be saved before `deadline`.
pub async fn of_named_groups(node: &Core, deadline: Instant) -> Result<(Vec<String>, Vec<Part>), Failure> {
    let limit = Instant::now() + deadline.saturating_duration_since(Instant::now()).mul_f64(TIME_SHARE);
    let groups = node.named_groups();
    let names = Vec::from_iter(groups.iter().filter_map(|group| group.config.group.clone()));
    check_none_is_closed(node, names.clone()).await?;
    check_none_is_elsewhere(node, &names).await?;
    let mut parts = Vec::new();
    for (name, group) in names.iter().zip(&groups) {
        let late =
            |_| Err(Failure::new(Code::Unavailable, "It needs a quorum, and time for a snapshot; see its status."));
        let part = timeout_at(limit, take_current(group)).await.unwrap_or_else(late);
        parts.push(part.map_err(|failure| without(name, &failure))?);
    }
    Ok((names, parts))
}

/// A group that has data here but does not run would be missing from the backup.
async fn check_none_is_closed(node: &Core, running: Vec<String>) -> Result<(), Failure> {
    let dir = node.config.data_dir.clone();
    let is_log_deleted = node.is_log_deleted();
    blocking(move || {
        if is_log_deleted && !dir.exists() {
            return Ok(());
        }
        for name in datadir::groups_in(&dir)? {
            let group = datadir::group_dir(&dir, &name);
            let is_closed = !name.starts_with(GROUP_PREFIX) && !running.contains(&name);
            if is_closed && (datadir::stored_in(&group)?.is_some() || datadir::ordered_in(&group)?.is_some()) {
                let message = format!(
                    "It has data on this server, but does not run. Start it or, if this server no longer needs it, \
                     delete {}.",
                    group.display()
                );
                return Err(without(&name, &Failure::new(Code::Unavailable, message)));
            }
        }
        Ok(())
    })
    .await
}

/// A server that has joined later may never have started a group that the others run.
async fn check_none_is_elsewhere(node: &Core, running: &[String]) -> Result<(), Failure> {
    if node.config.group.is_some() {
        return Ok(());
    }
    let others = members::others(&node.config, &node.applier.membership());
    let targets = Vec::from_iter(others.iter().map(members::Contact::target));
    let answers = node.network.ask_all::<ListGroups>(targets, &(), LIST_TIMEOUT).await;
    for (member, groups) in others.iter().zip(answers) {
        if let Some(name) = groups.iter().flatten().find(|name| !running.contains(name)) {
            let message = format!(
                "It runs on {:?}, but not on this server. Start it here too, or take the backup there.",
                member.name
            );
            return Err(without(name, &Failure::new(Code::Unavailable, message)));
        }
    }
    Ok(())
}

async fn take_current(group: &Arc<Core>) -> Result<Part, Failure> {
    if !last_backup::applies(group) {
        return Err(Failure::invalid(
            "A :state-machine manages its own snapshots; back up the servers' files instead.",
        ));
    }
    let give_up = Instant::now() + LEADER_TIMEOUT;
    while let Err(failure) = catch_up(group).await {
        if group.is_closing() || group.applier.service.is_out() || Instant::now() >= give_up {
            return Err(group.problems.of(Problem::TakenOut).unwrap_or(failure));
        }
        sleep(RETRY).await;
    }
    snapshot_export::check_state(group)?;
    take(group).await
}

async fn catch_up(group: &Arc<Core>) -> Result<(), Failure> {
    // Its memory may be the last copy, and it will never have a leader again.
    if group.is_log_deleted() && group.leadership.borrow().leader.is_none() {
        return Ok(());
    }
    reads::patient_barrier(group, ReadPolicy::ReadIndex, group.call_timeout()).await?;
    // Until then, its state may not be the cluster's.
    group.waits_to_start().map_or(Ok(()), |reason| Err(Failure::new(Code::Unavailable, reason)))
}

fn without(name: &str, failure: &Failure) -> Failure {
    // To the caller, these would be about the node.
    let is_passing = matches!(failure.code, Code::NotLeader | Code::Timeout | Code::Closed | Code::Membership);
    let code = if is_passing { Code::Unavailable } else { failure.code };
    Failure::new(code, format!("The backup failed, because the group {name:?} cannot be saved. {failure}"))
}
