//! openraft's own storage suite over the real log store, the real applying thread and both kinds of machine.

use std::sync::Arc;
use std::time::Duration;

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use parking_lot::Mutex;
use quorate_base::machine::{Outcome, StateMachine};
use quorate_base::runtime::delays::Pace;
use quorate_base::runtime::watch;
use quorate_base::runtime::worker::Worker;
use quorate_raft::consensus::log::{LogOptions, LogStore};
use quorate_session::pending::Pending;
use quorate_store::kv::KvMachine;
use tempfile::TempDir;

use super::*;
use crate::hosted::{self, Bounds, Host};
use crate::node::apply::applier::Applier;
use crate::node::apply::apply_queue::ApplyQueue;
use crate::node::apply::shared::Progress;
use crate::node::monitoring::state::problems::Problems;
use crate::node::{LeaderEvent, Observer};

struct Nobody;

impl Observer for Nobody {
    fn completed(&self, outcomes: Vec<(u64, Outcome)>) {
        panic!("nobody submitted anything: {outcomes:?}");
    }

    fn leader(&self, _event: &LeaderEvent) {}
}

/// Keeps what belongs to one store alive, and ends it.
struct Guard {
    _directory: TempDir,
    shared: Arc<Shared>,
    log: LogStore,
    thread: Option<Worker>,
    host: Option<Arc<Host>>,
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.shared.queue.close();
        if let Some(host) = &self.host {
            host.close();
        }
        if let Some(thread) = self.thread.take() {
            thread.join().unwrap();
        }
        self.log.close();
    }
}

fn build(
    machine: Box<dyn StateMachine>,
    host: Option<Arc<Host>>,
    directory: TempDir,
) -> (Guard, LogStore, MachineAdapter) {
    let snapshots = SnapshotDir::open(&directory.path().join("snapshots")).unwrap();
    // Small files, so that the suite goes from one to the next.
    let options = LogOptions {
        file_bytes: 32 << 10,
        purge_bytes: 128 << 10,
        prefill_bytes: 96 << 10,
        ..LogOptions::new("suite", 0)
    };
    let log = LogStore::open(&directory.path().join("log"), options).unwrap();
    let shared = Arc::new(Shared {
        numbered: Default::default(),
        queue: Arc::new(ApplyQueue::default()),
        pending: Arc::new(Pending::default()),
        observer: Arc::new(Nobody),
        progress: watch::channel(Progress::default()).0,
        problems: Arc::new(Problems::default()),
        log: Mutex::new(Some(log.clone())),
        covering: Default::default(),
        pace: Pace::default(),
        queued: Mutex::default(),
        divergence: Default::default(),
        placed: watch::channel(Default::default()).0,
        links: Default::default(),
        clients: Default::default(),
        renewals: Default::default(),
        kept: Default::default(),
        lineage: Default::default(),
        service: Default::default(),
        marks: Default::default(),
        code: Default::default(),
    });
    let thread = Applier::open(machine, None, shared.clone()).unwrap().spawn("suite").unwrap();
    let adapter = MachineAdapter::new(shared.clone(), snapshots);
    (Guard { _directory: directory, shared, log: log.clone(), thread: Some(thread), host }, log, adapter)
}

/// One builder for both: the suite is much code, and compiled anew for each.
enum Machine {
    KeyValue,
    Hosted,
}

impl StoreBuilder<TypeConfig, LogStore, MachineAdapter, Guard> for Machine {
    async fn build(&self) -> Result<(Guard, LogStore, MachineAdapter), StorageError<TypeConfig>> {
        let directory = tempfile::tempdir().unwrap();
        match self {
            Machine::KeyValue => {
                let (machine, _) = KvMachine::open(&directory.path().join("state")).unwrap();
                Ok(build(Box::new(machine), None, directory))
            }
            Machine::Hosted => {
                let (machine, host) =
                    hosted::pair(directory.path().join("exchange"), Duration::from_secs(60), Bounds::default())
                        .unwrap();
                serve_files(host.clone());
                Ok(build(Box::new(machine), Some(host), directory))
            }
        }
    }
}

/// A host that writes an empty state when asked for one, and takes any.
fn serve_files(host: Arc<Host>) {
    std::thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        loop {
            let quorate_session::session::Polled::Bytes(bytes) =
                host.poll(&mut buffer, std::time::Duration::from_secs(5))
            else {
                return;
            };
            let mut rest = &buffer[..bytes];
            while rest.len() >= 4 {
                let length = u32::from_le_bytes(rest[..4].try_into().unwrap()) as usize;
                let (record, after) = rest[4..].split_at(length);
                rest = after;
                if record[0] == 2 || record[0] == 3 {
                    let ticket = u64::from_le_bytes(record[1..9].try_into().unwrap());
                    if record[0] == 2 {
                        std::fs::write(std::str::from_utf8(&record[17..]).unwrap(), b"").unwrap();
                    }
                    host.finished(ticket, Ok(())).unwrap();
                }
            }
        }
    });
}

#[test]
fn the_log_store_and_the_key_value_machine_pass_openrafts_suite() {
    passes(Machine::KeyValue);
}

#[test]
fn the_log_store_and_a_hosted_machine_pass_openrafts_suite() {
    passes(Machine::Hosted);
}

fn passes(machine: Machine) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(Suite::test_all(machine)).unwrap();
}
