//! The encodings of openraft's types on disk and on the wire.
//!
//! They are defined here, so that an upgrade of openraft cannot change them. Never change them either: every release
//! uses the same. Use [`Encoded`] for a whole value, and `#[serde(with = "encoding")]` for a field.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Candidate, LeaderId, LogId, Member, Membership, SnapshotMeta, StoredMembership, Vote};

/// A type of openraft that has an encoding of ours.
pub trait Encoding: Sized {
    /// The fields that are serialized.
    type Fields: Serialize + DeserializeOwned;

    /// The fields of this value.
    fn to_fields(&self) -> Self::Fields;

    /// The value with these `fields`, or why there is none.
    fn from_fields(fields: Self::Fields) -> Result<Self, String>;
}

/// Serializes a value in its [`Encoding`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent, bound = "T: Encoding")]
pub struct Encoded<T>(#[serde(serialize_with = "serialize", deserialize_with = "deserialize")] pub T);

/// Serializes a field in its [`Encoding`].
pub fn serialize<T: Encoding, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    value.to_fields().serialize(serializer)
}

/// Reverses [`serialize`].
pub fn deserialize<'de, T: Encoding, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    T::from_fields(T::Fields::deserialize(deserializer)?).map_err(D::Error::custom)
}

impl<T: Encoding> Encoding for Option<T> {
    type Fields = Option<T::Fields>;

    fn to_fields(&self) -> Self::Fields {
        self.as_ref().map(T::to_fields)
    }

    fn from_fields(fields: Self::Fields) -> Result<Self, String> {
        fields.map(T::from_fields).transpose()
    }
}

/// The encoding of a [`LogId`].
#[derive(Serialize, Deserialize)]
pub struct LogIdFields {
    term: u64,
    node_id: u64,
    index: u64,
}

impl Encoding for LogId {
    type Fields = LogIdFields;

    fn to_fields(&self) -> LogIdFields {
        LogIdFields { term: self.leader_id.term, node_id: self.leader_id.node_id, index: self.index }
    }

    fn from_fields(LogIdFields { term, node_id, index }: LogIdFields) -> Result<LogId, String> {
        Ok(LogId { leader_id: LeaderId { term, node_id }, index })
    }
}

/// The encoding of a [`Vote`].
#[derive(Serialize, Deserialize)]
pub struct VoteFields {
    term: u64,
    node_id: u64,
    committed: bool,
}

impl Encoding for Vote {
    type Fields = VoteFields;

    fn to_fields(&self) -> VoteFields {
        VoteFields { term: self.leader_id.term, node_id: self.leader_id.node_id, committed: self.committed }
    }

    fn from_fields(VoteFields { term, node_id, committed }: VoteFields) -> Result<Vote, String> {
        Ok(Vote { leader_id: Candidate { term, node_id }, committed })
    }
}

/// The encoding of a [`Membership`].
#[derive(Serialize, Deserialize)]
pub struct MembershipFields {
    voters: Vec<BTreeSet<u64>>,
    members: BTreeMap<u64, Member>,
}

impl Encoding for Membership {
    type Fields = MembershipFields;

    fn to_fields(&self) -> MembershipFields {
        let members = self.nodes().map(|(id, member)| (*id, member.clone())).collect();
        MembershipFields { voters: self.get_joint_config().clone(), members }
    }

    fn from_fields(MembershipFields { voters, members }: MembershipFields) -> Result<Membership, String> {
        Membership::new(voters, members).map_err(|error| error.to_string())
    }
}

/// The encoding of a [`StoredMembership`].
#[derive(Serialize, Deserialize)]
pub struct StoredMembershipFields {
    log_id: Option<LogIdFields>,
    membership: MembershipFields,
}

impl Encoding for StoredMembership {
    type Fields = StoredMembershipFields;

    fn to_fields(&self) -> StoredMembershipFields {
        StoredMembershipFields { log_id: self.log_id().to_fields(), membership: self.membership().to_fields() }
    }

    fn from_fields(fields: StoredMembershipFields) -> Result<StoredMembership, String> {
        Ok(StoredMembership::new(Encoding::from_fields(fields.log_id)?, Encoding::from_fields(fields.membership)?))
    }
}

/// The encoding of a [`SnapshotMeta`].
#[derive(Serialize, Deserialize)]
pub struct SnapshotMetaFields {
    last_log_id: Option<LogIdFields>,
    last_membership: StoredMembershipFields,
    /// Always empty.
    snapshot_id: String,
}

impl Encoding for SnapshotMeta {
    type Fields = SnapshotMetaFields;

    fn to_fields(&self) -> SnapshotMetaFields {
        SnapshotMetaFields {
            last_log_id: self.last_log_id.to_fields(),
            last_membership: self.last_membership.to_fields(),
            snapshot_id: String::new(),
        }
    }

    fn from_fields(fields: SnapshotMetaFields) -> Result<SnapshotMeta, String> {
        Ok(SnapshotMeta {
            last_log_id: Encoding::from_fields(fields.last_log_id)?,
            last_membership: Encoding::from_fields(fields.last_membership)?,
        })
    }
}
