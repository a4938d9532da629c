//! Reads and watches give the results of one log while the store is being split, on members and clients.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use quorate_engine::client::Client;
use quorate_engine::kv::WatchSink;
use quorate_engine::kv::op::{CountAnswer, Event, GetAnswer, Read, ScanAnswer, Txn, WalkAnswer, Write};
use quorate_engine::machine::Outcome;
use quorate_engine::node::Node;
use quorate_engine::partitions::SplitOptions;
use quorate_engine::session::Consistency::{self, Lease, Linearizable, Local};
use quorate_engine::{Code, Failure};

use super::support::{LAYOUTS, LONG, run};
use crate::support::fleet::{Fleet, pause, until};
use crate::support::inline::NAMES;
use crate::support::network::{APP, Network};
use crate::support::store::{command, outcome};

#[derive(Clone, Copy)]
enum User<'a> {
    Member(&'a Node),
    Client(&'a Client),
}

fn users<'a>(fleet: &'a Fleet, client: &'a Client) -> Vec<User<'a>> {
    fleet.nodes.values().map(User::Member).chain([User::Client(client)]).collect()
}

impl User<'_> {
    async fn read(self, consistency: Consistency, read: Read) -> Bytes {
        let answer = match self {
            User::Member(node) => node.read(consistency, read.encode().into(), LONG),
            User::Client(client) => client.read(consistency, read.encode().into(), LONG),
        };
        answer.await.unwrap()
    }

    async fn barrier(self) {
        let passed = match self {
            User::Member(node) => node.barrier(Linearizable, LONG),
            User::Client(client) => client.barrier(Linearizable, LONG),
        };
        passed.await.unwrap();
    }

    /// The number that [`User::set`] has stored; 0 before.
    async fn get(self, consistency: Consistency, key: &str) -> u64 {
        let answer = GetAnswer::decode(self.read(consistency, Read::Get { key: key.to_owned().into() }).await);
        answer.unwrap().found.map_or(0, |entry| u64::from_le_bytes(entry.value[..].try_into().unwrap()))
    }

    fn set(self, keys: &[impl AsRef<str>], number: u64) -> BoxFuture<'static, Outcome> {
        let put = |key: &str| Write::Put { key: key.to_owned().into(), value: number.to_le_bytes().to_vec().into() };
        let txn = Txn { writes: keys.iter().map(|key| put(key.as_ref())).collect(), ..Txn::put("", "") };
        match self {
            User::Member(node) => node.write(command(&txn), LONG),
            User::Client(client) => client.write(command(&txn), LONG),
        }
    }

    async fn put(self, key: &str) -> u64 {
        outcome(self.set(&[key], 0).await).revision
    }

    async fn scan(self, consistency: Consistency) -> Vec<Bytes> {
        let mut keys = Vec::new();
        loop {
            let read = Read::Scan { prefix: "".into(), after: keys.last().cloned(), limit: 4, keys_only: true };
            let page = ScanAnswer::decode(self.read(consistency, read).await).unwrap();
            keys.extend(page.entries.into_iter().map(|entry| entry.key));
            if !page.more {
                return keys;
            }
        }
    }

    fn watch(self, from: u64, prefix: &str, progress: bool) -> Result<Arc<Seen>, Failure> {
        let seen = Arc::new(Seen { progress, ..Seen::default() });
        match self {
            User::Member(node) => node.watch(from, false, prefix.as_bytes(), seen.clone()).map(|_| seen),
            User::Client(client) => client.watch(from, false, prefix.as_bytes(), seen.clone()).map(|_| seen),
        }
    }
}

#[derive(Default)]
struct Seen {
    events: Mutex<Vec<Event>>,
    progress: bool,
    full: AtomicBool,
}

impl WatchSink for Seen {
    fn event(&self, event: Vec<u8>) -> bool {
        let room = !self.full.load(Ordering::Relaxed);
        self.events.lock().extend(room.then(|| Event::decode(event.into()).unwrap()));
        room
    }

    fn wants_progress(&self) -> bool {
        self.progress
    }
}

impl Seen {
    /// The revisions of the puts of `wanted`, with 0 for each gap and deletion.
    fn changes(&self, wanted: &str) -> Vec<u64> {
        let revision = |event: &Event| match event {
            Event::Put { revision, key, .. } => (key == wanted).then_some(*revision),
            Event::Compacted { .. } | Event::Delete { .. } => Some(0),
            Event::Progress { .. } => None,
        };
        self.events.lock().iter().filter_map(revision).collect()
    }

