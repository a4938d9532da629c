//! A command has the effect that it had in the release that wrote it.
//!
//! Each `tests/released/*/replay.tar.gz` holds data directories with nothing but their logs, and for each of them the
//! effects that the release computed. A node replays each log here, and every command must give the same digest, result
//! and watch events. Otherwise a restart would change the data, and the replicas of a mixed cluster would diverge.
//!
//! This file also records the effects, in a checkout of the release; see `tests/released/README.md`.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};
use std::{env, fmt, fs, io, thread};

use quorate_engine::kv::op::Event;
use quorate_engine::kv::{KvMachine, StoreOptions, WatchSink};
use quorate_engine::machine::{Applied, Committed, Frozen, Note, Notes, Outcome, StateMachine};
use quorate_engine::node::{LeaderEvent, Machine, Node, Observer};
use quorate_engine::{Failure, NodeConfig, Storage};

/// Names a folder of new data directories whose effects are to be recorded.
const RECORD: &str = "QUORATE_RECORD_EFFECTS";
/// In each data directory: one line per command, see [`Effect`].
const EFFECTS: &str = "effects.txt";
const TIMEOUT: Duration = Duration::from_secs(300);

/// What one command did.
#[derive(Clone, Debug, Default, PartialEq)]
struct Effect {
    /// The digest of the state after it; unknown in the middle of a batch.
    digest: Option<u64>,
    /// The checksum of its result, or the code of its refusal. Messages may be reworded.
    result: String,
    events: usize,
    /// The checksum of its events, in order.
    events_crc: u32,
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let Effect { digest, result, events, events_crc } = self;
        if let Some(digest) = digest {
            write!(f, "digest {digest:016x} ")?;
        }
        write!(f, "result {result} events {events} {events_crc:08x}")
    }
}

/// The effects of a log's commands, by index.
#[derive(Default)]
struct Effects(Mutex<BTreeMap<u64, Effect>>);

impl Effects {
    fn update(&self, index: u64, change: impl FnOnce(&mut Effect)) {
        change(self.0.lock().unwrap().entry(index).or_default());
    }
}

impl WatchSink for Effects {
    fn event(&self, event: Vec<u8>) -> bool {
        let (Event::Put { revision, .. } | Event::Delete { revision, .. }) =
            Event::decode(event.clone().into()).unwrap()
        else {
            // A new partition has no history before its split.
            return true;
        };
        self.update(revision, |effect| {
            let mut crc = crc32fast::Hasher::new_with_initial(effect.events_crc);
            crc.update(&event);
            (effect.events, effect.events_crc) = (effect.events + 1, crc.finalize());
        });
        true
    }
}

/// How commands reach the store. Their effect must not depend on it.
#[derive(Clone, Copy, Debug)]
enum Calls {
    OnePerCommand,
    /// As the node passes them.
    Batched,
}

/// The key-value store, observed. The node takes it for an application's machine, and so adds no ticks to the log.
struct Recorder {
    store: KvMachine,
    calls: Calls,
    effects: Arc<Effects>,
}

impl StateMachine for Recorder {
    fn load_notes(&mut self) -> Result<Notes, Failure> {
        self.store.load_notes()
    }

    fn apply(&mut self, commands: &[Committed], notes: &[Note]) -> Result<Applied, Failure> {
        let size = match self.calls {
            Calls::OnePerCommand => 1,
            Calls::Batched => usize::MAX,
        };
        let mut all = Vec::new();
        for batch in commands.chunks(size) {
            let Applied::Now(outcomes) = self.store.apply(batch, &[])? else { panic!("the store answers at once") };
            for (command, outcome) in batch.iter().zip(&outcomes) {
                self.effects.update(command.index, |effect| effect.result = summary(outcome));
            }
            let digest = digest(&mut self.store);
            self.effects.update(batch.last().unwrap().index, |effect| effect.digest = Some(digest));
            all.extend(outcomes);
        }
        self.store.apply(&[], notes)?;
        Ok(Applied::Now(all))
    }

    fn freeze(&mut self) -> Result<Box<dyn Frozen>, Failure> {
        self.store.freeze()
    }

    fn install(&mut self, _: u64, _: &mut dyn io::Read, _: &[(Vec<u8>, Vec<u8>)]) -> Result<(), Failure> {
        Err(Failure::invalid("A snapshot hides commands of this log. Write it again, without one."))
    }

    fn checkpoint(&mut self) -> Result<(), Failure> {
        self.store.checkpoint()
    }
}

fn summary(outcome: &Outcome) -> String {
    match outcome {
        Ok(result) => format!("{:08x}", crc32fast::hash(result)),
        Err(refusal) => format!("error-{}", refusal.code as u8),
    }
}

fn digest(store: &mut KvMachine) -> u64 {
    let (sender, receiver) = mpsc::channel();
    store.digest(Box::new(move |digest, _| sender.send(digest).unwrap()));
    receiver.recv_timeout(TIMEOUT).unwrap()
}

struct Unobserved;

