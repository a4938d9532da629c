//! A node's configuration and its defaults.

mod client;
mod validation;

use std::collections::BTreeMap;
use std::path::PathBuf;

use quorate_base::cluster_version::CLUSTER_VERSION;
use quorate_base::datadir::group_dir;
use quorate_base::error::Failure;
use quorate_base::machine_version::CodeTraits;
use quorate_base::storage::Storage;

use crate::partitions::{GROUP_PREFIX, Layout, group_name};

pub use self::validation::check_group;
pub use client::{
    CLIENT_SESSION_MS_MAX, CLIENT_TTL_MS, CLIENTS_MAX, ClientConfig, ClientPort, TOKEN_BYTES_MAX, TokenSource,
};
pub(crate) use client::{check_advertised, names_loopback};
pub use validation::check_zone;

pub use quorate_raft::consensus::log::LOG_BYTES;
pub use quorate_raft::transport::tls::TlsFiles;

/// Which state machine a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MachineKind {
    /// The key-value store, in the engine.
    KeyValue,
    /// A machine in the host process (see `hosted`).
    Hosted,
}

/// Which transport carries the messages between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransportKind {
    /// The engine itself, over TCP.
    Tcp,
    /// The host, as datagrams (see [`quorate_raft::transport::carried`]): the node listens on no port, and a server's
    /// address is its name. While the host is paused, so are heartbeats.
    Host,
    /// For a single server without an address: TCP to members whose address is a `host:port`, the host to all others.
    /// The node listens on no port.
    Either,
}

