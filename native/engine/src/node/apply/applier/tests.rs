//! The applying thread among snapshots that come at bad moments.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use openraft::storage::RaftLogStorageExt;
use parking_lot::Mutex;
use quorate_base::command::{Batch, Command};
use quorate_base::limits::APPLY_WINDOW_COMMANDS;
use quorate_base::machine::{Frozen, Note, Notes, Outcome, Reviver};
use quorate_base::runtime::delays::Pace;
use quorate_base::runtime::watch;
use quorate_fixtures::eventually;
use quorate_raft::consensus::log::{LogOptions, LogStore};
use quorate_raft::raft_types::{LeaderId, LogId, Member, Membership};
use quorate_raft::snapshot::SnapshotDir;
use quorate_session::observer::LeaderEvent;
use quorate_session::observer::Observer;
use tokio::sync::{mpsc, oneshot};

use super::*;
use crate::node::apply::shared::Progress;

struct Silent;

impl Observer for Silent {
    fn completed(&self, _outcomes: Vec<(u64, Outcome)>) {}
    fn leader(&self, _event: &LeaderEvent) {}
}

/// Takes a turn for each call from the test, and tells what it installed.
struct Gated {
    turns: mpsc::Receiver<()>,
    /// The number of commands in each call of apply that has begun.
    sizes: Arc<Mutex<Vec<usize>>>,
    installed: Arc<Mutex<Option<u64>>>,
}

impl StateMachine for Gated {
    fn load_notes(&mut self) -> Result<Notes, Failure> {
        Ok(Vec::new())
    }

    fn apply(&mut self, commands: &[Committed], _notes: &[Note]) -> Result<Answer, Failure> {
        self.sizes.lock().push(commands.len());
        self.turns.blocking_recv();
        Ok(Answer::Now(commands.iter().map(|_| Ok(Bytes::new())).collect()))
    }

    fn freeze(&mut self) -> Result<Box<dyn Frozen>, Failure> {
        Err(Failure::invalid("not here"))
    }

    fn install(&mut self, index: u64, _: &mut dyn Read, _: &[(Vec<u8>, Vec<u8>)]) -> Result<(), Failure> {
        *self.installed.lock() = Some(index);
        Ok(())
    }

    fn checkpoint(&mut self) -> Result<(), Failure> {
        Ok(())
    }
}

fn shared() -> Arc<Shared> {
    Arc::new(Shared {
        numbered: Default::default(),
        queue: Arc::default(),
        pending: Arc::default(),
        observer: Arc::new(Silent),
        progress: watch::channel(Progress::default()).0,
        problems: Arc::default(),
        log: Mutex::new(None),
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
    })
}

fn log_id(index: u64) -> LogId {
    LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index }
}

fn entries(first: u64, count: u64) -> Vec<Entry> {
    let entry = |index| {
        let id = CommandId { node: 1, incarnation: 1, sequence: index };
        let batch = Batch::encode(0, 0, &[Command { id, low_water: 1, body: Bytes::new() }]);
        Entry { log_id: log_id(index), payload: openraft::EntryPayload::Normal(batch) }
    };
    (first..first + count).map(entry).collect()
}

fn snapshot(directory: &SnapshotDir, last: u64, index: u64) -> OpenSnapshot {
    let mut books = Books::default();
    let members: BTreeMap<u64, Member> = [(1, Member::default())].into();
    books.enter_membership(log_id(1), Membership::new_with_defaults(vec![[1].into()], members.into_keys()));
    books.applied.log_id = Some(log_id(last));
    books.applied.index = index;
    let meta = SnapshotMeta { last_log_id: Some(log_id(last)), last_membership: books.membership.clone() };
    let mut writer = directory.create(&meta, index, &books.to_notes().unwrap()).unwrap();
    writer.write_all(b"state").unwrap();
    writer.finish().unwrap()
}

#[test]
fn nothing_counts_as_applied_before_the_snapshot_is_installed() {
    let root = tempfile::tempdir().unwrap();
    let directory = SnapshotDir::open(root.path()).unwrap();
    let (_turn, turns) = mpsc::channel(1);
    let machine = Gated { turns, sizes: Arc::default(), installed: Arc::default() };
    let shared = shared();
    let applier = Applier::open(Box::new(machine), Some(snapshot(&directory, 9, 7)), shared.clone()).unwrap();
    assert_eq!((shared.progress.borrow().next_log_index, shared.progress.borrow().index), (0, 0));
    assert_eq!(applier.books().applied.log_id, Some(log_id(9)));
    let thread = applier.spawn("test").unwrap();
    eventually("the installation", || shared.progress.borrow().next_log_index == 10);
    assert_eq!(shared.progress.borrow().index, 7);
    shared.queue.close();
    thread.join().unwrap();
}

