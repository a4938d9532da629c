//! Online splits, in virtual time.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_engine::kv::WatchSink;
use quorate_engine::kv::op::{CountAnswer, Entry, Event, GetAnswer, Lifetime, Read, Txn, TxnOutcome, Write};
use quorate_engine::machine::Outcome;
use quorate_engine::node::Node;
use quorate_engine::partitions::{Layout, SplitOptions};
use quorate_engine::session::Consistency;
use quorate_engine::{Code, NodeConfig};
use tokio::time::{Instant, sleep, timeout};

use crate::support::Events;
use crate::support::fleet::{Fleet, await_node, pass, run};
use crate::support::inline::{NAMES, TIMEOUT};

const LONG: Duration = Duration::from_secs(120);

fn partitioned(config: &mut NodeConfig) {
    config.partitions = Some(Layout { replicas: 3, split_keys: Vec::new(), everywhere: vec![b"own/".into()] });
}

fn forced() -> SplitOptions {
    SplitOptions { force: true, replicas: 3, everywhere: vec![b"own/".into()] }
}

fn split(node: &Node, key: &str) -> impl Future<Output = Outcome> + use<> {
    node.split(key.into(), forced(), LONG)
}

fn txn(writes: impl IntoIterator<Item = Write>) -> Txn {
    Txn { guards: Vec::new(), writes: writes.into_iter().collect(), else_writes: Vec::new() }
}

async fn write(node: &Node, txn: Txn) -> u64 {
    let outcome = node.write(txn.encode().unwrap().into(), TIMEOUT).await;
    TxnOutcome::decode(outcome.unwrap_or_else(|failure| panic!("{failure} {}", node.status()))).unwrap().revision
}

/// After a [`vector`], the suffix of these keys is another element.
async fn fill(node: &Node, prefix: &str, keys: usize) {
    let put = |at| Write::Put { key: format!("{prefix} {at:03}\0\0").into(), value: vec![7; 200].into() };
    write(node, txn((0..keys).map(put))).await;
}

/// The JVM's encoding of the prefix of vectors that start with these strings.
fn vector(elements: &[&str]) -> String {
    elements.iter().fold("\x01\x30".into(), |key, element| format!("{key} {element}\0"))
}

async fn read(node: &Node, read: Read) -> Bytes {
    node.read(Consistency::Linearizable, read.encode().into(), TIMEOUT).await.unwrap()
}

async fn get(node: &Node, key: &'static str) -> Option<Entry> {
    GetAnswer::decode(read(node, Read::Get { key: key.into() }).await).unwrap().found
}

async fn count(node: &Node) -> u64 {
    CountAnswer::decode(read(node, Read::Count { prefix: Bytes::new() }).await).unwrap().count
}

/// Waits until the partitions, in key order, store so many keys.
async fn await_keys(node: &Node, keys: &[u64]) {
    await_node(node, |node| node.partitions().iter().map(|one| one.keys).eq(keys.iter().copied())).await;
}

async fn await_phase(node: &Node, phase: &str) {
    let reached = async {
        while node.split_status().is_none_or(|split| split.phase != phase) {
            sleep(Duration::from_millis(1)).await;
        }
    };
    assert!(timeout(LONG, reached).await.is_ok(), "{phase} {}", node.status());
}

#[track_caller]
fn fails(outcome: Outcome, code: Code, text: &str) {
    let failure = outcome.unwrap_err();
    assert!(failure.code == code && failure.message.contains(text), "{failure:?}");
}

/// Increments `key` until `done`, checks every result, and returns the longest wait.
async fn increment(node: &Node, key: &'static str, done: &Cell<bool>) -> Duration {
    let mut longest = Duration::ZERO;
    let mut last = 0;
    let mut sum = 0;
    while !done.get() {
        let begun = Instant::now();
        let revision = write(node, Txn::add(key, 1)).await;
        assert!(revision > last);
        assert_eq!(get(node, key).await.unwrap().modified, revision);
        (longest, last, sum) = (longest.max(begun.elapsed()), revision, sum + 1);
        sleep(Duration::from_millis(10)).await;
    }
    write(node, Txn::add(key, -sum)).await;
    assert_eq!(get(node, key).await.unwrap().value, get(node, "own/zero").await.unwrap().value);
    longest
}

