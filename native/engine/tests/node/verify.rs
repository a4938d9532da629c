//! Checking and listing directories that real nodes made: sound, damaged and in use.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_engine::kv::op::Txn;
use quorate_engine::machine::Outcome;
use quorate_engine::node::{LeaderEvent, Node, Observer, Reply};
use quorate_engine::offline::Offline;
use quorate_engine::{Code, NodeConfig, describe};
use quorate_fixtures::{PATIENCE, await_value};

const WRITES: u64 = 600;

struct Nobody;

impl Observer for Nobody {
    fn completed(&self, _outcomes: Vec<(u64, Outcome)>) {}
    fn leader(&self, _event: &LeaderEvent) {}
}

fn start(dir: &Path) -> Node {
    let mut config = NodeConfig::new("solo", [("solo".to_string(), String::new())].into(), dir);
    // The entries that are kept fill more than one file, however far the purge gets.
    (config.snapshot_commands, config.log_keep_entries, config.log_bytes) = (200, 150, 1 << 20);
    let node = Node::start(config, Arc::new(Nobody)).unwrap();
    await_value("a leader", || node.status(), |status| status.contains(":role :leader"));
    node
}

fn put(node: &Node, number: u64) {
    let (say, hear) = std::sync::mpsc::channel();
    let txn = Txn::put(format!("key-{}", number % 50), format!("value {number} {}", "x".repeat(900)));
    let reply = Reply::Call(Box::new(move |outcome| drop(say.send(outcome))));
    node.submit(txn.encode().unwrap().into(), PATIENCE, reply).unwrap();
    hear.recv_timeout(PATIENCE).unwrap().unwrap();
}

/// A directory in which the log was purged behind snapshots and went through several files.
fn make(dir: &Path) {
    let node = start(dir);
    (0..WRITES).for_each(|number| put(&node, number));
    await_value("a purge", || node.status(), |status| !status.contains(":purged-log-index nil"));
    (0..20).for_each(|number| put(&node, number));
    node.close();
}

/// A line for each part.
fn verify(dir: &Path) -> String {
    let parts = Offline::open(dir).unwrap().verify(tempfile::tempdir().unwrap().path());
    let lines = parts.iter().map(|part| match &part.found {
        Ok(found) => format!("ok {} {found}\n", part.name),
        Err(failure) => format!("WRONG {} {failure}\n", part.name),
    });
    lines.collect()
}

fn list(dir: &Path) -> String {
    let offline = Offline::open(dir).unwrap();
    let log = offline.log().unwrap();
    let (first, end) = log.range();
    (first..end).map(|index| describe::entry(&log.entry(index).unwrap().0, offline.has_store()).unwrap()).collect()
}

fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => found.extend(files(&path)),
            false => drop(found.insert(path.clone(), fs::read(path).unwrap())),
        }
    }
    found
}

fn newest(dir: &Path, suffix: &str) -> PathBuf {
    files(dir).into_keys().filter(|path| path.to_str().unwrap().ends_with(suffix)).max().unwrap()
}

fn wrong_line(dir: &Path) -> String {
    let out = verify(dir);
    out.lines().find(|line| line.starts_with("WRONG")).expect(&out).to_string()
}

#[test]
fn a_sound_directory_is_found_sound_and_stays_as_it_is() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("data");
    make(&dir);
    let before = files(&dir);
    let out = verify(&dir);
    assert!(!out.contains("WRONG"), "{out}");
    for part in ["node", "forming", "log", "snapshot", "state", "together"] {
        assert!(out.lines().any(|line| line.starts_with("ok ") && line.contains(part)), "{part} in\n{out}");
    }
    assert!(out.contains("no gap") && out.contains("matches its digest") && out.contains("\"solo\""), "{out}");
    list(&dir);
    assert!(files(&dir) == before, "looking changed the directory");
}

#[test]
fn the_log_is_listed() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("data");
    let node = start(&dir);
    (0..30).for_each(|number| put(&node, number));
    node.close();
    let out = list(&dir);
    let lines: Vec<&str> = out.lines().collect();
    assert!(lines[0].starts_with("0 term 0 membership: voters [solo ("), "{}", lines[0]);
    assert!(out.contains(" blank\n"), "{out}");
    let commands: Vec<&&str> = lines.iter().filter(|line| line.starts_with("  ")).collect();
    assert_eq!(commands.len(), 30);
    assert!(commands[7].contains("put \"key-7\" \"value 7 xxx"), "{}", commands[7]);
}

#[test]
fn a_directory_in_use_and_a_missing_one_are_refused() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("data");
    let node = start(&dir);
    let refusal = Offline::open(&dir).err().unwrap();
    assert!(refusal.code == Code::Locked && refusal.message.contains("in use"), "{refusal}");
    node.close();
    // The threads of a closed node end a moment later.
    await_value("the lock's release", || Offline::open(&dir).err(), Option::is_none);
    assert!(!verify(&dir).contains("WRONG"));
    let refusal = Offline::open(&root.path().join("nothing")).err().unwrap();
    assert!(refusal.message.contains("not the data directory"), "{refusal}");
    assert!(!root.path().join("nothing").exists());
}

#[test]
fn damage_is_told_with_file_and_offset() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("data");
    make(&dir);
    let log = newest(&dir, ".raftlog");
    let snapshot = newest(&dir, ".snap");
    let sound = files(&dir);
    let hurt = |path: &Path, change: &dyn Fn(&mut Vec<u8>)| {
        let mut data = sound[path].clone();
        change(&mut data);
        fs::write(path, data).unwrap();
        let line = wrong_line(&dir);
        fs::write(path, &sound[path]).unwrap();
        line
    };
    let named = |line: &str, path: &Path| line.contains(&*path.file_name().unwrap().to_string_lossy());
    // In the middle of the newest log file, whole batches behind it.
    let line = hurt(&log, &|data| data[400] ^= 1);
    assert!(named(&line, &log) && line.contains("offset") && line.contains("start the node empty"), "{line}");
    let line = hurt(&snapshot, &|data| data.truncate(data.len() / 2));
    assert!(named(&line, &snapshot) && line.contains("offset") && line.contains("sets it aside"), "{line}");
    let line = hurt(&dir.join("node"), &|data| data[30] ^= 1);
    assert!(line.contains("node") && line.contains("rejoins"), "{line}");
    // More was durable than is there.
    let line = hurt(&dir.join("group-0/state/durable"), &|data| {
        *data = [&b"QKVD"[..], &1_000_000_u64.to_le_bytes()].concat();
        data.extend(crc32fast::hash(data).to_le_bytes());
    });
    assert!(line.contains("sled has lost durable changes") && line.contains("rebuilds the store"), "{line}");
    assert!(!verify(&dir).contains("WRONG"), "all is as it was");
    let logs: Vec<&PathBuf> = sound.keys().filter(|path| path.to_str().unwrap().ends_with(".raftlog")).collect();
    let before = logs[logs.len() - 2];
    fs::remove_file(before).unwrap();
    let line = wrong_line(&dir);
    assert!(named(&line, before) && line.contains("is missing"), "{line}");
}

#[test]
fn a_hole_between_snapshot_and_log_is_found() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("data");
    make(&dir);
    fs::remove_file(newest(&dir, ".snap")).unwrap();
    let out = verify(&dir);
    assert!(!out.contains("WRONG"), "the state has it: {out}");
    assert!(out.contains("takes a snapshot of the state"), "{out}");
    fs::remove_dir_all(dir.join("group-0/state")).unwrap();
    let line = wrong_line(&dir);
    assert!(line.contains("together") && line.contains("the entries between are missing"), "{line}");
}
