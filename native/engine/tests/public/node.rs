//! The API of 0.5.0: nodes, clients, sessions and their configuration.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_engine::{
    Code, CommandId, Failure, NodeConfig, Phase, Storage, client, config, kv, machine, node, partitions, session,
    surroundings,
};
use serde::Serialize;

fn constants_functions_and_aliases() {
    let _: fn(config::ClientConfig) -> Result<Arc<dyn session::Session>, Failure> = client::start;
    let _: u64 = config::CLIENT_SESSION_MS_MAX;
    let _: u64 = config::CLIENT_TTL_MS;
    let _: usize = config::CLIENTS_MAX;
    let _: usize = config::TOKEN_BYTES_MAX;
    use quorate_engine::config::NodeConfig as _;
    let _: u64 = config::HEARTBEAT_MS;
    let _: u64 = config::ELECTION_TIMEOUT_MS;
    let _: u64 = config::SNAPSHOT_COMMANDS;
    let _: u64 = config::LOG_KEEP_ENTRIES;
    let _: u64 = config::LOG_KEEP_BYTES;
    let _: u64 = config::SNAPSHOT_TIMEOUT_MS;
    let _: u64 = config::LOG_BYTES;
    let _: u64 = config::LOG_BYTES_MIN;
    let _: u64 = config::SPLIT_BYTES_MIN;
    let _: u64 = config::QUOTA_BYTES_MIN;
    let _: u64 = config::SPIN_US;
    let _: u64 = config::SPIN_US_MAX;
    let _: u64 = config::RETRY_MS;
    let _: u64 = config::SESSION_MS;
    let _: u64 = config::SESSION_MS_MIN;
    let _: u64 = config::PAUSE_MS;
    let _: u64 = config::PAUSE_MS_MIN;
    let _: u64 = config::REPLACE_AFTER_MS;
    let _: u64 = config::READ_REPLICA_TTL_MS;
    let _: u64 = config::READ_REPLICA_TTL_MS_MIN;
    let _: u64 = config::HEARTBEAT_MS_MIN;
    let _: u64 = config::ELECTION_TIMEOUT_MS_MAX;
    let _ =
        |it: node::Around| -> Box<dyn FnOnce(kv::KvMachine, kv::KvReader) -> Box<dyn machine::StateMachine> + Send> {
            it
        };
    let _: fn(NodeConfig) -> Result<Arc<dyn session::Session>, Failure> = node::start;
    let _: &str = partitions::RECOVERY_WARNING;
    let _: fn(u16) -> String = partitions::group_name;
}

fn node_config_type() {
    readable!(NodeConfig {
        name: String,
        group: Option<String>,
        transport: config::TransportKind,
        servers: BTreeMap<String, String>,
        listen: Option<String>,
        data_dir: PathBuf,
        machine: config::MachineKind,
        storage: Option<Storage>,
        machine_name: Option<String>,
        snapshot_format: Option<String>,
        strict_kind: bool,
        heartbeat_ms: u64,
        election_timeout_ms: u64,
        snapshot_commands: u64,
        snapshot_commands_fixed: bool,
        log_keep_entries: u64,
        log_keep_bytes: u64,
        keep_history: u64,
        history_retention_ms: u64,
        snapshots: bool,
        snapshot_timeout_ms: u64,
        log_bytes: u64,
        disk_reserve_bytes: Option<u64>,
        compaction_reserve: bool,
        quota_bytes: Option<u64>,
        spin_us: u64,
        join_only: bool,
        tls: Option<config::TlsFiles>,
        insecure: bool,
        forward: bool,
        retry_ms: u64,
        session_ms: u64,
        pause_ms: u64,
        partitions: Option<partitions::Layout>,
        split_bytes: Option<u64>,
        replace_after_ms: u64,
        zone: Option<String>,
        clients: Option<config::ClientPort>,
        audit_writes: bool,
        read_replica: bool,
        read_replica_ttl_ms: u64,
    });
    let _: fn(&NodeConfig) -> Result<(), Failure> = NodeConfig::validate;
    fn new(name: impl Into<String>, servers: BTreeMap<String, String>, data_dir: impl Into<PathBuf>) {
        let _: NodeConfig = NodeConfig::new(name, servers, data_dir);
    }
    let _: fn(NodeConfig) -> NodeConfig = NodeConfig::normalized;
    let _: fn(NodeConfig, &NodeConfig) -> Result<NodeConfig, Failure> = NodeConfig::within;
    let _: fn(&NodeConfig) -> String = NodeConfig::of_group;
    let _: fn(&NodeConfig) -> Duration = NodeConfig::spin;
    let _: fn(&NodeConfig) -> &str = NodeConfig::address;
    let _: for<'a> fn(&NodeConfig, &'a str, &'a str) -> &'a str = NodeConfig::reach;
    let _: fn(&NodeConfig) -> Option<&str> = NodeConfig::listen_address;
    fn peers(this: &NodeConfig) -> impl Iterator<Item = (&String, &String)> {
        NodeConfig::peers(this)
    }
    implements!(NodeConfig: Clone, Debug, Send, Sync);
}

