//! A node's metrics in Prometheus' text format.

use std::fmt::Write;
use std::sync::atomic::Ordering;

use openraft::async_runtime::WatchReceiver;
use quorate_base::memory;
use quorate_base::runtime::chance::wall_ms;
use quorate_session::observer::Role;

use crate::node::backup::last_backup;
use crate::node::core::Core;
use crate::node::leadership::{quorum, watchdog};
use crate::node::monitoring::resources;
use crate::node::monitoring::state::problems::Problem;
use crate::node::report::families::Families;
use crate::node::report::usage::usage;
use crate::node::report::{partitions, splits};
use crate::node::topology::zones;

/// All metrics; times in seconds, sizes in bytes, as Prometheus wants it. A node's text has those of its groups, too, with a label.
pub fn text(core: &Core) -> String {
    let mut families = Families::default();
    families.add(&own(core), core.config.group.as_deref());
    if core.config.group.is_none() {
        core.groups.all().iter().for_each(|group| families.add(&own(group), group.config.group.as_deref()));
    }
    families.text()
}

fn own(core: &Core) -> String {
    let mut out = String::new();
    let view = core.leadership.borrow().clone();
    let progress = *core.applier.progress.borrow();
    let (in_flight, in_flight_bytes) = super::status::in_flight(core);
    gauge(&mut out, "quorate_leader", "1 if this node is the leader.", u64::from(view.role == Role::Leader) as f64);
    let led = u64::from(view.leader.is_some()) as f64;
    gauge(&mut out, "quorate_quorum", "1 if this node knows a leader with a majority.", led);
    gauge(&mut out, "quorate_term", "Current Raft term.", view.term as f64);
    gauge(
        &mut out,
        "quorate_level",
        "The cluster version, which all members support.",
        progress.cluster_version as f64,
    );
    gauge(&mut out, "quorate_applied_index", "Index of the last applied command.", progress.index as f64);
    gauge(&mut out, "quorate_snapshot_index", "Index of the newest snapshot.", progress.snapshot_index as f64);
    gauge(&mut out, "quorate_in_flight", "Commands in flight: submitted, and without an outcome.", in_flight as f64);
    gauge(&mut out, "quorate_in_flight_bytes", "Bytes of the commands in flight.", in_flight_bytes as f64);
    gauge(
        &mut out,
        "quorate_problems",
        "Current problems; see :problem in the node's status.",
        core.problems.sentences().len() as f64,
    );
    gauge(
        &mut out,
        "quorate_diverged",
        "Members whose state differs from the majority's; see :diverged in the node's status.",
        core.applier.divergence.diverged().len() as f64,
    );
    let foreign = core.foreign.peers.lock().len() as f64;
    gauge(&mut out, "quorate_foreign_peers", "Configured servers that belong to another cluster.", foreign);
    let agreed = core.applier.divergence.agreed(core.identity.read().node);
    gauge(
        &mut out,
        "quorate_agreed_index",
        "Last index at which this node's state is known to match the majority's.",
        agreed as f64,
    );
    let spent = core.applier.divergence.own.spent().as_secs_f64();
    counter(
        &mut out,
        "quorate_digest_seconds_total",
        "Time spent on digests of the state, which members compare.",
        spent,
    );
    if let Some(host) = &core.host {
        gauge(&mut out, "quorate_host_lag", "Commands that the host has yet to apply.", host.lag() as f64);
    }
    if last_backup::applies(core) {
        let seconds = (last_backup::time_ms(core).unwrap_or(0) / 1000) as f64;
        let help = "When the cluster's last backup was taken; 0 if it has none.";
        gauge(&mut out, "quorate_last_backup_timestamp_seconds", help, seconds);
    }
    if core.is_store() {
        let help = "Writes that this node has refused as the leader, for lack of disk space or quota.";
        counter(&mut out, "quorate_no_space_refusals_total", help, core.write_budget.refusals() as f64);
        let help = "Sessions that expired with locks, jobs or ephemeral keys while this node led their group.";
        let expired = core.diagnostics.expired_sessions.load(Ordering::Relaxed);
        counter(&mut out, "quorate_sessions_expired_total", help, expired as f64);
    }
    history(core, &mut out);
    stalls(core, &mut out);
    machine(core, &mut out);
    latencies(core, &mut out);
    clients(core, &mut out);
    carried(core, &mut out);
    consensus(core, &mut out);
    members(core, &mut out);
    log(core, &mut out);
    store(core, &mut out);
    shared(core, &mut out);
    out
}

