//! Kills each command that rewrites a data directory, before each of its changes to the files. The result must be
//! complete, or be refused with advice, and the command must be repeatable.
//!
//! Alone in its file, and one test at a time: a process that is being spawned briefly holds the file locks of all
//! threads, so that other tests would find their directories in use.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used)]

#[path = "node/support/mod.rs"]
mod support;

use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::{env, fs};

use parking_lot::Mutex;
use quorate_engine::disk::OsDisk;
use quorate_engine::hosted::Bounds;
use quorate_engine::kv::{KvMachine, StoreOptions, storage_of};
use quorate_engine::machine::StateMachine;
use quorate_engine::node::{Machine, Node};
use quorate_engine::offline::Offline;
use quorate_engine::partitions::Layout;
use quorate_engine::session::Op;
use quorate_engine::surroundings::Surroundings;
use quorate_engine::{Failure, NodeConfig, Storage, archive, recovery};
use support::fleet::{Fleet, pass, simulate};
use support::inline::{Memory, SlowSync};
use support::{Events, LONG, copy};
use tempfile::TempDir;

const KEYS: [&str; 2] = ["anna", "zoe"];
const SIGKILL: i32 = 9;

static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// Runs the calling test again in another process, where it only carries out its command.
struct Killer(TempDir);

impl Killer {
    /// `None` in that process, after it has run `command` on the data directory.
    fn new(command: impl FnOnce(&Path)) -> Option<Killer> {
        if let Some(dir) = env::var_os("QUORATE_KILL_BELOW") {
            command(Path::new(&dir));
            return None;
        }
        let killer = Killer(tempfile::tempdir().unwrap());
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/node/support/killer.c");
        let built = Command::new("cc").args(["-shared", "-fPIC", source, "-ldl", "-o"]).arg(killer.library()).status();
        assert!(built.unwrap().success());
        Some(killer)
    }

    fn library(&self) -> PathBuf {
        self.0.path().join("killer.so")
    }

    /// False if the command finished before its `step`th change to `dir`.
    fn kills(&self, dir: &Path, step: usize) -> bool {
        let mut command = Command::new(env::current_exe().unwrap());
        command.args(["--exact", std::thread::current().name().unwrap(), "--nocapture"]).stdout(Stdio::null());
        command.env("LD_PRELOAD", self.library()).env("QUORATE_KILL_BELOW", dir);
        let status = command.env("QUORATE_KILL_AT", step.to_string()).status().unwrap();
        assert!(status.success() || status.signal() == Some(SIGKILL), "step {step}: {status}");
        !status.success()
    }
}

fn two_partitions() -> Option<Layout> {
    Some(Layout { replicas: 1, split_keys: vec![b"n".into()], everywhere: Vec::new() })
}

fn stopped(layout: Option<Layout>) -> Fleet {
    Fleet::new("a", move |config| (config.log_bytes, config.partitions) = (256 << 10, layout.clone()))
}

