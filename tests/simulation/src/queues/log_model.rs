//! A reference model of a log: its limits hold exactly, and it loses all entries that need not be kept, and no others.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_engine::kv::layout::{Log, Place};
use quorate_engine::kv::op::{LogOp, Write};

use super::observation::{HEADER_BYTES, Observation, Rejection, ensure, field};
use crate::invariants::clock::TICK_MAX_MS;

/// Running totals of count, bytes and weight.
type Sums = [u64; 3];

#[derive(Clone, Debug)]
struct Entry {
    place: Vec<u8>,
    value: Bytes,
    sums: Sums,
    appended_ms: u64,
    /// Since when the current options have allowed trimming it.
    expendable_ms: Option<u64>,
}

#[derive(Clone, Debug, Default)]
pub struct LogModel {
    name: &'static [u8],
    exists: bool,
    options: Option<Bytes>,
    entries: VecDeque<Entry>,
    readers: BTreeMap<Bytes, Sums>,
    appended: Sums,
    trimmed: Sums,
}

impl LogModel {
    pub fn new(name: &'static [u8]) -> LogModel {
        LogModel { name, ..LogModel::default() }
    }

    /// Applies the write at `position` of a command, if it concerns this log.
    pub fn write(&mut self, seen: &mut Observation, position: u64, write: &Write) -> Result<(), Rejection> {
        let log = Log(self.name);
        match write {
            Write::Log { name, op } if name == self.name => match op {
                LogOp::Append { options, weight, value } => {
                    self.create(options.clone());
                    if self.is_full() {
                        return Err(Rejection::Full);
                    }
                    self.append(seen, position, value, *weight);
                }
                LogOp::Refresh { create: true, .. } => self.create("\u{1}{}".into()),
                LogOp::Refresh { .. } => {}
                LogOp::Delete => {
                    seen.cases.push("log deleted");
                    *self = LogModel::new(self.name);
                }
            },
            Write::Append(append) if append.prefix == log.prefix() => {
                seen.cases.push("appended without options");
                self.exists = true;
                self.append(seen, position, &append.value, append.weight);
            }
            Write::Put { key, value } if *key == log.options() => {
                self.options = Some(value.clone());
                self.entries.iter_mut().for_each(|entry| entry.expendable_ms = None);
            }
            Write::Put { key, value } if key.starts_with(&self.readers_prefix()) => {
                self.readers
                    .insert(key.clone(), [":count", ":bytes", ":weight"].map(|sum| field(value, sum).unwrap_or(0)));
            }
            Write::Delete { key } => {
                self.readers.remove(key);
            }
            _ => {}
        }
        Ok(())
    }

    /// Readers are named by integers, whose encoding starts with 0x10.
    fn readers_prefix(&self) -> Vec<u8> {
        let mut key = Log(self.name).reader(&[0x10]);
        key.pop();
        key
    }

    fn create(&mut self, options: Bytes) {
        if !std::mem::replace(&mut self.exists, true) {
            self.options.get_or_insert(options);
        }
    }

    fn append(&mut self, seen: &Observation, position: u64, value: &Bytes, weight: u64) {
        let place = Place { revision: seen.stored.index, position, id: b"" }.encode();
        let bytes = Log(self.name).prefix().len() + place.len() + HEADER_BYTES + value.len();
        self.appended.iter_mut().zip([1, bytes as u64, weight]).for_each(|(sum, more)| *sum += more);
        let value = value.clone();
        let sums = self.appended;
        self.entries.push_back(Entry { place, value, sums, appended_ms: seen.clock_ms, expendable_ms: None });
    }

    fn option(&self, keyword: &str) -> Option<u64> {
        field(self.options.as_ref()?, keyword)
    }

    fn slowest(&self) -> Sums {
        self.readers.values().min().copied().unwrap_or_default()
    }

    fn is_full(&self) -> bool {
        let consumed = self.slowest().max(self.trimmed);
        let limits = [":limit-count", ":limit-bytes", ":limit-heft"].map(|limit| self.option(limit));
        (0..3).any(|at| limits[at].is_some_and(|limit| self.appended[at] >= consumed[at] + limit))
    }

    /// A function that tells why an entry may be trimmed at `clock_ms`, if it may.
    fn retention(&self, clock_ms: u64) -> impl Fn(&Entry) -> Option<&'static str> + use<> {
        let keep = [":keep-count", ":keep-bytes", ":keep-ms"].map(|keep| self.option(keep));
        let known = self.options.is_some();
        let slowest = self.slowest();
        let appended = self.appended;
        move |entry| match keep {
            [None, None, None] if known && entry.sums <= slowest => Some("trimmed after its readers"),
            [Some(count), _, _] if entry.sums[0] + count <= appended[0] => Some("trimmed by count"),
            [_, Some(bytes), _] if entry.sums[1] + bytes <= appended[1] => Some("trimmed by size"),
            [_, _, Some(ms)] if entry.appended_ms + ms <= clock_ms => Some("trimmed by age"),
            _ => None,
        }
    }

    pub fn has_expendable_entries(&self) -> bool {
        self.entries.front().and_then(self.retention(u64::MAX)).is_some()
    }

    /// Checks what the command has trimmed, and that the store has exactly the rest.
    pub fn compare(&mut self, seen: &mut Observation) -> Result<(), Rejection> {
        let log = Log(self.name);
        let why_expendable = self.retention(seen.clock_ms);
        let missing = self.entries.len().saturating_sub(seen.below(log.prefix()).count());
        for entry in self.entries.drain(..missing) {
            let lost = || Rejection::Broken(format!("{entry:?} had to be kept by {:?}", self.options));
            seen.cases.push(why_expendable(&entry).ok_or_else(lost)?);
            self.trimmed = entry.sums;
        }
        // Ages are known only from checkpoints, which start when the option is set.
        let slack_ms = self.option(":keep-ms").map_or(TICK_MAX_MS, |ms| ms + 3 * TICK_MAX_MS);
        for entry in &mut self.entries {
            entry.expendable_ms = why_expendable(entry).map(|_| entry.expendable_ms.unwrap_or(seen.clock_ms));
            let in_time = entry.expendable_ms.is_none_or(|since| seen.clock_ms <= since + slack_ms);
            ensure(in_time, || format!("{entry:?} is not trimmed at {} ms by {:?}", seen.clock_ms, self.options))?;
        }
        let found = seen.below(log.prefix()).map(|(place, value)| (place, &value[HEADER_BYTES..]));
        let same = found.eq(self.entries.iter().map(|entry| (&entry.place[..], &entry.value[..])))
            && seen.keys.get(&log.options()) == self.options.as_ref()
            && seen.below(self.readers_prefix()).count() == self.readers.len();
        ensure(same, || format!("the entries, options or readers of a log differ from {self:?}"))
    }
}
