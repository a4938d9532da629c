//! Transactions through restores, restarts, upgrades and a lost quorum. "a" is in partition 1, and "x" in 2.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_engine::Code;
use quorate_engine::kv::op::{Prepare, TwoPhase, Txn, TxnId, Write};

use super::support::{LONG, layout, running, stopped};
use crate::clients::transactions::{Manual, decide, prepare, transfer};
use crate::support::fleet::{Fleet, simulate, until};
use crate::support::store::{command, outcome};

/// The commit records in partition 1, and the intents in 2.
fn unsettled(fleet: &Fleet) -> Option<(usize, usize)> {
    Some((fleet.a().inspect_store(1)?.commits().len(), fleet.a().inspect_store(2)?.intents().len()))
}

#[test]
fn a_restored_cluster_completes_decided_transactions_and_aborts_the_others() {
    simulate(async {
        let mut fleet = running("a", layout(&["m"])).await;
        fleet.write(transfer()).await;
        until(|| unsettled(&fleet) == Some((0, 0))).await;
        let mut manual = Manual::connect(&fleet).await;
        let id = TxnId { number: 2, ..manual.id };
        let undecided =
            TwoPhase::Prepare(Prepare { id, decider: 1, epoch: 0, extension_ms: 0, part: Txn::add("y", 1) });
        for (partition, step) in [(2, undecided), (2, prepare(manual.id, 1)), (1, decide(manual.id, vec![2]))] {
            manual.send(partition, step).await.unwrap();
        }
        let file = fleet.backup().await;
        fleet.close_each("a").await;
        let restored = fleet.restored(&file).await;
        until(|| unsettled(&restored) == Some((1, 2))).await;
        assert_eq!(join_all(["a", "x", "y"].map(|key| restored.balance(key))).await, [-2, 2, 0]);
        until(|| unsettled(&restored) == Some((0, 0))).await;
        assert!(restored.write(transfer()).await.succeeded());
    });
}

#[test]
fn a_read_only_transaction_releases_its_locks_without_its_decider() {
    simulate(async {
        let mut fleet = running("abcd", layout(&["m"])).await;
        fleet.pin(1, "acd").await;
        fleet.pin(2, "abc").await;
        fleet.settle().await;
        fleet.network.separate("a", &["c", "d"]);
        let writes = ["a", "x"].map(|key| Write::Get { key: key.into() }).into();
        let audit = fleet.a().write(command(&Txn { writes, ..Txn::default() }), Duration::from_secs(1));
        fleet.close_each("cd").await;
        assert_eq!(audit.await.unwrap_err().code, Code::Timeout);
        fleet.put("x", "").await;
    });
}

// An add needs cluster version 1, which the server has yet to learn; a put does not.
#[test]
fn writes_keep_their_order_on_a_server_that_has_just_started() {
    simulate(async {
        let mut fleet = stopped("abc", layout(&["m"]));
        for started in ["abc", "a"] {
            fleet.start_each(started).await;
            let pending = [Txn::add("x", 1), Txn::put("y", "")].map(|txn| fleet.a().write(command(&txn), LONG));
            assert!(join_all(pending).await.into_iter().map(|answer| outcome(answer).revision).is_sorted());
            fleet.settle().await;
            fleet.close_each("a").await;
        }
    });
}
