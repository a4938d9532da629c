//! Retained history gives the keys of every former state, within its time and its share of the disk.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use bytes::{BufMut, Bytes};
use quorate_engine::codec::{Reader, put_bytes};
use quorate_engine::disk::{Disk, DiskSpace, OsDisk};
use quorate_engine::hosted::Bounds;
use quorate_engine::kv::op::Txn;
use quorate_engine::node::{self, Machine, Node};
use quorate_engine::session::{Kind, Op, Polled, Queue, Session};
use quorate_engine::surroundings::{Chance, Surroundings, enter, wall_ms};
use quorate_engine::{Code, Failure, NodeConfig, Storage};

use crate::support::fleet::{self, await_node, logged, pass, put, simulate};
use crate::support::hooked_disk::{HookedDisk, Hooks};
use crate::support::inline::{Dice, Memory, SlowSync};
use crate::support::{Events, LONG, eventually};

const HOUR_MS: u64 = 3_600_000;

type Keys = BTreeMap<String, String>;

#[derive(Clone, Copy)]
enum At {
    Revision(u64),
    Time(u64),
}

fn config(root: &Path) -> NodeConfig {
    let mut config = NodeConfig::new("a", [("a".into(), String::new())].into(), root);
    (config.log_bytes, config.log_keep_entries, config.history_retention_ms) = (64 << 10, 1, HOUR_MS);
    config
}

struct Server(Arc<dyn Session>);

impl Drop for Server {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl Server {
    fn start(config: NodeConfig) -> Server {
        let server = Server(node::start(config).unwrap());
        server.call(Kind::Barrier, vec![0]);
        server
    }

    fn call(&self, kind: Kind, body: Vec<u8>) -> Bytes {
        let ticket = self.0.submit(kind, body.into(), LONG).unwrap();
        let mut out = vec![0; 1 << 16];
        loop {
            let Polled::Bytes(bytes) = self.0.poll(Queue::Events, &mut out, 0, LONG) else { panic!("no records") };
            let mut records = Reader::new(Bytes::copy_from_slice(&out[..bytes]));
            while records.remaining() > 0 {
                let mut record = Reader::new(records.bytes().unwrap());
                if record.u8().unwrap() == 1 && record.u64().unwrap() == ticket {
                    let status = record.u8().unwrap();
                    let payload = record.take(record.remaining()).unwrap();
                    assert_eq!(status, 0, "{payload:?}");
                    return payload;
                }
            }
        }
    }

    /// Returns a revision at which `txn` is the last write.
    fn write(&self, txn: Txn) -> u64 {
        self.call(Kind::Command, txn.encode().unwrap());
        Reader::new(self.call(Kind::Barrier, vec![0])).u64().unwrap()
    }

    /// `None` while the state is not ready.
    fn page(&self, at: At, prefix: &str, after: Option<&String>) -> Result<Option<Reader>, Failure> {
        let (At::Revision(number) | At::Time(number)) = at;
        let mut request = vec![u8::from(matches!(at, At::Time(_)))];
        request.put_u64_le(number);
        put_bytes(&mut request, prefix.as_bytes());
        after.into_iter().for_each(|key| put_bytes(&mut request, key.as_bytes()));
        let mut answer = Reader::new(self.0.control(Op::ExportAt, request.into())?.into());
        Ok((answer.u8()? == 1).then_some(answer))
    }

    fn export(&self, at: At, prefix: &str) -> Result<(u64, Keys), Failure> {
        let mut keys = Keys::new();
        let deadline = std::time::Instant::now() + 4 * LONG;
        loop {
            assert!(std::time::Instant::now() < deadline, "the export did not end");
            let Some(mut page) = self.page(at, prefix, keys.keys().next_back())? else { continue };
            let revision = page.u64()?;
            let more = page.u8()? == 1;
            while page.remaining() > 0 {
                assert!(keys.insert(page.text()?, page.text()?).is_none());
                page.bytes()?;
            }
            if !more {
                return Ok((revision, keys));
            }
        }
    }

