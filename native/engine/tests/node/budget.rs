//! What a memory budget bounds, and what it must not take away.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_engine::codec::Reader;
use quorate_engine::kv::op::{Read, Txn, Write};
use quorate_engine::limits::FRAME_BYTES_MAX;
use quorate_engine::partitions::{Layout, SplitOptions};
use quorate_engine::protocol::{self, Hello, Query, Request, Response, Welcome};
use quorate_engine::session::{Consistency, Kind, Polled, Queue, Session};
use quorate_engine::{Code, NodeConfig, Storage, memory, node};
use tokio::time::Instant;

use crate::clients::support::{LAYOUTS, LONG, TOKEN, run};
use crate::memory::has_budget;
use crate::support::fleet::{client_address, pause};
use crate::support::network::APP;
use crate::support::store::command;
use crate::support::{Cluster, block_on};

/// Two of these fit into a consumer's share of the smallest budget.
const VALUE_BYTES: usize = 1_000_000;
const READS: usize = 12;

fn get() -> Bytes {
    Read::Get { key: "large".into() }.encode().into()
}

fn put() -> Txn {
    Txn::put("large", vec![7; VALUE_BYTES])
}

/// The status and the size of each completion that is waiting now.
fn completions(session: &dyn Session, out: &mut [u8]) -> Vec<(u8, usize)> {
    let Polled::Bytes(bytes) = session.poll(Queue::Events, out, 0, LONG) else { panic!("no records") };
    let mut records = Reader::new(Bytes::copy_from_slice(&out[..bytes]));
    let mut found = Vec::new();
    while records.remaining() > 0 {
        let mut record = Reader::new(records.bytes().unwrap());
        if record.u8().unwrap() == 1 {
            record.u64().unwrap();
            found.push((record.u8().unwrap(), record.remaining()));
        }
    }
    found
}

#[test]
fn large_responses_wait_until_the_host_has_taken_the_earlier_ones() {
    if !has_budget("budget::large_responses_wait_until_the_host_has_taken_the_earlier_ones") {
        return;
    }
    for partitions in [None, Some(Layout { replicas: 1, split_keys: Vec::new(), everywhere: Vec::new() })] {
        let root = tempfile::tempdir().unwrap();
        let mut out = vec![0; 2 * READS * VALUE_BYTES];
        let servers = [("a".into(), crate::support::free_address())].into();
        let config = NodeConfig { partitions, log_bytes: 8 << 20, ..NodeConfig::new("a", servers, root.path()) };
        let session: Arc<dyn Session> = node::start(config).unwrap();
        session.submit(Kind::Command, put().encode().unwrap().into(), LONG).unwrap();
        while completions(&*session, &mut out).is_empty() {}
        let read = || session.submit(Kind::Read, [&[0], &get()[..]].concat().into(), LONG).unwrap();
        let mut waiting = Vec::from_iter((0..READS).map(|_| read())).len();
        // Time in which they would all be read.
        std::thread::sleep(Duration::from_millis(500));
        while waiting > 0 {
            let taken = completions(&*session, &mut out);
            // Two fit. Each of the last two polls may have freed the room of two more that were still on their way.
            assert!(taken.len() <= 6 && taken.iter().all(|one| one.0 == 0 && one.1 > VALUE_BYTES), "{taken:?}");
            waiting -= taken.len();
        }
        // A close answers those that wait.
        let mut waiting = Vec::from_iter((0..READS).map(|_| read())).len();
        std::thread::sleep(Duration::from_millis(100));
        session.close();
        while waiting > 0 {
            waiting -= completions(&*session, &mut out).len();
        }
    }
}

#[test]
fn a_derived_budget_delays_large_responses_only_near_the_limit() {
    if !has_budget("budget::a_derived_budget_delays_large_responses_only_near_the_limit") {
        return;
    }
    let root = tempfile::tempdir().unwrap();
    let mut out = vec![0; 2 * READS * VALUE_BYTES];
    let servers = [("a".into(), crate::support::free_address())].into();
    let session: Arc<dyn Session> = node::start(NodeConfig::new("a", servers, root.path())).unwrap();
    session.submit(Kind::Command, put().encode().unwrap().into(), LONG).unwrap();
    while completions(&*session, &mut out).is_empty() {}
    memory::set_limit(384 << 20);
    let all_succeed = |resident_mib: usize| {
        memory::record_resident(resident_mib << 20);
        let timeout = Duration::from_secs(2);
        for _ in 0..READS {
            session.submit(Kind::Read, [&[0], &get()[..]].concat().into(), timeout).unwrap();
        }
        std::thread::sleep(timeout);
        let mut taken = Vec::new();
        while taken.len() < READS {
            taken.extend(completions(&*session, &mut out));
        }
        taken.iter().all(|(status, _)| *status == 0)
    };
    assert_eq!([200, 380].map(all_succeed), [true, false]);
    session.close();
}

