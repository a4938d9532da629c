//! How a node without a cluster gets one: it joins an existing cluster, or founds one with the other configured
//! servers, or waits and says for whom. A node with an empty data directory never votes on a guess.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_base::cluster_id::ClusterId;
use quorate_base::cluster_id::short;
use quorate_base::datadir::{DataDir, NodeIdentity};
use quorate_base::error::{Code, Failure};
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::chance::{random_u64, wall_ms};
use quorate_raft::raft_types::Member;
use tokio::time::Instant;

use crate::node::bootstrap::{forming, founders, recovery, returning};
use crate::node::core::{Core, Identity};
use crate::node::membership::replica_registry;
use crate::node::monitoring::state::problems::Problem;
use crate::node::peers::calls::Introduce;
use crate::node::peers::messages::{About, Stage};
use crate::node::peers::{Target, ids};
use crate::node::topology::{addresses, machine_check};

/// How long a node waits for another to introduce itself.
const ABOUT_TIMEOUT: Duration = Duration::from_millis(1_000);

/// How many retries a majority waits for the other servers, if it may found the cluster without them: servers that come
/// later have to join it.
const GRACE_RETRIES: u32 = 10;

/// What the other configured servers say about themselves.
struct Survey {
    found: Vec<About>,
    silent: BTreeMap<String, Failure>,
    /// The servers whose state machine this node cannot share a cluster with. They are not among `found`.
    incompatible: Vec<(About, Failure)>,
}

/// Returns when the node has its cluster and identity on disk. Fails only if the disk does, and waits for everything else.
pub async fn run(core: &Arc<Core>) -> Result<(), Failure> {
    recovery::run(core).await?;
    returning::run(core).await?;
    let grace = Instant::now() + Duration::from_millis(core.config.retry_ms) * GRACE_RETRIES;
    loop {
        if core.identity.read().cluster.is_some() {
            core.problems.clear(Problem::Bootstrap);
            core.problems.clear(Problem::Invitation);
            *core.diagnostics.waiting_for.lock() = None;
            return Ok(());
        }
        match attempt(core, grace).await {
            Ok(()) => core.problems.clear(Problem::Bootstrap),
            Err(failure) if matches!(failure.code, Code::Io | Code::Corrupt) => return Err(failure),
            Err(failure) => core.problems.set(Problem::Bootstrap, failure),
        }
        if core.identity.read().cluster.is_none() {
            tokio::time::sleep(pause(core)).await;
        }
    }
}

/// Servers later in the order wait longer, so that proposers seldom compete.
fn pause(core: &Core) -> Duration {
    let rank = core.config.servers.keys().position(|name| *name == core.config.name).unwrap_or(0) as u64;
    Duration::from_millis(core.config.retry_ms * (4 + rank) / 4)
}

async fn attempt(core: &Arc<Core>, grace: Instant) -> Result<(), Failure> {
    if core.config.servers.len() == 1 && !founders::only_joins(core) {
        let Some(cluster) = forming::propose(core).await? else { return Ok(()) };
        return found(core, cluster);
    }
    let survey = survey(core).await;
    // Even if other members match: the one that differs may send the snapshot. And empty servers that ignored it could
    // bootstrap a second cluster beside it.
    if let Some((_, refusal)) = survey.incompatible.iter().find(|(about, _)| about.cluster.is_some()) {
        return Err(machine_check::refused(core, refusal.clone()));
    }
    if let Some(cluster) = existing(&survey)? {
        return match forming::accepted(core)? {
            Some(accepted) if accepted == cluster => found(core, cluster),
            _ => adopt(core, cluster),
        };
    }
    if founders::only_joins(core) {
        core.wait_for(format!("Waiting for a cluster to join: none of {} belongs to one yet.", names(core)));
        return Ok(());
    }
    if let Some(other) = belongs_elsewhere(&survey, forming::accepted(core)?) {
        core.wait_for(format!("Waiting for {} to start: it already belongs to a cluster.", other.name));
        return Ok(());
    }
    consider_founding(core, survey, grace).await
}

async fn survey(core: &Arc<Core>) -> Survey {
    let targets = Vec::from_iter(core.config.peers().map(|(_, address)| Target::at(address)));
    let answers = core.network.ask_all::<Introduce>(targets, &(), ABOUT_TIMEOUT).await;
    let mut survey = Survey { found: Vec::new(), silent: BTreeMap::new(), incompatible: Vec::new() };
    for ((name, address), answer) in core.config.peers().zip(answers) {
        match answer {
            Ok(about) => match machine_check::join(core, name, core.network.peers.machine_at(address).as_ref()) {
                Ok(()) => survey.found.push(about),
                Err(refusal) => survey.incompatible.push((about, refusal)),
            },
            Err(failure) => drop(survey.silent.insert(name.clone(), failure)),
        }
    }
    survey
}