    fn text(&self, op: Op) -> String {
        String::from_utf8(self.0.control(op, Bytes::new()).unwrap()).unwrap()
    }

    fn await_oldest(&self, revision: u64) {
        let status = format!(":history {{:oldest-revision {revision}");
        let shown = || self.text(Op::Status).split(&status).nth(1).is_some_and(|rest| rest.starts_with([' ', ',']));
        eventually("the oldest revision", shown);
        assert!(self.text(Op::Metrics).contains(&format!("\nquorate_history_oldest_revision {revision}\n")));
    }
}

fn files(root: &Path, extension: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(root.join("group-0/snapshots")).unwrap().map(|entry| entry.unwrap().path());
    let mut found: Vec<_> = all.filter(|path| path.extension().is_some_and(|found| found == extension)).collect();
    found.sort();
    found
}

/// Overwrites a key three times, with a snapshot after each. Returns the revisions.
fn three_snapshots(server: &Server) -> [u64; 3] {
    ["1", "2", "3"].map(|value| {
        let revision = server.write(Txn::put("k", value));
        server.call(Kind::Snapshot, Vec::new());
        revision
    })
}

#[test]
fn a_delete_can_be_undone_after_compactions_and_a_restart() {
    std::thread::scope(|scope| {
        for storage in [Storage::Sled, Storage::Fjall] {
            scope.spawn(move || undo_with(storage));
        }
    });
}

fn undo_with(storage: Storage) {
    let root = tempfile::tempdir().unwrap();
    let config = NodeConfig { storage: Some(storage), ..config(root.path()) };
    let server = Server::start(config.clone());
    let mut keys = Keys::new();
    let mut states = Vec::new();
    server.write(Txn::put("prod0", "outside the prefix"));
    for number in 0..8 {
        let key = format!("prod/{}", number % 6);
        let value = number.to_string().repeat(300_000);
        let revision = server.write(Txn::put(key.clone(), value.clone()));
        keys.insert(key, value);
        states.push((revision, keys.clone()));
        if number == 3 {
            server.call(Kind::Snapshot, Vec::new());
        }
    }
    let before = wall_ms();
    eventually("a later time", || wall_ms() > before);
    let deleted = keys.keys().map(|key| server.write(Txn::delete(key.clone()))).max().unwrap();
    server.call(Kind::Compact, Vec::new());
    drop(server);

    let server = Server::start(config);
    server.call(Kind::Compact, Vec::new());
    server.await_oldest(0);
    assert!(server.export(At::Time(before), "prod/").unwrap() == states[7]);
    // From the empty state, from a snapshot alone, and from a snapshot and the log.
    for state in [&states[1], &states[3], &states[6], &(deleted, Keys::new())] {
        assert!(server.export(At::Revision(state.0), "prod/").unwrap() == *state, "revision {}", state.0);
    }
    assert_eq!(files(root.path(), "tmp").len(), 1);
    drop(server);
    assert!(files(root.path(), "tmp").is_empty());
}

#[test]
fn history_expires_and_errors_name_the_oldest_state() {
    let root = tempfile::tempdir().unwrap();
    let server = Server::start(config(root.path()));
    let [first, second, third] = three_snapshots(&server);
    drop(server);
    for path in &files(root.path(), "snap")[..2] {
        File::open(path).unwrap().set_modified(SystemTime::now() - Duration::from_millis(2 * HOUR_MS)).unwrap();
    }
    // What a crash during an export leaves.
    fs::create_dir_all(root.path().join("group-0/snapshots/export-7.tmp/store")).unwrap();

    let server = Server::start(config(root.path()));
    assert!(files(root.path(), "tmp").is_empty());
    server.await_oldest(second);
    assert_eq!(files(root.path(), "snap").len(), 2);
    for (at, code) in [
        (At::Revision(first), Code::Compacted),
        (At::Time(wall_ms() - HOUR_MS), Code::Compacted),
        (At::Revision(third + 1), Code::Invalid),
        (At::Time(wall_ms() + HOUR_MS), Code::Invalid),
    ] {
        let refusal = server.export(at, "").unwrap_err();
        assert_eq!(refusal.code, code, "{refusal}");
        assert!(refusal.message.contains(&format!("begins at revision {second} (20")), "{refusal}");
    }
    assert_eq!(server.export(At::Revision(second), "").unwrap().1["k"], "2");
}

#[test]
fn a_short_disk_costs_the_history_and_has_no_space_for_an_export() {
    let root = tempfile::tempdir().unwrap();
    let config = NodeConfig { keep_history: 1_000, ..config(root.path()) };
    let [.., third] = three_snapshots(&Server::start(config.clone()));
    assert_eq!(files(root.path(), "snap").len(), 3);

    let server = Server::start(NodeConfig { disk_reserve_bytes: Some(1 << 60), ..config });
    eventually("only one snapshot", || files(root.path(), "snap").len() == 1);
    server.await_oldest(third);
    let refusal = server.export(At::Revision(third), "").unwrap_err();
    assert!(refusal.message.contains("no room for a temporary copy"), "{refusal}");
    eventually("no temporary files", || files(root.path(), "tmp").is_empty());
}

#[test]
fn two_exports_at_once_take_turns() {
    let root = tempfile::tempdir().unwrap();
    let server = Server::start(config(root.path()));
    let revisions = three_snapshots(&server);
    std::thread::scope(|scope| {
        for (revision, value) in revisions.into_iter().zip(["1", "2"]) {
            let server = &server;
            let root = root.path();
            scope.spawn(move || {
                assert_eq!(server.export(At::Revision(revision), "").unwrap().1["k"], value);
                assert!(files(root, "tmp").len() <= 1);
            });
        }
    });
}

async fn start_inline(root: &Path, disk: Arc<dyn Disk>) -> Node {
    let wire = Arc::new(Memory::default());
    let delays = Arc::new(SlowSync);
    let around = Surroundings { wire, disk, delays, host_bounds: Bounds::default() };
    Node::start_inline(config(root), Machine::KeyValue, Arc::new(Events::default()), around).await.unwrap()
}

fn oldest(node: &Node) -> Option<u64> {
    node.report().history.map(|oldest| oldest.revision)
}

/// A disk with as much free space as the test says.
#[derive(Clone)]
struct Free(Arc<AtomicU64>);

impl Hooks for Free {
    fn space(&self) -> Option<DiskSpace> {
        Some(DiskSpace { free_bytes: self.0.load(Ordering::Relaxed), total_bytes: 1 << 20 })
    }
}

#[test]
fn a_disk_without_space_for_an_export_costs_the_oldest_history_first() {
    simulate(async {
        let root = tempfile::tempdir().unwrap();
        let free = Arc::new(AtomicU64::new(1 << 40));
        let disk = Arc::new(HookedDisk(Free(free.clone())));
        let node = start_inline(root.path(), disk.clone()).await;
        let mut revisions = Vec::new();
        node.write(Txn::put("large", vec![7; 1_000_000]).encode().unwrap().into(), LONG).await.unwrap();
        for _ in 0..3 {
            put(&node).await;
            node.snapshot(LONG).await.unwrap();
            revisions.push(node.report().snapshot_index);
        }
        // Changes that have yet to reach the storage would count against the free space.
        node.close_inline().await;
        drop(node);
        let node = start_inline(root.path(), disk).await;
        pass(10).await;
        assert_eq!(oldest(&node), Some(0));
        let log = logged(async {
            free.store(1 << 20, Ordering::Relaxed);
            await_node(&node, |node| oldest(node) != Some(0)).await;
            free.store(1 << 40, Ordering::Relaxed);
            pass(15).await;
        });
        let log = log.await;
        assert_eq!(oldest(&node), Some(revisions[0]), "{log}");
        assert!(log.contains(&format!("Dropped the history before revision {} early", revisions[0])), "{log}");

        let log = logged(async {
            free.store(0, Ordering::Relaxed);
            await_node(&node, |node| oldest(node) == Some(revisions[2])).await;
        });
        assert!(log.await.contains("Dropped the history early, because the disk is short"));
        node.close_inline().await;
    });
}

#[test]
fn a_history_that_could_not_be_exported_is_reported_before_anyone_tries() {
    simulate(async {
        let root = tempfile::tempdir().unwrap();
        let free = Arc::new(AtomicU64::new(1 << 40));
        let disk = Arc::new(HookedDisk(Free(free.clone())));
        let node = start_inline(root.path(), disk.clone()).await;
        node.write(Txn::put("large", vec![7; 1_000_000]).encode().unwrap().into(), LONG).await.unwrap();
        // Changes that have yet to reach the storage would count against the free space.
        node.close_inline().await;
        drop(node);
        let node = start_inline(root.path(), disk).await;
        for (bytes, fits) in [(1 << 40, true), (1 << 20, false), (1 << 40, true)] {
            free.store(bytes, Ordering::Relaxed);
            pass(10).await;
            let status = node.status();
            let problem = node.report().problem;
            assert_eq!(oldest(&node), Some(0));
            assert!(status.contains(&format!(":exportable {fits}}}")), "{status}");
            assert!(node.metrics().contains(&format!("\nquorate_history_exportable {}\n", u8::from(fits))));
            assert_eq!(problem.map(|text| text.contains("needs about 2 MiB")), (!fits).then_some(true), "{status}");
        }
        node.close_inline().await;
    });
}

#[test]
fn the_history_of_a_server_that_caught_up_from_a_snapshot_begins_there() {
    fleet::run(async |fleet| {
        fleet.tune = |config| config.history_retention_ms = if config.name == "c" { HOUR_MS } else { 0 };
        fleet.start_voters().await;
        fleet.node("c").snapshot(LONG).await.unwrap();
        await_node(fleet.node("c"), |node| oldest(node) == Some(0)).await;
        fleet.close("c").await;
        pass(3).await;
        for _ in 0..100 {
            put(fleet.node("a")).await;
        }
        pass(5).await;
        fleet.start_each("c").await;
        await_node(fleet.node("c"), |node| oldest(node) >= Some(40)).await;
        pass(2).await;
        let status = fleet.node("c").report();
        assert_eq!(status.history.unwrap().revision, status.snapshot_index);
        assert_eq!(files(&fleet.dir("c"), "snap").len(), 1, "the earlier one is of no use without its log");
    });
}

/// A wall clock that the test sets.
struct SetClock(Dice, AtomicU64);

impl Chance for SetClock {
    fn fill(&self, bytes: &mut [u8]) {
        self.0.fill(bytes);
    }

