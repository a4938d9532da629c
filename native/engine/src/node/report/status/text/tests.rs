//! The text of a status is that of 0.4.0.

use std::time::Duration;

use quorate_base::runtime::disk::DiskSpace;
use quorate_raft::transport::PeerStats;
use quorate_session::partitions::PartitionStatus;
use quorate_store::kv::Usage;

use super::LogStats;
use crate::node::gateway::state::client_port::ClientConnection;
use crate::node::repair::state::divergence::Diverged;
use crate::node::report::status::types::*;
use crate::node::{Role, SnapshotTransfer};
use crate::partitions::SplitStatus;

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[test]
fn a_node_without_a_cluster_leaves_out_what_does_not_apply() {
    let expected = [
        r#"{:name "a" :group "g" :id "0" :version "VERSION" :incarnation 0 :cluster-id nil :role :waiting :term 0"#,
        ":leader nil :leader-address nil :index 0 :latest-index 0 :voted-for nil :snapshot-index 0 :snapshot-term nil",
        ":in-flight 0 :in-flight-bytes 0 :requests 0 :level 0 :members [] :apply-lag 0 :problem nil :last-problems []",
        ":waiting-for nil :foreign-peers [] :writes-refused nil :agreed-index 0 :diverged [] :election nil :fsync nil",
        ":peers [] :voters 0 :failure-tolerance nil :disk nil}",
    ];
    let status = Status { name: "a".into(), group: Some("g".into()), ..Status::default() };
    assert_eq!(status.to_string(), expected.join(" ").replace("VERSION", VERSION));
}

#[test]
fn every_field_has_its_key() {
    let expected = [
        r#"{:name "a" :read-replica true :groups ["g" "h"] :id "ff" :version "VERSION" :incarnation 1"#,
        r#":cluster-id "c1" :role :leader :term 2 :leader "l" :leader-address "l:1" :index 3 :latest-index 4"#,
        r#":voted-for "v" :snapshot-index 5 :snapshot-term 6 :in-flight 7 :in-flight-bytes 8 :requests 9"#,
        r#":clients {:listen "a:2" :connections [{:id "a" :name "app" :address "app:1" :token "t" :group nil"#,
        r#":since-ms 11}] :connected 12 :registered 13} :level 2 :level-behind ["b"] :last-log-index 14"#,
        ":committed-index 15 :applied-log-index 16 :purged-log-index 17 :log-first-index 18 :apply-lag 19",
        r#":quorum-ack-ms 20 :members [{:name "m" :id "1f" :address "m:1" :voter false :read-replica true"#,
        r#":matched-log-index 21 :next-index 22}] :split {:partition 1 :child 2 :key "6d" :phase :copying"#,
        r#":copied-bytes 23 :total-bytes 24 :problem nil} :unsplittable [{:partition 3 :reason "r"}] :replicas 3"#,
        r#":partitions [{:partition 4 :from "6e" :servers ["s"] :leader "p" :joining ["j"] :leaving ["k"]"#,
        r#":pinned? true :revision 25 :keys 26 :bytes 27 :local {:revision 60 :has-leader true}"#,
        r#":problems [{:server "s" :problem "q"}]}] :draining ["d"]"#,
        r#":problem "a \"b\"" :stalled true :stalled-partitions [4 61] :host-pause-ms 62"#,
        r#":last-problems [{:problem "old" :ms-ago 28}] :waiting-for "w""#,
        r#":foreign-peers [{:name "f" :address "f:1" :cluster-id "c2"}] :writes-refused "no" :agreed-index 29"#,
        r#":diverged [{:server "x" :from 30 :to 31}] :election {:cause :become-leader :term 32 :ms-ago 33}"#,
        ":fsync {:count 34 :entries 35 :bytes 36 :last-us 37 :mean-us 38 :max-us 39 :recent-us 50 :pending-us 51}",
        r#":peers [{:address "p:1" :connected true :round-trip-us 40 :last-error "e"}]"#,
        r#":snapshot-transfers [{:server "t" :group nil :sent-bytes 63 :total-bytes 64}] :voters 41"#,
        ":failure-tolerance 42 :storage {:engine :sled :keys 43 :data-bytes 44 :disk-bytes 45 :compactions 46",
        ":compaction {:done 0 :total 0}} :disk {:free-bytes 47 :total-bytes 48}",
        ":quota {:bytes 51 :used-bytes 50} :out-of-space true",
        r#":certificates [{:kind :leaf :file "c.pem" :expires-ms 49 :expiring true}]}"#,
    ];
    assert_eq!(full().to_string(), expected.join(" ").replace("VERSION", VERSION));
}

