//! A requested snapshot includes every command that a caller may already have seen.

use std::io;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use crate::support::{Cluster, Events, LONG, block_on};
use bytes::Bytes;
use quorate_engine::error::Failure;
use quorate_engine::kv::op::Txn;
use quorate_engine::kv::{KvMachine, StoreOptions};
use quorate_engine::machine::{Applied, Committed, Frozen, Note, Notes, StateMachine};
use quorate_engine::node::{Machine, Node, Reply};

fn put() -> Bytes {
    Txn::put("key".to_string(), "value".to_string()).encode().unwrap().into()
}

/// Pauses the applying thread after a [`put`] has taken effect, and before the node's progress shows it.
struct Pausing {
    store: KvMachine,
    applied: mpsc::Sender<u64>,
    resume: mpsc::Receiver<()>,
}

impl StateMachine for Pausing {
    fn load_notes(&mut self) -> Result<Notes, Failure> {
        self.store.load_notes()
    }

    fn apply(&mut self, commands: &[Committed], notes: &[Note]) -> Result<Applied, Failure> {
        let answer = self.store.apply(commands, notes);
        if let Some(command) = commands.iter().find(|command| command.body == put()) {
            self.applied.send(command.index).unwrap();
            self.resume.recv_timeout(LONG).unwrap();
        }
        answer
    }

    fn freeze(&mut self) -> Result<Box<dyn Frozen>, Failure> {
        self.store.freeze()
    }

    fn install(&mut self, index: u64, payload: &mut dyn io::Read, notes: &[(Vec<u8>, Vec<u8>)]) -> Result<(), Failure> {
        self.store.install(index, payload, notes)
    }

    fn checkpoint(&mut self) -> Result<(), Failure> {
        self.store.checkpoint()
    }
}

fn snapshots_include_each_put(machine: impl FnOnce(mpsc::Sender<u64>, mpsc::Receiver<()>) -> Machine) {
    let cluster = Cluster::new(&["a"]);
    let (applied, indexes) = mpsc::channel();
    let (resume, resumed) = mpsc::channel();
    let node = Node::start_with(cluster.config("a"), machine(applied, resumed), Arc::new(Events::default())).unwrap();
    // Later rounds have an earlier snapshot that could be mistaken for a current one.
    for _ in 0..3 {
        node.submit(put(), LONG, Reply::Call(Box::new(drop))).unwrap();
        let index = indexes.recv_timeout(LONG).unwrap();
        let snapshot = node.snapshot(LONG);
        // Leaves time for a wrong answer; the right one does not depend on it.
        std::thread::sleep(Duration::from_millis(300));
        resume.send(()).unwrap();
        let covered = u64::from_le_bytes(block_on(snapshot).unwrap()[..].try_into().unwrap());
        assert!(covered >= index, "the snapshot ends at {covered}, before {index}");
    }
}

#[test]
fn a_snapshot_includes_what_a_host_may_have_acknowledged() {
    let directory = tempfile::tempdir().unwrap();
    // As with a host, the node cannot look into this machine.
    let (store, _) = KvMachine::open_with(&directory.path().join("store"), StoreOptions::default()).unwrap();
    snapshots_include_each_put(|applied, resume| Machine::Own(Box::new(Pausing { store, applied, resume })));
}

#[test]
fn a_snapshot_includes_what_readers_of_the_store_may_have_seen() {
    snapshots_include_each_put(|applied, resume| {
        Machine::KeyValueWithin(Box::new(|store, _| Box::new(Pausing { store, applied, resume })))
    });
}
