//! The engine's error type: a code that every layer above maps one to one, and a message for people.

pub mod details;

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::numbered::numbered;

numbered! {
    "error code",
    /// The kind of error, as a stable number. The bridge passes it to Java unchanged; Clojure turns it into a keyword.
    #[derive(Hash)]
    pub enum Code {
        /// The node was closed, or is closing.
        Closed = 1,
        /// An argument or a configuration value is wrong.
        Invalid = 2,
        /// A bounded queue is full; nothing was accepted.
        Overloaded = 3,
        /// The entry is larger than [`crate::limits::ENTRY_BYTES_MAX`].
        TooLarge = 4,
        /// The outcome did not arrive in time. The command may still commit.
        Timeout = 5,
        /// This node is not the leader, and was asked not to forward.
        NotLeader = 6,
        /// No quorum or no leader within the timeout: nothing was done.
        Unavailable = 7,
        /// The state machine failed on this command.
        StateMachine = 8,
        /// Reading or writing the disk failed.
        Io = 9,
        /// Data on disk is damaged: the message names file, offset and the way out.
        Corrupt = 10,
        /// The peer belongs to another cluster, speaks a newer protocol, or is not the expected node.
        Refused = 11,
        /// The data directory is in use by another process.
        Locked = 12,
        /// The address is already in use.
        AddressInUse = 13,
        /// A membership change is impossible: the message says why.
        Membership = 14,
        /// The requested data is no longer kept (a revision before the oldest, a purged index).
        Compacted = 15,
        /// A bug in Quorate: a caught panic or a violated invariant.
        Internal = 16,
        /// A number was to be added to a value that is none, or the sum is too large; nothing was changed.
        NoNumber = 17,
        /// The keys are in several partitions, and must be in one; nothing was done.
        CrossPartition = 18,
        /// A client's token is unknown or lacks a right; nothing was done.
        Denied = 19,
        /// A split has moved the keys to another partition; nothing was done. The engine retries there by itself.
        Moved = 20,
        /// A transaction across partitions has locked the keys; nothing was done. The engine retries by itself.
        Busy = 21,
        /// The write would add data, and no majority has the disk space or the quota for it; nothing was done.
        NoSpace = 22,
        /// The command was applied, but there was no memory to keep its result.
        NoResult = 23,
    }
}

impl Code {
    /// The code with this number, if there is one.
    pub fn of(number: u8) -> Option<Code> {
        Code::try_from(number).ok()
    }
}

/// An error: its [`Code`], and a message that says what is wrong and, where possible, what to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The kind of error.
    pub code: Code,
    /// The message for people.
    pub message: String,
}

impl Failure {
    /// A failure of `code` with `message`.
    pub fn new(code: Code, message: impl Into<String>) -> Failure {
        Failure { code, message: message.into() }
    }

    /// [`Code::Closed`]: the node is shut down.
    pub fn closed() -> Failure {
        Failure::new(Code::Closed, "The node is closed.")
    }

    /// [`Code::Invalid`] with `message`.
    pub fn invalid(message: impl Into<String>) -> Failure {
        Failure::new(Code::Invalid, message)
    }

    /// [`Code::NotLeader`]: the answer of a node that is not the leader.
    pub fn not_leader() -> Failure {
        Failure::new(Code::NotLeader, "This node is not the leader.")
    }

    /// [`Code::Io`]: the failed action (`doing`) and the operating system's reason.
    pub fn io(doing: impl fmt::Display, error: &std::io::Error) -> Failure {
        Failure::new(Code::Io, format!("{doing}: {error}"))
    }

    /// [`Code::Internal`]: a bug, never the user's fault.
    pub fn internal(message: impl Into<String>) -> Failure {
        Failure::new(Code::Internal, message)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl Serialize for Failure {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.code as u8, &self.message).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Failure {
    /// An unknown code comes from a newer peer, and becomes `Internal`.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Failure, D::Error> {
        let (code, message) = Deserialize::deserialize(deserializer)?;
        Ok(Failure { code: Code::of(code).unwrap_or(Code::Internal), message })
    }
}

impl std::error::Error for Failure {}

impl From<Failure> for std::io::Error {
    fn from(failure: Failure) -> std::io::Error {
        std::io::Error::other(failure)
    }
}
