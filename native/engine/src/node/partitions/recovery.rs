//! Recovers one partition that has permanently lost its quorum, while the rest of the cluster keeps serving.
//!
//! One server stages the data (`partition_service::staging`). A single map update then replaces the partition's group
//! by a new one with that server as its only member. From there `replicas` bootstraps it and sets the old replicas
//! aside, and placement restores redundancy, whatever becomes of the request.

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use quorate_base::cluster_id::ClusterId;
use quorate_base::error::{Code, Failure};
use quorate_base::runtime::chance::fill_random;
use quorate_base::runtime::durable::blocking;
use quorate_session::partitions::map::{Control, Map, Partition};
use quorate_session::partitions::placement::Health;
use quorate_session::partitions::recovery::Order;
use quorate_session::partitions::{RECOVERY_WARNING, RecoverFrom, Survivor, Survivors};
use tokio::time::{Instant, sleep, timeout_at};

use super::{calls, survey};
use crate::node::core::Core;
use crate::node::partition_service::Request;
use crate::node::partition_service::staging::{self, NewGroup, Source};
use crate::node::peers::messages::decode;

/// Exceeds the commands that an unpublished child can still get while it is being replaced.
const REVISION_MARGIN: u64 = 10_000;

/// See [`crate::node::Node::recover_partition`].
pub async fn run(core: &Arc<Core>, order: Order, deadline: Instant) -> Result<Survivors, Failure> {
    // Early, so that the caller learns more than a generic timeout says.
    let number = order.partition;
    let deadline = deadline - calls::RETRY * 3;
    let mut partition = lookup(core, number, deadline).await?;
    let Some(from) = &order.from else { return Ok(survivors(core, number, &partition).await) };
    let former = partition.cluster;
    while partition.cluster == former {
        if let Some(found) = attempt(core, &order, from, &partition, deadline).await? {
            return Ok(found);
        }
        partition = lookup(core, number, deadline).await?;
    }
    Err(Failure::invalid(format!("Another request has recovered partition {number}; see the status.")))
}

/// `None` if the map's entry is no longer `partition`.
async fn attempt(
    core: &Arc<Core>,
    order: &Order,
    from: &RecoverFrom,
    partition: &Partition,
    deadline: Instant,
) -> Result<Option<Survivors>, Failure> {
    let number = order.partition;
    let prepare = async {
        let found = leaderless(core, number, partition).await?;
        let heard = core.link(number).map_or(0, |link| link.heard.load(Ordering::Acquire));
        let reached = found.replicas.iter().map(|one| one.revision).fold(heard, u64::max);
        let group = NewGroup { reached, revision: order.revision, ..new_group(number)? };
        let server = stage(core, group, from, &found).await?;
        Ok::<_, Failure>((found, group, server))
    };
    let late = |_| Failure::new(Code::Unavailable, "Nothing was changed: the recovery needs a longer timeout.");
    let (found, group, server) = timeout_at(deadline, prepare).await.map_err(late)??;
    // Staging a backup takes long enough for servers to come back.
    let again = timeout_at(deadline, survivors(core, number, partition)).await.map_err(late);
    if let Err(failure) = again.and_then(|again| check_no_leader(number, &again)) {
        tokio::spawn(withdraw(core.clone(), group, server));
        return Err(failure);
    }
    tracing::warn!("Recovering partition {number} on {server}. {RECOVERY_WARNING}");
    let late = format!("Partition {number} has no leader yet. Its recovery on {server} may continue; see the status.");
    let replaced = timeout_at(deadline, replace(core, group, partition, &server)).await;
    Ok(replaced.map_err(|_| Failure::new(Code::Timeout, late))?.then_some(found))
}

/// Removes what interrupted recoveries have staged on this server, once partition `number` has a leader. The files
/// of the map's group stay until it is `adopted`.
pub async fn sweep(core: &Arc<Core>, number: u16, adopted: Option<ClusterId>) -> Result<(), Failure> {
    let Some(partition) = core.map().and_then(|map| map.partition(number).cloned()) else { return Ok(()) };
    let directories = staging::directories(core, number);
    let (mut staged, directories) = blocking(move || Ok((directories.all_staged()?, directories))).await?;
    if staged.is_empty() || !has_leader(core, number, &partition).await {
        return Ok(());
    }
    // Their proposals may still be in flight, and would replace the group by one whose data is gone.
    let map = calls::control(core, Control::CancelRecoveries { partition: number }).await?;
    let current = map.partition(number).and_then(|partition| partition.cluster);
    staged.retain(|cluster| Some(*cluster) != current || current == adopted);
    blocking(move || staged.into_iter().try_for_each(|cluster| directories.discard(&directories.staged(cluster)))).await
}

