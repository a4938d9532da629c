//! What a token allows, and the errors for what it does not.

use std::collections::BTreeSet;

use quorate_base::error::{Code, Failure};
use quorate_store::kv::lock_keys;
use serde::{Deserialize, Serialize};

use super::key_set::{ESCAPE, KeySet, RAW, Range, STRING};
use super::record::Record;
use super::roles::{Channel, Implied, Role};
use crate::partitions::{GROUP_PREFIX, hex};

/// Raw keys that start with `_` belong to the servers. They include the tokens.
pub(super) const RESERVED: &[u8] = b"\x02_";
/// The prefix of all keys of queues and logs.
pub(super) const QUEUES: &[u8] = b"\x01\x30\x21\x02quorate.queues\0";
pub(super) const LOCKS: &[u8] = b"\x01\x30\x21\x02quorate.locks\0";

/// What a client may do. Every check fails with `Denied`. Its serialized form is part of the client protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rights {
    name: String,
    pub(super) admin: bool,
    groups: Vec<String>,
    pub(super) read: KeySet,
    pub(super) write: KeySet,
    /// What a scan or watch may span. Keys outside `read` are left out of its results.
    pub(super) listable: KeySet,
    #[serde(skip)]
    pub(super) local: Local,
}

/// The rights that only a server needs to know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Local {
    pub metrics: bool,
    /// See [`Implied::signals`].
    pub signals: Vec<Vec<u8>>,
    roles: BTreeSet<(Role, Vec<u8>)>,
    /// The keys of `:lock-prefixes`, which may be written only as locks do.
    pub locks: KeySet,
    /// The prefixes of `:read` and `:write`, including reserved ones.
    read_paths: KeySet,
    write_paths: KeySet,
    /// What is allowed with the state machine of a named group, or with that of the root group.
    machines: BTreeSet<(MachineUse, Option<String>)>,
}

/// What a client does with an application's state machine. Neither grant implies the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MachineUse {
    /// Runs a query.
    Query,
    /// Submits an entry, and gets its result.
    Submit,
}

impl MachineUse {
    const ALL: [MachineUse; 2] = [MachineUse::Query, MachineUse::Submit];

