//! Java and HTTP show a counter as its digits, and write those back as a byte array.

use quorate_base::error::Code;

use crate::kv::commands::expiry::tests::store;
use crate::kv::op::{Condition, Txn};
use crate::kv::tests::support::get;

const NO_DIGITS: [&str; 10] = [
    "\u{2}",
    "\u{2}05",
    "\u{2}+5",
    "\u{2}-0",
    "\u{2}5\n",
    "\u{2}5N",
    "\u{2}5.0",
    "\u{2}9223372036854775808",
    "\u{1}\"5\"",
    "5",
];

#[test]
fn from_version_5_an_addition_makes_a_counter_of_digits() {
    let (_dir, mut store) = store();
    let mut add = |cluster_version, value: &'static str| {
        store.cluster_version = cluster_version;
        store.txn(&Txn::put("n", value));
        let outcome = store.run(1, 1, Txn::add("n", 2).encode().unwrap());
        (outcome.err().map(|refusal| refusal.code), get(&store.reader, b"n").found.unwrap().value)
    };
    assert_eq!(add(4, "\u{2}5"), (Some(Code::NoNumber), "\u{2}5".into()));
    assert_eq!(add(5, "\u{2}5"), (None, "\u{1}7".into()));
    assert_eq!(add(5, "\u{2}0"), (None, "\u{1}2".into()));
    assert_eq!(add(5, "\u{2}-9223372036854775808"), (None, "\u{1}-9223372036854775806".into()));
    for other in NO_DIGITS {
        assert_eq!(add(5, other), (Some(Code::NoNumber), other.into()));
    }
}

#[test]
fn from_version_5_a_condition_holds_for_a_counter_and_its_digits_alike() {
    let (_dir, mut store) = store();
    let mut holds = |cluster_version, one: &'static str, other: &'static str| {
        store.cluster_version = cluster_version;
        [(one, other), (other, one)].map(|(stored, expected)| {
            store.txn(&Txn::put("n", stored));
            store.txn(&Txn::put_if("n", Condition::Value(expected.into()), "")).succeeded()
        })
    };
    assert_eq!(holds(4, "\u{1}5", "\u{2}5"), [false; 2]);
    assert_eq!(holds(5, "\u{1}5", "\u{2}5"), [true; 2]);
    assert_eq!(holds(5, "\u{1}5", "\u{2}6"), [false; 2]);
    assert_eq!(holds(5, "\u{1}true", "\u{2}true"), [false; 2]);
    for other in NO_DIGITS {
        assert_eq!(holds(5, "\u{1}5", other), [false; 2], "{other:?}");
    }
}
