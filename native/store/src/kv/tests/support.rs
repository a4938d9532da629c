//! The model, random commands, and short ways to drive a machine.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

pub use quorate_fixtures::eventually;

use bytes::Bytes;
use quorate_base::command::CommandId;
use quorate_base::error::Code;
use quorate_base::machine::{Applied, Committed, Note, Outcome, StateMachine};
use quorate_base::storage::Storage;

use crate::kv::op::{
    Append, Condition, CountAnswer, Entry, FailedGuard, GetAnswer, Guard, Lifetime, Measure, Read, ScanAnswer,
    ScanEntry, Txn, TxnOutcome, Write, Written,
};
use crate::kv::record::totals::{Sums, Total};
use crate::kv::record::{Record, TOTAL, TOTAL_END};
use crate::kv::{KvMachine, KvReader, StoreOptions};

/// xorshift64*: seeded, so that a failure can be repeated.
pub struct Rng(u64);

impl Rng {
    pub fn new(seed: u64) -> Rng {
        Rng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    pub fn below(&mut self, bound: usize) -> usize {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33) as usize % bound
    }

    pub fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }
}

/// What the store must hold.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Model {
    pub entries: BTreeMap<Bytes, Entry>,
    /// Declared prefixes, each with the revisions of its declaration and of the last change.
    pub declared: BTreeMap<Bytes, (u64, u64)>,
    /// What was appended below declared prefixes.
    appended: BTreeMap<Bytes, Sums>,
}

impl Model {
    /// The outcome, or the code of a refusal, which changes nothing.
    pub fn apply(&mut self, txn: &Txn, revision: u64) -> Result<TxnOutcome, Code> {
        let before = self.clone();
        let outcome = self.run(txn, revision);
        if outcome.is_err() {
            *self = before;
        }
        outcome
    }

    fn run(&mut self, txn: &Txn, revision: u64) -> Result<TxnOutcome, Code> {
        let failed = txn
            .guards
            .iter()
            .position(|guard| !self.holds(guard))
            .map(|index| FailedGuard { index: index as u16, found: self.found(&txn.guards[index]) });
        let writes = if failed.is_none() { &txn.writes } else { &txn.else_writes };
        let numbered = writes.iter().enumerate();
        let results: Result<_, Code> = numbered.map(|(at, write)| self.write(write, at, revision)).collect();
        Ok(TxnOutcome { revision, failed, results: results? })
    }

    fn found(&self, guard: &Guard) -> Option<Entry> {
        let value = match guard.condition {
            Condition::Unchanged(_) => Bytes::new(),
            Condition::AtMost(..) => self.total(&guard.key).text(),
            _ => return self.entries.get(&guard.key).cloned(),
        };
        let (create, modified) = *self.declared.get(&guard.key)?;
        Some(Entry { create, modified, value })
    }

    fn total(&self, prefix: &Bytes) -> Total {
        let under = self.under(prefix);
        let bytes = under.iter().map(|found| (found.key.len() + found.entry.value.len()) as u64).sum();
        let appended = self.appended.get(prefix).copied().unwrap_or_default();
        Total { count: under.len() as u64, bytes, appended, ..Total::default() }
    }

    fn holds(&self, guard: &Guard) -> bool {
        let found = self.found(guard);
        match &guard.condition {
            Condition::Exists => found.is_some(),
            Condition::Absent => found.is_none(),
            Condition::Value(value) => found.is_some_and(|entry| entry.value == value),
            Condition::ModRevision(revision) => found.is_some_and(|entry| entry.modified == *revision),
            Condition::CreateRevision(revision) => found.is_some_and(|entry| entry.create == *revision),
            Condition::Unchanged(revision) => found.is_some_and(|entry| entry.modified <= *revision),
            Condition::AtMost(measure, most) => found.is_some() && self.total(&guard.key).of_measure(*measure) <= *most,
        }
    }