    /// Asserts that resuming after any event would have missed none of the later ones.
    fn assert_resumable(&self) {
        let events = self.events.lock();
        let mut next = 0;
        for event in events.iter() {
            assert!(!matches!(event, Event::Put { revision, .. } if *revision < next), "{events:?}");
            next = next.max(event.next_revision());
        }
    }
}

fn forced() -> SplitOptions {
    SplitOptions { force: true, replicas: 3, everywhere: vec![b"lock".into()] }
}

async fn split(node: &Node, key: &str) {
    node.split(key.into(), forced(), LONG).await.unwrap();
}

/// Repeats `step` for each user while an undivided store becomes four partitions, and a little longer.
async fn while_splitting<'a>(fleet: &Fleet, users: &[User<'a>], step: impl AsyncFn(usize, User<'a>)) {
    fleet.network.delay_servers(Duration::from_millis(2));
    let done = Cell::new(false);
    let splitting = async {
        for key in ["m", "t", "f"] {
            split(&fleet.nodes["a"], key).await;
        }
        pause(100).await;
        done.set(true);
    };
    let using = users.iter().enumerate().map(async |(number, user)| {
        while !done.get() {
            step(number, *user).await;
            pause(5).await;
        }
    });
    tokio::join!(splitting, join_all(using));
}

#[test]
fn every_kind_of_read_is_right_in_every_phase() {
    run(LAYOUTS[0], async |fleet| {
        let client = fleet.connect(&NAMES).await;
        let users = users(fleet, &client);
        let keys = ["a", "g", "lock", "ly", "n", "x0", "x1", "x2", "x3"];
        users[0].set(&keys, 0).await.unwrap();
        join_all(users.iter().map(|user| user.barrier())).await;
        let last = Cell::new(0);
        while_splitting(fleet, &users.repeat(2), async |number, user| {
            last.set(last.get() + 1);
            let value = last.get();
            let consistency = [Linearizable, Lease, Local][last.get() as usize % 3];
            if let Some(key) = keys.get(5 + number) {
                user.set(&[key], value).await.unwrap();
                assert_eq!(user.get(Local, key).await, value);
                assert_eq!(users[(number + 1) % 4].get(Linearizable, key).await, value);
                return user.barrier().await;
            }
            let count = CountAnswer::decode(user.read(consistency, Read::Count { prefix: "".into() }).await);
            assert_eq!(count.unwrap().count, keys.len() as u64, "{consistency:?}");
            assert_eq!(user.scan(consistency).await, keys, "{consistency:?}");
        })
        .await;
    });
}

#[test]
fn watches_follow_their_keys_and_have_each_change_before_its_writer_is_answered() {
    run(LAYOUTS[0], async |fleet| {
        let client = fleet.connect(&NAMES).await;
        let users = users(fleet, &client);
        let keys = ["g", "n", "x", "y"];
        let own: Vec<_> = users.iter().zip(keys).map(|(user, key)| user.watch(0, key, true).unwrap()).collect();
        let mut whole: Vec<_> = users.iter().map(|user| user.watch(0, "", false).unwrap()).collect();
        let written = Mutex::new(keys.map(|_| Vec::new()));
        while_splitting(fleet, &users, async |number, user| {
            let revision = user.put(keys[number]).await;
            written.lock()[number].push(revision);
            assert_eq!(own[number].changes(keys[number]), written.lock()[number]);
        })
        .await;
        own.iter().for_each(|seen| seen.assert_resumable());
        let written = written.into_inner();
        let last = *written[2].last().unwrap();
        for user in &users {
            whole.push(user.watch(1, "", false).unwrap());
            assert_eq!(user.watch(last, "", false).err().unwrap().code, Code::CrossPartition);
            for start in [0, written[2].len() / 2, written[2].len() - 1] {
                let seen = user.watch(written[2][start], "x", true).unwrap();
                user.barrier().await;
                assert_eq!(seen.changes("x"), written[2][start..]);
            }
        }
        pause(2_000).await;
        whole.iter().for_each(|seen| assert_eq!(keys.map(|key| seen.changes(key)), written));
    });
}

