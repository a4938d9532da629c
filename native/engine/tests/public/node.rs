//! The API of 0.5.0: nodes and their status.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_engine::{CommandId, Failure, NodeConfig, Phase, kv, machine, node, partitions, session, surroundings};

fn node_oldest_state_type() {
    readable!(node::OldestState { revision: u64, time_ms: u64 });
    implements!(node::OldestState: Copy, Debug, Send, Sync);
}

fn node_machine_type() {
    exhaustive!(node::Machine {
        KeyValue, KeyValueWithin(node::Around), Hosted, Own(Box<dyn machine::StateMachine>),
    });
    implements!(node::Machine: Send);
}

fn node_watching_type() {
    implements!(node::Watching: Debug, Send, Sync);
}

fn node_entry_kind_type() {
    exhaustive!(node::EntryKind { Blank, Commands, Membership });
    implements!(node::EntryKind: Copy, Debug, Eq, Send, Sync);
}

fn node_inspection_type() {
    constructible!(node::Inspection {
        node: u64,
        incarnation: u64,
        cluster: Option<[u8; 16]>,
        role: node::Role,
        term: u64,
        voted_for: Option<u64>,
        leader: Option<u64>,
        last: _,
        committed: _,
        purged: _,
        snapshot: _,
        next_log_index: u64,
        index: u64,
        membership: _,
        members: _,
        losses: u64,
        registrations: usize,
    });
    implements!(node::Inspection: Clone, Debug, Eq, Send, Sync);
}

fn node_log_entry_type() {
    constructible!(node::LogEntry { log_id: _, kind: node::EntryKind, content: Bytes });
    implements!(node::LogEntry: Clone, Debug, Eq, Send, Sync);
}

fn node_certificate_status_type() {
    readable!(node::CertificateStatus {
        kind: &'static str,
        file: PathBuf,
        expires_ms: u64,
        expiring: bool,
    });
    implements!(node::CertificateStatus: Clone, Debug, Send, Sync);
}

fn node_client_port_status_type() {
    readable!(node::ClientPortStatus {
        listen: String,
        connections: Vec<node::ClientConnection>,
        connected: usize,
        registered: usize,
    });
    implements!(node::ClientPortStatus: Clone, Debug, Send, Sync);
}

fn node_election_type() {
    readable!(node::Election {
        cause: &'static str,
        term: u64,
        age: Duration,
    });
    implements!(node::Election: Copy, Debug, Send, Sync);
}

fn node_foreign_peer_type() {
    readable!(node::ForeignPeer { name: String, address: String, cluster_id: String });
    implements!(node::ForeignPeer: Clone, Debug, Send, Sync);
}

fn node_local_replica_type() {
    readable!(node::LocalReplica { revision: u64, has_leader: bool });
    implements!(node::LocalReplica: Copy, Debug, Send, Sync);
}

fn node_log_status_type() {
    readable!(node::LogStatus {
        last_index: Option<u64>,
        committed_index: Option<u64>,
        applied_index: u64,
        purged_index: Option<u64>,
        first_index: Option<u64>,
        quorum_ack: Option<Duration>,
    });
    implements!(node::LogStatus: Copy, Debug, Default, Send, Sync);
}

fn node_member_status_type() {
    readable!(node::MemberStatus {
        name: String,
        id: u64,
        address: String,
        voter: bool,
        read_replica: bool,
        matched_log_index: Option<u64>,
        next_index: Option<u64>,
    });
    implements!(node::MemberStatus: Clone, Debug, Send, Sync);
}

fn node_placed_partition_type() {
    readable!(node::PlacedPartition {
        status: partitions::PartitionStatus,
        from: Option<Vec<u8>>,
        bytes: u64,
        local: Option<node::LocalReplica>,
    });
    implements!(node::PlacedPartition: Clone, Debug, Send, Sync);
}

fn node_placement_type() {
    readable!(node::Placement {
        replicas: usize,
        partitions: Vec<node::PlacedPartition>,
        draining: Vec<String>,
    });
    implements!(node::Placement: Clone, Debug, Send, Sync);
}

