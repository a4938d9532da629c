//! A node's status as an EDN map: its role, progress and problems.

use openraft::Instant;
use openraft::async_runtime::WatchReceiver;

use crate::base::edn::{Edn, quote};
use crate::node::core::Core;
use crate::node::report::partitions;
use crate::node::report::splits;
use crate::node::report::usage::usage;
use crate::node::state::observer::LeaderEvent;
use crate::node::state::view::Leader;
use crate::node::tasks::bootstrap::short;
use crate::node::tasks::{foreign, quorum, resources};
use crate::partitions::{GROUP_PREFIX, hex};
use crate::runtime::chance::wall_ms;

/// How many client connections the status lists.
const CONNECTIONS_LISTED: usize = 100;

/// The unanswered commands in all windows and in the router's queue, and their bytes.
pub(super) fn in_flight(core: &Core) -> (usize, usize) {
    let sizes = core.windows().map(|window| window.in_flight());
    sizes.fold(core.router.in_flight(), |sum, (count, bytes)| (sum.0 + count, sum.1 + bytes))
}

/// The status of a node.
pub fn status(core: &Core) -> String {
    let identity = core.identity.read().clone();
    let view = core.leadership.borrow().clone();
    let progress = *core.applier.progress.borrow();
    let (in_flight, in_flight_bytes) = in_flight(core);
    let leader_address = match &view.leader {
        Some(Leader::Me) => Some(core.config.address()),
        Some(Leader::Other { address, .. }) => Some(address.as_str()),
        None => None,
    };
    let edn = Edn::map().text("name", &core.config.name).flag("read-replica", core.config.read_replica);
    let edn = groups(core, edn)
        .raw("id", quote(&format!("{:x}", identity.node)))
        .text("version", env!("CARGO_PKG_VERSION"))
        .raw("incarnation", identity.incarnation)
        .text_or_nil("cluster-id", identity.cluster.as_ref().map(short).as_deref())
        .raw("role", format_args!(":{}", if core.is_closing() { "closed" } else { view.role.name() }))
        .raw("term", view.term)
        .text_or_nil("leader", view.leader_name())
        .text_or_nil("leader-address", leader_address)
        .raw("index", core.visible_index())
        .raw("latest-index", core.latest_index())
        .text_or_nil("voted-for", voted_for(core).as_deref())
        .raw("snapshot-index", progress.snapshot_index)
        .number_or_nil("snapshot-term", progress.snapshot_log_id.map(|log_id| log_id.leader_id.term))
        .raw("in-flight", in_flight)
        .raw("in-flight-bytes", in_flight_bytes)
        .raw("requests", core.requests.len());
    let edn = placement(core, consensus(core, level(core, clients(core, edn))));
    let agreed = core.applier.divergence.agreed(identity.node);
    let edn = problems(core, edn).raw("agreed-index", agreed).raw("diverged", diverged(core));
    let edn = edn.raw("election", election(core)).raw("fsync", fsync(core)).raw("peers", peers(core));
    let edn = edn.raw("voters", core.raft().map_or(0, |raft| raft.voter_ids().count()));
    let edn = edn.number_or_nil("failure-tolerance", quorum::failure_tolerance(core));
    certificates(core, disk(core, storage(core, edn))).end()
}

/// `:storage` of a key-value store.
fn storage(core: &Core, edn: Edn) -> Edn {
    let Some(usage) = usage(core) else { return edn };
    let compaction = usage.compaction.map(|it| Edn::map().raw("done", it.done).raw("total", it.total).end());
    let storage = Edn::map()
        .raw("engine", format_args!(":{}", usage.storage))
        .raw("keys", usage.keys)
        .raw("data-bytes", usage.data_bytes)
        .raw("disk-bytes", usage.disk_bytes)
        .raw("compactions", usage.compactions)
        .raw("compaction", compaction.as_deref().unwrap_or("nil"));
    edn.raw("storage", storage.end())
}

