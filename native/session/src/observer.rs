//! How a node reports its events.

use bytes::Bytes;
use quorate_base::error::{Code, Failure};
use quorate_base::machine::Outcome;
use quorate_base::rope::Rope;

use crate::partitions::Routes;

/// A change of leadership or of this node's role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderEvent {
    /// Name of the leader before, when there was one.
    pub old_leader: Option<String>,
    /// Name of the leader now, when there is one.
    pub new_leader: Option<String>,
    /// This node's role before.
    pub old_role: Role,
    /// This node's role now.
    pub new_role: Role,
    /// The present term.
    pub term: u64,
    /// Why, in fluree/raft's words: `become-leader`, this node won; `request-votes`, an election began, so there is no leader;
    /// `append-entries`, a leader made itself known; `append-entries-response`, this leader met a higher term, or no majority
    /// answers it; `request-vote-response`, this candidate met a higher term; `config-change-response`, this node lost its
    /// vote; or `closed`.
    pub cause: &'static str,
}

/// A node's role in its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// Looking for its cluster, or waiting to become a member.
    #[default]
    Waiting,
    /// Receives the log without a vote.
    Learner,
    /// Follows a leader.
    Follower,
    /// Stands for election.
    Candidate,
    /// Leads.
    Leader,
    /// Closed.
    Closed,
}

impl Role {
    /// The role's name in status maps and events.
    pub fn name(self) -> &'static str {
        match self {
            Role::Waiting => "waiting",
            Role::Learner => "learner",
            Role::Follower => "follower",
            Role::Candidate => "candidate",
            Role::Leader => "leader",
            Role::Closed => "closed",
        }
    }
}

/// Why something is in the audit log. The number is the level of its LOG record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditKind {
    /// Credentials or rights were refused.
    Refusal = 2,
    /// An administrative or bulk operation.
    Administrative = 3,
    /// A bulk read below a prefix; or any other write, if `NodeConfig::audit_writes` is set.
    Write = 4,
}

/// What has gone wrong with a replica's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateProblem {
    /// It differs from that of other members. That alone may be a false alarm.
    Diverged,
    /// The replica has stopped applying, or its divergence is confirmed, so it refuses requests.
    OutOfService,
    /// The host has not finished an entry or a migration for a long time.
    Stuck,
    /// Its log was deleted while it ran, so it accepts no writes.
    LogDeleted,
}

/// Receives a node's events. Called on engine threads, so it must not block and must not call back into the node.
pub trait Observer: Send + Sync {
    /// Answers of submissions, by ticket, in the order in which they were decided.
    fn completed(&self, outcomes: Vec<(u64, Outcome)>);

    /// One such answer that is large. It counts against the node's memory for results until it is dropped.
    fn completed_large(&self, ticket: u64, outcome: Rope) {
        self.completed(vec![(ticket, Ok(outcome.join()))]);
    }

    /// The leader or this node's role changed.
    fn leader(&self, event: &LeaderEvent);

    /// This replica has a new `problem`. The `message` names the cause and the remedy.
    fn state_problem(&self, _problem: StateProblem, _message: &str) {}

    /// The host has replayed its log or applied a term's first entry, or the replica is in service again. So
    /// `Node::visibility` may have changed.
    fn caught_up(&self) {}

    /// The store was split. Precedes the answers and watch events that depend on the new routes, and may be repeated.
    fn routes(&self, _routes: &Routes) {}

    /// The client port has an entry for the audit log, as an EDN map.
    fn audited(&self, _kind: AuditKind, _entry: &str) {}

    /// A client with [`crate::config::TokenSource::Host`] needs a token. Repeated if none is supplied in three seconds.
    fn token_wanted(&self) {}

    /// A client has joined a restored or recovered cluster, whose routes may be older. Precedes the gaps of its watches
    /// and the failures of its writes.
    fn rejoined(&self) {}

    /// The host of `from` asks this one; its answer goes to `Node::answer` under `ticket`. An error rejects the
    /// question and says why. By default, all questions are rejected. `from` is empty for clients' queries.
    fn asked(&self, _ticket: u64, _from: &str, _question: Bytes) -> Result<(), Failure> {
        Err(Failure::new(Code::Unavailable, "This server's application does not accept peer requests."))
    }

    /// Sends `datagram` to the server `to`, whose host passes it to `Node::deliver`. False if it was dropped,
    /// which is the default. Only called if the node uses the host's transport.
    fn datagram(&self, _to: &str, _datagram: &[u8]) -> bool {
        false
    }
}