    fn write(&mut self, write: &Write, position: usize, revision: u64) -> Result<Written, Code> {
        Ok(match write {
            Write::Delete { key } => {
                let existed = self.entries.remove(key).is_some();
                if existed {
                    self.changed(key, revision);
                }
                Written::Existed(existed)
            }
            // Nothing passes time here, so it stays.
            Write::Put { key, value }
            | Write::PutFor { key, value, .. }
            | Write::PutAside { key, value, .. }
            | Write::PutKeeping { key, value, .. } => Written::Existed(self.put(key, value.clone(), revision)),
            Write::Add { key, number } | Write::AddFor { key, number, .. } => {
                let former = self.entries.get(key).map_or(Some(0), |entry| integer(&entry.value));
                let sum = former.and_then(|former| former.checked_add(*number)).ok_or(Code::NoNumber)?;
                self.put(key, format!("\u{1}{sum}").into(), revision);
                Written::Number(sum)
            }
            Write::DeleteRange { from, to, limit } => {
                let range = self.entries.keys().filter(|key| from <= *key && *key < to);
                let keys: Vec<Bytes> = range.cloned().collect();
                let count = if *limit == 0 { keys.len() } else { keys.len().min(*limit as usize) };
                for key in &keys[..count] {
                    self.entries.remove(key);
                    self.changed(key, revision);
                }
                Written::Removed { count: count as u32, more: count < keys.len() }
            }
            Write::Append(append) => {
                let place = [integer_key(revision), integer_key(position as u64), append.end.to_vec()].concat();
                let mut sums = Sums::default();
                if self.declared.contains_key(&append.prefix) {
                    let total = self.appended.entry(append.prefix.clone()).or_default();
                    total.count += 1;
                    total.bytes += (append.prefix.len() + place.len() + 29 + append.value.len()) as u64;
                    total.weight = total.weight.saturating_add(append.weight);
                    sums = *total;
                }
                let numbers = [sums.count, sums.bytes, sums.weight].map(u64::to_le_bytes).concat();
                let prefix = append.aside.as_ref().map_or(&append.prefix, |(aside, _)| aside);
                let key: Bytes = [&prefix[..], &place].concat().into();
                self.put(&key, [&[4, 0, 0, 0, 0], &numbers[..], &append.value].concat().into(), revision);
                Written::Appended(key)
            }
            Write::Take { prefix, aside, max } => {
                let max = if *max == 0 { usize::MAX } else { *max as usize };
                let found: Vec<_> = self.under(prefix).into_iter().take(max).collect();
                let moved = found.into_iter().map(|ScanEntry { key, entry }| {
                    let mut value = entry.value.to_vec();
                    if value.len() >= 29 && value[0] == 4 {
                        value[1] += 1;
                    }
                    self.entries.remove(&key);
                    self.changed(&key, revision);
                    let to: Bytes = [&aside[..], &key[prefix.len()..]].concat().into();
                    self.put(&to, value.clone().into(), revision);
                    (to, value.into())
                });
                Written::Taken(moved.collect())
            }
            Write::Undeclare { prefix } => {
                self.appended.remove(prefix);
                Written::Existed(self.declared.remove(prefix).is_some())
            }
            Write::Queue { .. } | Write::Log { .. } => unreachable!("queues and logs have their own tests"),
            Write::Get { key } => Written::Found(self.entries.get(key).cloned()),
            Write::Declare { prefix } => {
                let existed = self.declared.contains_key(prefix);
                self.declared.entry(prefix.clone()).or_insert((revision, revision));
                Written::Existed(existed)
            }
        })
    }

    fn changed(&mut self, key: &Bytes, revision: u64) {
        let covering = self.declared.iter_mut().filter(|(prefix, _)| key.starts_with(prefix));
        covering.for_each(|(_, (_, modified))| *modified = revision);
    }

    fn put(&mut self, key: &Bytes, value: Bytes, revision: u64) -> bool {
        self.changed(key, revision);
        let create = self.entries.get(key).map_or(revision, |entry| entry.create);
        self.entries.insert(key.clone(), Entry { create, modified: revision, value }).is_some()
    }