fn history(core: &Core, out: &mut String) {
    let Some(oldest) = *core.diagnostics.history.lock() else { return };
    let (revision, seconds) = (oldest.revision as f64, oldest.time_ms.div_ceil(1000) as f64);
    gauge(out, "quorate_history_oldest_revision", "The oldest revision in this server's history.", revision);
    gauge(out, "quorate_history_oldest_timestamp_seconds", "The oldest time in this server's history.", seconds);
    let exportable = f64::from(!core.problems.has(Problem::Export));
    gauge(out, "quorate_history_exportable", "0 if the disk has no room for an export of that history.", exportable);
}

fn machine(core: &Core, out: &mut String) {
    let groups = if core.config.group.is_none() { core.groups.all() } else { Vec::new() };
    let replicas = groups.iter().map(|group| &**group).chain([core]);
    let out_of_service = replicas.filter(|replica| replica.applier.service.is_out()).count();
    let help = "Replicas on this server that have stopped applying, or whose state is known to be wrong.";
    gauge(out, "quorate_out_of_service", help, out_of_service as f64);
    if core.config.machine_version > 0 {
        let effective = f64::from(core.applier.progress.borrow().machine_version);
        gauge(out, "quorate_machine_version", "The effective version of the application's state machine.", effective);
        let supported = f64::from(core.config.machine_version);
        gauge(out, "quorate_supported_machine_version", "The machine version of this server's code.", supported);
    }
}

fn stalls(core: &Core, out: &mut String) {
    let (sync, apply) = (watchdog::pending_sync(core), watchdog::pending_apply(core));
    let unfit = f64::from(core.health.is_unfit());
    gauge(out, "quorate_stalled", "1 while the log or the store is stalled or keeps failing.", unfit);
    gauge(out, "quorate_log_sync_pending_seconds", "Age of the log sync in progress.", sync.as_secs_f64());
    gauge(out, "quorate_apply_pending_seconds", "Age of the store's apply in progress.", apply.as_secs_f64());
}

fn latencies(core: &Core, out: &mut String) {
    core.diagnostics.arrivals.tell(out);
    let help = "Time from proposing or forwarding a batch of writes to its commit.";
    core.diagnostics.commit_latency.write(out, "quorate_commit_seconds", help);
    let help = "Time to answer a queued read or barrier, including the wait for a quorum.";
    core.requests.read_latency().write(out, "quorate_read_seconds", help);
}

fn store(core: &Core, out: &mut String) {
    let Some(usage) = usage(core) else { return };
    let engine = usage.storage.to_string();
    by_label(out, "quorate_store_info", "The storage engine.", "engine", [(engine.as_str(), 1.0)].into_iter());
    gauge(out, "quorate_store_keys", "Keys on this server, including internal ones.", usage.keys as f64);
    gauge(out, "quorate_store_data_bytes", "Size of the live records on this server.", usage.data_bytes as f64);
    gauge(out, "quorate_store_disk_bytes", "Size of the storage engine's files.", usage.disk_bytes as f64);
    counter(out, "quorate_store_compactions_total", "Finished compactions.", usage.compactions as f64);
    if let Some(progress) = usage.compaction {
        let ratio = progress.done.min(progress.total) as f64 / progress.total.max(1) as f64;
        gauge(out, "quorate_store_compaction_progress_ratio", "Progress of the running compaction.", ratio);
    }
}