#[test]
fn an_undivided_store_is_split_under_load_and_needs_no_new_configuration() {
    run(async |fleet| {
        fleet.start_voters().await;
        let [a, b, c] = NAMES.map(|name| fleet.node(name));
        let done = Cell::new(false);
        for prefix in ["a", "h", "n", "z"] {
            fill(a, prefix, 10).await;
        }
        write(a, Txn::add("own/zero", 0)).await;
        write(b, Txn::put_for("session", "", Lifetime::Session)).await;
        let before = get(a, "k").await;
        let splits = async {
            assert_eq!(split(a, "m").await.unwrap(), [2, 0][..]);
            assert_eq!(b.split("g".into(), SplitOptions::default(), LONG).await.unwrap(), [3, 0][..]);
            done.set(true);
        };
        let waits = tokio::join!(increment(a, "i", &done), increment(b, "x", &done), increment(c, "y", &done), splits);
        println!("The longest waits in virtual time: {waits:?}");
        assert!(waits.0.max(waits.1).max(waits.2) < Duration::from_millis(200));
        pass(25).await;
        assert!(c.explain().contains("Partition 3 took over from partition 1 at #x67."));
        await_keys(c, &[10, 12, 23]).await;
        assert_eq!(Vec::from_iter(c.partitions().iter().map(|one| one.number)), [1, 3, 2]);
        assert_eq!(split(c, "m").await.unwrap(), [2, 0][..]);
        assert!(c.metrics().contains("quorate_splits_total 2"));
        let placed = c.report().placement.unwrap().partitions;
        assert!(placed.iter().any(|one| one.status.number == 3 && one.from == Some("g".into())));
        write(b, Txn::delete("session")).await;
        for name in NAMES {
            fleet.kill(name).await;
        }
        fleet.wipe("c");
        for name in ["a", "b", "c", "d"] {
            fleet.start(fleet.config(name)).await;
        }
        fleet.start(NodeConfig { read_replica: true, join_only: false, ..fleet.config("r") }).await;
        for node in ["r", "d", "c", "a"].map(|name| fleet.node(name)) {
            write(node, Txn::add("x", 1)).await;
            assert_eq!((count(node).await, get(node, "k").await), (45, before.clone()));
        }
        await_node(fleet.node("a"), |node| node.partitions().iter().any(|one| one.servers.contains(&"d".into()))).await;
    });
}

#[test]
fn a_split_survives_the_loss_of_any_server_or_all_in_every_phase() {
    for victims in [&NAMES[..1], &NAMES[1..2], &NAMES[2..], &NAMES] {
        run(async |fleet| {
            fleet.start_voters().await;
            fill(fleet.node("a"), "z", 40).await;
            let witness = if victims == ["a"] { "b" } else { "a" };
            for (key, phase) in [("m", "sealing"), ("n", "starting"), ("o", "copying"), ("p", "purging")] {
                drop(split(fleet.node(witness), key));
                await_phase(fleet.node(witness), phase).await;
                for name in victims {
                    fleet.kill(name).await;
                }
                if victims.len() == 1 {
                    await_node(fleet.node(witness), |node| node.split_status().is_none()).await;
                }
                for name in victims {
                    fleet.start(fleet.config(name)).await;
                }
                assert_eq!(count(fleet.node(witness)).await, 41);
                await_node(fleet.node(witness), |node| node.split_status().is_none()).await;
            }
            await_keys(fleet.node("a"), &[1, 0, 0, 0, 40]).await;
        });
    }
}

#[test]
fn a_cancelled_split_leaves_nothing_behind_and_its_child_is_reused() {
    for tune in [|_: &mut NodeConfig| {}, partitioned] {
        run(async |fleet| {
            fleet.tune = tune;
            fleet.start_voters().await;
            let [a, b, _] = NAMES.map(|name| fleet.node(name));
            assert_eq!(b.cancel_split(LONG).await.unwrap(), [0][..]);
            fill(a, "n", 600).await;
            let cancelled = split(a, "m");
            await_node(b, |node| node.split_status().is_some_and(|it| (1..it.total_bytes).contains(&it.copied_bytes)))
                .await;
            assert_eq!(b.cancel_split(LONG).await.unwrap(), [1][..]);
            fails(cancelled.await, Code::Unavailable, "was cancelled");
            assert_eq!(count(a).await, 601);
            pass(30).await;
            await_node(a, |node| node.metrics().contains("quorate_store_keys 601\n")).await;
            write(a, txn([Write::DeleteRange { from: "n".into(), to: "n 590".into(), limit: 0 }])).await;
            let second = split(a, "l");
            await_phase(b, "sealing").await;
            fails(b.cancel_split(LONG).await, Code::Invalid, "cannot be cancelled");
            assert_eq!(second.await.unwrap(), [2, 0][..]);
            await_keys(a, &[1, 10]).await;
        });
    }
}

