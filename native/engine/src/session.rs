//! The interface for hosts (the JNI bridge or another one): submissions in, records out.
//!
//! A host never blocks inside the engine, and the engine never calls the host. The host submits requests and reads
//! records from two queues with [`Session::poll`]: [`Queue::Events`] (outcomes, leader changes, watch events) and
//! [`Queue::Apply`] (committed commands for a state machine in the host). Both are streams of length-prefixed
//! little-endian records; one poll returns as many as fit:
//!
//! ```text
//! record      := length u32 (of what follows) · type u8 · fields
//!
//! Queue::Events
//!   COMPLETION 1 := ticket u64 · status u8 (0, or a Code) · payload (the result, or the message in UTF-8)
//!   LEADER     2 := EDN map in UTF-8
//!   LOG        3 := level u8 (1 error … 5 trace) · target (u16 length, UTF-8) · message in UTF-8
//!   WATCH      4 := watch u64 · event (see kv::op) · partition u16 (only with progress events, and unless 0)
//!   CLOSED     5 := nothing; the last record of the queue
//!   DATAGRAM   6 := server (u16 length, UTF-8) · datagram: carry it to that server, where it goes into Op::Deliver.
//!                   Only with a transport of the host's (NodeConfig::transport). May be lost, doubled, late
//!   ASK        7 := ticket u64 · from (u16 length, UTF-8) · question: the host of the server `from` asks this one;
//!                   answer with Op::Answered
//!   ROUTES     8 := EDN map in UTF-8, with the routing keys of Op::Parameters: the store was split
//!
//! Queue::Apply
//!   ENTRY      1 := index u64 · term u64 · time_ms u64 · seed u64 · local u8 · node u64 · incarnation u64 · sequence u64 · body
//!   SNAPSHOT   2 := ticket u64 · index u64 · path in UTF-8: write the state as of `index` there, then Op::SnapshotDone
//!   INSTALL    3 := ticket u64 · index u64 · path in UTF-8: replace the state by that file, then Op::InstallDone
//!   CLOSED     4 := nothing; the last record of the queue
//!   DIGEST     5 := index u64: give a digest of the state as of `index` by Op::Digested, or none
//! ```
//!
//! The ticket of a command is the `sequence` of its id, with the number of its partition from bit 48 on; tickets of other requests start at 2^62.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::base::error::Failure;
use crate::config::NodeConfig;

/// The kind of a submission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// Replicate the body as a command. Completes with the machine's outcome. A machine in the host knows the outcome
    /// when it applies the entry, so it gets completions only for failures.
    Command = 1,
    /// Read from the engine's key-value store: `consistency u8 · read operation` (see `kv::op`).
    Read = 2,
    /// Wait until this node has applied everything committed before the call: `consistency u8`. Completes with the
    /// applied index as `u64`. A key may follow: in a store with partitions, only its partition is waited for then, and the index is that one's.
    Barrier = 3,
    /// Change the membership: `operation u8 · name (u32 length, UTF-8) · address (u32 length, UTF-8)`, operation 1 add,
    /// 2 remove, 3 transfer leadership, 4 add as learner. Completes with an empty payload.
    Membership = 4,
    /// Take a snapshot now: empty body. Completes with the snapshot's index as `u64` when it is durable.
    Snapshot = 5,
    /// Ask the host of a member (possibly this one): `server (u32 length, UTF-8) · question`. The question has at
    /// most [`crate::base::limits::ASK_QUESTION_BYTES_MAX`] bytes. Completes with that host's answer. Fails with
    /// `Unavailable` (no such member, unreachable, or its application does not accept peer requests), `Timeout`, `StateMachine` (the
    /// host refused, with its message), `TooLarge` (the answer), and at once with `Overloaded` when
    /// [`crate::base::limits::ASKS_MAX`] are open.
    Ask = 6,
    /// Replace this node's state, which differs from that of the other members, by theirs: empty body. Completes with
    /// the index, as `u64`, at which it was replaced. Fails with `Membership` (nobody has a different state),
    /// `Unavailable`, `Timeout`.
    Rebuild = 7,
    /// Move a partition, see [`crate::node::Node::move_partition`]: `number u16 · (server: u32 length, UTF-8)*`. Completes with an empty
    /// payload.
    Move = 8,
    /// Write the backup of a store in partitions, see [`crate::node::Node::backup`]: empty body. Completes with `index u64 · path in UTF-8`.
    Backup = 9,
    /// Query every other member, with or without a quorum: empty body. Completes with an EDN vector of maps with
    /// `:name` and `:reachable`; from 0.4.0 on, reachable members also give `:url` and `:status` (EDN in a string).
    MemberReports = 10,
    /// Compact this server, see [`crate::node::Node::compact`]: empty body. Completes with `before u64 · after u64`.
    Compact = 20,
    /// See [`crate::node::Node::recover_partition`]: `number u16 · source u8 · server or path (u32 length, UTF-8) ·
    /// optional revision u64`. Source 0 only lists the survivors; 1 is the best one, 2 the named one, 3 a backup, 4 no
    /// data. Completes with the encoded [`crate::partitions::Survivors`].
    RecoverPartition = 22,
    /// `mode u8 · force u8 · replicas u8 · key bytes · (everywhere: prefix bytes)*`. Mode 0 is
    /// [`crate::node::Node::split`], 1 [`crate::node::Node::check_split`], 2 [`crate::node::Node::cancel_split`].
    Split = 21,
}

