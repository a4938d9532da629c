//! A [`Status`] as an EDN map. Programs and other releases read these keys.

use std::fmt;

use quorate_base::edn::{Edn, vector};
use quorate_raft::consensus::log::LogStats;
use quorate_session::partitions::{ZoneStatus, hex};
use quorate_store::kv::Usage;

use super::types::{ClientPortStatus, MachineVersionStatus, MemberStatus, PlacedPartition, Status};
use crate::node::report::usage::storage_advice;
use crate::partitions::SplitStatus;

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sections = [identity, progress, consensus, partitions, problems, health];
        f.write_str(&sections.iter().fold(Edn::map(), |edn, section| section(edn, self)).end())
    }
}

fn identity(edn: Edn, status: &Status) -> Edn {
    edn.text("name", &status.name)
        .flag("read-replica", status.read_replica)
        .with(status.group.as_ref(), |edn, group| edn.text("group", group))
        .when(!status.groups.is_empty(), |edn| edn.texts("groups", &status.groups))
        .text("id", &format!("{:x}", status.id))
        .text("version", env!("CARGO_PKG_VERSION"))
        .raw("incarnation", status.incarnation)
        .text_or_nil("cluster-id", status.cluster_id.as_deref())
}

fn progress(edn: Edn, status: &Status) -> Edn {
    edn.keyword("role", status.role.name())
        .raw("term", status.term)
        .text_or_nil("leader", status.leader.as_deref())
        .text_or_nil("leader-address", status.leader_address.as_deref())
        .raw("index", status.index)
        .raw("latest-index", status.latest_index)
        .text_or_nil("voted-for", status.voted_for.as_deref())
        .raw("snapshot-index", status.snapshot_index)
        .number_or_nil("snapshot-term", status.snapshot_term)
        .raw("in-flight", status.in_flight)
        .raw("in-flight-bytes", status.in_flight_bytes)
        .raw("requests", status.requests)
        .with(status.clients.as_ref(), |edn, clients| edn.raw("clients", client_port(clients).end()))
        .raw("level", status.cluster_version)
        .when(!status.members_behind.is_empty(), |edn| edn.texts("level-behind", &status.members_behind))
        .with(status.machine_version.as_ref(), machine_version)
}

fn machine_version(edn: Edn, version: &MachineVersionStatus) -> Edn {
    let blockers =
        version.blockers.iter().map(|one| Edn::map().text("server", &one.server).text("reason", &one.reason));
    edn.raw("machine-version", version.effective)
        .raw("supported-machine-version", version.supported)
        .maps("machine-version-blockers", blockers)
}

fn consensus(edn: Edn, status: &Status) -> Edn {
    let members = status.members.iter().map(member);
    let Some(log) = status.log else { return edn.maps("members", members).raw("apply-lag", status.apply_lag) };
    edn.number_or_nil("last-log-index", log.last_index)
        .number_or_nil("committed-index", log.committed_index)
        .raw("applied-log-index", log.applied_index)
        .number_or_nil("purged-log-index", log.purged_index)
        .number_or_nil("log-first-index", log.first_index)
        .raw("apply-lag", status.apply_lag)
        .number_or_nil("quorum-ack-ms", log.quorum_ack.map(|age| age.as_millis() as u64))
        .maps("members", members)
}

fn partitions(edn: Edn, status: &Status) -> Edn {
    let reasons =
        status.unsplittable.iter().map(|(number, why)| Edn::map().raw("partition", number).text("reason", why));
    edn.with(status.split.as_ref(), |edn, current| edn.raw("split", split(current).end()))
        .when(!status.unsplittable.is_empty(), |edn| edn.maps("unsplittable", reasons))
        .with(status.placement.as_ref(), |edn, placement| {
            edn.raw("replicas", placement.replicas)
                .maps("partitions", placement.partitions.iter().map(partition))
                .texts("draining", &placement.draining)
        })
}

fn problems(edn: Edn, status: &Status) -> Edn {
    let past = status.last_problems.iter();
    let past = past.map(|(problem, age)| Edn::map().text("problem", problem).raw("ms-ago", age.as_millis()));
    let foreign = status.foreign_peers.iter().map(|peer| {
        Edn::map().text("name", &peer.name).text("address", &peer.address).text("cluster-id", &peer.cluster_id)
    });
    let diverged = status.diverged.iter();
    let diverged = diverged.map(|one| Edn::map().text("server", &one.server).raw("from", one.from).raw("to", one.to));
    let stalled = vector(status.stalled_partitions.iter().map(u16::to_string));
    edn.text_or_nil("problem", status.problem.as_deref())
        .with(status.out_of_service.as_ref(), |edn, cause| edn.text("out-of-service", cause))
        .flag("stalled", status.stalled)
        .when(!status.stalled_partitions.is_empty(), |edn| edn.raw("stalled-partitions", stalled))
        .with(status.host_pause, |edn, pause| edn.raw("host-pause-ms", pause.as_millis()))
        .maps("last-problems", past)
        .text_or_nil("waiting-for", status.waiting_for.as_deref())
        .maps("foreign-peers", foreign)
        .text_or_nil("writes-refused", status.writes_refused.as_deref())
        .raw("agreed-index", status.agreed_index)
        .maps("diverged", diverged)
}