fn recover(dir: &Path) {
    archive::open(dir).control(Op::Recover, vec![1].into()).unwrap();
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(outcome: Result<T, Failure>, words: &str) {
    let failure = outcome.unwrap_err();
    assert!(failure.message.contains(words), "{failure}");
}

fn complaints(dir: &Path) -> String {
    let parts = Offline::open(dir).unwrap().verify(tempfile::tempdir().unwrap().path());
    parts.into_iter().filter_map(|part| part.found.err()).map(|failure| failure.message).collect()
}

async fn assert_start_refused(fleet: &Fleet, advice: &str) {
    let wire = Arc::new(Memory::default());
    let delays = Arc::new(SlowSync);
    let around = Surroundings { wire, disk: Arc::new(OsDisk), delays, host_bounds: Bounds::default() };
    let started = Node::start_inline(fleet.config("a"), Machine::KeyValue, fleet.events.clone(), around).await;
    assert_refused(started.map(drop), advice);
}

/// Starts "a", and returns the revisions of a write to each key.
async fn assert_whole(fleet: &mut Fleet) -> Vec<u64> {
    fleet.start_each("a").await;
    let mut revisions = Vec::new();
    for key in KEYS {
        assert_eq!(fleet.get(key).await.as_deref(), Some("kept"));
        revisions.push(fleet.put(key, "new").await);
    }
    fleet.close("a").await;
    revisions
}

async fn filled(layout: Option<Layout>) -> Fleet {
    let mut fleet = stopped(layout);
    fleet.start_each("a").await;
    for key in KEYS {
        fleet.put(key, "kept").await;
    }
    fleet
}

fn restore(dir: &Path) {
    recovery::restore(&dir.with_file_name("backup"), dir, None).unwrap();
}

/// A restore that was killed while it copied left a directory on which the server bootstrapped an empty cluster.
fn kill_restores(layout: Option<Layout>) {
    let _alone = ONE_AT_A_TIME.lock();
    let Some(killer) = Killer::new(restore) else { return };
    simulate(async {
        let mut old = filled(layout.clone()).await;
        let backup = back_up(&old).await;
        old.close("a").await;
        let mut refusals = 0;
        for step in 1.. {
            let mut fleet = stopped(layout.clone());
            let dir = fleet.dir("a");
            fs::copy(&backup, dir.with_file_name("backup")).unwrap();
            if !killer.kills(&dir, step) {
                break;
            }
            if !dir.join("recovery").exists() {
                assert!(refusals == 0 && !dir.join("group-0").exists(), "the marker comes first");
                restore(&dir);
            } else if complaints(&dir).contains("was interrupted") {
                refusals += 1;
                assert_start_refused(&fleet, "quorate restore BACKUP").await;
                restore(&dir);
            }
            assert_eq!(complaints(&dir), "", "step {step}");
            assert_refused(recovery::restore(&backup, &dir, None), "has data already");
            assert_whole(&mut fleet).await;
        }
        assert!(refusals > 5, "{refusals}");
    });
}

async fn back_up(fleet: &Fleet) -> PathBuf {
    let file = if fleet.a().partitions().is_empty() {
        fleet.a().snapshot(LONG).await.unwrap();
        let mut all = quorate_engine::snapshot::all_heads(&fleet.dir("a").join("group-0/snapshots")).unwrap();
        all.pop().unwrap().head.file.path
    } else {
        let answer = fleet.a().backup(LONG).await.unwrap();
        str::from_utf8(&answer[size_of::<u64>()..]).unwrap().into()
    };
    fs::copy(file, fleet.dir("backup")).unwrap();
    fleet.dir("backup")
}

#[test]
fn a_restore_can_be_killed_at_any_step() {
    kill_restores(None);
}

#[test]
fn a_restore_of_partitions_can_be_killed_at_any_step() {
    kill_restores(two_partitions());
}

#[test]
fn a_restore_that_fails_leaves_an_interrupted_one_refused_and_a_recovery_untouched() {
    let _alone = ONE_AT_A_TIME.lock();
    simulate(async {
        let mut old = filled(None).await;
        let backup = back_up(&old).await;
        old.close("a").await;
        recover(&old.dir("a"));
        assert_refused(recovery::restore(&backup, &old.dir("a"), None), "has data already");

        let fleet = stopped(None);
        recovery::restore(&backup, &fleet.dir("a"), None).unwrap();
        fs::remove_dir_all(fleet.dir("a").join("group-0")).unwrap();
        assert_refused(recovery::restore(&backup, &fleet.dir("a"), Some(u64::MAX)), "");
        assert_start_refused(&fleet, "was interrupted").await;
    });
}

#[test]
fn a_restore_that_was_killed_while_the_host_read_its_stream_is_refused() {
    let _alone = ONE_AT_A_TIME.lock();
    simulate(async {
        let mut old = filled(None).await;
        let backup = back_up(&old).await;
        old.close("a").await;
        let mut fleet = stopped(None);
        fs::create_dir(fleet.dir("a")).unwrap();
        fs::write(fleet.dir("a").join("restoring"), "").unwrap();
        assert!(complaints(&fleet.dir("a")).contains("was interrupted"));
        assert_start_refused(&fleet, "was interrupted").await;
        recovery::restore(&backup, &fleet.dir("a"), None).unwrap();
        assert_whole(&mut fleet).await;
    });
}

/// The server said only "Permission denied".
#[test]
fn a_directory_that_root_has_restored_is_refused_with_its_owner() {
    const NOBODY: u32 = 65_534;
    let _alone = ONE_AT_A_TIME.lock();
    if let Some(dir) = env::var_os("QUORATE_RESTORED") {
        let config = NodeConfig::new("a", [("a".into(), String::new())].into(), PathBuf::from(dir));
        let started = Node::start(config, Arc::new(Events::default()));
        return assert_refused(started.map(drop), "belongs to user 0, but this process runs as user 65534. Run chown");
    }
    let home = tempfile::tempdir().unwrap();
    if home.path().metadata().unwrap().uid() != 0 {
        // Not println!, whose output cargo hides when a test passes.
        return writeln!(std::io::stderr(), "skipped: only root can run a server as another user").unwrap();
    }
    let dir = home.path().join("data");
    let program = home.path().join("program");
    simulate(async {
        let mut old = filled(None).await;
        recovery::restore(&back_up(&old).await, &dir, None).unwrap();
        old.close("a").await;
    });
    // The other user may not be able to reach the build's directory.
    fs::set_permissions(home.path(), fs::Permissions::from_mode(0o755)).unwrap();
    fs::copy(env::current_exe().unwrap(), &program).unwrap();
    let mut server = Command::new(program);
    server.args(["--exact", std::thread::current().name().unwrap()]).env("QUORATE_RESTORED", dir);
    let output = server.current_dir(home.path()).uid(NOBODY).gid(NOBODY).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.contains("1 passed"), "{printed}");
}