/// How fresh a read must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Consistency {
    /// ReadIndex (Raft dissertation §6.4): sees every write acknowledged before the read began. The default.
    Linearizable = 0,
    /// The leader's lease: no round trip; correct while clocks drift less than the lease's margin.
    Lease = 1,
    /// The applied state of this node, however old.
    Local = 2,
}

/// The two streams of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Queue {
    /// Outcomes and other events.
    Events = 1,
    /// Committed commands for a state machine in the host.
    Apply = 2,
}

/// Synchronous requests, answered immediately from memory unless they say otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Op {
    /// Status as an EDN map. Empty body.
    Status = 1,
    /// The fate of a command: `node u64 · incarnation u64 · sequence u64` → one byte: 0 unknown id or too old, 1
    /// pending, 2 took effect (then its index, `u64`), 3 will never take effect.
    Outcome = 2,
    /// The host wrote the snapshot: `ticket u64 · ok u8 · message in UTF-8`. Empty answer.
    SnapshotDone = 3,
    /// The host installed the snapshot: the same body. Empty answer.
    InstallDone = 4,
    /// Start a watch: `from_revision u64 (0: from now) · flags u8 · key or prefix (u32 length, bytes)` → `watch u64`.
    /// Flags: 1 for one key instead of a prefix, plus 2 for a progress event after each batch of transactions that changed
    /// something for the watch. If the host polls too slowly, such a watch also gets `5 u8 · 0 u64` in place of the first
    /// event that is dropped; the compacted event follows when the gap ends.
    Watch = 5,
    /// End a watch: `watch u64`. Empty answer.
    Unwatch = 6,
    /// Metrics in Prometheus' text format. Empty body.
    Metrics = 7,
    /// The identity of this node: `node u64 · incarnation u64 · name in UTF-8`. Empty body.
    Identity = 8,
    /// The host answers an ASK: `ticket u64 · ok u8 · the answer, or the message of a refusal in UTF-8`. Empty
    /// answer. `Invalid` for a ticket that is not open (any more): harmless. `TooLarge` beyond
    /// [`crate::base::limits::ASK_ANSWER_BYTES_MAX`]; the asking host then gets that failure too.
    Answered = 9,
    /// A datagram from another server's DATAGRAM record arrived: its bytes. Empty answer; `Invalid` when it is
    /// malformed (it is dropped and counted) or this node does not use the host's transport.
    Deliver = 10,
    /// The calling thread is about to run many callbacks: `1 u8` before the first, `0 u8` after the last. Commands
    /// submitted in between are sent together, after about ten milliseconds at the latest; sent one by one, each
    /// would make the others wait for its sync. Empty answer.
    Gather = 11,
    /// The host computed the digest requested by a DIGEST record: `index u64 · digest u64 · processor time in µs
    /// u64`. Empty answer. `Invalid` when it is no longer wanted: harmless.
    Digested = 12,
    /// How long this node's session in the key-value store certainly lasts, 0 when it may be over, and the revision at which it
    /// began: `ms u64 · began u64`. Empty body.
    SessionLeft = 13,
    /// A page of the commands that took effect, see [`crate::node::apply::history`]. Blocks while it reads the log.
    History = 14,
    /// Writes the newest state that a snapshot has up to an index to a file: `index u64 · path in UTF-8` → the state's index, or
    /// nothing when there is none. Blocks while it writes.
    StateBefore = 15,
    /// The path of the newest snapshot, in UTF-8; empty when there is none. Empty body.
    SnapshotPath = 16,
    /// The last events of this node: an EDN vector of maps with `:time-ms :term :event :text`, oldest first. Empty body.
    Explain = 21,
    /// For a machine in the host: submits all commands of a [`crate::base::bundle`] or none, each as [`Kind::Command`] →
    /// `ticket u64 · room u8`. The tickets count up from that one. With `room` 1, half of every limit is free: the next bundle will be
    /// accepted unless the node closes or others submit that much. An empty bundle only asks for that.
    SubmitAll = 22,
    /// `now u8`: does the handover of closing a member now, which blocks, or with 0 waives it. Empty answer.
    HandOver = 30,
    /// Sets this node's URL for [`Kind::MemberReports`]: up to 2,048 bytes of UTF-8, empty for none. Empty answer.
    Advertise = 24,
    /// Empty body → the current [`crate::Phase`] of a long operation as EDN, or `nil`. Also for a stopped node.
    Progress = 40,
    /// Only for a stopped node's data directory, as all below; see [`crate::stopped::archive`]. Checks all files, or a backup: the path of an empty directory
    /// for copies → `parts u32`, for each `sound u8 · name text · what was found text`.
    Verify = 17,
    /// A page of log entries as text: `from u64 · to u64` → `next u64 · text`; `next` is 0 at the end.
    Describe = 18,
    /// What a recovery from the directory keeps: `flags u8 · optional revision u64` → see
    /// [`crate::stopped::recovery::Prospect`]. Flags: 1 orders it for the node's next start, 2 accepts missing
    /// partitions, 4 accepts the loss of keys that a split moved.
    Recover = 19,
    /// Makes the directory, which must be empty, one from which a new cluster is founded: the path of a backup,
    /// optionally `0 u8 · revision u64` → `index u64`.
    Restore = 20,
    /// Confirms that the directory is an up-to-date copy, see [`crate::datadir::confirm_copy`]. Empty body → `copy u8`.
    ConfirmCopy = 23,
    /// Empty body → an EDN map of limits, and `:routes`, from the first key of each range, in hex, to its partition.
    /// `:routes-version` grows with each of the `:splits`, which are maps of `:parent :child :sealed`.
    Parameters = 25,
    /// The results of entries from clients, whose incarnation is at least 2^62: `(node u64 · incarnation u64 · sequence
    /// u64 · status u8 (0, or a Code) · result or message: u32 length, bytes)*`. Empty answer.
    Results = 26,
    /// Answers a local get on the calling thread, which may wait for the disk. Body and answer as for [`Kind::Read`].
    /// The answer is empty for any other read, and for one that would have to wait or would fail: submit it instead.
    TryRead = 27,
    /// See [`crate::node::Node::catch_up`]. Empty body and answer.
    CatchUp = 28,
}