fn client_client_type() {
    let _: fn(config::ClientConfig, Arc<dyn node::Observer>) -> Result<client::Client, Failure> = client::Client::start;
    let _: fn(config::ClientConfig, Arc<dyn node::Observer>, _) -> Result<client::Client, Failure> =
        client::Client::start_inline;
    let _: fn(&client::Client, Bytes, Duration, node::Reply) -> Result<u64, Failure> = client::Client::submit;
    let _: fn(&client::Client, Bytes, Duration) -> BoxFuture<'static, machine::Outcome> = client::Client::write;
    let _: fn(&client::Client, session::Consistency, Bytes, Duration) -> BoxFuture<'static, machine::Outcome> =
        client::Client::read;
    let _: fn(&client::Client, session::Consistency, Duration) -> BoxFuture<'static, Result<u64, Failure>> =
        client::Client::barrier;
    let _: fn(&client::Client, u64, bool, &[u8], Arc<dyn kv::WatchSink>) -> Result<u64, Failure> =
        client::Client::watch;
    let _: fn(&client::Client, u64) = client::Client::unwatch;
    let _: fn(&client::Client, u64) -> node::Fate = client::Client::outcome;
    let _: fn(&client::Client, Result<&str, &str>) = client::Client::supply_token;
    let _: fn(&client::Client) -> u64 = client::Client::id;
    let _: fn(&client::Client) -> String = client::Client::status;
    let _: fn(&client::Client) -> client::Status = client::Client::report;
    let _: fn(&client::Client) -> Option<String> = client::Client::gateway;
    let _: fn(&client::Client) -> Option<Failure> = client::Client::failure;
    let _: fn(&client::Client) -> (Duration, u64) = client::Client::session_left;
    let _: fn(&client::Client) = client::Client::close;
    async fn close_inline(this: &client::Client) {
        let _: () = client::Client::close_inline(this).await;
    }
    implements!(client::Client: Send, Sync);
}

fn client_status_type() {
    readable!(client::Status {
        name: String,
        id: u64,
        group: Option<String>,
        closed: bool,
        connected: bool,
        gateway: Option<String>,
        leader: Option<String>,
        term: u64,
        cluster_id: Option<String>,
        index: u64,
        level: u16,
        machine: Option<String>,
        members: Vec<(String, String, bool)>,
        in_flight: usize,
        reconnects: u64,
        problem: Option<String>,
        discovered: Option<Vec<String>>,
        failed: Option<Code>,
    });
    implements!(client::Status: Clone, Debug, Default, Display, Send, Sync);
}

fn config_client_config_type() {
    constructible!(config::ClientConfig {
        name: String,
        servers: Vec<String>,
        token: Option<String>,
        token_source: Option<config::TokenSource>,
        discover: bool,
        rejoin: bool,
        ca: Option<PathBuf>,
        insecure: bool,
        group: Option<String>,
        machine: config::MachineKind,
        session_ms: u64,
        pause_ms: u64,
    });
    fn new(name: impl Into<String>, servers: Vec<String>) {
        let _: config::ClientConfig = config::ClientConfig::new(name, servers);
    }
    let _: fn(&config::ClientConfig) -> Result<(), Failure> = config::ClientConfig::validate;
    implements!(config::ClientConfig: Clone, Debug, Send, Sync);
}

fn config_client_port_type() {
    constructible!(config::ClientPort {
        listen: String,
        tokens: Vec<String>,
        max: usize,
        advertise: Option<String>,
    });
    fn new(listen: impl Into<String>) {
        let _: config::ClientPort = config::ClientPort::new(listen);
    }
    implements!(config::ClientPort: Clone, Debug, Eq, Send, Sync);
}

fn config_token_source_type() {
    exhaustive!(config::TokenSource {
        File(PathBuf), Host,
    });
    implements!(config::TokenSource: Clone, Debug, Eq, Send, Sync);
}

fn config_machine_kind_type() {
    exhaustive!(config::MachineKind { KeyValue, Hosted });
    implements!(config::MachineKind: Copy, Debug, Eq, Send, Sync);
}

fn config_transport_kind_type() {
    exhaustive!(config::TransportKind { Tcp, Host, Either });
    implements!(config::TransportKind: Copy, Debug, Eq, Send, Sync);
}

fn config_tls_files_type() {
    constructible!(config::TlsFiles { cert: PathBuf, key: PathBuf, ca: PathBuf });
    fn in_directory(directory: impl Into<PathBuf>) {
        let _: config::TlsFiles = config::TlsFiles::in_directory(directory);
    }
    implements!(config::TlsFiles: Clone, Debug, Eq, Send, Sync);
}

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

fn partitions_layout_type() {
    constructible!(partitions::Layout {
        replicas: usize,
        borders: Vec<Vec<u8>>,
        everywhere: Vec<Vec<u8>>,
    });
    let _: fn(&partitions::Layout) -> u16 = partitions::Layout::partitions;
    let _: fn(&partitions::Layout) -> Result<(), Failure> = partitions::Layout::validate;
    implements!(partitions::Layout: Clone, Debug, Eq, Display, Send, Sync, Serialize);
}