/// The cluster that the others belong to, if any does. Fails when they belong to different ones.
fn existing(survey: &Survey) -> Result<Option<ClusterId>, Failure> {
    let mut members = survey.found.iter().filter(|about| about.stage == Stage::Member);
    let Some(first) = members.next() else { return Ok(None) };
    if let Some(other) = members.find(|about| about.cluster != first.cluster) {
        let message = format!(
            "The servers {:?} and {:?} belong to different clusters; remove one from the list.",
            first.name, other.name
        );
        return Err(Failure::new(Code::Refused, message));
    }
    Ok(first.cluster)
}

/// A server that has just been started and belongs to a cluster other than `accepted`. If it were counted, the empty servers
/// would found a second cluster.
fn belongs_elsewhere(survey: &Survey, accepted: Option<ClusterId>) -> Option<&About> {
    survey.found.iter().find(|about| about.cluster.is_some() && about.cluster != accepted)
}

async fn consider_founding(core: &Arc<Core>, survey: Survey, grace: Instant) -> Result<(), Failure> {
    if let Some(replica) = listed_replica(core, &survey).await {
        core.wait_for(format!(
            "Waiting: {replica} is a read replica, but every server listed at bootstrap becomes a voter. Remove it \
             from :servers (CLUSTER) on the voters."
        ));
        return Ok(());
    }
    let mine: Vec<(String, String)> = core.config.servers.clone().into_iter().collect();
    let (agreeing, differing): (Vec<_>, Vec<_>) = survey.found.iter().partition(|about| about.servers == mine);
    if !differing.is_empty() {
        let who = differing.iter().map(|about| about.name.as_str()).collect::<Vec<_>>().join(", ");
        core.wait_for(format!("Waiting: {who} must have the same list of servers as this node: {}.", names(core)));
    }
    if agreeing.len() < core.config.servers.len() / 2 {
        if let Some((_, refusal)) = survey.incompatible.first() {
            return Err(machine_check::refused(core, refusal.clone()));
        }
        if differing.is_empty() {
            wait_for_silent(core, &survey);
        }
        return Ok(());
    }
    let missing = agreeing.len() + 1 < core.config.servers.len();
    let is_awaited = founders::needs_all(core) && !survey.silent.is_empty();
    if missing && !is_awaited && Instant::now() < grace {
        return Ok(());
    }
    if let Some((name, failure)) = silent_member(core, &survey).await? {
        core.wait_for(format!("Waiting for {name}, which already belongs to a cluster: {failure}"));
        return Ok(());
    }
    if is_awaited {
        if differing.is_empty() {
            wait_for_silent(core, &survey);
        }
        return Ok(());
    }
    for (about, refusal) in &survey.incompatible {
        machine_check::warn(core, format!("Bootstrapping without {}. {refusal}", about.name));
    }
    match forming::propose(core).await? {
        Some(cluster) => found(core, cluster),
        None => Ok(()),
    }
}

fn wait_for_silent(core: &Core, survey: &Survey) {
    let listed = names(core);
    let silent = Vec::from_iter(survey.silent.keys().map(String::as_str)).join(", ");
    core.wait_for(if founders::needs_all(core) {
        format!(
            "Waiting for all of {listed}: no answer from {silent}. Any of them may have the cluster's data, so start \
             them all. If one has never had any, you can leave it out of :servers (CLUSTER) on the others."
        )
    } else {
        format!("Waiting for a majority of {listed}: no answer from {silent}.")
    });
}

/// A server that failed the survey, but tells a probe that it has a cluster, as one of too old a release does. Without
/// it, the empty servers would found a second one.
async fn silent_member<'a>(core: &Core, survey: &'a Survey) -> Result<Option<(&'a String, &'a Failure)>, Failure> {
    let accepted = forming::accepted(core)?;
    let mut probes = Vec::new();
    for name in survey.silent.keys() {
        probes.push(addresses::probe(core, &core.config.servers[name]));
    }
    let has_cluster = |about: &About| about.cluster.is_some() && about.cluster != accepted;
    let mut answers = survey.silent.iter().zip(join_all(probes).await);
    Ok(answers.find_map(|(server, about)| about.filter(has_cluster).map(|_| server)))
}

/// A configured server that is known to be a read replica.
async fn listed_replica<'a>(core: &'a Core, survey: &Survey) -> Option<&'a String> {
    let root = core.parent.upgrade().map(|node| node.applier.membership()).unwrap_or_default();
    for (name, address) in core.config.peers().filter(|_| !core.config.is_partition()) {
        let server = Member::new(name.clone(), address.clone());
        if root.nodes().any(|(_, member)| member.name == *name && member.is_read_replica())
            || !survey.silent.contains_key(name) && matches!(replica_registry::probe(core, &server).await, Ok(Some(_)))
        {
            return Some(name);
        }
    }
    None
}