/// The result of a poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Polled {
    /// This many bytes of whole records were written; 0 on timeout.
    Bytes(usize),
    /// The next record alone needs this many bytes: poll again with a buffer of that size.
    NeedsBytes(usize),
    /// The queue is closed and drained; every later poll returns this at once.
    Closed,
}

/// A running node, or the echo, as seen by a host. All methods may be called from any thread.
pub trait Session: Send + Sync {
    /// Accepts or refuses a request immediately. Returns its ticket. Every accepted ticket gets exactly one answer,
    /// at the latest `timeout` after this call or at close. Fails with `Closed`, `TooLarge`, `Overloaded`, `Invalid`;
    /// after a failure nothing is pending.
    fn submit(&self, kind: Kind, body: Bytes, timeout: Duration) -> Result<u64, Failure>;

    /// Copies the next whole records of `queue` into `out`, and waits up to `wait` for the first. `acknowledged`
    /// (apply queue only) is the index up to which the host has applied, 0 for none. Only one thread may poll a queue
    /// at a time.
    fn poll(&self, queue: Queue, out: &mut [u8], acknowledged: u64, wait: Duration) -> Polled;

    /// Answers `op`. Fails with `Closed` or `Invalid`, and those that read the disk as they say.
    fn control(&self, op: Op, body: Bytes) -> Result<Vec<u8>, Failure>;

    /// Starts a named group beside this node, see [`crate::node::Node::start_group`], as a session of its own. Closing this one closes it.
    fn start_group(&self, _config: NodeConfig) -> Result<Arc<dyn Session>, Failure> {
        Err(Failure::invalid("Only a running node has groups."))
    }

    /// Stops the node: every pending ticket is answered with `Closed`, then both queues end with their CLOSED record.
    /// Returns when the threads have ended and the directory is unlocked, within seconds. May be called again.
    fn close(&self);
}

macro_rules! from_u8 {
    ($type:ty, $what:literal, $($variant:ident),+) => {
        impl TryFrom<u8> for $type {
            type Error = Failure;
            fn try_from(number: u8) -> Result<$type, Failure> {
                $(if number == <$type>::$variant as u8 { return Ok(<$type>::$variant); })+
                Err(Failure::invalid(format!(concat!("There is no ", $what, " {}."), number)))
            }
        }
    };
}

from_u8!(
    Kind,
    "kind of submission",
    Command,
    Read,
    Barrier,
    Membership,
    Snapshot,
    Ask,
    Rebuild,
    Move,
    Backup,
    RecoverPartition,
    Compact,
    Split,
    MemberReports
);
from_u8!(Consistency, "consistency", Linearizable, Lease, Local);
from_u8!(Queue, "queue", Events, Apply);
from_u8!(
    Op,
    "operation",
    Status,
    Outcome,
    SnapshotDone,
    InstallDone,
    Watch,
    Unwatch,
    Metrics,
    Identity,
    Answered,
    Deliver,
    Gather,
    Digested,
    SessionLeft,
    History,
    StateBefore,
    SnapshotPath,
    HandOver,
    Explain,
    SubmitAll,
    Advertise,
    Progress,
    Verify,
    Describe,
    Recover,
    Restore,
    ConfirmCopy,
    TryRead,
    CatchUp,
    Parameters,
    Results
);