#[tokio::test]
async fn committed_entries_are_handed_over_at_once_and_only_once() {
    let root = tempfile::tempdir().unwrap();
    let mut log = LogStore::open(root.path(), LogOptions::new("early", 0)).unwrap();
    log.blocking_append(entries(0, 5)).await.unwrap();
    let shared = shared();
    shared.covering.store(true, Ordering::Release);
    shared.hand_over_early(&log, log_id(1));
    assert!(shared.queue.next_entries().is_none(), "a snapshot must come first");
    shared.covering.store(false, Ordering::Release);
    shared.hand_over_early(&log, log_id(1));
    shared.hand_over_early(&log, log_id(3));
    // As openraft does a moment later.
    shared.hand_over(entries(0, 5));
    let handed = std::iter::from_fn(|| shared.queue.next_entries()).flatten();
    assert_eq!(handed.map(|entry| entry.log_id.index).collect::<Vec<_>>(), [0, 1, 2, 3, 4]);
    assert_eq!(shared.last_queued(), Some(log_id(4)));
}

#[test]
fn a_snapshot_ends_the_wait_for_entries_that_it_made_the_log_forget() {
    let root = tempfile::tempdir().unwrap();
    let directory = SnapshotDir::open(root.path()).unwrap();
    let (turn, turns) = mpsc::channel(16);
    let installed = Arc::new(Mutex::new(None));
    let shared = shared();
    let sizes = Arc::new(Mutex::new(Vec::new()));
    let machine = Gated { turns, sizes: sizes.clone(), installed: installed.clone() };
    let thread = Applier::open(Box::new(machine), None, shared.clone()).unwrap().spawn("test").unwrap();
    let window = APPLY_WINDOW_COMMANDS as u64;
    shared.queue.push_entries(entries(1, 1));
    // Only behind work that waits is anything spilled.
    eventually("the first apply", || sizes.lock().len() == 1);
    shared.queue.push_entries(entries(2, 1));
    // Too many to keep: they are to be read from a log that does not have them any more.
    shared.queue.push_entries(entries(3, window));
    (0..2).for_each(|_| turn.blocking_send(()).unwrap());
    eventually("the failing read", || !shared.problems.sentences().is_empty());
    shared.queue.push(Work::Install(snapshot(&directory, window + 2, window)));
    eventually("the installation", || *installed.lock() == Some(window));
    assert_eq!(sizes.lock().len(), 2);
    shared.queue.close();
    drop(turn);
    thread.join().unwrap();
}

/// A replica that replayed the steps of a mass deletion applied hundreds at once, and was killed for lack of memory.
#[tokio::test]
async fn a_backlog_is_applied_a_few_entries_at_a_time() {
    let root = tempfile::tempdir().unwrap();
    let directory = SnapshotDir::open(&root.path().join("snapshots")).unwrap();
    let mut log = LogStore::open(&root.path().join("log"), LogOptions::new("backlog", 0)).unwrap();
    log.blocking_append(entries(0, 302)).await.unwrap();
    let (shared, sizes) = (shared(), Arc::new(Mutex::new(Vec::new())));
    *shared.log.lock() = Some(log);
    let machine = Gated { turns: mpsc::channel(1).1, sizes: sizes.clone(), installed: Arc::default() };
    let applier = Applier::open(Box::new(machine), Some(snapshot(&directory, 1, 0)), shared.clone()).unwrap();
    // Committed together, committed one by one, and read back from the log.
    shared.queue.push_entries(entries(2, 100));
    (102..202).for_each(|index| shared.queue.push_entries(entries(index, 1)));
    shared.queue.push(Work::Range(202, 301));
    let thread = applier.spawn("test").unwrap();
    eventually("the backlog", || shared.progress.borrow().index == 300);
    let sizes = sizes.lock().clone();
    assert_eq!((sizes.iter().sum(), sizes.iter().max()), (300, Some(&8)), "{sizes:?}");
    shared.queue.close();
    thread.join().unwrap();
}