fn partitions_recover_from_type() {
    exhaustive!(partitions::RecoverFrom {
        BestSurvivor, Survivor(String), Backup(PathBuf), Empty,
    });
    implements!(partitions::RecoverFrom: Clone, Debug, Eq, Send, Sync);
}

fn partitions_survivor_type() {
    constructible!(partitions::Survivor {
        server: String,
        term: u64,
        last_entry: u64,
        revision: u64,
        keys: u64,
        outdated: bool,
    });
    implements!(partitions::Survivor: Clone, Debug, Default, Eq, Send, Sync, Serialize);
}

fn partitions_survivors_type() {
    constructible!(partitions::Survivors {
        leader: Option<String>,
        replicas: Vec<partitions::Survivor>,
        unreachable: Vec<String>,
    });
    implements!(partitions::Survivors: Clone, Debug, Default, Eq, Send, Sync, Serialize);
}

fn partitions_zone_status_type() {
    readable!(partitions::ZoneStatus {
        survives: bool,
        voters: BTreeMap<String, Option<String>>,
        critical: Vec<String>,
        advice: Option<String>,
    });
    implements!(partitions::ZoneStatus: Clone, Debug, Eq, Send, Sync);
}

fn partitions_partition_status_type() {
    constructible!(partitions::PartitionStatus {
        number: u16,
        servers: Vec<String>,
        joining: Vec<String>,
        leaving: Vec<String>,
        pinned: bool,
        leader: Option<String>,
        revision: u64,
        keys: u64,
        problems: Vec<(String, String)>,
    });
    implements!(partitions::PartitionStatus: Clone, Debug, Default, Eq, Send, Sync);
}

fn partitions_split_options_type() {
    constructible!(partitions::SplitOptions {
        force: bool,
        replicas: usize,
        everywhere: Vec<Vec<u8>>,
    });
    implements!(partitions::SplitOptions: Clone, Debug, Default, Eq, Send, Sync);
}

fn partitions_split_status_type() {
    readable!(partitions::SplitStatus {
        partition: u16,
        child: u16,
        key: Vec<u8>,
        phase: &'static str,
        copied_bytes: u64,
        total_bytes: u64,
        problem: Option<String>,
    });
    implements!(partitions::SplitStatus: Clone, Debug, Eq, Send, Sync);
}

fn session_kind_type() {
    exhaustive!(session::Kind {
        Command,
        Read,
        Barrier,
        Membership,
        Snapshot,
        Ask,
        Rebuild,
        Move,
        Backup,
        MemberReports,
        Compact,
        RecoverPartition,
        Split,
        ConfirmTokens,
    });
    let _ = session::Kind::ALL;
    implements!(session::Kind: Copy, Debug, Eq, Send, Sync);
}

fn session_consistency_type() {
    exhaustive!(session::Consistency { Linearizable, Lease, Local });
    let _ = session::Consistency::ALL;
    implements!(session::Consistency: Copy, Debug, Eq, Send, Sync);
}

fn session_queue_type() {
    exhaustive!(session::Queue { Events, Apply });
    let _ = session::Queue::ALL;
    implements!(session::Queue: Copy, Debug, Eq, Send, Sync);
}

fn session_op_type() {
    // Every release has added operations, so a program that matches on them needs a wildcard.
    variants!(session::Op {
        Status,
        Outcome,
        SnapshotDone,
        InstallDone,
        Watch,
        Unwatch,
        Metrics,
        Identity,
        Answered,
        Deliver,
        Gather,
        Digested,
        History,
        StateBefore,
        SnapshotPath,
        Explain,
        SubmitAll,
        HandOver,
        Advertise,
        Progress,
        RecordBackup,
        ReadBackup,
        Verify,
        Describe,
        Recover,
        Restore,
        ConfirmCopy,
        Export,
        ExportAt,
        Parameters,
        Results,
        TryRead,
        CatchUp,
        Tokens,
        Authorize,
        TrackLock,
        ClaimLock,
        ObserveLock,
        ForgetLock,
        SessionAlive,
        Written,
        Probe,
        Contact,
        CoordinationUsage,
        SupplyToken,
        WatchFrom,
        TakeChanges,
    });
    let _ = session::Op::ALL;
    implements!(session::Op: Copy, Debug, Eq, Send, Sync);
}

fn session_polled_type() {
    exhaustive!(session::Polled {
        Bytes(usize), NeedsBytes(usize), Closed,
    });
    implements!(session::Polled: Copy, Debug, Eq, Send, Sync);
}

fn session_session_type() {
    implemented!(session::Session {
        fn submit(&self, _: session::Kind, _: Bytes, _: Duration) -> Result<u64, Failure>;
        fn poll(&self, _: session::Queue, _: &mut [u8], _: u64, _: Duration) -> session::Polled;
        fn control(&self, _: session::Op, _: Bytes) -> Result<Vec<u8>, Failure>;
        fn close(&self);
    } provided {
        fn start_group(&self, _: NodeConfig) -> Result<Arc<dyn session::Session>, Failure>;
    });
}
