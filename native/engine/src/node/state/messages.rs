//! The messages that nodes exchange besides Raft's own: the kinds of calls, and their bodies, encoded with postcard.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::base::error::{Code, Failure};
use crate::raft_types::{LogId, Member, StoredMembership};

/// Identifies a cluster; chosen at random when the cluster is founded.
pub type ClusterId = [u8; 16];

/// "Who are you?" → [`About`]. Introductions (kinds below 16) are served to nodes without a cluster too.
pub const ABOUT: u8 = 1;
/// Phase 1 of the agreement on a new cluster's id: [`Prepare`] → [`Promise`].
pub const PREPARE: u8 = 2;
/// Phase 2: [`Accept`] → [`Promise`].
pub const ACCEPT: u8 = 3;
/// A node asks to join: [`Change::Join`] → empty.
pub const JOIN: u8 = 4;
/// A leader invites an empty node: [`Invite`] → its raft id, a `u64`.
pub const INVITE: u8 = 5;
/// "What do you know of the node with this raft id, a `u64`?" → [`Remembered`], followed since 0.4.0 by an `Option` of
/// [`Facts`]. Needs level 1. An introduction, because nodes on a copied directory send it.
pub const REMEMBERED: u8 = 6;
/// A leader says `true` to a server that it added without a vote, or asks whether one did: a `bool` → a `bool`. 31e8860 does not
/// know this call.
pub const AS_LEARNER: u8 = 7;
/// Empty → the Raft id of a running read replica, an `Option<u64>`. Releases before 0.4.0 reject it with `Invalid`.
pub const READ_REPLICA: u8 = 8;
/// A follower's commands, as a batch → empty, once they are committed.
pub const FORWARD: u8 = 32;
/// "Up to where must I have applied for a linearizable read?" One byte, 1 for the lease policy → log index `u64`.
pub const READ_INDEX: u8 = 33;
/// A membership change for the leader → empty.
pub const CHANGE: u8 = 34;
/// A question for this node's host: `within u64 (ms) · question` → its answer.
pub const ASK: u8 = 35;
/// A member's digests of its state → this node's, both as a vector of `Digest`. Needs level 1.
pub const DIGESTS: u8 = 40;
/// A member whose state is wrong asks for a snapshot, see `tasks::rebuild` → empty, once the snapshot was sent. Needs level 1.
pub const GIVE_STATE: u8 = 41;

/// The leader is about to remove this server, which gives up its session → empty. 31e8860 does not know this call.
pub const LEAVE: u8 = 42;
/// All that concerns partitions, see `tasks::partition_service`. Needs level 1.
pub const PARTITIONS: u8 = 43;
/// Empty → the advertised URL and the status, see `report::members`. Releases before 0.4.0 reject it with `Invalid`.
pub const MEMBER_REPORT: u8 = 44;
/// Empty → whether a voter is fit to lead. Fails if it is closing. Only used with earlier releases.
pub const CAN_LEAD: u8 = 45;
/// How fit a voter is, see `tasks::fitness`. Releases before 0.5.0 reject it with `Invalid`.
pub const FITNESS: u8 = 46;
/// The address that a member advertises to clients, if any. Releases before 0.5.0 reject it with `Invalid`.
pub const CLIENT_ADDRESS: u8 = 56;
/// From a slow leader: a [`Trial`] → whether this voter would do better, a `bool`. Releases before 0.5.0 reject it.
pub const TRIAL: u8 = 47;
/// Padding → the longest that this replica has lately waited for its disk, a `Duration`. Part of a [`TRIAL`].
pub const DELAY: u8 = 48;
/// A term, as a `u64` → whether its leader has not answered this voter lately. Releases before 0.5.0 reject it.
pub const UNRESPONSIVE: u8 = 49;
/// To a leader: a `tasks::renewals::Renewal` → the revision at which the session began, or 0. Needs level 3.
pub const RENEW: u8 = 52;
/// The caller's zone → the responder's, both an `Option<String>`. Releases before 0.5.0 reject it with `Invalid`.
pub const ZONE: u8 = 50;
/// A [`Congestion`], for its target or to be passed on to it → empty. Releases before 0.5.0 reject it with `Invalid`.
pub const CONGESTED: u8 = 51;
/// When the last backup was taken, a `u64` of ms since 1970 → empty. Releases before 0.5.0 reject it with `Invalid`.
pub const LAST_BACKUP: u8 = 53;
/// Empty → this server's wall-clock time, a `u64` of ms since 1970. Releases before 0.6.0 reject it with `Invalid`.
pub const CLOCK: u8 = 54;
/// How much data does this member have, and is it out of service to free disk space?
pub const RECLAIMING: u8 = 58;
/// Empty → how much more data this server can take, a `space::Room`. Needs level 3.
pub const ROOM: u8 = 57;
/// A `tasks::machine::Question` about a server's state machine. Releases before 0.6.0 reject it with `Invalid`.
pub const MACHINE: u8 = 59;

/// What a quorum's disks and links must achieve, see `tasks::trial`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    /// The limit for each voter's recent delays, and for the round trip to it.
    pub delay: Duration,
    /// What each link must carry in a quarter of an election timeout.
    pub bytes: usize,
}