/// Everything a node needs to start. All times in milliseconds.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// This node's name; must be one of `servers`.
    pub name: String,
    /// The name of a group that runs beside its node (`Node::start_group`); `None` for the node itself.
    pub group: Option<String>,
    /// Which transport carries the messages between nodes.
    pub transport: TransportKind,
    /// Names of the configured servers, each with its transport address, `host:port`. The address may be empty only
    /// for a single node. With the host's transport it is the name, or empty.
    pub servers: BTreeMap<String, String>,
    /// Where this node listens, `host:port`, when it differs from its address in `servers`.
    pub listen: Option<String>,
    /// The data directory; created when absent.
    pub data_dir: PathBuf,
    /// Which state machine.
    pub machine: MachineKind,
    /// The key-value store's engine. `None` keeps what the directory has, or sled if it is new. Naming the other engine
    /// converts the store at start. Partitions use their node's setting, and so do groups without one of their own.
    pub storage: Option<Storage>,
    /// Name of a hosted machine, a noun. The data directory records it, and a machine with another name is refused.
    pub machine_name: Option<String>,
    /// The format of a hosted machine's snapshots, an adjective, if machines of its name can differ in that. A server
    /// cannot join members that have another one.
    pub snapshot_format: Option<String>,
    /// Whether servers with different kinds of state machine are kept apart even if no snapshot would pass between them.
    pub strict_kind: bool,
    /// The version of the application's state machine on this server; 0 for none. The cluster's effective version rises
    /// to the lowest of its members, and a server stops applying before anything of a higher version than its own.
    pub machine_version: u32,
    /// What a change of that version depends on in this server's code.
    pub machine_traits: CodeTraits,
    /// The tags that a hosted machine on this server can read, see `Node::majority_reads`.
    pub machine_readers: Vec<String>,
    /// Interval of the leader's heartbeats.
    pub heartbeat_ms: u64,
    /// A follower that hears nothing for a little longer than this starts an election. Should be at least twice the
    /// round-trip time to the other servers; the status reports when it is not.
    pub election_timeout_ms: u64,
    /// Take a snapshot after this many commands since the last one. At the default, the node also waits until the log
    /// since then is as large as that snapshot.
    pub snapshot_commands: u64,
    /// Follow `snapshot_commands` whatever the snapshot's size, even if it equals the default.
    pub snapshot_commands_fixed: bool,
    /// How many Raft entries to keep before a snapshot, for followers that lag a little. Any number is safe: entries
    /// are only purged a second after they were applied (`node::snapshots`), and a follower that lags more gets a
    /// snapshot.
    pub log_keep_entries: u64,
    /// Limit for these entries in bytes, or eight times the size of the snapshot if that is more: sending a small
    /// state is faster than sending a long log, and a short log reuses the same files. At most
    /// [`quorate_base::limits::LOG_KEEP_BYTES_MAX`].
    pub log_keep_bytes: u64,
    /// For how many commands back the history is kept: the log, and snapshots to begin with. The log alone reaches as far as
    /// `log_keep_entries` and `log_keep_bytes` say.
    pub keep_history: u64,
    /// For how long the history is kept, while the disk has room for it; 0 for no particular time. It has no effect on
    /// a store with partitions.
    pub history_retention_ms: u64,
    /// Whether the machine can write snapshots. Without them the log is kept for ever.
    pub snapshots: bool,
    /// How long a hosted machine may take to write a snapshot. After that the attempt has failed and is retried
    /// later.
    pub snapshot_timeout_ms: u64,
    /// Disk space that the log may fill before it reuses its oldest files, in bytes. A file has an eighth of it.
    /// Three files are filled with zeros when the log is created, because overwriting makes a sync faster.
    pub log_bytes: u64,
    /// The free space to keep on the disk of the data directory, for deletes and housekeeping. `None` for two log
    /// files, or less on a tiny disk. Like the next two settings, it applies to all groups of the node together.
    pub disk_reserve_bytes: Option<u64>,
    /// Also keep enough free space to compact the key-value stores: twice their data.
    pub compaction_reserve: bool,
    /// The most live data that the key-value stores on this server should have.
    pub quota_bytes: Option<u64>,
    /// Only join an existing cluster; never form one.
    pub join_only: bool,
    /// Use TLS between the servers; peers need a certificate of the same CA.
    pub tls: Option<TlsFiles>,
    /// Without `tls`: allow addresses beyond loopback, in plain text.
    pub insecure: bool,
    /// Whether a command submitted to a follower is forwarded to the leader; otherwise it fails with `NotLeader`.
    pub forward: bool,
    /// Interval between attempts to join a cluster or to reach configured peers that have not answered.
    pub retry_ms: u64,
    /// How long the node's session in the key-value store lasts after a renewal, so how long others wait for the rights of a dead
    /// process.
    pub session_ms: u64,
    /// How long a host may stand still without losing its session.
    pub pause_ms: u64,
    /// How the key-value store is divided; `None` for one that every server has whole.
    pub partitions: Option<Layout>,
    /// A partition that this server leads is split when its live data exceeds this size.
    pub split_bytes: Option<u64>,
    /// After how long without an answer other servers get the partitions of one.
    pub replace_after_ms: u64,
    /// The servers of one zone can fail together, so a partition's replicas are spread over zones.
    pub zone: Option<String>,
    /// The port for clients; always `None` in groups and partitions, which the node's port serves.
    pub clients: Option<ClientPort>,
    /// The client port reports every write for the audit log, not only administrative and bulk operations.
    pub audit_writes: bool,
    /// How long an idle client stays registered; tests shorten it.
    pub client_ttl_ms: u64,
    /// Join an existing cluster without a vote, and leave it on close.
    pub read_replica: bool,
    /// How long this read replica may be silent before the leader removes it.
    pub read_replica_ttl_ms: u64,
    /// The highest cluster version that the node claims to support. Only tests lower it.
    pub cluster_version: u16,
    /// Whether it works around broken links through other servers. Tests that need a link to stay broken turn it off.
    pub relay: bool,
}