/// Runs `test` during the second of three rounds, after one that took `first_round`. Returns how many began.
fn amid_a_backlog(first_round: Duration, test: impl FnOnce(&Shared)) -> usize {
    let ((turn, turns), shared, sizes) = (mpsc::channel(1), shared(), Arc::new(Mutex::new(Vec::new())));
    let machine = Gated { turns, sizes: sizes.clone(), installed: Arc::default() };
    let thread = Applier::open(Box::new(machine), None, shared.clone()).unwrap().spawn("test").unwrap();
    shared.queue.push_entries(entries(1, 24));
    eventually("the first round", || sizes.lock().len() == 1);
    std::thread::sleep(first_round);
    turn.blocking_send(()).unwrap();
    eventually("the second round", || sizes.lock().len() == 2);
    test(&shared);
    shared.queue.close();
    drop(turn);
    thread.join().unwrap();
    sizes.lock().len()
}

#[test]
fn the_watchdog_sees_the_time_of_a_whole_backlog() {
    let first_round = Duration::from_millis(200);
    amid_a_backlog(first_round, |shared| assert!(shared.queue.busy.elapsed() >= first_round));
}

#[test]
fn closing_does_not_wait_for_the_rest_of_a_backlog() {
    assert_eq!(amid_a_backlog(Duration::ZERO, |shared| shared.queue.close()), 2);
}

/// Fails to install the snapshot of `bad`, as often as it is asked to.
struct Picky {
    bad: u64,
    attempts: Arc<AtomicUsize>,
    installed: Arc<Mutex<Option<u64>>>,
}

impl StateMachine for Picky {
    fn load_notes(&mut self) -> Result<Notes, Failure> {
        Ok(Vec::new())
    }

    fn apply(&mut self, commands: &[Committed], _notes: &[Note]) -> Result<Answer, Failure> {
        Ok(Answer::Now(commands.iter().map(|_| Ok(Bytes::new())).collect()))
    }

    fn freeze(&mut self) -> Result<Box<dyn Frozen>, Failure> {
        Err(Failure::invalid("not here"))
    }

    fn install(&mut self, index: u64, _: &mut dyn Read, _: &[(Vec<u8>, Vec<u8>)]) -> Result<(), Failure> {
        if index == self.bad {
            self.attempts.fetch_add(1, Ordering::SeqCst);
            return Err(Failure::new(Code::StateMachine, "not this one"));
        }
        *self.installed.lock() = Some(index);
        Ok(())
    }

    fn checkpoint(&mut self) -> Result<(), Failure> {
        Ok(())
    }
}

fn picky(root: &std::path::Path, bad: u64) -> (Arc<Shared>, SnapshotDir, Picky) {
    let machine = Picky { bad, attempts: Arc::default(), installed: Arc::default() };
    (shared(), SnapshotDir::open(root).unwrap(), machine)
}

#[test]
fn an_installation_that_fails_is_tried_again_until_a_newer_snapshot_takes_its_place() {
    let root = tempfile::tempdir().unwrap();
    let (shared, directory, machine) = picky(root.path(), 7);
    let (attempts, installed) = (machine.attempts.clone(), machine.installed.clone());
    let thread = Applier::open(Box::new(machine), None, shared.clone()).unwrap().spawn("test").unwrap();
    shared.queue.push(Work::Install(snapshot(&directory, 9, 7)));
    eventually("a second attempt", || attempts.load(Ordering::SeqCst) >= 2);
    let problem = "The state machine could not load a snapshot or apply an entry; see the server's log.";
    assert_eq!(shared.problems.sentences(), [problem]);
    assert_eq!(shared.progress.borrow().next_log_index, 0, "what failed counts as applied");
    shared.queue.push(Work::Install(snapshot(&directory, 20, 15)));
    eventually("the newer one", || shared.progress.borrow().next_log_index == 21);
    assert_eq!(*installed.lock(), Some(15));
    assert!(shared.problems.sentences().is_empty());
    shared.queue.close();
    thread.join().unwrap();
}

#[test]
fn an_installation_that_always_fails_does_not_hold_up_the_close() {
    let root = tempfile::tempdir().unwrap();
    let (shared, directory, machine) = picky(root.path(), 7);
    let attempts = machine.attempts.clone();
    let thread = Applier::open(Box::new(machine), Some(snapshot(&directory, 9, 7)), shared.clone()).unwrap();
    let thread = thread.spawn("test").unwrap();
    eventually("an attempt", || attempts.load(Ordering::SeqCst) >= 1);
    shared.queue.close();
    eventually("the end", || thread.is_finished());
    thread.join().unwrap();
}