fn node_status_type() {
    readable!(node::Status {
        name: String,
        read_replica: bool,
        group: Option<String>,
        groups: Vec<String>,
        id: u64,
        incarnation: u64,
        cluster_id: Option<String>,
        role: node::Role,
        term: u64,
        leader: Option<String>,
        leader_address: Option<String>,
        index: u64,
        latest_index: u64,
        voted_for: Option<String>,
        snapshot_index: u64,
        snapshot_term: Option<u64>,
        in_flight: usize,
        in_flight_bytes: usize,
        requests: usize,
        clients: Option<node::ClientPortStatus>,
        level: u16,
        level_behind: Vec<String>,
        log: Option<node::LogStatus>,
        apply_lag: u64,
        members: Vec<node::MemberStatus>,
        split: Option<partitions::SplitStatus>,
        unsplittable: BTreeMap<u16, String>,
        placement: Option<node::Placement>,
        problem: Option<String>,
        stalled: bool,
        stalled_partitions: Vec<u16>,
        host_pause: Option<Duration>,
        snapshot_transfers: Vec<node::SnapshotTransfer>,
        last_problems: Vec<(String, Duration)>,
        waiting_for: Option<String>,
        foreign_peers: Vec<node::ForeignPeer>,
        writes_refused: Option<String>,
        agreed_index: u64,
        diverged: Vec<node::Diverged>,
        election: Option<node::Election>,
        fsync: _,
        peers: _,
        voters: usize,
        failure_tolerance: Option<u64>,
        zone: Option<String>,
        zones: Option<partitions::ZoneStatus>,
        storage: Option<kv::Usage>,
        disk: Option<node::DiskSpace>,
        certificates: Vec<node::CertificateStatus>,
        last_backup_ms: Option<u64>,
        history: Option<node::OldestState>,
        history_exportable: bool,
    });
    implements!(node::Status: Clone, Debug, Default, Display, Send, Sync);
}

fn node_node_type() {
    let _: fn(NodeConfig, Arc<dyn node::Observer>) -> Result<node::Node, Failure> = node::Node::start;
    let _: fn(NodeConfig, node::Machine, Arc<dyn node::Observer>) -> Result<node::Node, Failure> =
        node::Node::start_with;
    async fn start_inline(
        config: NodeConfig,
        machine: node::Machine,
        observer: Arc<dyn node::Observer>,
        surroundings: surroundings::Surroundings,
    ) {
        let _: Result<node::Node, Failure> = node::Node::start_inline(config, machine, observer, surroundings).await;
    }
    let _: fn(&node::Node, NodeConfig, Arc<dyn node::Observer>) -> Result<node::Node, Failure> =
        node::Node::start_group;
    let _: fn(&node::Node, NodeConfig, node::Machine, Arc<dyn node::Observer>) -> Result<node::Node, Failure> =
        node::Node::start_group_with;
    let _: fn(&node::Node, Bytes, Duration, node::Reply) -> Result<u64, Failure> = node::Node::submit;
    let _: fn(&node::Node, Vec<(Bytes, Duration)>) -> Result<u64, Failure> = node::Node::submit_all;
    let _: fn(&node::Node, Bytes, Duration) -> BoxFuture<'static, machine::Outcome> = node::Node::write;
    let _: fn(&node::Node, session::Consistency, Duration) -> BoxFuture<'static, Result<u64, Failure>> =
        node::Node::barrier;
    let _: fn(&node::Node, session::Consistency, Bytes, Duration) -> BoxFuture<'static, machine::Outcome> =
        node::Node::read;
    let _: fn(&node::Node) = node::Node::catch_up;
    let _: fn(&node::Node, u64, bool, &[u8], Arc<dyn kv::WatchSink>) -> Result<node::Watching, Failure> =
        node::Node::watch;
    let _: fn(&node::Node, node::Watching) = node::Node::unwatch;
    let _: fn(&node::Node) -> Vec<partitions::PartitionStatus> = node::Node::partitions;
    let _: fn(&node::Node, u16, Vec<String>, Duration) -> BoxFuture<'static, machine::Outcome> =
        node::Node::move_partition;
    let _: fn(&node::Node, Vec<u8>, partitions::SplitOptions, Duration) -> BoxFuture<'static, machine::Outcome> =
        node::Node::split;
    let _: fn(&node::Node, Vec<u8>, partitions::SplitOptions, Duration) -> BoxFuture<'static, machine::Outcome> =
        node::Node::check_split;
    let _: fn(&node::Node, Duration) -> BoxFuture<'static, machine::Outcome> = node::Node::cancel_split;
    let _: fn(&node::Node) -> Option<partitions::SplitStatus> = node::Node::split_status;
    let _: fn(&node::Node, &str, &str, bool, Duration) -> BoxFuture<'static, machine::Outcome> = node::Node::add_member;
    let _: fn(&node::Node, &str, Duration) -> BoxFuture<'static, machine::Outcome> = node::Node::remove_member;
    let _: fn(&node::Node, &str, Duration) -> BoxFuture<'static, machine::Outcome> = node::Node::transfer_leader;
    let _: fn(&node::Node, Duration) -> BoxFuture<'static, machine::Outcome> = node::Node::snapshot;
    let _: fn(&node::Node, Duration) -> BoxFuture<'static, machine::Outcome> = node::Node::backup;
    let _: fn(&node::Node, u16, Duration) -> BoxFuture<'static, Result<partitions::Survivors, Failure>> =
        node::Node::survivors;
    let _: fn(
        &node::Node,
        u16,
        partitions::RecoverFrom,
        Option<u64>,
        Duration,
    ) -> BoxFuture<'static, Result<partitions::Survivors, Failure>> = node::Node::recover_partition;
    let _: fn(&node::Node, Duration) -> BoxFuture<'static, machine::Outcome> = node::Node::compact;
    let _: fn(&node::Node) -> Option<Phase> = node::Node::progress;
    let _: fn(&node::Node, Duration) -> BoxFuture<'static, machine::Outcome> = node::Node::rebuild;
    let _: fn(&node::Node, &str, Bytes, Duration) -> BoxFuture<'static, machine::Outcome> = node::Node::ask;
    let _: fn(&node::Node, u64, machine::Outcome) -> Result<(), Failure> = node::Node::answer;
    let _: fn(&node::Node, Bytes) -> Result<(), Failure> = node::Node::deliver;
    let _: fn(&node::Node, &mut [u8], u64, Duration) -> session::Polled = node::Node::poll_host;
    let _: fn(&node::Node, u64, Result<(), Failure>) -> Result<(), Failure> = node::Node::host_finished;
    let _: fn(&node::Node, u64, u64, Duration) -> Result<(), Failure> = node::Node::host_digested;
    let _: fn(&node::Node, CommandId, machine::Outcome) = node::Node::host_result;
    let _: fn(&node::Node) -> Option<String> = node::Node::client_address;
    let _: fn(&node::Node) -> Vec<node::Diverged> = node::Node::diverged;
    let _: fn(&node::Node, u64, u64) -> node::Fate = node::Node::outcome;
    let _: fn(&node::Node, u64) -> Result<(), Failure> = node::Node::record_backup;
    let _: fn(&node::Node) -> String = node::Node::status;
    let _: fn(&node::Node) -> node::Status = node::Node::report;
    let _: fn(&node::Node) -> String = node::Node::metrics;
    let _: fn(&node::Node) -> Option<String> = node::Node::leader;
    let _: fn(&node::Node) -> u64 = node::Node::index;
    let _: fn(&node::Node) -> node::Inspection = node::Node::inspect;
    let _: fn(&node::Node, u16) -> Option<node::Inspection> = node::Node::inspect_partition;
    let _: fn(&node::Node, u64, u64) -> Result<Vec<node::LogEntry>, Failure> = node::Node::log_entries;
    let _: fn(&node::Node) = node::Node::close;
    let _: fn(&node::Node) -> BoxFuture<'static, machine::Outcome> = node::Node::end_session;
    let _: fn(&node::Node) -> BoxFuture<'static, machine::Outcome> = node::Node::hand_over;
    let _: fn(&node::Node) -> String = node::Node::explain;
    let _: fn(&node::Node) = node::Node::skip_handover;
    async fn close_inline(this: &node::Node) {
        let _: () = node::Node::close_inline(this).await;
    }
    implements!(node::Node: Send, Sync);
}