/// The [`NodeConfig::machine_name`] of a machine whose initial state comes from its code.
pub const REDUCER: &str = "reducer";
/// Highest [`NodeConfig::machine_version`] that is accepted, so that it fits a Java `int`.
pub const MACHINE_VERSION_MAX: u32 = i32::MAX as u32;
/// Default of [`NodeConfig::heartbeat_ms`].
pub const HEARTBEAT_MS: u64 = 100;
/// Default of [`NodeConfig::election_timeout_ms`].
pub const ELECTION_TIMEOUT_MS: u64 = 500;
/// Default of [`NodeConfig::snapshot_commands`].
pub const SNAPSHOT_COMMANDS: u64 = 100_000;
/// Default of [`NodeConfig::log_keep_entries`]; far above any apply backlog (openraft#2116).
pub const LOG_KEEP_ENTRIES: u64 = 20_000;
/// Default of [`NodeConfig::log_keep_bytes`].
pub const LOG_KEEP_BYTES: u64 = 32 << 20;
/// Default of [`NodeConfig::snapshot_timeout_ms`].
pub const SNAPSHOT_TIMEOUT_MS: u64 = 60_000;
/// Smallest [`NodeConfig::log_bytes`] that is accepted.
pub const LOG_BYTES_MIN: u64 = 64 << 10;
/// Smallest [`NodeConfig::split_bytes`] that is accepted.
pub const SPLIT_BYTES_MIN: u64 = 1 << 10;
/// Smallest [`NodeConfig::quota_bytes`] that is accepted.
pub const QUOTA_BYTES_MIN: u64 = 1 << 10;
/// Default of [`NodeConfig::retry_ms`].
pub const RETRY_MS: u64 = 250;
/// Default of [`NodeConfig::session_ms`].
pub const SESSION_MS: u64 = 10_000;
/// Shortest [`NodeConfig::session_ms`] that is accepted: renewals need some time.
pub const SESSION_MS_MIN: u64 = 1_000;
/// Default of [`NodeConfig::pause_ms`].
pub const PAUSE_MS: u64 = 30_000;
/// Shortest [`NodeConfig::pause_ms`] that is accepted: a host polls every second.
pub const PAUSE_MS_MIN: u64 = 2_000;
/// Default of [`NodeConfig::replace_after_ms`]: longer than a restart of the machine, as in TiKV.
pub const REPLACE_AFTER_MS: u64 = 30 * 60_000;
/// Default of [`NodeConfig::read_replica_ttl_ms`].
pub const READ_REPLICA_TTL_MS: u64 = 60_000;
/// Shortest [`NodeConfig::read_replica_ttl_ms`] that is accepted: the leader probes every second.
pub const READ_REPLICA_TTL_MS_MIN: u64 = 1_000;
/// Shortest heartbeat that is accepted.
pub const HEARTBEAT_MS_MIN: u64 = 5;
/// Longest election timeout that is accepted.
pub const ELECTION_TIMEOUT_MS_MAX: u64 = 600_000;

impl NodeConfig {
    /// A configuration with the defaults, for `name` among `servers`, with its data in `data_dir`.
    pub fn new(name: impl Into<String>, servers: BTreeMap<String, String>, data_dir: impl Into<PathBuf>) -> NodeConfig {
        NodeConfig {
            name: name.into(),
            group: None,
            transport: TransportKind::Tcp,
            servers,
            listen: None,
            data_dir: data_dir.into(),
            machine: MachineKind::KeyValue,
            storage: None,
            machine_name: None,
            snapshot_format: None,
            strict_kind: false,
            machine_version: 0,
            machine_traits: CodeTraits::default(),
            machine_readers: Vec::new(),
            heartbeat_ms: HEARTBEAT_MS,
            election_timeout_ms: ELECTION_TIMEOUT_MS,
            snapshot_commands: SNAPSHOT_COMMANDS,
            snapshot_commands_fixed: false,
            log_keep_entries: LOG_KEEP_ENTRIES,
            log_keep_bytes: LOG_KEEP_BYTES,
            keep_history: 0,
            history_retention_ms: 0,
            snapshots: true,
            snapshot_timeout_ms: SNAPSHOT_TIMEOUT_MS,
            log_bytes: LOG_BYTES,
            disk_reserve_bytes: None,
            compaction_reserve: false,
            quota_bytes: None,
            join_only: false,
            tls: None,
            insecure: false,
            forward: true,
            retry_ms: RETRY_MS,
            session_ms: SESSION_MS,
            pause_ms: PAUSE_MS,
            partitions: None,
            split_bytes: None,
            replace_after_ms: REPLACE_AFTER_MS,
            zone: None,
            audit_writes: false,
            clients: None,
            client_ttl_ms: CLIENT_TTL_MS,
            read_replica: false,
            read_replica_ttl_ms: READ_REPLICA_TTL_MS,
            cluster_version: CLUSTER_VERSION,
            relay: true,
        }
    }

