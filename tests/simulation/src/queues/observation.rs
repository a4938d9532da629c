//! What the models know about one applied command.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_engine::kv::layout::{Queue, State};
use quorate_engine::kv::op::Event;

use crate::invariants::Stored;
use crate::invariants::clock::Tick;

/// The size of the header of a job or log entry.
pub const HEADER_BYTES: usize = 29;

/// Why a model does not accept a write.
pub enum Rejection {
    /// The queue or log is at its limit.
    Full,
    /// The engine broke a rule.
    Broken(String),
}

/// Fails with the description `what` unless the rule `holds`.
pub fn ensure(holds: bool, what: impl FnOnce() -> String) -> Result<(), Rejection> {
    if holds { Ok(()) } else { Err(Rejection::Broken(what())) }
}

pub struct Observation<'a> {
    pub stored: &'a Stored<'a>,
    /// The keys of all queues and logs after the command, as a watch has shown them.
    pub keys: &'a BTreeMap<Vec<u8>, Bytes>,
    /// Whether the command has the defaults of cluster version 5.
    pub has_safe_defaults: bool,
    /// The leader's wall clock.
    pub wall_ms: u64,
    /// The replicated clock.
    pub clock_ms: u64,
    /// The time of that clock from which the command's delays count.
    pub start_ms: u64,
    /// What the command expires, if it is a tick.
    pub tick: Option<Tick>,
    /// The cases that the command exercised.
    pub cases: Vec<&'static str>,
}

impl<'a> Observation<'a> {
    /// The state, place and value of each job of `queue` that the command wrote, in order, except held ones.
    pub fn jobs_written(&self, queue: Queue) -> impl Iterator<Item = (State, &'a [u8], &'a Bytes)> + use<'a> {
        let prefixes = [State::Ready, State::Later, State::Blocked].map(|state| (state, queue.jobs(state)));
        self.stored.changes.iter().filter_map(move |change| {
            let Event::Put { key, value, .. } = change else { return None };
            prefixes.iter().find_map(|(state, prefix)| Some((*state, key.strip_prefix(&prefix[..])?, value)))
        })
    }

    /// The entries under `prefix`, by the rest of their keys, except those of a longer name.
    pub fn below(&self, prefix: Vec<u8>) -> impl Iterator<Item = (&[u8], &Bytes)> {
        let start = prefix.len();
        let end = [&prefix[..], &[0xff]].concat();
        self.keys.range(prefix..end).map(move |(key, value)| (&key[start..], value))
    }
}

/// The number after `keyword` in an EDN map that a client wrote.
pub fn field(map: &[u8], keyword: &str) -> Option<u64> {
    let (_, rest) = std::str::from_utf8(map).ok()?.split_once(keyword)?;
    rest.split([',', '}']).next()?.trim().parse().ok()
}