fn disk(core: &Core, edn: Edn) -> Edn {
    let Some(space) = *core.diagnostics.disk.lock() else { return edn.raw("disk", "nil") };
    edn.raw("disk", Edn::map().raw("free-bytes", space.free_bytes).raw("total-bytes", space.total_bytes).end())
}

/// `:certificates` of a node that uses TLS.
fn certificates(core: &Core, edn: Edn) -> Edn {
    let all = resources::certificates(core);
    let described = all.iter().map(|one| {
        Edn::map()
            .raw("kind", format_args!(":{}", one.kind.name()))
            .text("file", &one.file.to_string_lossy())
            .raw("expires-ms", one.not_after_ms)
            .raw("expiring", one.is_expiring(wall_ms()))
            .end()
    });
    if all.is_empty() { edn } else { edn.raw("certificates", vector(described)) }
}

fn connections(core: &Core) -> String {
    vector(core.clients.connections.lock().values().take(CONNECTIONS_LISTED).map(|client| {
        Edn::map()
            .text("id", &format!("{:x}", client.id))
            .text("name", &client.name)
            .text("address", &client.address)
            .text("token", &client.token)
            .text_or_nil("group", client.group.as_deref())
            .raw("since-ms", client.since_ms)
            .end()
    }))
}

/// `:clients` of a node that has a client port.
fn clients(core: &Core, edn: Edn) -> Edn {
    let Some(address) = core.clients.address.get() else { return edn };
    let clients = Edn::map()
        .text("listen", address)
        .raw("connections", connections(core))
        .raw("connected", core.clients.connected())
        .raw("registered", core.applier.clients.registered());
    edn.raw("clients", clients.end())
}

/// `:group` of a group, `:groups` of a node that has some.
fn groups(core: &Core, edn: Edn) -> Edn {
    if let Some(group) = &core.config.group {
        return edn.text("group", group);
    }
    let names: Vec<String> = core
        .groups
        .all()
        .iter()
        .flat_map(|group| &group.config.group)
        .filter(|name| !name.starts_with(GROUP_PREFIX))
        .map(|name| quote(name))
        .collect();
    if names.is_empty() { edn } else { edn.raw("groups", format_args!("[{}]", names.join(" "))) }
}

/// `:partitions` and `:draining` of a store that has partitions.
fn placement(core: &Core, edn: Edn) -> Edn {
    let edn = splitting(core, edn);
    let replicas = core.map().map(|map| map.layout.replicas);
    let Some(replicas) = replicas.or(core.config.partitions.as_ref().map(|layout| layout.replicas)) else { return edn };
    let names = |names: &[String]| vector(names.iter().map(|name| quote(name)));
    // In this order, so that the routes know every partition.
    let (all, routes) = (partitions::all(core), core.routes());
    let starts = routes.in_key_order();
    let all = all.into_iter().map(|one| {
        let from = starts.iter().skip(1).find(|(number, _)| *number == one.number).map(|(_, start)| hex(start));
        let problems = one
            .problems
            .iter()
            .map(|(server, problem)| Edn::map().text("server", server).text("problem", problem).end());
        Edn::map()
            .raw("partition", one.number)
            .text_or_nil("from", from.as_deref())
            .raw("servers", names(&one.servers))
            .text_or_nil("leader", one.leader.as_deref())
            .raw("joining", names(&one.joining))
            .raw("leaving", names(&one.leaving))
            .raw("pinned?", one.pinned)
            .raw("revision", one.revision)
            .raw("keys", one.keys)
            .raw("bytes", splits::bytes(core, one.number))
            .raw("problems", vector(problems))
            .end()
    });
    let draining: Vec<String> = core.map().iter().flat_map(|map| map.draining.clone()).collect();
    edn.raw("replicas", replicas).raw("partitions", vector(all)).raw("draining", names(&draining))
}