/// Gives a restored cluster an empty group for the child of an unpublished split, which backups leave out.
pub async fn recreate_child(core: &Arc<Core>, number: u16) -> Result<(), Failure> {
    let is_due =
        |map: &Map| number > map.routes().partitions() && map.partition(number).is_some_and(|it| it.servers.is_empty());
    if !core.leads() || !core.map().is_some_and(|map| is_due(&map)) || !is_due(&*calls::confirmed_map(core).await?) {
        return Ok(());
    }
    let cluster = stage_empty(core, number, 0).await?;
    let server = core.config.name.clone();
    calls::control(core, Control::Restored { partition: number, server, cluster }).await.map(drop)
}

/// Replaces the group `former` of a cancelled split's child by an empty one. Its replicas are set aside.
pub async fn replace_child(core: &Arc<Core>, number: u16, former: Option<ClusterId>) -> Result<(), Failure> {
    tracing::warn!("A recovery lost the split that created partition {number}, so its data is being set aside.");
    let changed = core.map().and_then(|map| Some(map.partition(number)?.changed)).unwrap_or_default();
    // Reads wait for the revisions that their server has seen of the former group.
    let heard = core.link(number).map_or(0, |link| link.heard.load(Ordering::Acquire));
    let cluster = stage_empty(core, number, heard + REVISION_MARGIN).await?;
    let server = core.config.name.clone();
    calls::control(core, Control::Recovered { partition: number, former, changed, cluster, server }).await.map(drop)
}

async fn stage_empty(core: &Core, number: u16, min_revision: u64) -> Result<ClusterId, Failure> {
    let group = new_group(number)?;
    // The root group's revision does not depend on a clock that the operator had to override.
    let revision = Some(core.applier.progress.borrow().index.max(min_revision));
    staging::stage(core, NewGroup { revision, ..group }, Source::Empty).await.map(|()| group.cluster)
}

/// Only for a `group` that was never proposed or was refused: a proposal can take effect at any later time.
async fn withdraw(core: Arc<Core>, group: NewGroup, server: String) {
    let request = Request::Stage(group, Source::Withdrawn);
    if let Err(failure) = calls::call(&core, &server, request, core.call_timeout() * 10).await {
        tracing::warn!("Cannot remove the files of an abandoned recovery on {server}: {failure}");
    }
}

fn new_group(partition: u16) -> Result<NewGroup, Failure> {
    let mut cluster = [0; 16];
    fill_random(&mut cluster)?;
    Ok(NewGroup { partition, cluster, reached: 0, revision: None })
}

async fn lookup(core: &Arc<Core>, number: u16, deadline: Instant) -> Result<Partition, Failure> {
    let quorum = async {
        while calls::catch_up(core).await.is_err() {
            sleep(calls::RETRY).await;
        }
    };
    timeout_at(deadline.min(Instant::now() + core.call_timeout() * 10), quorum).await.map_err(|_| {
        let message = "Nothing was changed: the cluster itself has no quorum. Bring a majority of its servers back, or \
                       stop a survivor and recover its data directory.";
        Failure::new(Code::Unavailable, message)
    })?;
    core.check_layout()?;
    let none = || Failure::invalid("This store has no partitions. Stop a survivor and recover its data directory.");
    let map = core.map().ok_or_else(none)?;
    let unknown = || Failure::invalid(format!("There is no partition {number}, only 1 to {}.", map.partitions.len()));
    map.partition(number).cloned().ok_or_else(unknown)
}

async fn survivors(core: &Arc<Core>, number: u16, partition: &Partition) -> Survivors {
    let mut servers: Vec<String> = survey::servers(core, &core.applier.links).into_keys().collect();
    servers.extend(partition.servers.iter().chain(&partition.leaving).cloned());
    servers.sort();
    servers.dedup();
    let mut answers = Vec::new();
    for server in &servers {
        answers.push(calls::call(core, server, Request::Inspect(number, partition.cluster), core.call_timeout() * 2));
    }
    let mut found = Survivors::default();
    for (server, answer) in servers.iter().zip(join_all(answers).await) {
        match answer.and_then(|answer| decode::<(bool, Option<Survivor>)>(&answer)) {
            Ok((leads, survivor)) => {
                found.leader = found.leader.or(leads.then(|| server.clone()));
                found.replicas.extend(survivor);
            }
            Err(failure) => {
                tracing::debug!("{server} did not describe its replica of partition {number}: {failure}");
                found.unreachable.extend(partition.is_held_by(server).then(|| server.clone()));
            }
        }
    }
    found.replicas.sort_by_key(|one| (one.outdated, Reverse((one.term, one.last_entry))));
    found
}