/// A recovery that was killed after some partitions left them waiting for a cluster that never came.
#[test]
fn a_recovery_can_be_killed_at_any_step() {
    let _alone = ONE_AT_A_TIME.lock();
    let Some(killer) = Killer::new(recover) else { return };
    simulate(async {
        let mut old = filled(two_partitions()).await;
        old.close("a").await;
        let mut refusals = 0;
        for step in 1.. {
            let mut fleet = stopped(two_partitions());
            let dir = fleet.dir("a");
            copy(&old.dir("a"), &dir);
            if !killer.kills(&dir, step) {
                break;
            }
            if complaints(&dir).contains("was interrupted") {
                refusals += 1;
                assert_start_refused(&fleet, "quorate recover").await;
                recover(&dir);
            }
            let has_jumped = Vec::from_iter(assert_whole(&mut fleet).await.iter().map(|revision| *revision > 1 << 40));
            assert_eq!(has_jumped, [refusals > 0; 2], "step {step}: no partition is recovered, or all are");
        }
        assert!(refusals > 5, "{refusals}");
    });
}

fn open_with(dir: &Path, storage: Storage) -> KvMachine {
    let options = StoreOptions { storage: Some(storage), ..StoreOptions::default() };
    KvMachine::open_with(&dir.join("group-0/state"), options).unwrap().0
}

fn kill_switches(from: Storage, to: Storage) {
    let _alone = ONE_AT_A_TIME.lock();
    let Some(killer) = Killer::new(|dir| drop(open_with(dir, to))) else { return };
    let old = tempfile::tempdir().unwrap();
    simulate(async {
        let mut fleet = filled(None).await;
        // Until the changes are in the storage.
        pass(25).await;
        fleet.put("later", "").await;
        fleet.close("a").await;
        copy(&fleet.dir("a").join("group-0/state"), &old.path().join("group-0/state"));
    });
    // The log could rebuild a store that was lost, so the store is checked by itself.
    let state = |machine: &mut KvMachine| {
        assert_eq!(machine.was_reset(), None);
        let mut records = Vec::new();
        machine.freeze().unwrap().write_to(&mut records).unwrap();
        (records, machine.load_notes().unwrap())
    };
    let expected = state(&mut open_with(old.path(), from));
    assert!(expected.0.windows(4).any(|bytes| bytes == b"kept"));
    let mut found = Vec::new();
    for step in 1.. {
        let dir = tempfile::tempdir().unwrap();
        copy(old.path(), dir.path());
        if !killer.kills(dir.path(), step) {
            break;
        }
        found.extend(storage_of(&dir.path().join("group-0/state")).unwrap());
        assert!(state(&mut open_with(dir.path(), to)) == expected, "step {step}");
    }
    assert!(found.contains(&from) && found.contains(&to), "kills come before and after the switch: {found:?}");
}

#[test]
fn a_switch_to_fjall_can_be_killed_at_any_step() {
    kill_switches(Storage::Sled, Storage::Fjall);
}

#[test]
fn a_switch_to_sled_can_be_killed_at_any_step() {
    kill_switches(Storage::Fjall, Storage::Sled);
}