fn disk(core: &Core, out: &mut String) {
    let Some(latest) = core.space.assessment() else { return };
    let help = "1 while this server has reached its disk reserve or its quota.";
    gauge(out, "quorate_out_of_space", help, f64::from(core.problems.has(Problem::Space)));
    if let Some(quota) = core.config.quota_bytes {
        gauge(out, "quorate_quota_bytes", "The most live data that this server should have.", quota as f64);
        let used = latest.sample.counted_bytes as f64;
        gauge(out, "quorate_quota_used_bytes", "The data that counts towards this server's quota.", used);
    }
    if let Some(free) = latest.sample.free_inodes {
        gauge(out, "quorate_disk_free_inodes", "Free inodes on the data directory's file system.", free as f64);
    }
    let Some(space) = latest.sample.disk else { return };
    gauge(out, "quorate_disk_reserve_bytes", "Free space that writes must not use.", latest.reserve_bytes as f64);
    gauge(out, "quorate_disk_free_bytes", "Free space on the data directory's file system.", space.free_bytes as f64);
    gauge(out, "quorate_disk_size_bytes", "Size of the data directory's file system.", space.total_bytes as f64);
}

fn native_memory(out: &mut String) {
    // Only the JVM's library measures it.
    if let bytes @ 1.. = memory::allocated() {
        gauge(
            out,
            "quorate_native_memory_bytes",
            "Memory that the engine has allocated in this process, including 21 MiB that sled never touches.",
            bytes as f64,
        );
    }
    if let Some(bytes) = memory::budget().map(|budget| budget + memory::borrowed()) {
        gauge(out, "quorate_native_memory_budget_bytes", "The engine's memory budget in this process.", bytes as f64);
    }
}

fn certificates(core: &Core, out: &mut String) {
    let all = resources::certificates(core);
    if all.is_empty() {
        return;
    }
    let ends = all.iter().map(|one| (one.kind.name(), (one.not_after_ms / 1000) as f64));
    by_label(out, "quorate_certificate_expiry_timestamp_seconds", "When the certificate expires.", "kind", ends);
    let due = all.iter().map(|one| (one.kind.name(), f64::from(one.is_expiring(wall_ms()))));
    by_label(out, "quorate_certificate_expiring", "1 if the certificate expires soon or has expired.", "kind", due);
}

/// What a node has for all its groups.
fn shared(core: &Core, out: &mut String) {
    if core.config.group.is_none() {
        out.push_str("# HELP quorate_build_info The release that this node runs.\n# TYPE quorate_build_info gauge\n");
        out.push_str(concat!("quorate_build_info{version=\"", env!("CARGO_PKG_VERSION"), "\"} 1\n"));
        disk(core, out);
        native_memory(out);
        certificates(core, out);
    }
    if core.config.group.is_none() && core.shared_wal.syncs() > 0 {
        counter(
            out,
            "quorate_groups_syncs_total",
            "Syncs of the WAL shared by all groups.",
            core.shared_wal.syncs() as f64,
        );
    }
    if let Some(status) = zones::status(core) {
        let help = "1 if the cluster and all partitions survive the loss of any one zone.";
        gauge(out, "quorate_survives_zone_loss", help, f64::from(status.survives));
    }
    let all = partitions::all(core);
    if !all.is_empty() {
        let unled = all.iter().filter(|one| one.leader.is_none()).count();
        let moving = all.iter().filter(|one| one.joining.len() + one.leaving.len() > 0).count();
        gauge(out, "quorate_partitions", "Partitions of the store.", all.len() as f64);
        gauge(out, "quorate_partitions_without_leader", "Partitions that cannot accept writes.", unled as f64);
        gauge(out, "quorate_partitions_moving", "Partitions that are moving between servers.", moving as f64);
        out.push_str(
            "# HELP quorate_partition_bytes Live data of a partition.\n# TYPE quorate_partition_bytes gauge\n",
        );
        for number in all.iter().map(|one| one.number) {
            *out += &format!("quorate_partition_bytes{{partition=\"{number}\"}} {}\n", splits::bytes(core, number));
        }
    }
    if core.links().is_some() || core.config.split_bytes.is_some() {
        splitting(core, out);
    }
}