impl Observer for Unobserved {
    fn completed(&self, _: Vec<(u64, Outcome)>) {}
    fn leader(&self, _: &LeaderEvent) {}
}

fn run(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?}");
}

/// Replays the log of `directory` into an empty store, up to the index `last`.
fn replay(directory: &Path, last: u64, storage: Storage, calls: Calls) -> BTreeMap<u64, Effect> {
    let scratch = tempfile::tempdir().unwrap();
    let copy = scratch.path().join("node");
    fs::create_dir_all(copy.join("group-0")).unwrap();
    run(Command::new("cp").arg(directory.join("node")).arg(&copy));
    run(Command::new("cp").arg("-R").arg(directory.join("group-0/log")).arg(copy.join("group-0")));

    let options = StoreOptions { storage: Some(storage), ..StoreOptions::default() };
    let (store, reader) = KvMachine::open_with(&scratch.path().join("store"), options).unwrap();
    let effects = Arc::new(Effects::default());
    reader.watch(0, false, b"", effects.clone()).unwrap();
    let mut config = NodeConfig::new("a", [("a".to_string(), String::new())].into(), copy);
    config.log_bytes = 1 << 20;
    let machine = Machine::Own(Box::new(Recorder { store, calls, effects: effects.clone() }));
    let node = Node::start_with(config, machine, Arc::new(Unobserved)).unwrap();
    let deadline = Instant::now() + TIMEOUT;
    while node.index() < last {
        assert!(Instant::now() < deadline, "{} stopped before index {last}: {}", directory.display(), node.status());
        thread::sleep(Duration::from_millis(10));
    }
    node.close();
    std::mem::take(&mut effects.0.lock().unwrap())
}

/// The data directories below `folder`, including those of partitions.
fn data_directories(folder: &Path) -> Vec<PathBuf> {
    let children = sorted_children(folder).into_iter().filter(|child| child.join("group-0/log").is_dir());
    children.flat_map(|child| [vec![child.clone()], data_directories(&child)].concat()).collect()
}

fn sorted_children(folder: &Path) -> Vec<PathBuf> {
    let mut children: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    children.sort();
    children
}

/// Replaces the state in `directory` by the effects of its log, provided that they lead to that state.
fn record(directory: &Path) {
    let state = directory.join("group-0/state");
    assert!(state.is_dir(), "{} is missing; effects are recorded only once", state.display());
    let (mut store, reader) = KvMachine::open(&state).unwrap();
    let last = reader.revision();
    let stored = digest(&mut store);
    drop((store, reader));
    let effects = replay(directory, last, Storage::Sled, Calls::OnePerCommand);
    assert_eq!(effects[&last].digest, Some(stored), "the replay differs from the server that wrote the log");
    let lines: String = effects.iter().map(|(index, effect)| format!("{index} {effect}\n")).collect();
    fs::write(directory.join(EFFECTS), lines).unwrap();
    fs::remove_dir_all(state).unwrap();
}

fn check(name: &str, directory: &Path, storage: Storage, calls: Calls) {
    let text = fs::read_to_string(directory.join(EFFECTS)).unwrap();
    let lines = text.lines().map(|line| line.split_once(' ').unwrap());
    let released: BTreeMap<u64, &str> = lines.map(|(index, effect)| (index.parse().unwrap(), effect)).collect();
    let effects = replay(directory, *released.keys().last().unwrap(), storage, calls);
    for (index, released) in &released {
        let now = effects.get(index).map_or("no such command".into(), Effect::to_string);
        assert!(
            released.ends_with(&now),
            "Command {index} of {name} has changed its effect ({storage:?}, {calls:?}).\n\
             released: {released}\n     now: {now}\n\
             An existing command must keep its effect; add a new command instead. To see the log, unpack the archive \
             and run `quorate log DIR`."
        );
    }
    assert!(effects.keys().eq(released.keys()), "{name} has commands that its release did not apply");
}

fn check_archive(archive: &Path) {
    let unpacked = tempfile::tempdir().unwrap();
    run(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(unpacked.path()));
    let directories = data_directories(unpacked.path());
    assert!(!directories.is_empty(), "{} has no data directory", archive.display());
    for directory in directories {
        let name = format!("{:?} in {}", directory.strip_prefix(unpacked.path()).unwrap(), archive.display());
        check(&name, &directory, Storage::Sled, Calls::OnePerCommand);
        check(&name, &directory, Storage::Fjall, Calls::OnePerCommand);
        check(&name, &directory, Storage::Sled, Calls::Batched);
    }
}

fn check_all() {
    let mut releases = sorted_children(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/released"));
    releases.retain(|release| release.is_dir());
    assert!(!releases.is_empty(), "no release has a log");
    // Side by side, because a replay mostly waits for the disk.
    thread::scope(|scope| {
        for release in &releases {
            scope.spawn(move || check_archive(&release.join("replay.tar.gz")));
        }
    });
}

#[test]
fn released_logs_keep_their_effects() {
    match env::var_os(RECORD) {
        Some(folder) => data_directories(Path::new(&folder)).iter().for_each(|directory| record(directory)),
        None => check_all(),
    }
}
