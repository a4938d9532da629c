//! Collects a node's [`Status`], and describes its events.

mod text;
pub mod types;

use std::time::Duration;

use openraft::Instant;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftDataMetrics;
use quorate_base::cluster_id::short;
use quorate_base::edn::{Edn, vector};
use quorate_base::runtime::chance::wall_ms;
use quorate_raft::raft_types::TypeConfig;
use quorate_session::observer::Role;
use quorate_session::partitions::{GROUP_PREFIX, group_name};

use self::types::{
    CertificateStatus, ClientPortStatus, Election, ForeignPeer, LocalReplica, LogStatus, MachineVersionStatus,
    MemberStatus, PlacedPartition, Placement, QuotaStatus, Status,
};
use crate::node::apply::raft_node::RaftNode;
use crate::node::backup::last_backup;
use crate::node::core::Core;
use crate::node::leadership::state::view::Leader;
use crate::node::leadership::{quorum, watchdog};
use crate::node::monitoring::state::problems::Problem;
use crate::node::monitoring::{resources, snapshot_transfers};
use crate::node::report::usage::usage;
use crate::node::report::{partitions, splits};
use crate::node::topology::zones;

/// How many client connections the status lists.
const CONNECTIONS_LISTED: usize = 100;
/// A running host polls several times a second. Shorter pauses are ordinary garbage collections.
const HOST_PAUSE_MIN: Duration = Duration::from_secs(3);

/// The unanswered commands in all windows and in the router's queue, and their bytes.
pub(super) fn in_flight(core: &Core) -> (usize, usize) {
    let sizes = core.windows().map(|window| window.in_flight());
    sizes.fold(core.router.in_flight(), |sum, (count, bytes)| (sum.0 + count, sum.1 + bytes))
}

/// The status of a node.
pub fn status(core: &Core) -> Status {
    // A lock that is taken inside the struct expression would be held until its end.
    let identity = core.identity.read().clone();
    let view = core.leadership.borrow().clone();
    let progress = *core.applier.progress.borrow();
    let waiting_for = core.diagnostics.waiting_for.lock().clone();
    let waiting_for = waiting_for.or_else(|| core.waits_for_founders());
    let history = *core.diagnostics.history.lock();
    let election = *core.diagnostics.last_election.lock();
    let space = core.space.assessment().filter(|_| core.config.group.is_none());
    let used_bytes = space.map(|latest| latest.sample.counted_bytes);
    let quota = used_bytes.zip(core.config.quota_bytes);
    let fsync = core.applier.log.lock().as_ref().map(|log| log.stats());
    let (in_flight, in_flight_bytes) = in_flight(core);
    let mut status = Status {
        name: core.config.name.clone(),
        read_replica: core.config.read_replica,
        group: core.config.group.clone(),
        groups: groups(core),
        id: identity.node,
        incarnation: identity.incarnation,
        cluster_id: identity.cluster.as_ref().map(short),
        role: if core.is_closing() { Role::Closed } else { view.role },
        term: view.term,
        leader: view.leader_name().map(str::to_owned),
        leader_address: view.leader.as_ref().map(|leader| match leader {
            Leader::Me => core.config.address().to_owned(),
            Leader::Other { address, .. } => address.clone(),
        }),
        index: core.visible_index(),
        latest_index: core.latest_index(),
        voted_for: voted_for(core),
        snapshot_index: progress.snapshot_index,
        snapshot_term: progress.snapshot_log_id.map(|log_id| log_id.leader_id.term),
        in_flight,
        in_flight_bytes,
        requests: core.requests.len(),
        clients: client_port(core),
        cluster_version: progress.cluster_version,
        members_behind: core.behind(progress.cluster_version + 1),
        machine_version: machine_version(core, progress.machine_version),
        log: None,
        apply_lag: core.host.as_ref().map_or(0, |host| host.lag() as u64),
        members: Vec::new(),
        split: splits::current(core),
        unsplittable: splits::unsplittable(core),
        placement: placement(core),
        // In this order, so that the problem has the cause.
        out_of_service: core.applier.service.refusal().map(|refusal| refusal.message),
        problem: problem(core),
        stalled: core.health.is_unfit(),
        stalled_partitions: stalled_partitions(core),
        host_pause: core.own_session.since_poll().filter(|pause| *pause >= HOST_PAUSE_MIN),
        snapshot_transfers: snapshot_transfers::sending(core),
        last_problems: core.problems.past(),
        waiting_for,
        foreign_peers: foreign_peers(core),
        writes_refused: core.write_refusal().map(|failure| failure.message),
        agreed_index: core.applier.divergence.agreed(identity.node),
        diverged: core.applier.divergence.diverged(),
        election: election.map(|(cause, term, at)| Election { cause, term, age: at.elapsed() }),
        fsync,
        peers: core.network.peers.stats(),
        voters: core.raft().map_or(0, |raft| raft.voter_ids().count()),
        failure_tolerance: quorum::failure_tolerance(core),
        zone: core.config.zone.clone(),
        zones: zones::status(core),
        storage: usage(core),
        disk: space.and_then(|latest| latest.sample.disk),
        quota: quota.map(|(used_bytes, limit_bytes)| QuotaStatus { used_bytes, limit_bytes }),
        out_of_space: space.is_some_and(|latest| latest.room.bytes == 0),
        certificates: certificates(core),
        last_backup_ms: last_backup::time_ms(core),
        history,
        history_exportable: !core.problems.has(Problem::Export),
    };
    add_consensus(core, &mut status);
    status
}