/// Watches like a distributed map.
struct OpenMap;

impl WatchSink for OpenMap {
    fn event(&self, _event: Vec<u8>) -> bool {
        true
    }

    fn wants_progress(&self) -> bool {
        true
    }
}

#[test]
fn split_keys_that_would_break_something_are_refused_or_need_confirmation() {
    run(async |fleet| {
        fleet.start_voters().await;
        let [a, b, _] = NAMES.map(|name| fleet.node(name));
        let unforced = |key: String| a.split(key.into(), SplitOptions::default(), LONG);
        let check = |key: String| a.check_split(key.into(), SplitOptions::default(), LONG);
        fails(unforced("m".into()).await, Code::Invalid, "History, replay");
        assert!(check("m".into()).await.unwrap().starts_with(b"A split cannot be undone.\n"));
        assert!(a.report().placement.is_none());
        write(a, txn([Write::Declare { prefix: "d/".into() }])).await;
        let _map = b.watch(0, false, b"map/", Arc::new(OpenMap)).unwrap();
        for key in ["d/", "map/"] {
            for (key, text) in [("", "1 to"), ("own/1", "every server"), ("d/1", "declared"), ("map/1", "on \"b\"")] {
                fails(split(a, key).await, Code::Invalid, text);
            }
            fails(split(a, "\x02_tokens/m").await, Code::Invalid, "every server");
            split(a, key).await.unwrap();
        }
        assert_eq!(check(vector(&["users"])).await.unwrap(), "");
        fails(unforced(vector(&["users", "m"])).await, Code::Invalid, "can no longer be opened");
        split(a, &vector(&["users", "m"])).await.unwrap();
        assert_eq!(check(vector(&["users", "t"])).await.unwrap(), "");
        assert_ne!(check(vector(&["users", "t", "x"])).await.unwrap(), "");
        assert_ne!(check(vector(&["orders", "t"])).await.unwrap(), "");
        let overtaken = split(a, "z/1");
        await_phase(b, "starting").await;
        let _late = b.watch(0, false, b"z/", Arc::new(OpenMap)).unwrap();
        fails(overtaken.await, Code::Unavailable, "is open on");
        let group = NodeConfig { group: Some("orders".into()), ..fleet.config("a") };
        let group = a.start_group(group, Arc::new(Events::default())).unwrap();
        fails(split(&group, "m").await, Code::Invalid, "not a group");
    });
}

async fn restart(fleet: &mut Fleet, config: NodeConfig) {
    fleet.close(&config.name).await;
    fleet.start(config).await;
    pass(3).await;
}

#[test]
fn a_split_names_the_server_that_prevents_it() {
    run(async |fleet| {
        fleet.start_voters().await;
        restart(fleet, NodeConfig { forward: false, ..fleet.config("c") }).await;
        fails(split(fleet.node("a"), "m").await, Code::Invalid, "restart \"c\" without :forward?");
        fleet.kill("b").await;
        fleet.kill("c").await;
        fails(fleet.node("a").split("m".into(), forced(), TIMEOUT).await, Code::Unavailable, "Nothing was changed");
    });
}

#[test]
fn concurrent_splits_take_turns_while_a_server_is_drained() {
    run(async |fleet| {
        fleet.tune = partitioned;
        fleet.start_voters().await;
        fleet.start(fleet.config("d")).await;
        fleet.await_members("a b c d").await;
        let [a, b, c] = NAMES.map(|name| fleet.node(name));
        fill(a, "z", 100).await;
        let splits = [split(a, "m"), split(b, "m"), split(c, "t")];
        await_phase(a, "starting").await;
        a.remove_member("d", LONG).await.unwrap();
        let numbers = futures_util::future::try_join_all(splits).await.unwrap();
        assert!(numbers[0] == numbers[1] && numbers[1] != numbers[2]);
        await_keys(a, &[1, 0, 100]).await;
        assert!(a.partitions().iter().all(|one| one.servers.len() == 3 && !one.servers.contains(&"d".into())));
    });
}