fn names(core: &Core) -> String {
    core.config.servers.keys().map(String::as_str).collect::<Vec<_>>().join(", ")
}

/// This node is a founding member of `cluster`: its raft id is the hash of its name.
fn found(core: &Core, cluster: ClusterId) -> Result<(), Failure> {
    tracing::info!("{}Bootstrapping cluster {} with {}.", core.config.of_group(), short(&cluster), names(core));
    // If only the node file was lost, the log has commands with this id, and new ones would be dropped as their
    // duplicates. The clock is ahead of any count of starts.
    let has_log = core.data.lock().log_dir(0).exists();
    settle(core, cluster, ids::hash(&core.config.name), if has_log { wall_ms() } else { 1 })
}

/// This node joins `cluster` under its fresh raft id.
pub fn adopt(core: &Core, cluster: ClusterId) -> Result<(), Failure> {
    let node = core.identity.read().node;
    tracing::info!("Joining cluster {} as {node:x}.", short(&cluster));
    settle(core, cluster, node, 1)
}

fn settle(core: &Core, cluster: ClusterId, node: u64, incarnation: u64) -> Result<(), Failure> {
    // Always lock the data before the identity.
    let mut data = core.data.lock();
    let mut identity = core.identity.write();
    if identity.cluster.is_some() {
        return Ok(());
    }
    let stored = NodeIdentity { cluster, node, name: core.config.name.clone(), incarnation };
    forming::expect_empty_log(&mut data)?;
    if data.identity().is_some() {
        give_up_former(core, &mut data)?;
    }
    become_member(core, &mut data, &mut identity, &stored)
}

/// From now on this node acts as `stored`, which is durable on return. `identity` is the core's.
pub fn become_member(
    core: &Core,
    data: &mut DataDir,
    identity: &mut Identity,
    stored: &NodeIdentity,
) -> Result<(), Failure> {
    data.save_identity(stored)?;
    (identity.cluster, identity.node, identity.incarnation) = (Some(stored.cluster), stored.node, stored.incarnation);
    core.pending.identify(stored.node, stored.incarnation);
    *core.applier.lineage.own.lock() = Some(stored.cluster);
    core.memory.decided();
    Ok(())
}

/// Sets aside the log of the former identity of this node, which nobody may rely on. The applied state stays, because it was
/// committed.
fn give_up_former(core: &Core, data: &mut DataDir) -> Result<(), Failure> {
    if let Some(aside) = data.set_log_aside(0)? {
        tracing::warn!("The old log was moved to {}. It is not needed and can be deleted.", aside.display());
    }
    // The new log brings the membership; until then this node must ask to join.
    core.applier.queued.lock().membership = Arc::default();
    Ok(())
}

/// A fresh raft id, for a node of that name that joins.
pub fn fresh_id(name: &str) -> Result<u64, Failure> {
    if planted::is(Defect::WipedKeepsId) {
        return Ok(ids::hash(name));
    }
    Ok(random_u64()?.max(1))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const OURS: ClusterId = [1; 16];
    const OTHERS: ClusterId = [2; 16];

    fn said(stage: Stage, cluster: Option<ClusterId>) -> Survey {
        let found = vec![
            About {
                name: "b".into(),
                node: 1,
                cluster: None,
                stage: Stage::Empty,
                servers: Vec::new(),
                members: Vec::new(),
            },
            About { name: "a".into(), node: 2, cluster, stage, servers: Vec::new(), members: Vec::new() },
        ];
        Survey { found, silent: BTreeMap::new(), incompatible: Vec::new() }
    }

    /// Right after its start, before its core runs, a node with data says that it is joining its cluster: the empty ones took
    /// it for one of theirs, and founded a second cluster.
    #[test]
    fn who_has_a_cluster_and_is_only_starting_is_waited_for_and_not_counted() {
        let starting = said(Stage::Joining, Some(OTHERS));
        assert_eq!(existing(&starting).unwrap(), None);
        assert_eq!(belongs_elsewhere(&starting, None).unwrap().name, "a");
        assert_eq!(belongs_elsewhere(&starting, Some(OURS)).unwrap().name, "a");
        assert!(belongs_elsewhere(&said(Stage::Joining, Some(OURS)), Some(OURS)).is_none(), "founded together");
        assert!(belongs_elsewhere(&said(Stage::Empty, None), None).is_none());
        assert_eq!(existing(&said(Stage::Member, Some(OTHERS))).unwrap(), Some(OTHERS));
    }
}
