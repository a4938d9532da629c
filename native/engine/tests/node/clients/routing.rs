//! Writes keep their results and order across partitions, on members and clients.

use std::cell::Cell;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use quorate_engine::client::Client;
use quorate_engine::kv::op::{Condition, Entry, Guard, Txn, TxnOutcome, Write, Written};
use quorate_engine::machine::Outcome;
use quorate_engine::node::Node;
use quorate_engine::{Code, NodeConfig};

use super::support::{LAYOUTS, LONG, run};
use crate::support::fleet::{Fleet, pause};
use crate::support::inline::Dice;
use crate::support::store::command;

const KEYS: [&str; 8] = ["a", "b", "f", "lock", "m", "n", "t", "x"];

#[derive(Clone, Copy)]
pub enum Sender<'a> {
    Member(&'a Node),
    Client(&'a Client),
}

impl Sender<'_> {
    pub fn write(self, txn: &Txn) -> BoxFuture<'static, Outcome> {
        match self {
            Sender::Member(node) => node.write(command(txn), LONG),
            Sender::Client(client) => client.write(command(txn), LONG),
        }
    }
}

pub fn writes(writes: impl IntoIterator<Item = Write>) -> Txn {
    Txn { writes: writes.into_iter().collect(), ..Txn::default() }
}

fn random_txn(dice: &Dice, widest: u64) -> Txn {
    let key = || Bytes::from(KEYS[dice.roll() as usize % KEYS.len()]);
    let write = |_| match dice.roll() % 24 {
        0 => Write::Put { key: key(), value: "not a number".into() },
        1 if widest > 1 => Write::DeleteRange { from: key(), to: key(), limit: 0 },
        1..=4 => Write::Delete { key: key() },
        5..=8 => Write::Get { key: key() },
        _ => Write::Add { key: key(), number: (dice.roll() % 1_000) as i64 },
    };
    let guard =
        |_| Guard { key: key(), condition: if dice.roll() % 4 < 1 { Condition::Absent } else { Condition::Exists } };
    Txn {
        guards: (0..dice.roll() % widest).map(guard).collect(),
        writes: (0..=dice.roll() % widest).map(write).collect(),
        else_writes: (0..dice.roll() % widest).map(write).collect(),
    }
}

fn without_revisions(answer: Outcome) -> Result<TxnOutcome, Code> {
    let mut outcome = TxnOutcome::decode(answer.map_err(|failure| failure.code)?).unwrap();
    let clear = |found: &mut Option<Entry>| found.iter_mut().for_each(|entry| (entry.create, entry.modified) = (0, 0));
    outcome.failed.iter_mut().for_each(|failed| clear(&mut failed.found));
    for result in &mut outcome.results {
        if let Written::Found(found) = result {
            clear(found);
        }
    }
    Ok(TxnOutcome { revision: 0, ..outcome })
}

/// Submits random transactions without waiting for them during `disturb`, and compares the results with one log's.
pub fn assert_like_one_log(layout: fn(&mut NodeConfig), wide_one_in: u64, disturb: impl AsyncFn(&Fleet)) {
    for through_client in [false, true] {
        let dice = Dice(AtomicU64::new(11 + u64::from(through_client)));
        let mut txns = vec![];
        let mut answers = vec![];
        run(layout, async |fleet| {
            let client = fleet.connect(&["b"]).await;
            let done = Cell::new(false);
            let sender = if through_client { Sender::Client(&client) } else { Sender::Member(&fleet.nodes["b"]) };
            let submitting = async {
                let mut pending = Vec::new();
                while !done.get() {
                    txns.push(random_txn(&dice, if dice.roll() % wide_one_in < 1 { 4 } else { 1 }));
                    pending.push(sender.write(txns.last().unwrap()));
                    pause(dice.roll() % 3).await;
                }
                join_all(pending).await
            };
            (answers, ()) = tokio::join!(submitting, async {
                disturb(fleet).await;
                done.set(true);
            });
        });
        assert!(txns.len() > 200, "{}", txns.len());
        run(LAYOUTS[0], async |fleet| {
            let expected = join_all(txns.iter().map(|txn| Sender::Member(&fleet.nodes["a"]).write(txn))).await;
            for (at, (answer, expected)) in answers.into_iter().zip(expected).enumerate() {
                let context =
                    format!("client: {through_client}, number {at}: {:?} {:?}", txns[at], answer.as_ref().err());
                assert_eq!(without_revisions(answer), without_revisions(expected), "{context}");
            }
        });
    }
}

#[test]
fn results_are_those_of_one_log_while_another_sender_locks_the_keys() {
    assert_like_one_log(LAYOUTS[1], 4, async |fleet| {
        for key in KEYS.iter().cycle().take(60) {
            let locking = writes(["lock/other", *key].map(|key| Write::Get { key: key.into() }));
            Sender::Member(&fleet.nodes["c"]).write(&locking).await.unwrap();
        }
    });
}
