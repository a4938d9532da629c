//! A few seeds in which a bank runs while its store is split. `make sim SPLITS=1` runs more.

use quorate_simulation::invariants::serializable::{self, Access, Transaction};
use quorate_simulation::plan::{ELASTIC, Plan};
use quorate_simulation::runner::{self, Sum};

#[test]
fn the_bank_stays_correct_while_its_store_is_split() {
    let mut sum = Sum::default();
    for seed in ELASTIC.take(6) {
        sum.add(seed, &runner::run_one(&Plan::new(seed), &runner::base(), "splits").unwrap());
    }
    assert_eq!(sum.failed, []);
    for case in [
        "manual split",
        "fault of",
        "restored",
        "partition recovered",
        "job completed",
        "range deleted",
        "step of a race reached",
        "write under a lock",
    ] {
        assert!(sum.bank_cases.keys().any(|seen| seen.starts_with(case)), "no {case} in {:?}", sum.bank_cases);
    }
}

/// Two lost servers that restarted together elected a leader of the old group before they had the current map.
#[test]
fn servers_that_missed_a_recovery_do_not_revive_the_old_partition() {
    let report = runner::run_one(&Plan::new(ELASTIC.start + 33), &runner::base(), "revived").unwrap();
    assert_eq!(report.violation, None);
    assert!(report.bank_cases.contains_key("recovery that loses writes"));
}

#[test]
fn the_history_checker_finds_each_anomaly() {
    let read = |key, version| Access { key, version, wrote: false };
    let write = |key, version| Access { key, version, wrote: true };
    let txn = |call, done, accesses: &[Access]| Transaction { call, done, sender: None, accesses: accesses.into() };
    let verdict = |history: &[Transaction]| serializable::check(history).map_err(|violation| violation.invariant);
    let transfer = txn(1, 10, &[read(2, 0), write(0, 1), write(1, 1)]);
    assert_eq!(verdict(&[transfer.clone(), txn(2, 3, &[read(0, 0)]), txn(4, 5, &[read(1, 1)])]), Ok(()));
    for (anomaly, mut history) in [
        ("stale read", vec![txn(11, 12, &[read(0, 0)])]),
        ("lost update", vec![txn(2, 3, &[write(0, 1)])]),
        ("write skew", vec![txn(2, 3, &[read(0, 0), write(2, 1)])]),
        ("half applied", vec![txn(2, 3, &[read(0, 1)]), txn(4, 5, &[read(1, 0)])]),
    ] {
        history.push(transfer.clone());
        assert_eq!(verdict(&history), Err("serializable"), "{anomaly}");
    }
    let reordered = [txn(1, 4, &[write(0, 2)]), txn(2, 3, &[write(0, 1)])];
    assert_eq!(verdict(&reordered), Ok(()));
    assert_eq!(verdict(&reordered.map(|one| Transaction { sender: Some(0), ..one })), Err("submission_order"));
}