#[test]
fn partitions_are_split_by_size_but_never_inside_what_may_be_a_map() {
    run(async |fleet| {
        fleet.tune = |config| config.split_bytes = Some(8 << 10);
        fleet.start_voters().await;
        let a = fleet.node("a");
        for (prefix, keys) in [(vector(&["big"]), 60), (vector(&["small"]), 20), ("z".into(), 60)] {
            fill(a, &prefix, keys).await;
        }
        await_node(fleet.node("b"), |node| node.report().unsplittable.contains_key(&0)).await;
        split(a, "m").await.unwrap();
        fleet.await_status("b", "Most of its data starts with #x01302062696700").await;
        await_node(a, |node| node.partitions().len() == 4 && node.split_status().is_none()).await;
        pass(10).await;
        let keys = Vec::from_iter(a.partitions().iter().map(|one| one.keys));
        assert!(matches!(keys[..], [60, 21, 25..=35, 25..=35]), "{keys:?}");
        split(a, &vector(&["big", "001"])).await.unwrap();
        await_node(a, |node| node.partitions().len() == 6 && node.report().unsplittable.is_empty()).await;
        assert_eq!(count(a).await, 141);
    });
}

/// A single server whose store starts with so many `partitions`. Printable keys are in the last.
fn alone(fleet: &Fleet, partitions: u8) -> NodeConfig {
    let mut config = fleet.config("a");
    let split_keys = (1..partitions).map(|at| vec![3, at]).collect();
    config.servers.retain(|name, _| name == "a");
    NodeConfig { partitions: Some(Layout { replicas: 1, split_keys, everywhere: Vec::new() }), ..config }
}

#[test]
fn splits_stop_at_64_partitions() {
    run(async |fleet| {
        let a = fleet.start(NodeConfig { split_bytes: Some(8 << 10), ..alone(fleet, 63) }).await;
        let (x, y) = tokio::join!(split(a, "x"), split(a, "y"));
        let (key, last, refused) = if x.is_ok() { ("x", x, y) } else { ("y", y, x) };
        assert_eq!(last.unwrap(), [64, 0][..]);
        fails(refused, Code::Invalid, "64 partitions, which is the limit");
        fails(a.check_split("m".into(), forced(), LONG).await, Code::Invalid, "which is the limit");
        assert_eq!(split(a, key).await.unwrap(), [64, 0][..]);
        fill(a, "z", 60).await;
        await_node(a, |node| {
            node.report().unsplittable.get(&64).is_some_and(|why| why.starts_with("The store has 64 partitions"))
        })
        .await;
        assert_eq!((a.partitions().len(), count(a).await), (64, 60));
    });
}

#[test]
fn the_progress_keeps_up_with_the_copy() {
    run(async |fleet| {
        let a = fleet.start(alone(fleet, 1)).await;
        fill(a, "z", 100).await;
        drop(split(a, "m"));
        await_phase(a, "copying").await;
        while let Some(status) = a.split_status() {
            let keys = a.inspect_store(2).unwrap().entries();
            assert!(status.copied_bytes >= keys * 200, "{keys} keys: {status:?}");
            assert!(status.phase == "copying" || status.copied_bytes == status.total_bytes, "{status:?}");
            sleep(Duration::from_millis(1)).await;
        }
    });
}

#[test]
fn the_first_split_has_an_estimated_total_from_its_start() {
    run(async |fleet| {
        let a = fleet.start(NodeConfig { partitions: None, ..alone(fleet, 1) }).await;
        fill(a, "z", 100).await;
        drop(split(a, "m"));
        await_phase(a, "starting").await;
        let status = a.split_status().unwrap();
        assert!(status.partition == 0 && status.total_bytes >= 100 * 200, "{status:?}");
    });
}