fn machine_version(core: &Core, effective: u32) -> Option<MachineVersionStatus> {
    let supported = core.config.machine_version;
    let blockers = if effective < supported { core.upgrade.blockers.lock().clone() } else { Vec::new() };
    (effective > 0 || supported > 0).then_some(MachineVersionStatus { effective, supported, blockers })
}

fn groups(core: &Core) -> Vec<String> {
    let all = if core.config.group.is_none() { core.groups.all() } else { Vec::new() };
    let names = all.iter().filter_map(|group| group.config.group.clone());
    names.filter(|name| !name.starts_with(GROUP_PREFIX)).collect()
}

/// Name of the server that has this node's vote in the current term: its leader, or the candidate it voted for.
fn voted_for(core: &Core) -> Option<String> {
    let running = core.running.read().clone()?;
    let metrics = running.raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let vote = &metrics.vote.leader_id;
    if vote.term == 0 {
        return None;
    }
    if vote.node_id == metrics.id {
        return Some(core.config.name.clone());
    }
    metrics.membership_config.get_node(&vote.node_id).map(|member| member.name.clone())
}

fn client_port(core: &Core) -> Option<ClientPortStatus> {
    let listen = core.clients.address.get()?.clone();
    let connections = core.clients.connections.lock().values().take(CONNECTIONS_LISTED).cloned().collect();
    let (connected, registered) = (core.clients.connected(), core.applier.clients.registered());
    Some(ClientPortStatus { listen, connections, connected, registered })
}

fn add_consensus(core: &Core, status: &mut Status) {
    let next_log_index = core.applier.progress.borrow().next_log_index;
    let Some(running) = core.running.read().clone() else { return };
    let data = running.raft.data_metrics();
    let data = data.borrow_watched().clone();
    let committed_index = data.cluster_committed.map(|log_id| log_id.index);
    let purged_index = data.purged.map(|log_id| log_id.index);
    status.apply_lag += committed_index.map_or(0, |committed| (committed + 1).saturating_sub(next_log_index));
    status.members = members(&running.raft, &data);
    status.log = Some(LogStatus {
        last_index: data.last_log.map(|log_id| log_id.index),
        committed_index,
        applied_index: next_log_index.saturating_sub(1),
        purged_index,
        first_index: data.last_log.map(|_| purged_index.map_or(0, |purged| purged + 1)),
        quorum_ack: data.last_quorum_acked.as_deref().map(|at| at.elapsed()),
    });
}

