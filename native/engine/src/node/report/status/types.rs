//! The parts of a node's status. Later releases add fields.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use quorate_base::runtime::disk::DiskSpace;
use quorate_raft::consensus::log::LogStats;
use quorate_raft::transport::PeerStats;
use quorate_session::observer::Role;
use quorate_session::partitions::{PartitionStatus, ZoneStatus};
use quorate_store::kv::Usage;

use crate::node::core::OldestState;
use crate::node::gateway::state::client_port::ClientConnection;
use crate::node::machine::state::upgrade::Blocker;
use crate::node::monitoring::snapshot_transfers::SnapshotTransfer;
use crate::node::repair::state::divergence::Diverged;
use crate::partitions::SplitStatus;

/// A node's role, progress and problems. It is displayed as the EDN map of [`crate::node::Node::status`].
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// The server's name.
    pub name: String,
    /// Whether it is a read replica.
    pub read_replica: bool,
    /// The name of this group; `None` for the root group.
    pub group: Option<String>,
    /// The named groups that run on this node, without partitions.
    pub groups: Vec<String>,
    /// Its Raft id.
    pub id: u64,
    /// Counts the starts of its data directory.
    pub incarnation: u64,
    /// The short form of its cluster's id, once it has one.
    pub cluster_id: Option<String>,
    /// Its role.
    pub role: Role,
    /// Its term.
    pub term: u64,
    /// The leader's name.
    pub leader: Option<String>,
    /// The leader's address.
    pub leader_address: Option<String>,
    /// The index of the last command that it has applied.
    pub index: u64,
    /// The newest index that it knows of.
    pub latest_index: u64,
    /// The server that has its vote in this term.
    pub voted_for: Option<String>,
    /// The index of its newest snapshot; 0 without one.
    pub snapshot_index: u64,
    /// The term of that snapshot.
    pub snapshot_term: Option<u64>,
    /// Commands that wait for their outcome.
    pub in_flight: usize,
    /// Their size.
    pub in_flight_bytes: usize,
    /// Other requests that wait for their answer.
    pub requests: usize,
    /// Its client port, if it has one.
    pub clients: Option<ClientPortStatus>,
    /// The cluster version in use.
    pub cluster_version: u16,
    /// The members that hold back the next cluster version.
    pub members_behind: Vec<String>,
    /// The versions of the application's state machine, if it has any.
    pub machine_version: Option<MachineVersionStatus>,
    /// Its log, once it belongs to a cluster.
    pub log: Option<LogStatus>,
    /// Committed entries that it has yet to apply.
    pub apply_lag: u64,
    /// The members, including learners.
    pub members: Vec<MemberStatus>,
    /// The split in progress.
    pub split: Option<SplitStatus>,
    /// Why partitions stay above the size for a split, by their number.
    pub unsplittable: BTreeMap<u16, String>,
    /// Where the partitions are, if the store has any.
    pub placement: Option<Placement>,
    /// What is wrong now.
    pub problem: Option<String>,
    /// Why it refuses barriers, submissions and clients, and the remedy.
    pub out_of_service: Option<String>,
    /// Whether its log or its native state machine is stalled or keeps failing.
    pub stalled: bool,
    /// The partitions whose replicas on this node are in that state.
    pub stalled_partitions: Vec<u16>,
    /// For how long its host has not polled for events, if that is several seconds.
    pub host_pause: Option<Duration>,
    /// The snapshots that it is sending.
    pub snapshot_transfers: Vec<SnapshotTransfer>,
    /// Recent problems, newest first, each with the time since it was last reported.
    pub last_problems: Vec<(String, Duration)>,
    /// What keeps it from finding or joining its cluster.
    pub waiting_for: Option<String>,
    /// Configured servers that belong to another cluster.
    pub foreign_peers: Vec<ForeignPeer>,
    /// Why it refuses writes.
    pub writes_refused: Option<String>,
    /// The last index at which its state was found to match the majority's.
    pub agreed_index: u64,
    /// The members whose state differs from the majority's.
    pub diverged: Vec<Diverged>,
    /// The last change of leadership that it saw.
    pub election: Option<Election>,
    /// The syncs of its log, while that is open.
    pub fsync: Option<LogStats>,
    /// Its connections to other servers.
    pub peers: Vec<PeerStats>,
    /// The number of voters.
    pub voters: usize,
    /// How many more voters may fail. Only the leader knows.
    pub failure_tolerance: Option<u64>,
    /// Its zone.
    pub zone: Option<String>,
    /// Whether the cluster survives the loss of a zone, if a voter has one.
    pub zones: Option<ZoneStatus>,
    /// The size of its key-value store.
    pub storage: Option<Usage>,
    /// The space on the disk of its data directory.
    pub disk: Option<DiskSpace>,
    /// Its use of its quota, if it has one.
    pub quota: Option<QuotaStatus>,
    /// It has no space for more data, so writes that add some are refused unless a majority of the others has.
    pub out_of_space: bool,
    /// Its TLS certificates.
    pub certificates: Vec<CertificateStatus>,
    /// When the cluster's last backup was taken, in ms since 1970.
    pub last_backup_ms: Option<u64>,
    /// How far back its history reaches, if it has a retention time.
    pub history: Option<OldestState>,
    /// False if the disk has no space for an export of that history.
    pub history_exportable: bool,
}