fn full() -> Status {
    let s = String::from;
    let ms = Duration::from_millis;
    let connection =
        ClientConnection { id: 10, name: s("app"), address: s("app:1"), token: s("t"), group: None, since_ms: 11 };
    let partition = PartitionStatus {
        number: 4,
        servers: vec![s("s")],
        joining: vec![s("j")],
        leaving: vec![s("k")],
        pinned: true,
        leader: Some(s("p")),
        revision: 25,
        keys: 26,
        problems: vec![(s("s"), s("q"))],
    };
    Status {
        machine_version: None,
        out_of_service: None,
        name: s("a"),
        read_replica: true,
        group: None,
        groups: vec![s("g"), s("h")],
        id: 255,
        incarnation: 1,
        cluster_id: Some(s("c1")),
        role: Role::Leader,
        term: 2,
        leader: Some(s("l")),
        leader_address: Some(s("l:1")),
        index: 3,
        latest_index: 4,
        voted_for: Some(s("v")),
        snapshot_index: 5,
        snapshot_term: Some(6),
        in_flight: 7,
        in_flight_bytes: 8,
        requests: 9,
        clients: Some(ClientPortStatus {
            listen: s("a:2"),
            connections: vec![connection],
            connected: 12,
            registered: 13,
        }),
        cluster_version: 2,
        members_behind: vec![s("b")],
        log: Some(LogStatus {
            last_index: Some(14),
            committed_index: Some(15),
            applied_index: 16,
            purged_index: Some(17),
            first_index: Some(18),
            quorum_ack: Some(ms(20)),
        }),
        apply_lag: 19,
        members: vec![MemberStatus {
            name: s("m"),
            id: 31,
            address: s("m:1"),
            voter: false,
            read_replica: true,
            matched_log_index: Some(21),
            next_index: Some(22),
        }],
        split: Some(SplitStatus {
            partition: 1,
            child: 2,
            key: "m".into(),
            phase: "copying",
            copied_bytes: 23,
            total_bytes: 24,
            problem: None,
        }),
        unsplittable: [(3, s("r"))].into(),
        placement: Some(Placement {
            replicas: 3,
            partitions: vec![PlacedPartition {
                status: partition,
                from: Some("n".into()),
                bytes: 27,
                local: Some(LocalReplica { revision: 60, has_leader: true }),
            }],
            draining: vec![s("d")],
        }),
        problem: Some(s("a \"b\"")),
        stalled: true,
        stalled_partitions: vec![4, 61],
        host_pause: Some(ms(62)),
        snapshot_transfers: vec![SnapshotTransfer { server: s("t"), group: None, sent_bytes: 63, total_bytes: 64 }],
        last_problems: vec![(s("old"), ms(28))],
        waiting_for: Some(s("w")),
        foreign_peers: vec![ForeignPeer { name: s("f"), address: s("f:1"), cluster_id: s("c2") }],
        writes_refused: Some(s("no")),
        agreed_index: 29,
        diverged: vec![Diverged { node: 0, server: s("x"), from: 30, to: 31, certain: true }],
        election: Some(Election { cause: "become-leader", term: 32, age: ms(33) }),
        fsync: Some(LogStats {
            syncs: 34,
            entries: 35,
            bytes: 36,
            sync_last_us: 37,
            sync_mean_us: 38,
            sync_max_us: 39,
            sync_recent_us: 50,
            sync_pending_us: 51,
            ..LogStats::default()
        }),
        peers: vec![PeerStats {
            address: s("p:1"),
            node: None,
            name: None,
            process: None,
            connected: true,
            last_error: Some(s("e")),
            round_trip_us: Some(40),
            snapshot: None,
        }],
        voters: 41,
        failure_tolerance: Some(42),
        zone: None,
        zones: None,
        storage: Some(Usage {
            storage: crate::Storage::Sled,
            keys: 43,
            data_bytes: 44,
            disk_bytes: 45,
            compactions: 46,
            compaction: Some(Default::default()),
        }),
        disk: Some(DiskSpace { free_bytes: 47, total_bytes: 48 }),
        quota: Some(crate::node::QuotaStatus { used_bytes: 50, limit_bytes: 51 }),
        out_of_space: true,
        certificates: vec![CertificateStatus { kind: "leaf", file: "c.pem".into(), expires_ms: 49, expiring: true }],
        last_backup_ms: None,
        history: None,
        history_exportable: true,
    }
}