    pub fn under(&self, prefix: &[u8]) -> Vec<ScanEntry> {
        let under = self.entries.iter().filter(|(key, _)| key.starts_with(prefix));
        under.map(|(key, entry)| ScanEntry { key: key.clone(), entry: entry.clone() }).collect()
    }
}

fn integer(value: &Bytes) -> Option<i64> {
    std::str::from_utf8(value).ok()?.strip_prefix('\u{1}')?.parse().ok()
}

/// `number` as the keys of `quorate.kv` have it.
fn integer_key(number: u64) -> Vec<u8> {
    let digits: Vec<u8> = number.to_be_bytes().into_iter().skip_while(|digit| *digit == 0).collect();
    [&[0x10, 0x80 + digits.len() as u8], &digits[..]].concat()
}

pub fn random_key(rng: &mut Rng, keys: usize) -> Bytes {
    let number = rng.below(keys);
    let prefix = [&b"a"[..], b"b/", b"b/\xff\xff", b"\xff", b"long-enough-to-be-stored-out-of-line/"][number % 5];
    [prefix, number.to_string().as_bytes()].concat().into()
}

fn random_value(rng: &mut Rng) -> Bytes {
    if rng.one_in(2) {
        return format!("\u{1}{}", random_number(rng)).into();
    }
    let len = if rng.one_in(50) { rng.below(3_000) } else { rng.below(40) };
    vec![rng.below(4) as u8; len].into()
}

fn random_write(rng: &mut Rng, keys: usize) -> Write {
    let key = random_key(rng, keys);
    match rng.below(6) {
        0 | 1 if rng.one_in(20) => Write::Declare { prefix: random_prefix(rng) },
        0 | 1 if rng.one_in(60) => Write::Undeclare { prefix: random_prefix(rng) },
        0 | 1 if rng.one_in(9) => {
            Write::DeleteRange { from: key, to: random_key(rng, keys), limit: rng.below(4) as u32 }
        }
        0 | 1 if rng.one_in(3) => Write::Get { key },
        0 | 1 if rng.one_in(4) => Write::Take {
            prefix: random_prefix(rng),
            aside: format!("taken{}/", rng.below(3)).into(),
            max: rng.below(4) as u32,
        },
        0 | 1 => Write::Delete { key },
        2 if rng.one_in(3) => {
            Write::AddFor { key, number: random_number(rng), keep: rng.one_in(2), life: Some(Lifetime::Until(9)) }
        }
        5 if rng.one_in(4) => Write::PutKeeping { key, value: random_value(rng), life: Some(Lifetime::Ttl(9)) },
        2 => Write::Add { key, number: random_number(rng) },
        3 if rng.one_in(2) => {
            let life = if rng.one_in(2) { Lifetime::Session } else { Lifetime::Ttl(rng.below(3) as u64) };
            Write::PutFor { key, value: random_value(rng), life }
        }
        4 if rng.one_in(3) => Write::PutAside { key, value: random_value(rng), ms: 9, home: random_key(rng, keys) },
        4 if rng.one_in(2) => {
            let aside = rng.one_in(4).then(|| (random_prefix(rng), 9));
            let (prefix, weight) = (random_prefix(rng), rng.below(9) as u64);
            Write::Append(Append { prefix, end: Bytes::new(), value: random_value(rng), weight, aside })
        }
        _ => Write::Put { key, value: random_value(rng) },
    }
}

fn random_prefix(rng: &mut Rng) -> Bytes {
    Bytes::from_static(
        [&b"a"[..], b"b", b"b/", b"b/\xff", b"\xff", b"long-enough-to-be-stored-out-of-line/1"][rng.below(6)],
    )
}

fn random_number(rng: &mut Rng) -> i64 {
    if rng.one_in(20) { i64::MAX } else { rng.below(100) as i64 - 50 }
}

