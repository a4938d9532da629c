//! The number of each call on the wire.

use quorate_base::numbered::numbered;

numbered! {
    "call of kind",
    /// Calls below 16 are also served to servers of no cluster or of another one. 16 to 31 belong to Raft, and
    /// 45 must not be used again.
    pub enum Kind {
        /// Who a server is, and which members it knows.
        About = 1,
        /// Phase 1 of the agreement on a new cluster's id.
        Prepare = 2,
        /// Phase 2 of that agreement.
        Accept = 3,
        /// A membership change, sent to any member.
        Join = 4,
        /// A leader invites an empty server.
        Invite = 5,
        /// What a server knows about one whose data directory is a copy.
        Remembered = 6,
        /// Whether a server was added without a vote.
        AsLearner = 7,
        /// Whether a server is a read replica.
        ReadReplica = 8,
        /// A follower's commands.
        Forward = 32,
        /// The log index that a linearizable read must wait for.
        ReadIndex = 33,
        /// A membership change, sent to the leader.
        Change = 34,
        /// A question for a server's host.
        Ask = 35,
        /// The digests of two members' states.
        Digests = 40,
        /// A snapshot for a member that cannot use its own state.
        GiveState = 41,
        /// A server that is being removed ends its session.
        Leave = 42,
        /// Everything that concerns partitions.
        Partitions = 43,
        /// A member's URL and status.
        MemberReport = 44,
        /// How good a leader a voter would be.
        Fitness = 46,
        /// Whether a voter would be a faster leader.
        Trial = 47,
        /// A voter's recent delays, and the speed of the link to it.
        Delay = 48,
        /// Whether the leader has stopped answering a voter.
        Unresponsive = 49,
        /// The zones of two servers.
        Zone = 50,
        /// A link is congested.
        Congested = 51,
        /// The renewal of a session.
        Renew = 52,
        /// The time of the last backup.
        LastBackup = 53,
        /// A server's wall-clock time.
        Clock = 54,
        /// The address that a member advertises to clients.
        ClientAddress = 56,
        /// How much more data a server can take.
        FreeSpace = 57,
        /// How much data a member has, and whether it is freeing disk space.
        Reclaiming = 58,
        /// A question about a server's state machine.
        Machine = 59,
        /// The named groups that a member expects on every server.
        Groups = 60,
    }
}

#[cfg(test)]
mod tests {
    use quorate_raft::consensus::network::is_consensus_call;

    use super::*;

    #[test]
    fn released_calls_keep_their_numbers() {
        let released = "About=1 Prepare=2 Accept=3 Join=4 Invite=5 Remembered=6 AsLearner=7 ReadReplica=8 Forward=32 \
                        ReadIndex=33 Change=34 Ask=35 Digests=40 GiveState=41 Leave=42 Partitions=43 MemberReport=44 \
                        Fitness=46 Trial=47 Delay=48 Unresponsive=49 Zone=50 Congested=51 Renew=52 LastBackup=53 \
                        Clock=54 ClientAddress=56 FreeSpace=57 Reclaiming=58 Machine=59";
        let all = Kind::ALL.map(|kind| format!("{kind:?}={}", kind as u8)).join(" ");
        assert!(all.starts_with(released), "{all}");
    }

    #[test]
    fn no_call_has_the_number_of_a_consensus_message() {
        for kind in Kind::ALL {
            assert!(!is_consensus_call(kind as u8), "{kind:?}");
        }
    }
}