fn splitting(core: &Core, out: &mut String) {
    let (split, stuck) = (splits::current(core), splits::unsplittable(core).len());
    let done = core.routes().splits().iter().filter(|split| !split.key.is_empty()).count();
    let (copied, total) = split.as_ref().map_or((0, 0), |split| (split.copied_bytes, split.total_bytes));
    counter(out, "quorate_splits_total", "Splits since the store was created.", done as f64);
    gauge(out, "quorate_split_in_progress", "1 during a split.", f64::from(split.is_some()));
    gauge(out, "quorate_split_copied_bytes", "Data that the current split has copied.", copied as f64);
    gauge(out, "quorate_split_size_bytes", "Data that the current split moves.", total as f64);
    gauge(out, "quorate_partitions_unsplittable", "Oversized partitions that cannot be split.", stuck as f64);
}

fn clients(core: &Core, out: &mut String) {
    if core.config.group.is_none() {
        let connected = core.clients.connected();
        gauge(out, "quorate_clients", "Clients connected to this server.", connected as f64);
    }
    let registered = core.applier.clients.registered();
    gauge(out, "quorate_client_registrations", "Clients registered for exactly-once writes.", registered as f64);
}

fn carried(core: &Core, out: &mut String) {
    let Some(stats) = core.network.carried.as_ref().map(|carried| carried.stats()) else { return };
    let datagrams = "quorate_datagrams";
    counter(out, &format!("{datagrams}_sent_total"), "Datagrams given to the host's transport.", stats.sent as f64);
    counter(out, &format!("{datagrams}_dropped_total"), "Datagrams dropped by a full queue.", stats.dropped as f64);
    counter(out, &format!("{datagrams}_received_total"), "Datagrams received.", stats.received as f64);
    counter(out, &format!("{datagrams}_rubbish_total"), "Invalid datagrams received.", stats.rubbish as f64);
    gauge(out, "quorate_carried_connections", "Connections over the host's transport.", stats.connections as f64);
}

fn consensus(core: &Core, out: &mut String) {
    let Some(running) = core.running.read().clone() else { return };
    let data = running.raft.data_metrics();
    let data = data.borrow_watched();
    let number =
        |log_id: &Option<quorate_raft::raft_types::LogId>| log_id.as_ref().map_or(0.0, |log_id| log_id.index as f64);
    gauge(out, "quorate_last_log_index", "Index of the newest log entry.", number(&data.last_log));
    gauge(out, "quorate_committed_log_index", "Index of the newest committed entry.", number(&data.cluster_committed));
    gauge(out, "quorate_purged_log_index", "Index of the newest purged entry.", number(&data.purged));
    let next = data.cluster_committed.map_or(0, |committed| committed.index + 1);
    let behind = next.saturating_sub(core.applier.progress.borrow().next_log_index);
    gauge(out, "quorate_apply_lag", "Committed Raft entries that this node has not applied.", behind as f64);
}