/// A server's data, against its quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaStatus {
    /// The live data of all its stores, without the temporary copy of a split.
    pub used_bytes: u64,
    /// The quota.
    pub limit_bytes: u64,
}

/// The versions of an application's state machine.
#[derive(Clone, Debug)]
pub struct MachineVersionStatus {
    /// The cluster's version, as far as this server has applied its log.
    pub effective: u32,
    /// The version of this server's code.
    pub supported: u32,
    /// The members that keep the effective version below that.
    pub blockers: Vec<Blocker>,
}

/// A node's client port.
#[derive(Clone, Debug)]
pub struct ClientPortStatus {
    /// Its address.
    pub listen: String,
    /// The first hundred connections.
    pub connections: Vec<ClientConnection>,
    /// The number of all connections.
    pub connected: usize,
    /// The number of clients that are registered in the cluster.
    pub registered: usize,
}

/// Positions in the Raft log. These count entries, each of which may hold many commands.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogStatus {
    /// The last entry.
    pub last_index: Option<u64>,
    /// The last entry that is known to be committed.
    pub committed_index: Option<u64>,
    /// The last entry that was applied.
    pub applied_index: u64,
    /// The last entry that was purged.
    pub purged_index: Option<u64>,
    /// The first entry that is kept.
    pub first_index: Option<u64>,
    /// The time since a quorum last acknowledged this leader.
    pub quorum_ack: Option<Duration>,
}

/// A member of the cluster.
#[derive(Clone, Debug)]
pub struct MemberStatus {
    /// Its name.
    pub name: String,
    /// Its Raft id.
    pub id: u64,
    /// Its address.
    pub address: String,
    /// Whether it votes.
    pub voter: bool,
    /// Whether it is a read replica.
    pub read_replica: bool,
    /// The last entry that it is known to have. Only the leader knows.
    pub matched_log_index: Option<u64>,
    /// The entry after that. Only the leader knows.
    pub next_index: Option<u64>,
}

/// The partitions of a store.
#[derive(Clone, Debug)]
pub struct Placement {
    /// The replication factor.
    pub replicas: usize,
    /// The partitions in key order.
    pub partitions: Vec<PlacedPartition>,
    /// The servers that are handing over their replicas.
    pub draining: Vec<String>,
}

/// A partition with its first key and size.
#[derive(Clone, Debug)]
pub struct PlacedPartition {
    /// Its replicas and progress.
    pub status: PartitionStatus,
    /// Its first key; `None` for the first partition.
    pub from: Option<Vec<u8>>,
    /// The live data of its largest replica.
    pub bytes: u64,
    /// This node's replica, if one runs.
    pub local: Option<LocalReplica>,
}

/// A node's own replica of a partition.
#[derive(Clone, Copy, Debug)]
pub struct LocalReplica {
    /// The revision that it has applied.
    pub revision: u64,
    /// Whether it knows a leader with a majority.
    pub has_leader: bool,
}

/// A configured server that belongs to another cluster.
#[derive(Clone, Debug)]
pub struct ForeignPeer {
    /// Its name.
    pub name: String,
    /// Its address.
    pub address: String,
    /// The short form of its cluster's id.
    pub cluster_id: String,
}

/// A change of leadership.
#[derive(Clone, Copy, Debug)]
pub struct Election {
    /// See [`crate::node::LeaderEvent::cause`].
    pub cause: &'static str,
    /// The term.
    pub term: u64,
    /// The time since.
    pub age: Duration,
}

/// A TLS certificate in use.
#[derive(Clone, Debug)]
pub struct CertificateStatus {
    /// Whose it is.
    pub kind: &'static str,
    /// Its file.
    pub file: PathBuf,
    /// The end of its validity, in milliseconds since the epoch.
    pub expires_ms: u64,
    /// Whether that is soon.
    pub expiring: bool,
}