    /// The settings whose only rule is a minimum: name, value and minimum.
    fn minimums(&self) -> Vec<(&'static str, u64, u64)> {
        vec![
            (":session-ms", self.session_ms, SESSION_MS_MIN),
            (":pause-ms", self.pause_ms, PAUSE_MS_MIN),
            (":quota-bytes", self.quota_bytes.unwrap_or(u64::MAX), QUOTA_BYTES_MIN),
            (":read-replica-ttl-ms", self.read_replica_ttl_ms, READ_REPLICA_TTL_MS_MIN),
        ]
    }

    /// The configuration with names as addresses when the host carries the messages. A read replica only joins.
    pub fn normalized(mut self) -> NodeConfig {
        self.join_only |= self.read_replica;
        if self.transport == TransportKind::Host {
            self.servers = self.servers.into_keys().map(|name| (name.clone(), name)).collect();
            self.listen = None;
        }
        self
    }

    /// This configuration of a group as it is used beside `node`: addresses, network, times and directory are the node's; machine,
    /// snapshots, log and history the group's own. If it names servers, it runs on those only. Fails with `Invalid`.
    pub fn within(self, node: &NodeConfig) -> Result<NodeConfig, Failure> {
        if node.group.is_some() {
            return Err(Failure::invalid("Groups cannot be nested. Start this one on the node."));
        }
        let name = self.group.as_deref().ok_or_else(|| Failure::invalid("The configuration names no group."))?;
        check_group(name)?;
        if self.is_partition() {
            return Err(Failure::invalid(format!(
                "Names that begin with {GROUP_PREFIX:?} are reserved for partitions; choose another."
            )));
        }
        let node = NodeConfig { servers: self.servers_among(node)?, ..node.clone() };
        Ok(NodeConfig {
            data_dir: group_dir(&node.data_dir, name),
            group: self.group,
            machine: self.machine,
            machine_name: self.machine_name,
            snapshot_format: self.snapshot_format,
            strict_kind: self.strict_kind,
            machine_version: self.machine_version,
            machine_traits: self.machine_traits,
            machine_readers: self.machine_readers,
            storage: self.storage.or(node.storage.filter(|_| self.machine == MachineKind::KeyValue)),
            snapshot_commands: self.snapshot_commands,
            snapshot_commands_fixed: self.snapshot_commands_fixed,
            log_keep_entries: self.log_keep_entries,
            log_keep_bytes: self.log_keep_bytes,
            keep_history: self.keep_history,
            history_retention_ms: self.history_retention_ms,
            snapshots: self.snapshots,
            snapshot_timeout_ms: self.snapshot_timeout_ms,
            log_bytes: self.log_bytes,
            forward: self.forward,
            partitions: None,
            split_bytes: None,
            clients: None,
            ..node
        })
    }

    /// Whether `keep_history` holds even on a full disk, as it did before there was a reserve. It gives way only in a
    /// key-value store that has asked for a reserve or for `history_retention_ms`.
    pub fn pins_history(&self) -> bool {
        let has_asked = self.disk_reserve_bytes.is_some() || self.compaction_reserve || self.history_retention_ms > 0;
        self.keep_history > 0 && !has_asked
    }

    /// The servers of this group, with the addresses that `node` has for them.
    fn servers_among(&self, node: &NodeConfig) -> Result<BTreeMap<String, String>, Failure> {
        if self.servers.is_empty() {
            return Ok(node.servers.clone());
        }
        if !self.servers.contains_key(&node.name) {
            let (group, on) = (self.of_group(), self.servers.keys().cloned().collect::<Vec<_>>().join(", "));
            return Err(Failure::invalid(format!(
                "{group}It runs on {on}, not on this server: start and use it there."
            )));
        }
        let known = |name: &String| match node.servers.get(name) {
            Some(address) => Ok((name.clone(), address.clone())),
            None => Err(Failure::invalid(format!(
                "{}{name:?} is not among the node's :servers; add it there.",
                self.of_group()
            ))),
        };
        self.servers.keys().map(known).collect()
    }

