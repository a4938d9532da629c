//! The calls that several subjects use.

use bytes::Bytes;
use quorate_base::error::{Code, Failure};
use serde::{Deserialize, Serialize};

use super::{Body, Call, Kind, Pool, Raw};
use crate::node::peers::messages::{About, Change, Trial};

/// Asks a server who it is.
pub struct Introduce;

impl Call for Introduce {
    const KIND: Kind = Kind::About;
    type Request = ();
    type Response = About;
}

/// Checks that a server responds, which needs neither its disk nor its consensus core.
pub struct Ping;

impl Call for Ping {
    const KIND: Kind = Kind::About;
    type Request = ();
    type Response = ();
}

/// Asks any member for a membership change, which it passes on to the leader.
pub struct Join;

impl Call for Join {
    const KIND: Kind = Kind::Join;
    type Request = Change;
    type Response = ();
}

/// Asks the leader for a membership change. Other members refuse with `NotLeader`.
pub struct ChangeMembership;

impl Call for ChangeMembership {
    const KIND: Kind = Kind::Change;
    type Request = Change;
    type Response = ();
}

/// Sends the leader a batch of commands. It responds once they are committed.
pub struct Forward;

impl Call for Forward {
    const KIND: Kind = Kind::Forward;
    const POOL: Pool = Pool::Forwarding;
    type Request = Raw;
    type Response = ();
}

/// Asks a member for the address that it advertises to clients.
pub struct ClientAddress;

impl Call for ClientAddress {
    const KIND: Kind = Kind::ClientAddress;
    type Request = ();
    type Response = Option<String>;
}

/// Asks a voter whether it passes a trial, and so would be a faster leader than the caller.
pub struct RunTrial;

impl Call for RunTrial {
    const KIND: Kind = Kind::Trial;
    type Request = Trial;
    type Response = bool;
}

/// Asks the leader for the log index that a linearizable read must wait for.
pub struct ReadIndex;

impl Call for ReadIndex {
    const KIND: Kind = Kind::ReadIndex;
    type Request = ReadIndexRequest;
    type Response = LogIndex;
}

/// The request of [`ReadIndex`].
#[derive(Clone, Copy, Debug)]
pub struct ReadIndexRequest {
    /// Whether the leader may rely on its lease instead of confirming its leadership with a quorum.
    pub by_lease: bool,
}

impl Body for ReadIndexRequest {
    fn encode(self) -> Result<Bytes, Failure> {
        Ok(Bytes::from_static(if self.by_lease { &[1] } else { &[0] }))
    }

    fn decode(bytes: Bytes) -> Result<ReadIndexRequest, Failure> {
        Ok(ReadIndexRequest { by_lease: bytes.first() == Some(&1) })
    }
}

/// The response to [`ReadIndex`]: eight bytes, little-endian.
#[derive(Clone, Copy, Debug)]
pub struct LogIndex(pub u64);

impl Body for LogIndex {
    fn encode(self) -> Result<Bytes, Failure> {
        Ok(Bytes::copy_from_slice(&self.0.to_le_bytes()))
    }

    fn decode(bytes: Bytes) -> Result<LogIndex, Failure> {
        let wrong_length = |_| Failure::new(Code::Corrupt, "A read index must have eight bytes.");
        Ok(LogIndex(u64::from_le_bytes(bytes[..].try_into().map_err(wrong_length)?)))
    }
}

/// Asks a member for its status.
pub struct ReportStatus;

impl Call for ReportStatus {
    const KIND: Kind = Kind::MemberReport;
    type Request = ();
    type Response = MemberReport;
}

/// The response to [`ReportStatus`].
#[derive(Debug, Serialize, Deserialize)]
pub struct MemberReport {
    /// The URL of its HTTP API, if it advertises one.
    pub url: Option<String>,
    /// Its status, as EDN.
    pub status: String,
}
