//! A partition for the tests of splits and transactions. It has two replicas, one on each engine, which must agree.

use bytes::Bytes;
use quorate_base::command::CommandId;
use quorate_base::error::Code;
use quorate_base::machine::{Committed, StateMachine};
use quorate_base::storage::Storage;
use serde::de::DeserializeOwned;
use tempfile::TempDir;

use super::support::{Rng, apply_noting, committed};
use crate::kv::op::*;
use crate::kv::record::{EXPIRY, SharedBytes};
use crate::kv::{KvMachine, KvReader, StoreOptions};

pub struct Partition {
    replicas: Vec<(KvMachine, KvReader, TempDir)>,
    pub revision: u64,
    pub time_ms: u64,
    /// The node and incarnation of the next commands.
    pub sender: (u64, u64),
}

pub fn span(ranges: &[(&str, Option<&str>)]) -> Span {
    ranges.iter().map(|(from, to)| KeyRange { from: (*from).into(), to: to.map(Vec::from) }).collect()
}

pub fn id(number: u64) -> TxnId {
    TxnId { owner: 1, run: 1, number }
}

pub fn writing(writes: impl IntoIterator<Item = Write>) -> Txn {
    Txn { writes: writes.into_iter().collect(), ..Txn::default() }
}

pub fn declare(prefix: &'static str) -> Txn {
    writing([Write::Declare { prefix: prefix.into() }])
}

impl Partition {
    pub fn new() -> Partition {
        let replicas = [Storage::Sled, Storage::Fjall].map(|storage| {
            let dir = tempfile::tempdir().unwrap();
            let options = StoreOptions { storage: Some(storage), shares: 8 };
            let (machine, reader) = KvMachine::open_with(dir.path(), options).unwrap();
            (machine, reader, dir)
        });
        Partition { replicas: replicas.into(), revision: 0, time_ms: 1, sender: (1, 1) }
    }

    pub fn reader(&self) -> &KvReader {
        &self.replicas[0].1
    }

    /// One replica applies `bodies` in one call, the other one by one.
    pub fn apply_all(&mut self, bodies: Vec<Bytes>) -> Vec<Result<Bytes, Code>> {
        let command = |body| {
            self.revision += 1;
            let id = CommandId { node: self.sender.0, incarnation: self.sender.1, sequence: self.revision };
            Committed { id, time_ms: self.time_ms, ..committed(self.revision, body) }
        };
        let commands: Vec<_> = bodies.into_iter().map(command).collect();
        let outcomes = apply_noting(&mut self.replicas[0].0, &commands, &[]);
        let others: Vec<_> =
            commands.chunks(1).flat_map(|one| apply_noting(&mut self.replicas[1].0, one, &[])).collect();
        assert_eq!((&outcomes, self.replicas[0].0.meta.entries), (&others, self.replicas[1].0.meta.entries));
        assert_eq!(self.reader().intents(), self.replicas[1].1.intents());
        assert_eq!(self.reader().commits(), self.replicas[1].1.commits());
        outcomes.into_iter().map(|outcome| outcome.map_err(|refusal| refusal.code)).collect()
    }

    pub fn apply(&mut self, body: Bytes) -> Result<Bytes, Code> {
        self.apply_all(vec![body]).remove(0)
    }

    /// Lifts the fence afterwards, as a router would after a refusal.
    fn routed(&mut self, body: Bytes) -> Result<Bytes, Code> {
        self.apply_all(vec![body, TwoPhase::Resume.encode().unwrap()]).remove(0)
    }

    pub fn txn(&mut self, txn: &Txn) -> Result<TxnOutcome, Code> {
        self.routed(txn.encode().unwrap().into()).map(|outcome| TxnOutcome::decode(outcome).unwrap())
    }

    pub fn step<T: DeserializeOwned>(&mut self, step: TwoPhase) -> Result<T, Code> {
        self.routed(step.encode().unwrap()).map(|outcome| unpack(&outcome).unwrap())
    }

    pub fn prepare(&mut self, number: u64, part: Txn) -> Result<Vote, Code> {
        self.step(TwoPhase::Prepare(Prepare { id: id(number), decider: 0, epoch: 0, extension_ms: 0, part }))
    }

    pub fn finish(&mut self, number: u64, verdict: Verdict) -> Option<TxnOutcome> {
        self.step(TwoPhase::Finish { id: id(number), verdict, keep: false }).unwrap()
    }

    pub fn split<T: DeserializeOwned>(&mut self, step: SplitOp) -> Result<T, Code> {
        self.apply(step.encode().unwrap()).map(|outcome| unpack(&outcome).unwrap())
    }

    /// Repeats `step` until it is done.
    pub fn complete(&mut self, step: SplitOp) {
        assert!((0..10_000).any(|_| self.split(step.clone()).unwrap()));
    }

    pub fn pass_seconds(&mut self, seconds: usize) {
        self.apply_all(vec![ExpiryOp::Tick { term: 1, elapsed_ms: 1_000 }.encode(); seconds]);
    }

    pub fn read(&self, operation: &[u8]) -> Result<Bytes, Code> {
        let answer = self.reader().read(operation);
        assert!(answer == self.replicas[1].1.read(operation));
        answer.map(Bytes::from).map_err(|failure| failure.code)
    }

    pub fn query<T: DeserializeOwned>(&self, query: SplitQuery) -> Result<T, Code> {
        self.read(&query.encode().unwrap()).map(|answer| unpack(&answer).unwrap())
    }

    /// The records of `from..to`, with their keyspace bytes, whether or not they have moved.
    pub fn records(&self, from: &[u8], to: &[u8]) -> Vec<(SharedBytes, SharedBytes)> {
        self.reader().shared.visible.read().view().unwrap().range(from, to).map(Result::unwrap).collect()
    }

    pub fn count_records(&self, kind: u8) -> usize {
        self.records(&[EXPIRY, kind], &[EXPIRY, kind + 1]).len()
    }

    /// The stored keys, separated by spaces.
    pub fn keys(&self) -> String {
        let records = self.records(b"d", b"e");
        records.iter().map(|(key, _)| String::from_utf8_lossy(&key[1..])).collect::<Vec<_>>().join(" ")
    }

    /// Rebuilds the memory of one replica: from a snapshot, by a restart, or by a revival.
    pub fn disturb(&mut self, rng: &mut Rng) {
        let (mut machine, mut reader, dir) = self.replicas.remove(0);
        if rng.one_in(2) {
            let mut payload = Vec::new();
            self.replicas[0].0.freeze().unwrap().write_to(&mut payload).unwrap();
            machine.install(reader.revision(), &mut &payload[..], &[]).unwrap();
        } else {
            let mut reviver = machine.reviver().unwrap();
            let before = (reader.intents(), reader.seals());
            drop(machine);
            drop(reviver.revive().unwrap());
            assert_eq!((reader.intents(), reader.seals()), before);
            (machine, reader) = KvMachine::open_verified(dir.path()).unwrap();
        }
        self.replicas.push((machine, reader, dir));
    }
}