/// One sample for each other member. Only the leader knows how far they lag.
fn members(core: &Core, out: &mut String) {
    let Some(running) = core.running.read().clone() else { return };
    let membership = running.raft.server_metrics().borrow_watched().membership_config.clone();
    gauge(out, "quorate_members", "Members of the cluster.", membership.nodes().count() as f64);
    gauge(out, "quorate_voters", "Members with a vote.", membership.voter_ids().count() as f64);
    let replicas = membership.nodes().filter(|(_, member)| member.is_read_replica()).count();
    gauge(out, "quorate_read_replicas", "Members that are read replicas.", replicas as f64);
    if let Some(tolerance) = quorum::failure_tolerance(core) {
        gauge(
            out,
            "quorate_failure_tolerance",
            "How many more voters may fail; absent on followers.",
            tolerance as f64,
        );
    }
    let me = *running.raft.node_id();
    let stats = core.network.peers.stats();
    let others: Vec<_> = membership.nodes().filter(|(id, _)| **id != me).collect();
    let peers = others.iter().map(|(_, member)| {
        let address = core.config.reach(&member.name, &member.address);
        (member.name.as_str(), stats.iter().find(|peer| peer.address == address))
    });
    let connected =
        peers.clone().map(|(name, peer)| (name, f64::from(u8::from(peer.is_some_and(|peer| peer.connected)))));
    by_server(out, "quorate_peer_connected", "1 if a connection to the server is open.", connected);
    let took = peers.filter_map(|(name, peer)| Some((name, peer?.round_trip_us? as f64 / 1e6)));
    by_server(out, "quorate_peer_round_trip_seconds", "Smoothed round-trip time to the server.", took);
    let data = running.raft.data_metrics();
    let data = data.borrow_watched();
    let Some(replication) = &data.replication else { return };
    let next = data.last_log.map_or(0, |last| last.index + 1);
    let lag = others.iter().map(|(id, member)| {
        let has = replication.get(id).copied().flatten().map_or(0, |matched| matched.index + 1);
        (member.name.as_str(), next.saturating_sub(has) as f64)
    });
    by_server(out, "quorate_member_lag", "Raft entries that the server has not confirmed to be on disk.", lag);
}

fn log(core: &Core, out: &mut String) {
    let Some(log) = core.applier.log.lock().clone() else { return };
    let stats = log.stats();
    log.sync_latency().write(out, "quorate_log_sync_seconds", "Time to sync the log to disk.");
    counter(out, "quorate_log_syncs_total", "Syncs of the log to disk.", stats.syncs as f64);
    counter(out, "quorate_log_bytes_total", "Bytes written to the log.", stats.bytes as f64);
    gauge(out, "quorate_log_sync_mean_seconds", "Mean time of a log sync.", stats.sync_mean_us as f64 / 1e6);
    gauge(out, "quorate_log_sync_max_seconds", "Longest log sync.", stats.sync_max_us as f64 / 1e6);
}

fn gauge(out: &mut String, name: &str, help: &str, value: f64) {
    sample(out, name, help, "gauge", value);
}

fn counter(out: &mut String, name: &str, help: &str, value: f64) {
    sample(out, name, help, "counter", value);
}

/// A gauge with a value for each server.
fn by_server<'a>(out: &mut String, name: &str, help: &str, values: impl Iterator<Item = (&'a str, f64)>) {
    by_label(out, name, help, "server", values);
}

fn by_label<'a>(out: &mut String, name: &str, help: &str, key: &str, values: impl Iterator<Item = (&'a str, f64)>) {
    // Writing to a String cannot fail.
    let _ = write!(out, "# HELP {name} {help}\n# TYPE {name} gauge\n");
    for (text, value) in values {
        let _ = writeln!(out, "{name}{{{key}=\"{}\"}} {value}", label(text));
    }
}

/// Text as the value of a label: backslashes, quotes and line ends are escaped, as Prometheus' text format has it.
fn label(text: &str) -> String {
    text.replace('\\', r"\\").replace('"', r#"\""#).replace('\n', r"\n")
}

fn sample(out: &mut String, name: &str, help: &str, kind: &str, value: f64) {
    // Writing to a String cannot fail.
    let _ = write!(out, "# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_escaped_as_labels() {
        let mut out = String::new();
        by_server(&mut out, "x", "Help.", [("a\\b\"c\nd", 0.5), ("e", 1.0)].into_iter());
        let samples = "x{server=\"a\\\\b\\\"c\\nd\"} 0.5\nx{server=\"e\"} 1\n";
        assert_eq!(out, format!("# HELP x Help.\n# TYPE x gauge\n{samples}"));
    }
}
