//! The protocol between a client and its gateway, the server that it is connected to.
//!
//! The client sends an [`Opening`] and gets a [`Welcome`]. Then [`Request`]s and [`Response`]s flow in order on the one
//! connection. Messages are encoded with postcard, so a released type never changes: a new [`VERSION`] can only append
//! variants to the enums.
//!
//! The client's first frame chooses the version. A server that does not know it says goodbye in the newest version that
//! it does know, and the client dials again with that. Every connection begins with the newest.

mod channel;
mod renewals;
#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::Bytes;
use quorate_base::error::{Code, Failure};
use quorate_base::machine::Outcome;
use serde::{Deserialize, Serialize};

use crate::access::Rights;
use crate::partitions::Routes;

pub use channel::{Inbound, Outbound, open};
pub use quorate_base::pipelined::Pipelined;
pub use renewals::{Renew, RenewalResponse, Renewed};

/// The newest version of this protocol.
pub const VERSION: u16 = 3;
/// The oldest version.
pub const VERSION_MIN: u16 = 2;
/// The first version in which a [`Query`] can be for an application's state machine. It changes no message.
pub const VERSION_QUERIES: u16 = 3;
/// The interval between a gateway's heartbeats.
pub const HEARTBEAT: Duration = Duration::from_secs(1);
/// A client sends a ping when it has sent nothing for this long.
pub const PING: Duration = Duration::from_secs(10);

/// Who a client is. Not `Debug`, because it holds secrets.
#[derive(Clone, Serialize, Deserialize)]
pub struct Hello {
    /// The client's name, for the log.
    pub name: String,
    /// The access token.
    pub token: Option<String>,
    /// The secret from which the client's id is derived.
    pub nonce: [u8; 16],
    /// The named group to use, if not the root group.
    pub group: Option<String>,
    /// Whether the client expects an application's state machine instead of the key-value store.
    pub hosted: bool,
    /// The cluster that the client was connected to before.
    pub cluster: Option<[u8; 16]>,
}

/// The client's first message, which says what the connection is for.
#[derive(Clone, Serialize, Deserialize)]
pub enum Opening {
    /// The client's main connection.
    Main(Hello),
    /// A second connection for session renewals only, which therefore never queue behind data.
    Renewals(Hello),
}

/// What a client asks for. It follows the [`Opening`], in the same message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    /// Its token may change, so its id is derived from the nonce alone.
    pub changes_token: bool,
    /// It wants the `servers` of a [`Roster`].
    pub discovers: bool,
    /// It wants the `ancestors` of a [`Roster`], as the first response.
    pub rejoins: bool,
}

/// What a client needs to follow its cluster to other servers, or through a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// Each member's name and client address.
    pub servers: Vec<(String, Advertised)>,
    /// The clusters from which this one was restored or recovered.
    pub ancestors: Vec<[u8; 16]>,
}

/// A member's client address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Advertised {
    /// The member has not answered the gateway yet.
    Unknown,
    /// It has no client port, or none that other servers' clients can use.
    Nothing,
    /// `host:port`.
    At(String),
}

/// The gateway's first message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Welcome {
    /// The gateway's name.
    pub server: String,
    /// The cluster's id.
    pub cluster: [u8; 16],
    /// The partition of each key.
    pub routes: Routes,
    /// What the token permits, so that the client can refuse a watch immediately.
    pub rights: Rights,
    /// The name of the state machine, if it has one.
    pub machine: Option<String>,
    /// How long an idle registration lasts.
    pub registration_ttl_ms: u64,
    /// The newest known revision of the root group and of each partition.
    pub revisions: Vec<u64>,
    /// The state of the cluster.
    pub description: Description,
}

/// The cluster as the gateway sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// The leader's name.
    pub leader: Option<String>,
    /// The Raft term.
    pub term: u64,
    /// The cluster version.
    pub version: u16,
    /// The gateway wants no new watches. Its remaining room is for clients that fail over to it.
    pub watches_full: bool,
    /// Each member's name and address, and whether it votes.
    pub members: Vec<(String, String, bool)>,
}

/// A message to the gateway. Partition 0 is the root group, or the named group of the [`Hello`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Keeps the connection open.
    Ping,
    /// A write to a partition. Unless it is [`Write::Pipelined`], all earlier ones must have been answered.
    Write(u16, Write),
    /// A read or a barrier.
    Read(Query),
    /// Only keeps the positions of the following variants.
    Unused,
    /// Ends a watch on a partition.
    Unwatch(u16, u64),
    /// Starts watches on a partition, all at once, each with whether its events need their values. Their ids must
    /// ascend within a connection.
    Watch(u16, Vec<(Subscription, bool)>),
}