fn random_guard(rng: &mut Rng, model: &Model, keys: usize) -> Guard {
    if rng.one_in(5) {
        let key = random_prefix(rng);
        if rng.one_in(2) {
            let measure = [
                Measure::Count,
                Measure::Bytes,
                Measure::AppendedCount,
                Measure::AppendedBytes,
                Measure::AppendedWeight,
            ][rng.below(5)];
            let most = model.total(&key).of_measure(measure) + rng.below(5) as u64;
            return Guard { key, condition: Condition::AtMost(measure, most.saturating_sub(2)) };
        }
        let changed = model.declared.get(&key).map_or(1, |(_, modified)| *modified);
        return Guard { key, condition: Condition::Unchanged(changed - rng.below(2) as u64) };
    }
    let key = random_key(rng, keys);
    let found = model.entries.get(&key).filter(|_| !rng.one_in(4)).cloned();
    let found = found.unwrap_or(Entry { create: 1, modified: 1, value: random_value(rng) });
    let condition = match rng.below(5) {
        0 => Condition::Exists,
        1 => Condition::Absent,
        2 => Condition::Value(found.value),
        3 => Condition::ModRevision(found.modified),
        _ => Condition::CreateRevision(found.create),
    };
    Guard { key, condition }
}

pub fn random_txn(rng: &mut Rng, model: &Model, keys: usize) -> Txn {
    let guards = (0..rng.below(3)).map(|_| random_guard(rng, model, keys)).collect();
    let writes = (0..1 + rng.below(3)).map(|_| random_write(rng, keys)).collect();
    let else_writes = (0..rng.below(3)).map(|_| random_write(rng, keys)).collect();
    Txn { guards, writes, else_writes }
}

pub fn committed(index: u64, body: impl Into<Bytes>) -> Committed {
    let id = CommandId { node: 1, incarnation: 1, sequence: index };
    Committed {
        id,
        local: true,
        index,
        term: 1,
        time_ms: 0,
        stamp_ms: None,
        cluster_version: 0,
        seed: 0,
        body: body.into(),
    }
}

thread_local! {
    /// The storage engine of the test on this thread.
    pub static STORAGE: Cell<Storage> = const { Cell::new(Storage::Sled) };
}

/// Runs these tests a second time, with fjall.
macro_rules! also_on_fjall {
    ($($test:ident),* $(,)?) => {
        mod fjall {
            $(#[test]
            fn $test() {
                crate::kv::tests::support::STORAGE.set(quorate_base::storage::Storage::Fjall);
                super::$test();
            })*
        }
    };
}
pub(crate) use also_on_fjall;

pub fn options() -> StoreOptions {
    StoreOptions { storage: Some(STORAGE.get()), shares: 1 }
}

pub fn open(dir: &Path) -> (KvMachine, KvReader) {
    let (machine, reader) = KvMachine::open_with(dir, options()).unwrap();
    assert_eq!(machine.was_reset(), None);
    (machine, reader)
}

pub fn apply_noting(machine: &mut KvMachine, commands: &[Committed], notes: &[Note]) -> Vec<Outcome> {
    match machine.apply(commands, notes).unwrap() {
        Applied::Now(outcomes) => outcomes,
        Applied::Later | Applied::Full => panic!("The key-value machine applies at once."),
    }
}

/// Applies `txns` as one call, from revision `first` on.
pub fn apply(machine: &mut KvMachine, first: u64, txns: &[Txn]) -> Vec<TxnOutcome> {
    try_apply(machine, first, txns).into_iter().map(Result::unwrap).collect()
}

/// [`apply`], with the codes of refusals.
pub fn try_apply(machine: &mut KvMachine, first: u64, txns: &[Txn]) -> Vec<Result<TxnOutcome, Code>> {
    let commands: Vec<Committed> =
        txns.iter().zip(first..).map(|(txn, index)| committed(index, txn.encode().unwrap())).collect();
    apply_noting(machine, &commands, &[]).into_iter().map(outcome).collect()
}

pub fn outcome(outcome: Outcome) -> Result<TxnOutcome, Code> {
    outcome.map(|outcome| TxnOutcome::decode(outcome).unwrap()).map_err(|refusal| refusal.code)
}

pub fn put(machine: &mut KvMachine, revision: u64, key: &'static str, value: &'static str) -> TxnOutcome {
    apply(machine, revision, &[Txn::put(key, value)]).remove(0)
}