/// The survivors, after an election has had time to finish and a leader without a quorum to notice it.
async fn leaderless(core: &Arc<Core>, number: u16, partition: &Partition) -> Result<Survivors, Failure> {
    sleep(core.call_timeout()).await;
    let found = survivors(core, number, partition).await;
    check_no_leader(number, &found).map(|()| found)
}

fn check_no_leader(number: u16, found: &Survivors) -> Result<(), Failure> {
    let Some(leader) = &found.leader else { return Ok(()) };
    Err(Failure::invalid(format!(
        "Partition {number} has a leader, {leader}, so it needs no recovery. To replace a lost replica, remove its \
         server or move the partition."
    )))
}

/// Returns the server that has staged `group`.
async fn stage(core: &Arc<Core>, group: NewGroup, from: &RecoverFrom, found: &Survivors) -> Result<String, Failure> {
    let number = group.partition;
    let me = &core.config.name;
    let voters = survey::servers(core, &core.applier.links);
    let survivor =
        |one: &Survivor| (one.server.clone(), if one.outdated { Source::FormerReplica } else { Source::Replica });
    let opened = core.routes().origin(number).map_or(0, |split| split.opened);
    let is_incomplete = |one: &Survivor| !one.outdated && one.revision < opened;
    let chosen = match from {
        RecoverFrom::BestSurvivor if found.replicas.first().is_some_and(is_incomplete) => Err(format!(
            "The best survivor of partition {number} was still copying during the split that created it, so it may \
             lack keys of any age. Start a server with a newer replica, recover the partition from a backup, or \
             accept the loss by naming the survivor with --survivor (:server in Clojure)."
        )),
        RecoverFrom::BestSurvivor => found.replicas.first().filter(|one| !one.outdated).map(survivor).ok_or(format!(
            "No current replica of partition {number} is reachable. Start a server that has one, or recover the \
             partition from a backup or as empty."
        )),
        RecoverFrom::Survivor(server) => (found.replicas.iter().find(|one| one.server == *server).map(survivor))
            .ok_or(format!("{server:?} has no reachable replica of partition {number}; choose one of the survivors.")),
        RecoverFrom::Empty => (voters.iter().find(|(_, health)| **health == Health::Up))
            .map(|(server, _)| (server.clone(), Source::Empty))
            .ok_or("No voter has answered this server yet; try again.".to_owned()),
        RecoverFrom::Backup(_) if !voters.contains_key(me) => {
            Err(format!("{me:?} cannot hold partitions. Recover from the backup on a voter."))
        }
        RecoverFrom::Backup(_) if number > core.routes().partitions() => {
            Err(format!("Partition {number} belongs to an unfinished split and has no keys yet; recover it as empty."))
        }
        RecoverFrom::Backup(file) => return staging::stage_backup(core, group, file).await.map(|()| me.clone()),
    };
    let (server, source) = chosen.map_err(Failure::invalid)?;
    match calls::call(core, &server, Request::Stage(group, source), core.call_timeout() * 10).await {
        Err(failure) if calls::is_retryable(&failure) => {
            Err(Failure::new(Code::Unavailable, format!("Nothing was changed; try again. {failure}")))
        }
        staged => staged.map(|_| server),
    }
}

/// Replaces the map's entry, and waits for the leader of `group`. False if the entry is no longer `expected`.
async fn replace(core: &Arc<Core>, group: NewGroup, expected: &Partition, server: &str) -> bool {
    let NewGroup { partition: number, cluster, .. } = group;
    let Partition { cluster: former, changed, .. } = *expected;
    let control = Control::Recovered { partition: number, former, changed, cluster, server: server.into() };
    while let Err(failure) = calls::control(core, control.clone()).await {
        tracing::debug!("Recording the recovery of partition {number} again: {failure}");
        sleep(calls::RETRY).await;
    }
    loop {
        let partition = core.map().and_then(|map| map.partition(number).cloned()).unwrap_or_default();
        if partition.cluster != Some(cluster) {
            withdraw(core.clone(), group, server.into()).await;
            return false;
        }
        if has_leader(core, number, &partition).await {
            return true;
        }
        sleep(core.partition_poll_interval()).await;
    }
}

async fn has_leader(core: &Arc<Core>, number: u16, partition: &Partition) -> bool {
    for server in &partition.servers {
        if calls::call(core, server, Request::Leads(number), core.call_timeout()).await.is_ok() {
            return true;
        }
    }
    false
}
