//! What recoveries make of an unfinished transaction that partition 1 decides and partition 2 has prepared.

use quorate_engine::kv::op::Txn;
use quorate_engine::partitions::RecoverFrom;

use super::offline::{LOSE_MOVED_KEYS, recover, recover_with};
use super::support::{LONG, layout, running, stopped};
use crate::support::copy;
use crate::support::fleet::{Fleet, pause, simulate, until};
use crate::support::store::command;

/// Returns when the decision is on its way to the disk.
async fn begin_transfer(fleet: &Fleet) {
    assert_eq!(settled_balances(fleet).await, [0, 0]);
    let writes = [Txn::add("anna", -5).writes, Txn::add("zoe", 5).writes].concat();
    drop(fleet.a().write(command(&Txn { writes, ..Txn::default() }), LONG));
    while fleet.a().inspect_store(2).unwrap().intents().is_empty() {
        pause(1).await;
    }
    pause(1).await;
}

async fn settled_balances(fleet: &Fleet) -> [i64; 2] {
    let balances = [fleet.balance("anna").await, fleet.balance("zoe").await];
    for store in [1, 2].map(|number| fleet.a().inspect_store(number).unwrap()) {
        until(|| store.intents().is_empty() && store.commits().is_empty()).await;
    }
    balances
}

#[test]
fn an_offline_recovery_commits_it_if_the_decision_survived_and_aborts_it_otherwise() {
    for (decided, expected) in [(true, [-5, 5]), (false, [0, 0])] {
        simulate(async {
            let mut fleet = running("a", layout(&["n"])).await;
            let decider = fleet.dir("a").join("group-partition-1");
            let earlier = fleet.dir("x");
            fleet.close_each("a").await;
            copy(&decider, &earlier);
            fleet.start_each("a").await;
            begin_transfer(&fleet).await;
            fleet.close_each("a").await;
            if !decided {
                std::fs::remove_dir_all(&decider).unwrap();
                copy(&earlier, &decider);
            }
            recover(&fleet.dir("a")).unwrap();
            fleet.start_each("a").await;
            assert_eq!(settled_balances(&fleet).await, expected);
        });
    }
}

#[test]
fn its_commit_record_is_dropped_if_the_recovered_map_lacks_the_participant() {
    simulate(async {
        let mut fleet = running("a", layout(&[])).await;
        let mut lagging = stopped("a", layout(&[]));
        let dir = lagging.dir("a");
        let decider = "group-partition-1";
        fleet.close_each("a").await;
        copy(&fleet.dir("a"), &dir);
        fleet.start_each("a").await;
        fleet.split("n").await;
        begin_transfer(&fleet).await;
        fleet.close_each("a").await;
        std::fs::remove_dir_all(dir.join(decider)).unwrap();
        copy(&fleet.dir("a").join(decider), &dir.join(decider));
        recover_with(&dir, LOSE_MOVED_KEYS).unwrap();
        lagging.start_each("a").await;
        assert_eq!(lagging.balance("anna").await, -5);
        until(|| lagging.a().inspect_store(1).unwrap().commits().is_empty()).await;
    });
}

#[test]
fn an_online_recovery_aborts_it_without_its_decision_and_leaves_half_of_it_without_its_intent() {
    for (lost, expected) in [(1, [0, 0]), (2, [-5, 0])] {
        simulate(async {
            let mut fleet = running("a", layout(&["n"])).await;
            let before = fleet.backup().await;
            begin_transfer(&fleet).await;
            fleet.lose(&[lost]).await;
            fleet.a().recover_partition(lost, RecoverFrom::Backup(before), None, LONG).await.unwrap();
            assert_eq!(settled_balances(&fleet).await, expected);
        });
    }
}