    /// The configuration of this node's replica of partition `number`, but for its servers.
    pub fn of_partition(&self, number: u16) -> NodeConfig {
        let name = group_name(number);
        NodeConfig {
            data_dir: group_dir(&self.data_dir, &name),
            group: Some(name),
            keep_history: 0,
            history_retention_ms: 0,
            partitions: None,
            split_bytes: None,
            clients: None,
            read_replica: false,
            ..self.clone()
        }
    }

    /// With one of so many `shares` of the log's disk space.
    pub fn shared_among(self, shares: u64) -> NodeConfig {
        let log_bytes = (self.log_bytes / shares).max(LOG_BYTES_MIN);
        NodeConfig { log_bytes, log_keep_bytes: self.log_keep_bytes / shares, ..self }
    }

    /// Whether the machine's initial state comes from its code. That may differ between servers and between starts, so
    /// only a snapshot says for certain what the log was applied to.
    pub fn has_initial_state(&self) -> bool {
        self.snapshots && self.machine_name.as_deref() == Some(REDUCER)
    }

    /// Whether this is the configuration of a partition's replica.
    pub fn is_partition(&self) -> bool {
        self.group.as_ref().is_some_and(|group| group.starts_with(GROUP_PREFIX))
    }

    /// How lines in the log begin that are about a group; empty for the node itself.
    pub fn of_group(&self) -> String {
        self.group.as_ref().map_or_else(String::new, |group| format!("Group \"{group}\": "))
    }

    /// This node's own address in `servers`; empty when it has none.
    pub fn address(&self) -> &str {
        self.servers.get(&self.name).map_or("", String::as_str)
    }

    /// The address to use for the member `name`, which the log knows under `address`: the host's transport uses
    /// names.
    pub fn reach<'a>(&self, name: &'a str, address: &'a str) -> &'a str {
        if self.transport == TransportKind::Host { name } else { address }
    }

    /// Where to listen: `listen`, else the own address; `None` for a single node without one.
    pub fn listen_address(&self) -> Option<&str> {
        if self.transport == TransportKind::Either {
            return Some(&self.name);
        }
        let address = self.listen.as_deref().unwrap_or(self.address());
        (!address.is_empty()).then_some(address)
    }

