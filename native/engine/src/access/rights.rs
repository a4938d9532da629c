//! What a token allows, and the errors for what it does not.

use serde::{Deserialize, Serialize};

use super::key_set::{KeySet, RAW, Range};
use super::record::Record;
use crate::base::error::{Code, Failure};
use crate::partitions::{GROUP_PREFIX, hex};

/// Raw keys that start with `_` belong to the servers. They include the tokens.
pub(super) const RESERVED: &[u8] = b"\x02_";
/// The prefix of all keys of queues and logs.
pub(super) const QUEUES: &[u8] = b"\x01\x30\x21\x02quorate.queues\0";
const LOCKS: &[u8] = b"\x01\x30\x21\x02quorate.locks\0";

/// What a client may do. Every check fails with `Denied`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rights {
    name: String,
    admin: bool,
    groups: Vec<String>,
    pub(super) read: KeySet,
    pub(super) write: KeySet,
    /// What a scan or watch may span. Keys outside `read` are left out of its results.
    pub(super) listable: KeySet,
}

#[derive(Clone, Copy)]
pub(super) enum Right {
    Read,
    Write,
}

impl Rights {
    /// The name of the token.
    pub fn token_name(&self) -> &str {
        &self.name
    }

    pub(super) fn all(name: String) -> Rights {
        Rights::of(name, &Record { admin: true, ..Record::default() })
    }

    pub(super) fn of(name: String, record: &Record) -> Rights {
        let all = vec![Vec::new()];
        let (read, write) = if record.admin { (&all, &all) } else { (&record.read, &record.write) };
        let keys = |prefixes: &[Vec<u8>]| {
            prefixes.iter().map(|prefix| Range::under(prefix)).collect::<KeySet>().without(&Range::prefix(RESERVED))
        };
        let listable = read.iter().map(Vec::as_slice).chain([RESERVED, QUEUES, LOCKS]).map(Range::prefix).collect();
        let groups = record.groups.clone();
        Rights { name, admin: record.admin, groups, read: keys(read), write: keys(write), listable }
    }

    /// The rights in `group`, or in the root group for `None`, whose machine is `hosted` or a store. Key grants apply
    /// only to the root store; elsewhere a token allows everything or nothing.
    pub fn for_target(&self, group: Option<&str>, hosted: bool) -> Result<Rights, Failure> {
        match group {
            None if self.admin || !hosted => Ok(self.clone()),
            None => Err(self.denied("use the root group's state machine. Use an admin token")),
            Some(group) if group.starts_with(GROUP_PREFIX) => {
                Err(self.denied("use a partition as a group. Connect without :group"))
            }
            Some(group) if self.admin || self.groups.iter().any(|granted| granted == group) => {
                Ok(Rights::all(self.name.clone()))
            }
            Some(group) => Err(self.denied(&format!("use the group {group:?}. Grant it with --group or :groups"))),
        }
    }

    /// Whether the client may see `key`. A watch must drop the events of all other keys.
    pub fn may_read(&self, key: &[u8]) -> bool {
        self.read.contains(key)
    }

    fn keys(&self, right: Right) -> &KeySet {
        match right {
            Right::Read => &self.read,
            Right::Write => &self.write,
        }
    }

    pub(super) fn check_key(&self, right: Right, key: &[u8]) -> Result<(), Failure> {
        match self.keys(right).contains(key) {
            true => Ok(()),
            false if key.starts_with(RESERVED) => Err(reserved("the key", key)),
            false => Err(self.missing(right, "the key", key)),
        }
    }

    pub(super) fn check_range(&self, right: Right, keys: &Range) -> Result<(), Failure> {
        if self.keys(right).covers(keys) {
            return Ok(());
        }
        let (hidden, what) = (Range::prefix(RESERVED), "the key range that starts at");
        if keys.from.starts_with(RESERVED) || (keys.overlaps(&hidden) && self.keys(right).contains(&keys.from)) {
            return Err(reserved(what, &keys.from));
        }
        Err(self.missing(right, what, &keys.from))
    }

    fn missing(&self, right: Right, what: &str, key: &[u8]) -> Failure {
        let verb = match right {
            Right::Read => "read",
            Right::Write => "write",
        };
        let grant = match key {
            _ if key.starts_with(LOCKS) => "--lock".into(),
            _ if key.starts_with(QUEUES) => "--queue or --log".into(),
            [RAW, ..] => format!("--{verb}"),
            _ => format!("--{verb}-edn or --data"),
        };
        self.denied(&format!("{verb} {what} #x{}. Use a token that grants it ({grant})", hex(key)))
    }

    pub(super) fn denied(&self, action: &str) -> Failure {
        Failure::new(Code::Denied, format!("The token {} is not allowed to {action}.", self.name))
    }
}

fn reserved(what: &str, key: &[u8]) -> Failure {
    let message = format!(
        "Raw keys that start with _ are reserved, so no client may use {what} #x{}. Use other keys, or a range that \
         excludes them.",
        hex(key)
    );
    Failure::new(Code::Denied, message)
}