    fn wall_ms(&self) -> u64 {
        self.1.load(Ordering::Relaxed)
    }
}

/// After one write under a clock that was ahead, every time until then meant the state before that write.
#[test]
fn a_time_that_a_wrong_clock_has_made_ambiguous_is_refused_with_its_revisions() {
    let root = tempfile::tempdir().unwrap();
    let start = wall_ms() - HOUR_MS;
    let clock = Arc::new(SetClock(Dice(AtomicU64::new(7)), AtomicU64::new(start)));
    let chance = enter(clock.clone());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let node = start_inline(root.path(), Arc::new(OsDisk)).await;
        for offset in [10, 50, 20, 30, 60] {
            clock.1.store(start + offset, Ordering::Relaxed);
            node.write(Txn::put("k", offset.to_string()).encode().unwrap().into(), LONG).await.unwrap();
            node.snapshot(LONG).await.unwrap();
        }
        node.close_inline().await;
    });
    drop((runtime, chance));

    let server = Server::start(config(root.path()));
    for (offset, value) in [(50, "30"), (60, "60")] {
        assert_eq!(server.export(At::Time(start + offset), "").unwrap().1["k"], value);
    }
    let refusal = server.export(At::Time(start + 40), "").unwrap_err();
    assert!(refusal.code == Code::Invalid && refusal.message.contains("at revision 1 or 4 then"), "{refusal}");
    assert_eq!([1, 4].map(|at| server.export(At::Revision(at), "").unwrap().1["k"].clone()), ["10", "30"]);
}