fn node_client_connection_type() {
    constructible!(node::ClientConnection {
        id: u64,
        name: String,
        address: String,
        token: String,
        group: Option<String>,
        since_ms: u64,
    });
    implements!(node::ClientConnection: Clone, Debug, Send, Sync);
}

fn node_diverged_type() {
    constructible!(node::Diverged { node: u64, server: String, from: u64, to: u64, certain: bool });
    implements!(node::Diverged: Clone, Debug, Eq, Send, Sync);
}

fn node_leader_event_type() {
    constructible!(node::LeaderEvent {
        old_leader: Option<String>,
        new_leader: Option<String>,
        old_role: node::Role,
        new_role: node::Role,
        term: u64,
        cause: &'static str,
    });
    implements!(node::LeaderEvent: Clone, Debug, Eq, Send, Sync);
}

fn node_observer_type() {
    implemented!(node::Observer {
        fn completed(&self, _: Vec<(u64, machine::Outcome)>);
        fn leader(&self, _: &node::LeaderEvent);
    } provided {
        fn token_wanted(&self);
        fn rejoined(&self);
        fn asked(&self, _: u64, _: &str, _: Bytes) -> Result<(), Failure>;
        fn datagram(&self, _: &str, _: &[u8]) -> bool;
    });
}

fn node_role_type() {
    exhaustive!(node::Role { Waiting, Learner, Follower, Candidate, Leader, Closed });
    let _: fn(node::Role) -> &'static str = node::Role::name;
    implements!(node::Role: Copy, Debug, Default, Eq, Send, Sync);
}

fn node_fate_type() {
    exhaustive!(node::Fate {
        Unknown, Pending, Applied(u64), Discarded,
    });
    implements!(node::Fate: Copy, Debug, Eq, Send, Sync);
}

fn node_reply_type() {
    exhaustive!(node::Reply {
        Observer, Call(Box<dyn FnOnce(machine::Outcome) + Send>),
    });
    implements!(node::Reply: Send);
}

fn node_snapshot_transfer_type() {
    readable!(node::SnapshotTransfer {
        server: String,
        group: Option<String>,
        sent_bytes: u64,
        total_bytes: u64,
    });
    implements!(node::SnapshotTransfer: Clone, Debug, Send, Sync);
}

fn node_disk_space_type() {
    constructible!(node::DiskSpace { free_bytes: u64, total_bytes: u64 });
    implements!(node::DiskSpace: Copy, Debug, Send, Sync);
}
