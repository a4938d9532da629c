//! The calls with which a leader adds and removes servers.

use crate::node::peers::messages::Invite;
use crate::node::peers::{Call, Kind};

/// Invites an empty server, which responds with its Raft id.
pub struct SendInvite;

impl Call for SendInvite {
    const KIND: Kind = Kind::Invite;
    type Request = Invite;
    type Response = u64;
}

/// With `true`, tells a server that it was added without a vote. Returns whether it had been told so before.
pub struct MarkLearner;

impl Call for MarkLearner {
    const KIND: Kind = Kind::AsLearner;
    type Request = bool;
    type Response = bool;
}

/// Asks a server whether it is a running read replica, and if so for its Raft id.
pub struct ProbeReadReplica;

impl Call for ProbeReadReplica {
    const KIND: Kind = Kind::ReadReplica;
    type Request = ();
    type Response = Option<u64>;
}

/// Tells a server that it is about to be removed, so that it ends its session.
pub struct EndSession;

impl Call for EndSession {
    const KIND: Kind = Kind::Leave;
    type Request = ();
    type Response = ();
}