    /// As in the names of fields and options.
    fn word(self) -> &'static str {
        match self {
            MachineUse::Query => "query",
            MachineUse::Submit => "submit",
        }
    }

    /// The groups for which `record` grants it.
    fn granted(self, record: &Record) -> impl Iterator<Item = (MachineUse, Option<String>)> {
        let root = if self == MachineUse::Query { record.query } else { record.submit };
        let named = record.texts(&format!(":{}-groups", self.word())).to_vec();
        named.into_iter().map(Some).chain(root.then_some(None)).map(move |group| (self, group))
    }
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
        let mut implied = Implied::default();
        for role in Role::ALL {
            let prefixes = record.decoded(&format!(":{}-hex", role.word()));
            prefixes.iter().filter_map(|prefix| Channel::of(prefix)).for_each(|channel| implied.add(role, channel));
        }
        let prefixes = |right: &str| -> Vec<Vec<u8>> {
            let raw = [right, &format!("{right}-keys")].map(|key| raw_prefixes(record, key)).concat();
            let all = record.admin.then(Vec::new);
            record.decoded(&format!("{right}-hex")).into_iter().chain(raw).chain(all).collect()
        };
        let ranges = |prefixes: &[Vec<u8>]| prefixes.iter().map(|prefix| Range::under(prefix)).collect::<KeySet>();
        let locks: Vec<Vec<u8>> = record.texts(":lock-prefixes").iter().map(|text| lock_prefix(text)).collect();
        let read = [prefixes(":read"), locks.clone()].concat();
        let reserved = Range::prefix(RESERVED);
        Rights {
            name,
            admin: record.admin,
            groups: record.texts(":groups").to_vec(),
            read: ranges(&read).with(implied.read).without(&reserved),
            write: ranges(&prefixes(":write")).with(implied.write).without(&reserved),
            listable: read.iter().map(Vec::as_slice).chain([RESERVED, QUEUES, LOCKS]).map(Range::prefix).collect(),
            local: Local {
                metrics: record.metrics,
                signals: implied.signals,
                roles: implied.roles.into_iter().collect(),
                locks: ranges(&locks),
                read_paths: ranges(&raw_prefixes(record, ":read")),
                write_paths: ranges(&raw_prefixes(record, ":write")),
                machines: MachineUse::ALL.into_iter().flat_map(|usage| usage.granted(record)).collect(),
            },
        }
    }

    /// The copy with which a client refuses watches by itself. It must allow a producer's.
    pub fn for_client(&self) -> Rights {
        let read = self.read.clone().with(self.local.signals.iter().map(|prefix| Range::prefix(prefix)));
        Rights { read, local: Local::default(), ..self.clone() }
    }

    /// The rights in `group`, or in the root group for `None`, whose machine is `hosted` or a store. Key grants apply
    /// only to the root store; another store allows everything or nothing.
    pub fn for_target(&self, group: Option<&str>, hosted: bool) -> Result<Rights, Failure> {
        let has_grant = hosted && MachineUse::ALL.into_iter().any(|usage| self.may_use_machine(usage, group));
        match group {
            None if has_grant || !hosted => Ok(self.clone()),
            None => Err(self.denied("use the root group's state machine. Grant it with :query? or :submit?")),
            Some(group) if group.starts_with(GROUP_PREFIX) => {
                Err(self.denied("use a partition as a group. Connect without :group"))
            }
            Some(group) if self.admin || self.groups.iter().any(|granted| granted == group) => {
                Ok(Rights::all(self.name.clone()))
            }
            Some(_) if has_grant => Ok(self.clone()),
            Some(group) => {
                let narrower = if hosted { ", or only --query-group or --submit-group" } else { "" };
                Err(self.denied(&format!("use the group {group:?}. Grant it with --group or :groups{narrower}")))
            }
        }
    }

    fn may_use_machine(&self, usage: MachineUse, group: Option<&str>) -> bool {
        self.admin || self.local.machines.iter().any(|(granted, name)| *granted == usage && name.as_deref() == group)
    }

    /// Checks a `usage` of the state machine of `group`, with the rights from [`Rights::for_target`].
    pub fn check_machine(&self, usage: MachineUse, group: Option<&str>) -> Result<(), Failure> {
        if self.may_use_machine(usage, group) {
            return Ok(());
        }
        let word = usage.word();
        let action = if usage == MachineUse::Query { "query" } else { "submit entries to" };
        Err(self.denied(&match group {
            None => format!("{action} the state machine. Grant it with :{word}?"),
            Some(group) => format!("{action} the group {group:?}. Grant it with --{word}-group or :{word}-groups"),
        }))
    }

    pub(super) fn may_read(&self, key: &[u8]) -> bool {
        self.read.contains(key)
    }

    pub(super) fn keys(&self, right: Right) -> &KeySet {
        match right {
            Right::Read => &self.read,
            Right::Write => &self.write,
        }
    }

    pub(super) fn paths(&self, right: Right) -> &KeySet {
        match right {
            Right::Read => &self.local.read_paths,
            Right::Write => &self.local.write_paths,
        }
    }

    /// Whether the token has `role` for the queue or log with this `prefix`.
    pub(super) fn has_role(&self, role: Role, prefix: &[u8]) -> bool {
        self.local.roles.contains(&(role, prefix.to_vec()))
    }

    /// The right to write the jobs or entries of `channel` stands for every role.
    pub(super) fn check_role(&self, role: Role, channel: Channel) -> Result<(), Failure> {
        let prefix = channel.prefix();
        if self.has_role(role, &prefix) {
            return Ok(());
        }
        self.check_range(Right::Write, &Range::under(&prefix)).map_err(|failure| {
            if self.local.roles.is_empty() {
                return failure;
            }
            let action = role.action();
            let noun = channel.noun();
            let prefix = hex(&prefix);
            self.denied(&format!("{action} the {noun} #x{prefix}. Use a token with --{}-{noun}", role.word()))
        })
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
        let hidden = Range::prefix(RESERVED);
        let what = "the key range that starts at";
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
            _ if key.starts_with(QUEUES) => "a role such as --consume-queue, or all with --queue or --log".into(),
            [RAW, ..] => format!("--{verb}-keys"),
            _ => format!("--{verb}-edn or --data"),
        };
        self.denied(&format!("{verb} {what} #x{}. Use a token that grants it ({grant})", hex(key)))
    }

    pub(super) fn denied(&self, action: &str) -> Failure {
        Failure::new(Code::Denied, format!("The token {} is not allowed to {action}.", self.name))
    }
}

fn raw_prefixes(record: &Record, key: &str) -> Vec<Vec<u8>> {
    record.texts(key).iter().map(|text| [&[RAW], text.as_bytes()].concat()).collect()
}

/// The prefix of the keys of all locks whose names are strings that start with `text`.
fn lock_prefix(text: &str) -> Vec<u8> {
    let escaped = text.bytes().flat_map(|byte| [Some(byte), (byte == 0).then_some(ESCAPE)]).flatten();
    lock_keys::LOCKS.iter().copied().chain([STRING]).chain(escaped).collect()
}

fn reserved(what: &str, key: &[u8]) -> Failure {
    let message = format!(
        "Raw keys that start with _ are reserved, so no client may use {what} #x{}. Use other keys, or a range that \
         excludes them.",
        hex(key)
    );
    Failure::new(Code::Denied, message)
}