    /// The other configured servers, by name.
    pub fn peers(&self) -> impl Iterator<Item = (&String, &String)> {
        self.servers.iter().filter(|(name, _)| **name != self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three() -> NodeConfig {
        let servers = [("a", "127.0.0.1:7001"), ("b", "127.0.0.1:7002"), ("c", "127.0.0.1:7003")];
        NodeConfig::new("a", servers.map(|(name, address)| (name.into(), address.into())).into(), "data")
    }

    fn refusal(change: impl FnOnce(&mut NodeConfig)) -> String {
        let mut config = three();
        change(&mut config);
        config.validate().unwrap_err().message
    }

    #[test]
    fn the_defaults_are_accepted() {
        assert_eq!(three().validate(), Ok(()));
        let single = NodeConfig::new("a", [("a".to_string(), String::new())].into(), "data");
        assert_eq!(single.validate(), Ok(()));
        assert_eq!(single.listen_address(), None);
    }

    #[test]
    fn nonsense_is_refused_with_its_reason() {
        assert!(refusal(|c| c.name = "z".into()).contains("not among the servers (a, b, c)"));
        assert!(
            refusal(|c| c.servers.insert("c".into(), "127.0.0.1:7001".into()).map_or((), drop))
                .contains("same address")
        );
        assert!(refusal(|c| c.servers.insert("c".into(), "nowhere".into()).map_or((), drop)).contains("host:port"));
        assert!(refusal(|c| c.servers.insert("c".into(), "".into()).map_or((), drop)).contains("no address"));
        assert!(refusal(|c| c.election_timeout_ms = 150).contains("cannot work"));
        assert!(refusal(|c| c.read_replica_ttl_ms = 999).contains("at least 1000"));
        assert!(refusal(|c| (c.read_replica, _) = (true, c.servers.split_off("b"))).contains("one of its voters"));
        assert!(refusal(|c| c.heartbeat_ms = 0).contains("too short"));
        assert!(refusal(|c| c.snapshot_commands = 0).contains("at least 1"));
        assert!(refusal(|c| c.log_bytes = LOG_BYTES_MIN - 1).contains("too small"));
        assert!(refusal(|c| c.listen = Some("0.0.0.0:7001".into())).contains(":insecure true"));
    }

    #[test]
    fn plain_text_stays_on_loopback_for_every_address_unless_the_user_says_otherwise() {
        let far: [fn(&mut NodeConfig); 3] = [
            |c| c.listen = Some("0.0.0.0:7001".into()),
            |c| c.servers.insert("a".into(), "192.0.2.1:7001".into()).map_or((), drop),
            |c| c.servers.insert("b".into(), "192.0.2.2:7001".into()).map_or((), drop),
        ];
        for change in far {
            let sentence = refusal(change);
            assert!(sentence.contains("not on loopback") && sentence.contains(":tls"), "{sentence}");
            let mut trusting = three();
            change(&mut trusting);
            trusting.insecure = true;
            assert_eq!(trusting.validate(), Ok(()));
            (trusting.insecure, trusting.tls) = (false, Some(TlsFiles::in_directory("d")));
            assert_eq!(trusting.validate(), Ok(()));
        }
    }

    #[test]
    fn a_group_has_its_node_s_servers_and_a_directory_below_it() {
        let mut node = three();
        (node.election_timeout_ms, node.log_bytes) = (900, 1 << 20);
        let group = |name: &str| {
            let mut config = NodeConfig::new("z", BTreeMap::new(), "elsewhere");
            config.group = Some(name.into());
            config.within(&node)
        };
        let orders = group("orders-2").unwrap();
        assert_eq!(orders.validate(), Ok(()));
        assert_eq!((orders.name.as_str(), &orders.servers, orders.election_timeout_ms), ("a", &node.servers, 900));
        assert_eq!((orders.data_dir.clone(), orders.log_bytes), (PathBuf::from("data/group-orders-2"), LOG_BYTES));
        assert!(orders.clone().within(&orders).unwrap_err().message.contains("cannot be nested"));
        for name in ["", "0", "2nd", "Orders", "a/b", "..", "a.b", "ä", "-a", "a b", &"a".repeat(65)] {
            assert!(group(name).unwrap_err().message.contains("a letter first"), "{name}");
        }
    }

    #[test]
    fn with_a_transport_of_the_hosts_names_are_the_addresses() {
        let host = |change: fn(&mut NodeConfig)| {
            let mut config = three();
            config.transport = TransportKind::Host;
            config.servers.iter_mut().for_each(|(name, address)| *address = name.clone());
            change(&mut config);
            config
        };
        let config = host(|c| c.servers.values_mut().for_each(String::clear));
        assert_eq!(config.validate(), Ok(()));
        let config = config.normalized();
        assert_eq!((config.address(), config.listen_address()), ("a", Some("a")));
        assert_eq!(config.reach("b", "127.0.0.1:1"), "b");
        assert_eq!(host(|_| ()).validate(), Ok(()));
        let wrong = host(|c| c.servers.insert("b".into(), "127.0.0.1:7002".into()).map_or((), drop));
        assert!(wrong.validate().unwrap_err().message.contains("must be empty or the server's name"));
        assert!(host(|c| c.listen = Some("127.0.0.1:1".into())).validate().is_err());
        let secured = host(|c| c.tls = Some(TlsFiles::in_directory("d")));
        assert!(secured.validate().unwrap_err().message.contains(":tls cannot be combined"));
        assert_eq!(three().reach("b", "127.0.0.1:1"), "127.0.0.1:1");
    }
}