#[test]
fn a_client_that_reads_nothing_gets_few_large_responses_and_holds_up_no_other() {
    if !has_budget("budget::a_client_that_reads_nothing_gets_few_large_responses_and_holds_up_no_other") {
        return;
    }
    // With the budget used up, all consumers together get no more than one.
    memory::record(memory::BUDGET_BYTES_MIN as isize);
    for layout in LAYOUTS {
        run(layout, async |fleet| {
            fleet.write(put()).await;
            let client = fleet.connect(&["a"]).await;
            let connection = fleet.network.wire(APP).connect(&client_address("a")).await.unwrap();
            let (mut inbound, mut outbound) = protocol::open(connection, FRAME_BYTES_MAX);
            let name = APP.into();
            let token = Some(TOKEN.into());
            let hello = Hello { name, token, nonce: [1; 16], group: None, hosted: false, cluster: None };
            outbound.greet(protocol::VERSION, &protocol::Opening::Main(hello), Default::default()).unwrap();
            outbound.flush().await.unwrap();
            inbound.next::<Welcome>().await.unwrap();
            for id in 0..READS as u64 {
                let query = Query { id, consistency: 0, timeout_ms: 2_000, barrier: false, body: get() };
                outbound.push(&Request::Read(query)).unwrap();
            }
            outbound.flush().await.unwrap();
            pause(100).await;

            let begun = Instant::now();
            let answers = join_all((0..READS).map(|_| client.read(Consistency::Linearizable, get(), LONG))).await;
            assert!(answers.into_iter().all(|answer| answer.unwrap().len() > VALUE_BYTES));
            assert!(begun.elapsed() < Duration::from_millis(1_800), "{:?}", begun.elapsed());

            outbound.push(&Request::Ping).unwrap();
            outbound.flush().await.unwrap();
            tokio::time::sleep_until(begun + Duration::from_secs(2)).await;
            let mut outcomes = Vec::new();
            while outcomes.len() < READS {
                if let Response::Read(_, outcome) = inbound.next().await.unwrap() {
                    outcomes.push(outcome.unwrap());
                }
            }
            let late = Vec::from_iter(outcomes.into_iter().filter_map(Result::err));
            assert!((READS - 5..READS).contains(&late.len()), "{late:?}");
            assert!(late.iter().all(|one| one.code == Code::Unavailable && one.message.contains("not consumed")));
        });
    }
}

/// Each copy has an index of its own. Compacting 1.6 million keys got a server with 384 MiB killed.
#[test]
fn a_copy_in_sled_is_refused_if_it_would_get_the_process_killed() {
    if !has_budget("budget::a_copy_in_sled_is_refused_if_it_would_get_the_process_killed") {
        return;
    }
    let cluster = Cluster::start_all(&["a"]);
    (0..20).for_each(|n| drop(cluster.put("a", &format!("k{n}"), &"v".repeat(200_000)).unwrap()));
    let node = cluster.node("a");
    let options = || SplitOptions { force: true, ..SplitOptions::default() };
    let copy =
        || [block_on(node.compact(LONG)).map(drop), block_on(node.split("k5".into(), options(), LONG)).map(drop)];
    memory::set_limit(384 << 20);
    memory::record_resident(370 << 20);
    for refusal in copy().map(Result::unwrap_err) {
        assert!(refusal.message.contains("memory limit has no room for a copy"), "{refusal}");
    }
    assert_eq!(cluster.get("a", "k7").unwrap().unwrap().len(), 200_000);
    memory::record_resident(300 << 20);
    assert_eq!(copy(), [Ok(()), Ok(())]);
}

/// The limit is that of the process, so it only matters to `c`.
fn sled_on_c(config: &mut NodeConfig) {
    config.storage = Some(if config.name == "c" { Storage::Sled } else { Storage::Fjall });
    config.log_bytes = 1 << 20;
}

fn three_thousand_keys(tune: fn(&mut NodeConfig)) -> Cluster {
    let cluster = Cluster::start_tuned(&["a", "b", "c"], tune);
    // Each page of the copy has one or two of these, so it lasts for several of the follower's checks.
    for batch in 0..100 {
        let put = |key| Write::Put { key: format!("k{batch}/{key}").into(), value: vec![7; 10_000].into() };
        let txn = Txn { writes: (0..10).map(put).collect(), ..Txn::default() };
        block_on(cluster.node("a").write(command(&txn), LONG)).unwrap();
    }
    // Most keys arrive at the very end, too late for a follower that does not look ahead.
    let put = |key| Write::Put { key: format!("z{key}").into(), value: "v".into() };
    let txn = Txn { writes: (0..2_000).map(put).collect(), ..Txn::default() };
    block_on(cluster.node("a").write(command(&txn), LONG)).unwrap();
    cluster
}

/// Splits with so much `room` below the limit, which is too little for `c`, and then with enough.
fn split_needs_more_than(cluster: &Cluster, room: usize) {
    let options = || SplitOptions { force: true, replicas: 2, ..SplitOptions::default() };
    let split = || block_on(cluster.node("a").split("k".into(), options(), LONG * 4)).map(drop);
    memory::set_limit(384 << 20);
    memory::record_resident((360 << 20) - room);
    let refusal = split().unwrap_err();
    assert!(refusal.message.contains("On c: This server's memory limit has no room"), "{refusal}");
    memory::record_resident(300 << 20);
    split().unwrap();
}

#[test]
fn a_follower_abandons_a_split_that_would_get_it_killed() {
    if !has_budget("budget::a_follower_abandons_a_split_that_would_get_it_killed") {
        return;
    }
    // The copy is led by `b`. There is room to copy all keys, or to copy half and delete all.
    let cluster = three_thousand_keys(|config| {
        sled_on_c(config);
        config.partitions = Some(Layout { replicas: 3, split_keys: Vec::new(), everywhere: Vec::new() });
    });
    split_needs_more_than(&cluster, 200_000);
}

/// Deleting two million moved keys got a server with 512 MiB killed after the cutover.
#[test]
fn a_server_that_only_has_the_parent_abandons_a_split_whose_purge_would_get_it_killed() {
    if !has_budget("budget::a_server_that_only_has_the_parent_abandons_a_split_whose_purge_would_get_it_killed") {
        return;
    }
    // The copy goes to `a` and `b`. It would fit on `c`, too.
    split_needs_more_than(&three_thousand_keys(sled_on_c), 120_000);
}