pub fn note(key: &str, value: Option<&str>) -> Note {
    (key.into(), value.map(|value| value.into()))
}

pub fn get(reader: &KvReader, key: &[u8]) -> GetAnswer {
    let read = Read::Get { key: Bytes::copy_from_slice(key) };
    GetAnswer::decode(reader.read(&read.encode()).unwrap().into()).unwrap()
}

pub fn count(reader: &KvReader, prefix: &[u8]) -> CountAnswer {
    let read = Read::Count { prefix: Bytes::copy_from_slice(prefix) };
    CountAnswer::decode(reader.read(&read.encode()).unwrap().into()).unwrap()
}

pub fn scan(reader: &KvReader, prefix: &[u8], after: Option<Bytes>, limit: u32) -> ScanAnswer {
    let read = Read::Scan { prefix: Bytes::copy_from_slice(prefix), after, limit, keys_only: false };
    ScanAnswer::decode(reader.read(&read.encode()).unwrap().into()).unwrap()
}

/// Everything under `prefix`, `limit` entries a scan.
pub fn scan_all(reader: &KvReader, prefix: &[u8], limit: u32) -> Vec<ScanEntry> {
    let mut all: Vec<ScanEntry> = Vec::new();
    loop {
        let answer = scan(reader, prefix, all.last().map(|last| last.key.clone()), limit);
        all.extend(answer.entries);
        if !answer.more {
            return all;
        }
    }
}

pub fn assert_holds(reader: &KvReader, model: &Model) {
    assert_eq!(scan_all(reader, b"", 0), model.under(b""));
    assert_eq!(reader.entries(), model.entries.len() as u64);
    let visible = reader.shared.visible.read();
    let view = visible.view().unwrap();
    let totals = view.range(&[TOTAL], &[TOTAL_END]).map(|total| {
        let (key, stored) = total.unwrap();
        let record = Record::parse(&stored).unwrap();
        (Bytes::copy_from_slice(&key[1..]), (record.create, record.modified, Total::of(&record).unwrap()))
    });
    assert!(
        totals.eq(model
            .declared
            .iter()
            .map(|(prefix, (create, modified))| { (prefix.clone(), (*create, *modified, model.total(prefix))) }))
    );
}

/// The length and modification time of each file under `dir`, by its relative path. Directories count as empty files.
pub fn files(dir: &Path) -> BTreeMap<PathBuf, (u64, SystemTime)> {
    let mut found = BTreeMap::new();
    for item in std::fs::read_dir(dir).into_iter().flatten().map(Result::unwrap) {
        let (name, Ok(file)) = (PathBuf::from(item.file_name()), item.metadata()) else { continue };
        found.extend(files(&item.path()).into_iter().map(|(inner, file)| (name.join(inner), file)));
        found.insert(name, (if file.is_dir() { 0 } else { file.len() }, file.modified().unwrap()));
    }
    found
}

/// Copies the files of a store as they are on disk at one moment, which background threads may postpone.
pub fn copy_store(from: &Path, to: &Path) {
    eventually("a consistent copy", || {
        std::fs::create_dir_all(to).unwrap();
        let before = files(from);
        let copied = before.keys().try_for_each(|path| match from.join(path).is_dir() {
            true => std::fs::create_dir_all(to.join(path)),
            false => std::fs::copy(from.join(path), to.join(path)).map(drop),
        });
        let unchanged = files(from) == before;
        if unchanged { copied } else { std::fs::remove_dir_all(to) }.unwrap();
        unchanged
    });
}

/// sled itself, as soon as a store that was just closed has let go of its lock: a thread of sled's holds it a moment longer.
pub fn raw(dir: &Path) -> sled::Db {
    for _ in 0..500 {
        match sled::open(dir) {
            Err(sled::Error::Io(error)) if error.to_string().contains("lock") => {
                std::thread::sleep(std::time::Duration::from_millis(10));
            }
            opened => return opened.unwrap(),
        }
    }
    panic!("the lock of {} stays", dir.display());
}
