//! The bodies of calls that several subjects use, encoded with postcard.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_base::cluster_id::ClusterId;
use quorate_base::error::{Code, Failure};
use quorate_raft::raft_types::{LogId, Member, StoredMembership};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// What a quorum's disks and links must achieve, see `leadership::trial`.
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

/// What a server tells one whose data directory is a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recalled {
    /// 0.6.0 sends and expects these fields, but nobody reads them.
    pub unused: (u64, Vec<u64>, bool),
    /// There are none until the server has read its log.
    pub facts: Option<Facts>,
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
    #[serde(with = "quorate_raft::raft_types::encoding")]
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
    /// A read replica asks to join.
    JoinReplica {
        /// Its raft id.
        id: u64,
        /// Name, address and TTL.
        member: Member,
        /// Fail unless it is still a member.
        if_member: bool,
        /// The last entry that it has applied.
        #[serde(with = "quorate_raft::raft_types::encoding")]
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
