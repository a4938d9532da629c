//! A partition's failure stays in that partition. Partition 1 is on c alone, and partitions 2 and 3 are on b.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use quorate_engine::Code;
use quorate_engine::kv::op::{Barrier, Lifetime, Read, Txn, scoped_revision_read};
use quorate_engine::limits::{CALLS_SERVED_MAX, READS_MAX};
use quorate_engine::machine::Outcome;
use quorate_engine::node::Node;
use quorate_engine::partitions::{Layout, SplitOptions};
use quorate_engine::session::Consistency;
use tokio::time::Instant;

use super::support::{LONG, run};
use super::watches::Seen;
use crate::support::fleet::{Fleet, pass, pause, until};
use crate::support::store::{command, outcome};

const SOON: Duration = Duration::from_millis(500);

fn run_apart(test: impl AsyncFnOnce(&mut Fleet)) {
    run(
        |config| {
            let split_keys = vec![b"m".into(), b"t".into()];
            config.partitions = Some(Layout { replicas: 1, split_keys, everywhere: vec![b"lock".into()] });
        },
        async |fleet| {
            fleet.lead("a").await;
            for (partition, server) in [(1, "c"), (2, "b"), (3, "b")] {
                fleet.a().move_partition(partition, vec![server.into()], LONG).await.unwrap();
            }
            pass(2).await;
            test(fleet).await;
        },
    );
}

fn both(one: Txn, other: Txn) -> Txn {
    Txn { writes: [one.writes, other.writes].concat(), ..Txn::default() }
}

fn get(node: &Node, key: &'static str, timeout: Duration) -> impl Future<Output = Outcome> + use<> {
    node.read(Consistency::Linearizable, Read::Get { key: key.into() }.encode().into(), timeout)
}

/// Leaves an intent on "x" that only partition 1 can decide, and kills that partition.
async fn strand_transaction(fleet: &mut Fleet) {
    fleet.network.hold("a", "c");
    drop(fleet.a().write(command(&both(Txn::put("a", ""), Txn::put("x", ""))), LONG));
    until(|| !fleet.node("b").inspect_store(3).unwrap().intents().is_empty()).await;
    fleet.kill("c").await;
    fleet.network.heal();
}

#[test]
fn a_barrier_waits_only_for_the_transactions_in_its_scope() {
    run_apart(async |fleet| {
        strand_transaction(fleet).await;
        let store = fleet.node("b").inspect_store(3).unwrap();
        let waits = |scope: Option<&[&'static str]>| {
            let scope = scope.map(|prefixes| prefixes.iter().map(|prefix| (*prefix).into()).collect());
            store.intents_blocking(&scoped_revision_read(&Barrier { key: "u".into(), scope })).is_some()
        };
        assert!(waits(None) && waits(Some(&[""])) && waits(Some(&["u", "x"])));
        assert!(!waits(Some(&[])) && !waits(Some(&["u", "xx", "y"])));
    });
}

/// They used to occupy all the calls that the leader serves on one connection.
#[test]
fn reads_of_keys_that_stay_locked_hold_up_nothing_else_and_finish_with_the_transaction() {
    run_apart(async |fleet| {
        strand_transaction(fleet).await;
        let mut locked = join_all((0..CALLS_SERVED_MAX + 10).map(|_| get(fleet.a(), "x", LONG)));
        pass(3).await;
        for key in ["n", "y"] {
            get(fleet.a(), key, SOON).await.unwrap();
            fleet.a().write(command(&Txn::put(key, "")), SOON).await.unwrap();
        }
        let failure = get(fleet.a(), "x", SOON).await.unwrap_err();
        assert!(failure.code == Code::Unavailable && failure.message.contains("held by a transaction"), "{failure}");
        assert!((&mut locked).now_or_never().is_none());
        fleet.start_each("c").await;
        assert!(locked.await.iter().all(Result::is_ok));
    });
}

#[test]
fn local_reads_after_a_lock_do_not_each_wait_for_a_stuck_transaction() {
    run_apart(async |fleet| {
        strand_transaction(fleet).await;
        let node = fleet.node("b");
        let began = Instant::now();
        node.catch_up();
        for _ in 0..20 {
            node.read(Consistency::Local, Read::Get { key: "y".into() }.encode().into(), LONG).await.unwrap();
        }
        assert!(began.elapsed() < SOON * 2, "{:?}", began.elapsed());
    });
}

#[test]
fn transactions_that_wait_for_a_dead_partition_leave_room_in_the_queue_for_others() {
    run_apart(async |fleet| {
        fleet.kill("c").await;
        pass(2).await;
        let large = command(&both(Txn::put("a", vec![0; 4 << 20]), Txn::put("x", "")));
        let mut waiting = join_all((0..64).map(|_| fleet.a().write(large.clone(), LONG)));
        let more = command(&both(Txn::put("b", ""), Txn::put("z", "")));
        assert_eq!(fleet.a().write(more, SOON).await.unwrap_err().code, Code::Overloaded);
        for txn in [Txn::put("y", ""), both(Txn::put("n", ""), Txn::put("y", ""))] {
            fleet.a().write(command(&txn), SOON).await.unwrap();
        }
        assert!((&mut waiting).now_or_never().is_none());
    });
}

#[test]
fn reads_that_wait_for_a_dead_partition_take_only_a_part_of_a_servers_room() {
    run_apart(async |fleet| {
        fleet.kill("c").await;
        pass(4).await;
        let _waiting: Vec<_> = (0..READS_MAX / 4 + 100).map(|_| get(fleet.a(), "a", LONG)).collect();
        pause(10).await;
        assert_eq!(fleet.a().report().requests, READS_MAX / 4);
        get(fleet.a(), "x", SOON).await.unwrap();
    });
}

#[test]
fn sessions_watches_splits_and_moves_continue_in_the_other_partitions() {
    run_apart(async |fleet| {
        let client = fleet.connect(&["a"]).await;
        let ephemeral = |key: &'static str| command(&Txn::put_for(key, "", Lifetime::Session));
        for (of_member, of_client) in [("a1", "a2"), ("n1", "n2"), ("lock1", "lock2")] {
            fleet.a().write(ephemeral(of_member), LONG).await.unwrap();
            client.write(ephemeral(of_client), LONG).await.unwrap();
        }
        let seen = Seen::watching(&client, &["b", "o"]);
        client.barrier(Consistency::Linearizable, LONG).await.unwrap();
        strand_transaction(fleet).await;
        pass(30).await;
        assert_eq!([fleet.count_at("a", "n").await, fleet.count_at("a", "lock").await], [2, 2]);
        let revision = outcome(client.write(command(&Txn::put("o", "")), SOON).await).revision;
        assert_eq!(seen.changes(), [revision]);
        fleet.a().move_partition(3, vec!["a".into()], LONG).await.unwrap();
        fleet.a().split("p".into(), SplitOptions { force: true, ..SplitOptions::default() }, LONG).await.unwrap();
        until(|| fleet.a().metrics().contains("\nquorate_partitions_without_leader 1\n")).await;
    });
}
