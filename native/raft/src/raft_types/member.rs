//! A member's record in the membership.

use serde::{Deserialize, Serialize};

/// What the cluster knows about a member besides its id: stored in the membership record, hence in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub struct Member {
    /// The name that users know it by.
    pub name: String,
    /// Where its transport listens, `host:port`; empty for a single node without a transport.
    pub address: String,
    /// Whether it is meant to vote.
    pub kind: MemberKind,
}

/// Raft knows only whether a member votes now; this records whether it should.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemberKind {
    /// A voter, or a server that is catching up to become one. The only kind in memberships from before 0.4.0.
    #[default]
    Regular,
    /// An operator added it without a vote, and only an operator can promote it.
    Learner,
    /// It never votes, and joins and leaves by itself.
    ReadReplica {
        /// The leader removes it after this much silence.
        ttl_ms: u64,
    },
}

impl MemberKind {}

impl Member {
    /// A regular member.
    pub fn new(name: String, address: String) -> Member {
        Member { name, address, kind: MemberKind::Regular }
    }

    /// Whether it is a read replica.
    pub fn is_read_replica(&self) -> bool {
        matches!(self.kind, MemberKind::ReadReplica { .. })
    }
}

/// postcard has no optional fields, so the kind is a suffix of the address. Regular members keep the encoding of
/// earlier releases.
#[derive(Serialize, Deserialize)]
struct Stored {
    name: String,
    address: String,
}

const LEARNER: &str = "\0learner";
const READ_REPLICA: &str = "\0read-replica ";

impl From<Member> for Stored {
    fn from(Member { name, address, kind }: Member) -> Stored {
        let address = match kind {
            MemberKind::Regular => address,
            MemberKind::Learner => address + LEARNER,
            MemberKind::ReadReplica { ttl_ms } => format!("{address}{READ_REPLICA}{ttl_ms}"),
        };
        Stored { name, address }
    }
}

impl From<Stored> for Member {
    fn from(Stored { name, address }: Stored) -> Member {
        if let Some(address) = address.strip_suffix(LEARNER) {
            return Member { name, address: address.into(), kind: MemberKind::Learner };
        }
        if let Some((address, ttl)) = address.rsplit_once(READ_REPLICA)
            && let Ok(ttl_ms) = ttl.parse()
        {
            return Member { name, address: address.into(), kind: MemberKind::ReadReplica { ttl_ms } };
        }
        Member::new(name, address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_round_trips_and_regular_members_keep_their_encoding() {
        assert_eq!(postcard::to_stdvec(&Member::new("a".into(), "h:1".into())).unwrap(), b"\x01a\x03h:1");
        let replicas = [0, 60_000, u64::MAX].map(|ttl_ms| MemberKind::ReadReplica { ttl_ms });
        for kind in [MemberKind::Regular, MemberKind::Learner].into_iter().chain(replicas) {
            for address in ["", "[::1]:7", "learner", "read-replica 5", "ä\0", "\0read-replica x"] {
                let member = Member { name: "a".into(), address: address.into(), kind };
                assert_eq!(postcard::from_bytes(&postcard::to_stdvec(&member).unwrap()), Ok(member));
            }
        }
    }
}