/// openraft shows no more than how far a member matches, so the next index is the one after that.
fn members(raft: &RaftNode, data: &RaftDataMetrics<TypeConfig>) -> Vec<MemberStatus> {
    let server = raft.server_metrics();
    let membership = server.borrow_watched().membership_config.clone();
    let voters: Vec<u64> = membership.voter_ids().collect();
    let members = membership.nodes().map(|(id, member)| {
        let matched = data.replication.as_ref().and_then(|replication| replication.get(id).copied().flatten());
        MemberStatus {
            name: member.name.clone(),
            id: *id,
            address: member.address.clone(),
            voter: voters.contains(id),
            read_replica: member.is_read_replica(),
            matched_log_index: matched.map(|log_id| log_id.index),
            next_index: data.replication.as_ref().map(|_| matched.map_or(0, |log_id| log_id.index + 1)),
        }
    });
    members.collect()
}

fn placement(core: &Core) -> Option<Placement> {
    let replicas = core.map().map(|map| map.layout.replicas);
    let replicas = replicas.or(core.config.partitions.as_ref().map(|layout| layout.replicas))?;
    // In this order, so that the routes know every partition.
    let (all, routes) = (partitions::all(core), core.routes());
    let starts = routes.in_key_order();
    let partitions = all.into_iter().map(|status| PlacedPartition {
        from: starts.iter().skip(1).find(|(number, _)| *number == status.number).map(|(_, start)| start.to_vec()),
        bytes: splits::bytes(core, status.number),
        local: core.groups.get(&group_name(status.number)).map(|replica| local_replica(&replica)),
        status,
    });
    let draining = core.map().iter().flat_map(|map| map.draining.clone()).collect();
    Some(Placement { replicas, partitions: partitions.collect(), draining })
}

fn local_replica(replica: &Core) -> LocalReplica {
    let has_leader = replica.leadership.borrow().leader.is_some();
    LocalReplica { revision: replica.applier.progress.borrow().index, has_leader }
}

fn stalled_partitions(core: &Core) -> Vec<u16> {
    let is_stalled = |number: &u16| core.groups.get(&group_name(*number)).is_some_and(|one| one.health.is_unfit());
    core.all_links().map(|link| link.number).filter(is_stalled).collect()
}

fn problem(core: &Core) -> Option<String> {
    let mut sentences = core.problems.sentences();
    if !core.problems.has(Problem::Stopped) && !core.problems.has(Problem::Diverged) {
        // A failing machine, or a divergence from before the last start.
        sentences.extend(core.applier.service.refusal().map(|refusal| refusal.message));
    }
    sentences.extend(watchdog::describe(core));
    sentences.extend(core.slow_activity().filter(|_| core.problems.has(Problem::Stuck)));
    sentences.extend(core.host.as_ref().and_then(|host| host.overdue()));
    if core.links().is_some() && core.problems.loss().is_some() {
        sentences.push("Partitions that have a leader keep working inside the JVM.".into());
    }
    sentences.extend(partitions::problem(core));
    (!sentences.is_empty()).then(|| sentences.join(" "))
}

fn foreign_peers(core: &Core) -> Vec<ForeignPeer> {
    let peers = core.foreign.peers.lock();
    let peers = peers.iter().map(|(name, peer)| ForeignPeer {
        name: name.clone(),
        address: peer.address.clone(),
        cluster_id: short(&peer.cluster),
    });
    peers.collect()
}

fn certificates(core: &Core) -> Vec<CertificateStatus> {
    let all = resources::certificates(core).into_iter().map(|one| CertificateStatus {
        kind: one.kind.name(),
        expires_ms: one.not_after_ms,
        expiring: one.is_expiring(wall_ms()),
        file: one.file,
    });
    all.collect()
}

/// The last events, oldest first, as an EDN vector.
pub fn events(core: &Core) -> String {
    vector(core.diagnostics.events.events().iter().map(|event| {
        Edn::map()
            .raw("time-ms", event.time_ms)
            .raw("term", event.term)
            .keyword("event", event.kind.name())
            .text("text", &event.text)
            .end()
    }))
}
