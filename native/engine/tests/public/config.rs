//! The API of 0.5.0: the configuration, its constants, and the functions that start from it.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_engine::{Failure, NodeConfig, Storage, client, config, kv, machine, node, partitions, session};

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
