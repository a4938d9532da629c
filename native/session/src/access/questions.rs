//! What the HTTP server asks about a token. It runs commands with its node's own rights, so it checks beforehand.
//!
//! ```text
//! question := action u8 · resource u8 · a stored key or prefix, or a name as an encoded key element
//! ```

use quorate_base::error::Failure;
use quorate_base::numbered::numbered;
use quorate_store::kv::layout::{Log, Queue};
use quorate_store::kv::lock_keys::LOCKS;

use super::key_set::{ESCAPE, RAW, STRING};
use super::record::Record;
use super::rights::{Right, Rights};
use super::roles::{Channel, Role};

/// The raw prefixes that stand for queues and logs over HTTP.
pub(super) const QUEUE_PATHS: &str = "_queues/";
pub(super) const LOG_PATHS: &str = "_logs/";

numbered! {
    "action",
    /// What a request does. Keys and locks know only the first two.
    pub enum Action {
        /// Reads, which includes payloads.
        Read = 1,
        /// Writes. For a queue or log, the same as [`Action::Administer`].
        Write = 2,
        /// Enqueues or appends.
        Produce = 3,
        /// Takes and settles jobs, or changes readers.
        Consume = 4,
        /// Makes any other change.
        Administer = 5,
        /// Reads options or readers' positions.
        Inspect = 6,
        /// Sees metrics.
        Monitor = 7,
    }
}

numbered! {
    "resource",
    /// What a request is about.
    pub enum Resource {
        /// A key, or all keys with a prefix.
        Key = 1,
        /// A queue.
        Queue = 2,
        /// A log.
        Log = 3,
        /// A lock.
        Lock = 4,
    }
}

/// Answers `question` for the token with this `record`, without a node. Fails with `Invalid` if either is malformed.
pub fn authorize(record: &[u8], question: &[u8]) -> Result<bool, Failure> {
    let record = Record::parse(record).map_err(|why| Failure::invalid(format!("The token is malformed: {why}.")))?;
    Rights::of(String::new(), &record).answer(question)
}

impl Rights {
    /// Whether the holder may do that over HTTP. Fails with `Invalid` if `question` is malformed.
    pub fn answer(&self, question: &[u8]) -> Result<bool, Failure> {
        let [action, resource, subject @ ..] = question else { return Err(Failure::invalid("The question is empty.")) };
        let action = Action::try_from(*action)?;
        let right = match action {
            Action::Read | Action::Inspect | Action::Monitor => Right::Read,
            Action::Write | Action::Produce | Action::Consume | Action::Administer => Right::Write,
        };
        let allowed = match Resource::try_from(*resource)? {
            // The server refuses reserved keys itself, with a better message.
            Resource::Key => self.keys(right).contains(subject) || self.paths(right).contains(subject),
            Resource::Lock => {
                let lock = [LOCKS, subject].concat();
                self.keys(right).contains(&lock) || self.local.locks.contains(&lock)
            }
            Resource::Queue => self.may_use(action, right, Channel::Queue(Queue(subject))),
            Resource::Log => self.may_use(action, right, Channel::Log(Log(subject))),
        };
        Ok(allowed || self.admin)
    }

    fn may_use(&self, action: Action, right: Right, channel: Channel) -> bool {
        let prefix = channel.prefix();
        let by_role = match action {
            Action::Read => false,
            Action::Monitor => self.local.metrics,
            Action::Produce | Action::Inspect => self.has_role(Role::Produce, &prefix),
            Action::Consume => self.has_role(Role::Consume, &prefix),
            Action::Write | Action::Administer => self.has_role(Role::Administer, &prefix),
        };
        by_role || self.keys(right).contains(&prefix) || self.reaches_by_path(right, channel)
    }

    /// The one grant that applies only over HTTP: a prefix in `:read` or `:write` of the path `_queues/NAME` or
    /// `_logs/NAME`, where the name is a string. It predates the client port.
    fn reaches_by_path(&self, right: Right, channel: Channel) -> bool {
        let (root, name) = match channel {
            Channel::Queue(Queue(name)) => (QUEUE_PATHS, name),
            Channel::Log(Log(name)) => (LOG_PATHS, name),
        };
        let [STRING, text @ .., 0] = name else { return false };
        // UTF-8 has no byte that could be taken for an escape.
        let path = [RAW].iter().chain(root.as_bytes()).chain(text).copied().filter(|byte| *byte != ESCAPE);
        self.paths(right).contains(&path.collect::<Vec<u8>>())
    }
}