/// A member's report that its link to another one is congested, while those to a quorum are not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Congestion {
    /// The Raft id of the other member.
    pub target: u64,
    /// Its own.
    pub reporter: u64,
    /// The trial that its other links have passed.
    pub trial: Trial,
}

/// How far a node has come in joining a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// It has no data and no cluster.
    Empty,
    /// It has a cluster and waits to become a member.
    Joining,
    /// It is, or was, a member.
    Member,
}

/// What a node says about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct About {
    /// Its name.
    pub name: String,
    /// Its raft id; before it has a cluster, the one that it would join with.
    pub node: u64,
    /// Its cluster.
    pub cluster: Option<ClusterId>,
    /// How far it has come in joining a cluster.
    pub stage: Stage,
    /// The servers in its configuration: names and addresses.
    pub servers: Vec<(String, String)>,
    /// The members that it knows of, with those whose removal is not committed yet.
    pub members: Vec<(u64, Member)>,
}

/// What a node remembers about another one, and what that one must know about it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remembered {
    /// The newest start of the other's data directory that it has seen; 0 for none.
    pub incarnation: u64,
    /// The voters, while this node runs as a member.
    pub voters: Vec<u64>,
    /// Sent by 0.3.0 while it is undecided about its own copy. Later releases never send it, since 0.3.0 makes itself
    /// the only voter once it has one from everybody.
    pub claim: Option<Claim>,
}

/// The former identity of a node whose directory is a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// Its former raft id.
    pub node: u64,
    /// How far its log and state reach: term and log index.
    pub reach: (u64, u64),
    /// Whether the copy is complete, as far as the node knows.
    pub whole: bool,
}

/// What a node knows that bears on whether copied data directories are up to date.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Facts {
    /// Its raft id; the former one while it is undecided about its own copy.
    pub node: u64,
    /// Set while it is undecided.
    pub copy: Option<CopyState>,
    /// The newest start that it has seen of each other member.
    pub seen: BTreeMap<u64, u64>,
    /// Its last membership, committed or not.
    #[serde(with = "crate::raft_types::encoding")]
    pub membership: StoredMembership,
}

/// When a data directory was copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyState {
    /// The last start that the copy has.
    pub incarnation: u64,
    /// It has everything up to the end of that run.
    pub clean: bool,
}

/// A ballot: round, then proposer, so that no two proposers share one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ballot {
    /// Counts rounds.
    pub round: u64,
    /// Who proposes, as the hash of its name.
    pub proposer: u64,
}

/// Asks for a promise not to accept anything under a lower ballot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prepare {
    /// The proposer's ballot.
    pub ballot: Ballot,
    /// The servers that it is configured with; both must agree on them.
    pub servers: Vec<(String, String)>,
}

/// Asks to accept a cluster id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accept {
    /// The ballot that was promised.
    pub ballot: Ballot,
    /// The cluster id.
    pub cluster: ClusterId,
    /// As in [`Prepare`].
    pub servers: Vec<(String, String)>,
}

/// An acceptor's answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promise {
    /// Whether it agreed.
    pub agreed: bool,
    /// The highest ballot that it promised.
    pub promised: Ballot,
    /// What it accepted last.
    pub accepted: Option<(Ballot, ClusterId)>,
}

/// A leader's permission to join its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invite {
    /// The cluster.
    pub cluster: ClusterId,
    /// The name by which the leader knows the node.
    pub name: String,
}

/// A membership change, for the leader to carry out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Add the node at `address` as the member `name`.
    Add {
        /// Its name.
        name: String,
        /// Where its transport listens.
        address: String,
        /// As a voter, or as a learner.
        voter: bool,
    },
    /// A node asks to join. It replaces a member of the same name that no longer answers.
    Join {
        /// Its raft id.
        id: u64,
        /// Name and address.
        member: Member,
    },
    /// A member has a new address.
    Readdress {
        /// Its raft id.
        id: u64,
        /// Name and new address.
        member: Member,
    },
    /// Remove the member.
    Remove {
        /// Its name.
        name: String,
    },
    /// Make that member the leader.
    Transfer {
        /// Its name.
        name: String,
    },
    /// A read replica asks to join. Releases before 0.4.0 cannot decode this, so they cannot give it a vote.
    JoinReplica {
        /// Its raft id.
        id: u64,
        /// Name, address and TTL.
        member: Member,
        /// Fail unless it is still a member.
        if_member: bool,
        /// The last entry that it has applied.
        #[serde(with = "crate::raft_types::encoding")]
        applied: Option<LogId>,
    },
    /// Remove the member if it is a read replica that no longer runs.
    EvictReplica {
        /// Its raft id.
        id: u64,
    },
    /// Add a voter and remove another in one change. Only a partition's leader asks for it, of itself.
    Replace {
        /// The new voter.
        member: Member,
        /// The raft id of the former one, which must not be the leader.
        former: u64,
    },
}

/// Encodes a message. Fails only on a defect.
pub fn encode<T: Serialize>(message: &T) -> Result<Bytes, Failure> {
    let encoded = postcard::to_stdvec(message);
    encoded.map(Bytes::from).map_err(|error| Failure::internal(format!("A message cannot be encoded: {error}")))
}

/// Decodes a message. Fails with `Corrupt`.
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Failure> {
    postcard::from_bytes(body)
        .map_err(|error| Failure::new(Code::Corrupt, format!("A message cannot be read: {error}")))
}