#[test]
fn a_member_and_a_client_that_were_cut_off_catch_up_across_several_splits() {
    run(LAYOUTS[0], async |fleet| {
        let [leader, other, absent] = fleet.roles();
        let client = fleet.connect(&[leader]).await;
        let node = &fleet.nodes[leader];
        let writer = User::Member(node);
        let users = [User::Member(&fleet.nodes[absent]), User::Client(&client)];
        let seen = users.map(|user| user.watch(0, "x", true).unwrap());
        fleet.network.separate(APP, &NAMES);
        fleet.network.cut(APP);
        let mut written = vec![writer.put("x").await];
        split(node, "f").await;
        fleet.network.separate(absent, &[leader, other]);
        for (key, stays) in [("m", "g"), ("t", "n")] {
            written.push(writer.put("x").await);
            split(node, key).await;
            // The parent's revisions pass those of the child.
            join_all((0..50).map(|_| writer.put(stays))).await;
        }
        written.push(writer.put("x").await);
        fleet.network.delay_servers(Duration::from_millis(5));
        fleet.network.heal();
        assert_watches_come_first(&users, &seen, &written).await;
    });
}

/// Asserts that each user's watch of "x" is up to date when a read or a write there is answered.
async fn assert_watches_come_first(users: &[User<'_>], seen: &[Arc<Seen>], written: &[u64]) {
    let checks = users.iter().zip(seen).map(async |(user, seen)| {
        let reading = async {
            user.get(Linearizable, "x").await;
            assert_eq!(seen.changes("x"), written);
        };
        let writing = async {
            let revision = user.put("xx").await;
            assert!(seen.changes("xx").contains(&revision));
        };
        tokio::join!(reading, writing);
        seen.assert_resumable();
    });
    join_all(checks).await;
}

async fn heal_soon(fleet: &Fleet) {
    pause(1_000).await;
    fleet.network.heal();
}

#[test]
fn the_child_answers_only_after_a_watch_has_read_an_unreachable_parent() {
    run(LAYOUTS[0], async |fleet| {
        let [leader, _, absent] = fleet.roles();
        let client = fleet.connect(&[leader]).await;
        let node = &fleet.nodes[leader];
        let users = [User::Member(node), User::Client(&client)];
        node.split("f".into(), SplitOptions { replicas: 1, ..forced() }, LONG).await.unwrap();
        node.move_partition(2, vec![absent.into()], LONG).await.unwrap();
        let before = users[0].put("x").await;
        node.split("m".into(), SplitOptions::default(), LONG).await.unwrap();
        node.move_partition(3, vec![leader.into()], LONG).await.unwrap();
        let written = [before, users[1].put("x").await];
        fleet.network.separate(absent, &NAMES);
        let seen = users.map(|user| user.watch(before, "x", true).unwrap());
        tokio::join!(assert_watches_come_first(&users, &seen, &written), heal_soon(fleet));
    });
}

#[test]
fn a_replica_that_has_missed_the_seal_does_not_count_the_moved_keys() {
    run(LAYOUTS[1], async |fleet| {
        let [leader, other, lagging] = fleet.roles();
        let node = &fleet.nodes[leader];
        let reader = User::Member(&fleet.nodes[lagging]);
        node.move_partition(2, [other, leader, lagging].map(String::from).into(), LONG).await.unwrap();
        reader.set(&["n", "x"], 0).await.unwrap();
        pause(1_000).await;
        fleet.network.hold(other, lagging);
        split(node, "t").await;
        reader.get(Linearizable, "lock").await;
        let (count, ()) = tokio::join!(reader.read(Local, Read::Count { prefix: "".into() }), heal_soon(fleet));
        assert_eq!(CountAnswer::decode(count).unwrap().count, 2);
    });
}

#[test]
fn a_watch_that_lost_events_in_the_parent_is_told_so_in_the_child() {
    for layout in LAYOUTS {
        run(layout, async |fleet| {
            let client = fleet.connect(&NAMES).await;
            let users = users(fleet, &client);
            let seen: Vec<_> = users.iter().map(|user| user.watch(0, "x", false).unwrap()).collect();
            seen.iter().for_each(|seen| seen.full.store(true, Ordering::Relaxed));
            users[0].put("x").await;
            split(&fleet.nodes["a"], "t").await;
            pause(1_000).await;
            seen.iter().for_each(|seen| seen.full.store(false, Ordering::Relaxed));
            until(|| seen.iter().all(|seen| seen.changes("x") == [0])).await;
            let revision = users[0].put("x").await;
            until(|| seen.iter().all(|seen| seen.changes("x") == [0, revision])).await;
        });
    }
}

#[test]
fn a_prefix_that_a_client_of_another_server_watches_with_progress_is_not_cut() {
    for layout in LAYOUTS {
        run(layout, async |fleet| {
            let client = fleet.connect(&["b"]).await;
            User::Client(&client).watch(0, "x", true).unwrap();
            User::Client(&client).barrier().await;
            assert_eq!(fleet.nodes["a"].split("x5".into(), forced(), LONG).await.unwrap_err().code, Code::Invalid);
            split(&fleet.nodes["a"], "x").await;
        });
    }
}

#[test]
fn cursors_continue_across_splits_in_both_directions() {
    for layout in LAYOUTS {
        run(layout, async |fleet| {
            let client = fleet.connect(&NAMES).await;
            let users = [User::Member(&fleet.nodes["b"]), User::Client(&client)];
            let mut cursors = Vec::new();
            let keys = ["a", "g", "lock", "n", "x"].map(|start| (1000..1400).map(move |end| format!("{start}{end}")));
            let keys: Vec<String> = keys.into_iter().flatten().collect();
            for part in keys.chunks(100) {
                users[0].set(part, 0).await.unwrap();
            }
            for (user, descending) in users.into_iter().flat_map(|user| [(user, false), (user, true)]) {
                let first = user.read(Linearizable, Read::Walk { from: "a".into(), to: "z".into(), descending }).await;
                cursors.push((user, descending, WalkAnswer::decode(first).unwrap()));
            }
            split(&fleet.nodes["a"], "t").await;
            split(&fleet.nodes["a"], "f").await;
            for (user, descending, WalkAnswer { mut part, walk }) in cursors {
                assert!(part.more);
                let mut found = part.entries;
                while part.more {
                    part = WalkAnswer::decode(user.read(Local, Read::Next { walk }).await).unwrap().part;
                    found.extend(part.entries);
                }
                if descending {
                    found.reverse();
                }
                assert!(found.iter().map(|entry| &entry.key).eq(&keys), "{} keys", found.len());
            }
        });
    }
}

#[test]
fn a_local_read_after_catching_up_is_never_stale_and_the_next_one_needs_no_leader() {
    run(LAYOUTS[1], async |fleet| {
        let leader = fleet.nodes["a"].partitions()[1].leader.clone().unwrap();
        let lagging = NAMES.into_iter().find(|name| *name != leader).unwrap();
        let reader = User::Member(&fleet.nodes[lagging]);
        fleet.network.separate(lagging, &NAMES);
        User::Member(&fleet.nodes[&leader]).set(&["x"], 1).await.unwrap();
        assert_eq!(reader.get(Local, "x").await, 0);
        fleet.nodes[lagging].catch_up();
        assert_eq!(tokio::join!(reader.get(Local, "x"), heal_soon(fleet)).0, 1);
        pause(3_000).await;
        assert_eq!(reader.get(Local, "x").await, 1);
        fleet.network.separate(lagging, &NAMES);
        assert_eq!(reader.get(Local, "x").await, 1);
    });
}

/// Cuts all clients off at the first event, before its writer is answered.
struct CutsClients(Network);

impl WatchSink for CutsClients {
    fn event(&self, _event: Vec<u8>) -> bool {
        self.0.separate(APP, &NAMES);
        true
    }
}

#[test]
fn whoever_sees_one_part_of_a_transaction_sees_the_others_although_its_coordinator_is_gone() {
    run(LAYOUTS[1], async |fleet| {
        let client = fleet.connect(&NAMES).await;
        let node = &fleet.nodes[fleet.roles()[0]];
        let reader = User::Member(node);
        let writer = User::Client(&client);
        let seen = reader.watch(0, "x", true).unwrap();
        writer.set(&["lock", "x", "y"], 1).await.unwrap();
        fleet.network.delay_servers(Duration::from_millis(5));
        node.watch(0, true, b"lock", Arc::new(CutsClients(fleet.network.clone()))).unwrap();
        let _unanswered = writer.set(&["lock", "x"], 2);
        pause(300).await;
        assert_eq!((reader.get(Local, "lock").await, reader.get(Local, "x").await), (2, 1));
        assert_eq!(reader.get(Linearizable, "y").await, 1);
        assert_eq!(reader.get(Local, "x").await, 1, "the read of another key did not wait");
        node.catch_up();
        let gets = join_all([Linearizable, Lease, Local].map(|consistency| reader.get(consistency, "x")));
        let changes = async {
            reader.barrier().await;
            seen.changes("x").len()
        };
        assert_eq!(tokio::join!(gets, changes), (vec![2; 3], 2));
    });
}