/// `:split` during a split, and `:unsplittable` if there are such partitions.
fn splitting(core: &Core, mut edn: Edn) -> Edn {
    if let Some(split) = splits::current(core) {
        let split = Edn::map()
            .raw("partition", split.partition)
            .raw("child", split.child)
            .text("key", &hex(&split.key))
            .raw("phase", format_args!(":{}", split.phase))
            .raw("copied-bytes", split.copied_bytes)
            .raw("total-bytes", split.total_bytes)
            .text_or_nil("problem", split.problem.as_deref());
        edn = edn.raw("split", split.end());
    }
    let stuck = splits::unsplittable(core);
    let reasons = stuck.iter().map(|(number, reason)| Edn::map().raw("partition", number).text("reason", reason).end());
    if stuck.is_empty() { edn } else { edn.raw("unsplittable", vector(reasons)) }
}

fn vector(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(" "))
}

fn level(core: &Core, edn: Edn) -> Edn {
    let level = core.applier.progress.borrow().level;
    let behind: Vec<String> = core.behind(level + 1).iter().map(|name| quote(name)).collect();
    let edn = edn.raw("level", level);
    if behind.is_empty() { edn } else { edn.raw("level-behind", format_args!("[{}]", behind.join(" "))) }
}

fn consensus(core: &Core, edn: Edn) -> Edn {
    let progress = *core.applier.progress.borrow();
    let handed_lag = core.host.as_ref().map_or(0, |host| host.lag().1 as u64);
    let Some(running) = core.running.read().clone() else {
        return edn.raw("members", "[]").raw("apply-lag", handed_lag);
    };
    let data = running.raft.data_metrics();
    let data = data.borrow_watched().clone();
    let committed = data.cluster_committed.map(|log_id| log_id.index);
    let behind = committed.map_or(0, |committed| (committed + 1).saturating_sub(progress.next_log_index));
    edn.number_or_nil("last-log-index", data.last_log.map(|log_id| log_id.index))
        .number_or_nil("committed-index", committed)
        .raw("applied-log-index", progress.next_log_index.saturating_sub(1))
        .number_or_nil("purged-log-index", data.purged.map(|log_id| log_id.index))
        .number_or_nil("log-first-index", data.last_log.map(|_| data.purged.map_or(0, |log_id| log_id.index + 1)))
        .raw("apply-lag", behind + handed_lag)
        .number_or_nil("quorum-ack-ms", data.last_quorum_acked.as_deref().map(|at| at.elapsed().as_millis() as u64))
        .raw("members", members(&running.raft, &data))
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

/// Only a leader has `:matched-log-index` and `:next-index`; openraft shows no more than how far a member matches, so the
/// next index is the one after that.
fn members(
    raft: &crate::node::apply::adapter::RaftNode,
    data: &openraft::metrics::RaftDataMetrics<crate::raft_types::TypeConfig>,
) -> String {
    let server = raft.server_metrics();
    let membership = server.borrow_watched().membership_config.clone();
    let voters: Vec<u64> = membership.voter_ids().collect();
    let mut all: Vec<String> = Vec::new();
    for (id, member) in membership.nodes() {
        let matched = data.replication.as_ref().and_then(|replication| replication.get(id).copied().flatten());
        let edn = Edn::map()
            .text("name", &member.name)
            .text("id", &format!("{id:x}"))
            .text("address", &member.address)
            .raw("voter", voters.contains(id))
            .flag("read-replica", member.is_read_replica())
            .number_or_nil("matched-log-index", matched.map(|log_id| log_id.index))
            .number_or_nil(
                "next-index",
                data.replication.as_ref().map(|_| matched.map_or(0, |log_id| log_id.index + 1)),
            );
        all.push(edn.end());
    }
    format!("[{}]", all.join(" "))
}

fn problems(core: &Core, edn: Edn) -> Edn {
    let mut sentences = core.problems.sentences();
    sentences.extend(core.host.as_ref().and_then(|host| host.overdue()));
    if core.links().is_some() && core.problems.loss().is_some() {
        sentences.push("Partitions that have a leader keep working inside the JVM.".into());
    }
    sentences.extend(partitions::problem(core));
    let problem = (!sentences.is_empty()).then(|| sentences.join(" "));
    let waiting = core.diagnostics.waiting_for.lock().clone();
    let past = core
        .problems
        .past()
        .into_iter()
        .map(|(message, age)| Edn::map().text("problem", &message).raw("ms-ago", age.as_millis()).end());
    edn.text_or_nil("problem", problem.as_deref())
        .raw("last-problems", format_args!("[{}]", past.collect::<Vec<_>>().join(" ")))
        .text_or_nil("waiting-for", waiting.as_deref())
        .raw("foreign-peers", foreign_peers(core))
        .text_or_nil("writes-refused", foreign::refusal(core).map(|failure| failure.message).as_deref())
}

fn foreign_peers(core: &Core) -> String {
    vector(core.foreign.peers.lock().iter().map(|(name, peer)| {
        Edn::map().text("name", name).text("address", &peer.address).text("cluster-id", &short(&peer.cluster)).end()
    }))
}

/// The members whose state differs from the majority's, each with the last index at which it matched and the first at which it
/// differed.
fn diverged(core: &Core) -> String {
    let all = core.applier.divergence.diverged();
    let all =
        all.iter().map(|one| Edn::map().text("server", &one.server).raw("from", one.from).raw("to", one.to).end());
    format!("[{}]", all.collect::<Vec<_>>().join(" "))
}

/// The last events, oldest first, as an EDN vector.
pub fn events(core: &Core) -> String {
    let events = core.diagnostics.events.events();
    let events = events.iter().map(|event| {
        Edn::map()
            .raw("time-ms", event.time_ms)
            .raw("term", event.term)
            .raw("event", format_args!(":{}", event.kind.name()))
            .text("text", &event.text)
            .end()
    });
    format!("[{}]", events.collect::<Vec<_>>().join(" "))
}

fn election(core: &Core) -> String {
    match &*core.diagnostics.last_election.lock() {
        Some((cause, term, at)) => Edn::map()
            .raw("cause", format_args!(":{cause}"))
            .raw("term", term)
            .raw("ms-ago", at.elapsed().as_millis())
            .end(),
        None => "nil".into(),
    }
}

fn fsync(core: &Core) -> String {
    match &*core.applier.log.lock() {
        Some(log) => {
            let stats = log.stats();
            Edn::map()
                .raw("count", stats.syncs)
                .raw("entries", stats.entries)
                .raw("bytes", stats.bytes)
                .raw("last-us", stats.sync_last_us)
                .raw("mean-us", stats.sync_mean_us)
                .raw("max-us", stats.sync_max_us)
                .end()
        }
        None => "nil".into(),
    }
}

fn peers(core: &Core) -> String {
    let stats = core.network.peers.stats();
    let all = stats.iter().map(|peer| {
        Edn::map()
            .text("address", &peer.address)
            .raw("connected", peer.connected)
            .number_or_nil("round-trip-us", peer.round_trip_us)
            .text_or_nil("last-error", peer.last_error.as_deref())
            .end()
    });
    format!("[{}]", all.collect::<Vec<_>>().join(" "))
}

/// A leader event as an EDN map.
pub fn leader_event(server: &str, event: &LeaderEvent) -> String {
    let kind = match (event.old_role, event.new_role) {
        (old, new) if old == new => "leader-change",
        (_, crate::node::state::observer::Role::Leader) => "become-leader",
        (_, crate::node::state::observer::Role::Follower | crate::node::state::observer::Role::Learner) => {
            "become-follower"
        }
        _ => "role-change",
    };
    Edn::map()
        .raw("event", format_args!(":{kind}"))
        .raw("cause", format_args!(":{}", event.cause))
        .text_or_nil("old-leader", event.old_leader.as_deref())
        .text_or_nil("new-leader", event.new_leader.as_deref())
        .text("server", server)
        .raw("term", event.term)
        .raw("old-role", format_args!(":{}", event.old_role.name()))
        .raw("role", format_args!(":{}", event.new_role.name()))
        .end()
}