/// A request that goes through a partition's log. All are idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Write {
    /// Registers the client, or refreshes its registration.
    Register,
    /// Ends the registration with this incarnation.
    Unregister(u64),
    /// Applies commands.
    Execute(Commands),
    /// Applies commands if the previous batch has been applied.
    Pipelined(Pipelined, Commands),
}

impl Write {
    /// Tells a partition's writes in flight apart: the `after` of a pipelined one, or 0.
    pub fn id(&self) -> u64 {
        if let Write::Pipelined(place, _) = self { place.after } else { 0 }
    }
}

/// A batch of commands. Unless it is pipelined, it begins with the oldest that the client still waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commands {
    /// From [`Written::Registered`].
    pub incarnation: u64,
    /// The commands with their ascending sequence numbers.
    pub bodies: Vec<(u64, Bytes)>,
}

/// A command's sequence number, its index (0 if it has none or that is unknown), and its outcome.
pub type Executed = (u64, u64, Outcome);

/// The result of a [`Write`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Written {
    /// The client is registered with this incarnation.
    Registered(u64),
    /// The registration has ended.
    Expired,
    /// The outcomes that are known so far. The client resends the other commands.
    Executed(Vec<Executed>),
}

/// A read or a barrier.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    /// Unique within the client's lifetime. It also becomes the id of a cursor that the read opens.
    pub id: u64,
    /// See [`crate::session::Consistency`].
    pub consistency: u8,
    /// How long the caller still waits.
    pub timeout_ms: u32,
    /// Whether `body` is the key of a [`crate::session::Kind::Barrier`] instead of a read operation.
    pub barrier: bool,
    /// The operation or the key. The operation for an application's state machine is a query that its host answers.
    pub body: Bytes,
}

/// A watch on one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    /// The client's id for the watch.
    pub id: u64,
    /// The first revision to deliver.
    pub from: u64,
    /// Whether `key` is one key instead of a prefix.
    pub exact: bool,
    /// Whether the watch wants progress events.
    pub progress: bool,
    /// The key or prefix.
    pub key: Bytes,
}

impl Subscription {
    /// What it counts towards the limits on watches, in bytes.
    pub fn cost(&self) -> usize {
        // A server keeps several copies of the key.
        4 * self.key.len() + 256
    }
}

/// The error for a watch that the gateway has no room for.
pub fn too_many_watches() -> Failure {
    Failure::new(Code::Overloaded, "The server's clients have too many watches. Close some, or add a server.")
}

/// The outcome of a command that was applied, but whose result the server does not have.
pub fn result_lost() -> Failure {
    let message = "The cluster processed the command once, but this server no longer has its result, for example after \
                   a restart. Read the data to see its effect.";
    Failure::new(Code::Timeout, message)
}

/// A message to the client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// The gateway is in contact with a quorum. Includes the description if it has changed.
    Heartbeat(Option<Description>),
    /// The result of the partition's write. After a failure it may still take effect.
    Written(u16, Result<Written, Failure>),
    /// The outcome of the query with this id; `None` asks the client to send it again after a pause.
    Read(u64, Option<Outcome>),
    /// A partition's changes. They precede the responses to the writes that made them.
    Changes(u16, Changes),
    /// The first events of the next [`Response::Changes`], if they do not fit into one message.
    Events(Vec<(u64, Bytes)>),
    /// The routes after a split. They precede all that the gateway has applied or read since.
    Routes(Routes),
    /// If the [`Options`] ask for it: follows the [`Welcome`], and is sent again when it changes.
    Roster(Roster),
    /// [`Response::Written`] for the pipelined write with this [id](Write::id).
    Pipelined(u16, u64, Result<Written, Failure>),
}

impl Response {
    /// The response to the write with this [id](Write::id).
    pub fn written(partition: u16, id: u64, result: Result<Written, Failure>) -> Response {
        if id == 0 { Response::Written(partition, result) } else { Response::Pipelined(partition, id, result) }
    }
}

/// Watch events in whole transactions, and the position from which to resume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes {
    /// The partition's newest known revision.
    pub revision: u64,
    /// The newest watch that the gateway has received.
    pub covered: u64,
    /// With `events`, the watches up to `covered` have all their changes up to this revision.
    pub upto: u64,
    /// Watch ids with encoded events.
    pub events: Vec<(u64, Bytes)>,
}