/// Keeps the bookkeeping; fails when told to, and is then opened anew with what it had at an earlier moment.
#[derive(Clone, Default)]
struct Forgetful(Arc<Mutex<Memory>>);

#[derive(Default)]
struct Memory {
    notes: BTreeMap<Vec<u8>, Vec<u8>>,
    durable: BTreeMap<Vec<u8>, Vec<u8>>,
    broken: bool,
}

impl StateMachine for Forgetful {
    fn load_notes(&mut self) -> Result<Notes, Failure> {
        Ok(self.0.lock().notes.clone().into_iter().collect())
    }

    fn apply(&mut self, _commands: &[Committed], notes: &[Note]) -> Result<Answer, Failure> {
        let mut memory = self.0.lock();
        if memory.broken {
            return Err(Failure::new(Code::Io, "broken"));
        }
        memory.notes.extend(notes.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?))));
        Ok(Answer::Now(Vec::new()))
    }

    fn freeze(&mut self) -> Result<Box<dyn Frozen>, Failure> {
        Ok(Box::new(Nothing))
    }

    fn install(&mut self, _: u64, _: &mut dyn Read, _: &[(Vec<u8>, Vec<u8>)]) -> Result<(), Failure> {
        Ok(())
    }

    fn checkpoint(&mut self) -> Result<(), Failure> {
        Ok(())
    }

    fn reviver(&self) -> Option<Box<dyn Reviver>> {
        Some(Box::new(self.clone()))
    }
}

impl Reviver for Forgetful {
    fn revive(&mut self) -> Result<Box<dyn StateMachine>, Failure> {
        let mut memory = self.0.lock();
        (memory.broken, memory.notes) = (false, memory.durable.clone());
        drop(memory);
        Ok(Box::new(self.clone()))
    }
}

struct Nothing;

impl Frozen for Nothing {
    fn write_to(self: Box<Self>, _: &mut dyn Write) -> Result<(), Failure> {
        Ok(())
    }
}

/// A full disk: the leader's log ended before what the others had committed and its machine had applied, and the machine was then
/// opened anew further back. The starting core waited for a snapshot, the machine for entries that were nowhere.
#[test]
fn what_neither_log_nor_snapshot_has_is_handed_over_again_once_a_core_starts() {
    let root = tempfile::tempdir().unwrap();
    let directory = SnapshotDir::open(root.path()).unwrap();
    let log_dir = root.path().join("log");
    let log = LogStore::open(&log_dir, quorate_raft::consensus::log::LogOptions::sized("test", 0, 1 << 20)).unwrap();
    let machine = Forgetful::default();
    let memory = machine.0.clone();
    let shared = shared();
    *shared.log.lock() = Some(log.clone());
    let applier = Applier::open(Box::new(machine), None, shared.clone()).unwrap().reviving(directory);
    let thread = applier.spawn("test").unwrap();
    shared.queue.push_entries(entries(0, 3));
    eventually("applying", || shared.progress.borrow().next_log_index == 3);
    {
        let mut memory = memory.lock();
        memory.durable = memory.notes.clone();
    }
    shared.queue.push_entries(entries(3, 3));
    eventually("applying more", || shared.progress.borrow().next_log_index == 6);
    shared.reset_queued(Some(log_id(5)), StoredMembership::default());
    memory.lock().broken = true;
    shared.queue.push_entries(entries(6, 1));
    eventually("the wait", || shared.problems.sentences().iter().any(|said| said.contains("is not in the log")));
    assert_eq!(shared.last_queued(), Some(log_id(5)), "while a core runs it stays");
    shared.covering.store(true, Ordering::Release);
    let (reply, view) = oneshot::channel();
    shared.queue.push(Work::Freeze(reply));
    let frozen = view.blocking_recv().unwrap().unwrap();
    assert_eq!(frozen.meta.last_log_id, Some(log_id(2)));
    assert_eq!(shared.last_queued(), Some(log_id(2)));
    assert_eq!(shared.progress.borrow().next_log_index, 6, "what was shown as applied stays so");
    shared.queue.push_entries(entries(3, 5));
    eventually("catching up", || shared.progress.borrow().next_log_index == 8);
    assert!(shared.problems.sentences().is_empty());
    shared.queue.close();
    thread.join().unwrap();
    log.close();
}