fn health(edn: Edn, status: &Status) -> Edn {
    let election = status
        .election
        .map(|last| Edn::map().keyword("cause", last.cause).raw("term", last.term).raw("ms-ago", last.age.as_millis()));
    let peers = status.peers.iter().map(|peer| {
        Edn::map()
            .text("address", &peer.address)
            .raw("connected", peer.connected)
            .number_or_nil("round-trip-us", peer.round_trip_us)
            .text_or_nil("last-error", peer.last_error.as_deref())
    });
    let disk =
        status.disk.map(|disk| Edn::map().raw("free-bytes", disk.free_bytes).raw("total-bytes", disk.total_bytes));
    let certificates = status.certificates.iter().map(|one| {
        Edn::map()
            .keyword("kind", one.kind)
            .text("file", &one.file.to_string_lossy())
            .raw("expires-ms", one.expires_ms)
            .raw("expiring", one.expiring)
    });
    let transfers = status.snapshot_transfers.iter().map(|one| {
        Edn::map()
            .text("server", &one.server)
            .text_or_nil("group", one.group.as_deref())
            .raw("sent-bytes", one.sent_bytes)
            .raw("total-bytes", one.total_bytes)
    });
    edn.map_or_nil("election", election)
        .map_or_nil("fsync", status.fsync.map(fsync))
        .maps("peers", peers)
        .when(!status.snapshot_transfers.is_empty(), |edn| edn.maps("snapshot-transfers", transfers))
        .raw("voters", status.voters)
        .number_or_nil("failure-tolerance", status.failure_tolerance)
        .with(status.zone.as_ref(), |edn, zone| edn.text("zone", zone))
        .with(status.zones.as_ref(), |edn, status| edn.raw("zones", zones(status).end()))
        .with(status.storage, |edn, usage| edn.raw("storage", storage(usage).end()))
        .map_or_nil("disk", disk)
        .with(status.quota, |edn, quota| {
            let quota = Edn::map().raw("bytes", quota.limit_bytes).raw("used-bytes", quota.used_bytes);
            edn.raw("quota", quota.end())
        })
        .flag("out-of-space", status.out_of_space)
        .when(!status.certificates.is_empty(), |edn| edn.maps("certificates", certificates))
        .with(status.last_backup_ms, |edn, time_ms| edn.raw("last-backup-ms", time_ms))
        .with(status.history, |edn, oldest| {
            let history = Edn::map().raw("oldest-revision", oldest.revision).raw("oldest-ms", oldest.time_ms);
            edn.raw("history", history.raw("exportable", status.history_exportable).end())
        })
}

fn zones(status: &ZoneStatus) -> Edn {
    let voters = status.voters.iter();
    Edn::map()
        .raw("survives?", status.survives)
        .maps("voters", voters.map(|(name, zone)| Edn::map().text("name", name).text_or_nil("zone", zone.as_deref())))
        .texts("critical", &status.critical)
        .text_or_nil("advice", status.advice.as_deref())
}

fn client_port(port: &ClientPortStatus) -> Edn {
    let connections = port.connections.iter().map(|client| {
        Edn::map()
            .text("id", &format!("{:x}", client.id))
            .text("name", &client.name)
            .text("address", &client.address)
            .text("token", &client.token)
            .text_or_nil("group", client.group.as_deref())
            .raw("since-ms", client.since_ms)
    });
    Edn::map()
        .text("listen", &port.listen)
        .maps("connections", connections)
        .raw("connected", port.connected)
        .raw("registered", port.registered)
}

fn member(member: &MemberStatus) -> Edn {
    Edn::map()
        .text("name", &member.name)
        .text("id", &format!("{:x}", member.id))
        .text("address", &member.address)
        .raw("voter", member.voter)
        .flag("read-replica", member.read_replica)
        .number_or_nil("matched-log-index", member.matched_log_index)
        .number_or_nil("next-index", member.next_index)
}

fn split(split: &SplitStatus) -> Edn {
    Edn::map()
        .raw("partition", split.partition)
        .raw("child", split.child)
        .text("key", &hex(&split.key))
        .keyword("phase", split.phase)
        .raw("copied-bytes", split.copied_bytes)
        .raw("total-bytes", split.total_bytes)
        .text_or_nil("problem", split.problem.as_deref())
}

fn partition(PlacedPartition { status, from, bytes, local }: &PlacedPartition) -> Edn {
    let problems = status.problems.iter();
    Edn::map()
        .raw("partition", status.number)
        .text_or_nil("from", from.as_deref().map(hex).as_deref())
        .texts("servers", &status.servers)
        .text_or_nil("leader", status.leader.as_deref())
        .texts("joining", &status.joining)
        .texts("leaving", &status.leaving)
        .raw("pinned?", status.pinned)
        .raw("revision", status.revision)
        .raw("keys", status.keys)
        .raw("bytes", bytes)
        .with(*local, |edn, local| {
            edn.raw("local", Edn::map().raw("revision", local.revision).raw("has-leader", local.has_leader).end())
        })
        .maps("problems", problems.map(|(server, problem)| Edn::map().text("server", server).text("problem", problem)))
}

fn fsync(stats: LogStats) -> Edn {
    Edn::map()
        .raw("count", stats.syncs)
        .raw("entries", stats.entries)
        .raw("bytes", stats.bytes)
        .raw("last-us", stats.sync_last_us)
        .raw("mean-us", stats.sync_mean_us)
        .raw("max-us", stats.sync_max_us)
        .raw("recent-us", stats.sync_recent_us)
        .raw("pending-us", stats.sync_pending_us)
}

fn storage(usage: Usage) -> Edn {
    let compaction =
        usage.compaction.map(|progress| Edn::map().raw("done", progress.done).raw("total", progress.total));
    Edn::map()
        .keyword("engine", usage.storage)
        .raw("keys", usage.keys)
        .raw("data-bytes", usage.data_bytes)
        .raw("disk-bytes", usage.disk_bytes)
        .raw("compactions", usage.compactions)
        .map_or_nil("compaction", compaction)
        .with(storage_advice(&usage), |edn, advice| edn.text("advice", advice))
}

#[cfg(test)]
mod tests;