#[test]
fn recovery_is_not_advised_while_the_new_partition_has_a_quorum() {
    run(async |fleet| {
        fleet.tune = partitioned;
        fleet.start_voters().await;
        fill(fleet.node("a"), "z", 10).await;
        fleet.kill("c").await;
        sleep(Duration::from_secs(5)).await;
        let a = fleet.node("a");
        let done = split(a, "m");
        await_phase(a, "starting").await;
        while let Some(status) = a.split_status() {
            assert!(status.problem.as_ref().is_none_or(|problem| !problem.contains("recover")), "{status:?}");
            sleep(Duration::from_millis(1)).await;
        }
        done.await.unwrap();
    });
}

#[test]
fn recovery_is_advised_once_the_new_partition_has_lost_its_quorum() {
    run(async |fleet| {
        fleet.tune = partitioned;
        fleet.start_voters().await;
        fill(fleet.node("a"), "z", 600).await;
        drop(split(fleet.node("a"), "m"));
        await_phase(fleet.node("a"), "copying").await;
        fleet.kill("b").await;
        fleet.kill("c").await;
        fleet.await_status("a", "The new partition 2 has no leader: start").await;
    });
}

#[derive(Default)]
struct Recorded(Mutex<Vec<Event>>);

impl WatchSink for Recorded {
    fn event(&self, event: Vec<u8>) -> bool {
        self.0.lock().push(Event::decode(Bytes::from(event)).unwrap());
        true
    }
}

#[test]
fn a_watch_gets_from_a_follower_the_changes_that_a_restarted_leader_lacks() {
    run(async |fleet| {
        fleet.tune = partitioned;
        fleet.start_voters().await;
        let first = write(fleet.node("b"), Txn::put("k", "old")).await;
        // Once a replica has stored a change, it does not apply it again after a restart.
        pass(30).await;
        fleet.close("a").await;
        fleet.start_each("a").await;
        fleet.node("b").move_partition(1, ["a", "b", "c"].map(String::from).into(), LONG).await.unwrap();
        for name in NAMES {
            await_node(fleet.node(name), |node| node.partitions()[0].leader.as_deref() == Some("a")).await;
        }
        let last = write(fleet.node("a"), Txn::put("k", "new")).await;
        let own = Arc::new(Recorded::default());
        fleet.node("a").inspect_store(1).unwrap().watch(first, true, b"k", own.clone()).unwrap();
        assert!(matches!(own.0.lock()[0], Event::Compacted { .. }));

        let replayed = async |node: &Node| {
            let events = Arc::new(Recorded::default());
            node.watch(first, true, b"k", events.clone()).unwrap();
            pass(5).await;
            let revision = |event: &Event| match event {
                Event::Put { revision, .. } => Some(*revision),
                Event::Compacted { .. } => Some(0),
                _ => None,
            };
            Vec::from_iter(events.0.lock().iter().filter_map(revision))
        };
        fleet.kill("c").await;
        assert_eq!(replayed(fleet.node("a")).await, [first, last]);
        assert_eq!(replayed(fleet.node("b")).await, [first, last]);
        fleet.start_each("c").await;
        pass(5).await;
        fleet.kill("b").await;
        assert_eq!(replayed(fleet.node("a")).await, [0, last]);
    });
}

#[test]
fn running_replicas_give_up_memory_to_new_partitions() {
    run(async |fleet| {
        let a = fleet.start(alone(fleet, 1)).await;
        let first = write(a, Txn::put("a", "")).await;
        // More than an eighth of the watch history.
        for _ in 0..9 {
            write(a, Txn::put("b", vec![7; 1 << 20])).await;
        }
        let store = a.inspect_store(1).unwrap();
        for (key, shares, compactions) in [("w", 2, 1), ("x", 4, 2), ("y", 4, 2), ("z", 8, 3)] {
            let last = split(a, key).await.unwrap()[0].into();
            await_node(a, |node| (1..=last).all(|number| node.inspect_store(number).unwrap().shares() == shares)).await;
            await_node(a, |_| store.usage().compactions == compactions).await;
            let events = Arc::new(Recorded::default());
            store.watch(first, true, b"a", events.clone()).unwrap();
            assert_eq!(matches!(events.0.lock()[0], Event::Compacted { .. }), shares == 8);
        }
        assert_eq!(count(a).await, 2);
    });
}
