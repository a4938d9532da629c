//! Two-phase commit. Keys before "m" are in partition 1, the others in 2, and "lock" is in the root group.

use std::cell::Cell;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_engine::kv::op::{
    Condition, Decide, Decision, Guard, Lifetime, Prepare, TwoPhase, Txn, TxnId, Verdict, Write, Written, unpack,
};
use quorate_engine::machine::Outcome;
use quorate_engine::node::{Fate, Reply};
use quorate_engine::{Code, NodeConfig, protocol};
use tokio::time::Instant;

use super::raw::Raw;
use super::routing::{Sender, writes};
use super::support::{LAYOUTS, TOKEN, lock, run};
use crate::support::fleet::{Fleet, pause, until};
use crate::support::inline::{Dice, NAMES};
use crate::support::network::APP;
use crate::support::store::{command, outcome};

fn add(key: &'static str, number: i64) -> Write {
    Write::Add { key: key.into(), number }
}

pub fn transfer() -> Txn {
    writes([add("a", -1), add("x", 1)])
}

fn under_lock(txn: Txn) -> Txn {
    Txn { guards: vec![Guard { key: "lock".into(), condition: Condition::Exists }], ..txn }
}

fn numbers(answer: Outcome) -> Vec<i64> {
    let number = |result| if let Written::Number(number) = result { number } else { panic!("{result:?}") };
    outcome(answer).results.into_iter().map(number).collect()
}

async fn balances(fleet: &Fleet, keys: &[&'static str]) -> Vec<i64> {
    numbers(Sender::Member(&fleet.nodes["c"]).write(&writes(keys.iter().map(|key| add(key, 0)))).await)
}

/// A coordinator that the test moves step by step.
pub struct Manual {
    raw: Raw,
    pub id: TxnId,
    sequence: u64,
}

impl Manual {
    pub async fn connect(fleet: &Fleet) -> Manual {
        let id = TxnId { owner: quorate_engine::access::client_id(Some(TOKEN), &[1; 16]), run: 1, number: 1 };
        Manual { raw: Raw::connect(fleet, 1).await, id, sequence: 0 }
    }

    pub async fn send(&mut self, partition: u16, step: TwoPhase) -> Outcome {
        let registered = self.raw.write(partition, protocol::Write::Register).await;
        let Ok(protocol::Written::Registered(incarnation)) = registered else { panic!("{registered:?}") };
        self.sequence += 1;
        let commands = protocol::Commands { incarnation, bodies: vec![(self.sequence, step.encode().unwrap())] };
        match self.raw.write(partition, protocol::Write::Execute(commands)).await {
            Ok(protocol::Written::Executed(mut executed)) => executed.remove(0).2,
            other => panic!("{other:?}"),
        }
    }
}

pub fn prepare(id: TxnId, decider: u16) -> TwoPhase {
    TwoPhase::Prepare(Prepare { id, decider, epoch: 0, extension_ms: 0, part: Txn::add("x", 1) })
}

pub fn decide(id: TxnId, participants: Vec<u16>) -> TwoPhase {
    let part = Txn::add("a", -1);
    TwoPhase::Decide(Decide {
        id,
        epoch: 0,
        participants,
        failed_elsewhere: false,
        allow_then: true,
        allow_else: true,
        part,
    })
}

#[test]
fn contended_transfers_keep_the_total_and_do_not_starve_an_audit() {
    const ACCOUNTS: [&str; 6] = ["a", "b", "lock", "x", "y", "z"];
    run(LAYOUTS[1], async |fleet| {
        let clients = join_all([["a"], ["b"], ["c"]].iter().map(|at| fleet.connect(at))).await;
        let dice = Dice(AtomicU64::new(3));
        let done = Cell::new(false);
        let expected = ACCOUNTS.map(|_| Cell::new(0));
        let work = async |sender: Sender| {
            let mut transfers = 0;
            while !done.get() || transfers < 10 {
                let changes = [-1, 1].map(|amount| (dice.roll() as usize % ACCOUNTS.len(), amount));
                let began = Instant::now();
                sender.write(&writes(changes.map(|(at, amount)| add(ACCOUNTS[at], amount)))).await.unwrap();
                assert!(began.elapsed() < Duration::from_secs(4), "a transfer starved in simulated time");
                changes.iter().for_each(|(at, amount)| expected[*at].set(expected[*at].get() + amount));
                transfers += 1;
            }
        };
        let audit = async {
            for _ in 0..5 {
                pause(50).await;
                let began = Instant::now();
                assert_eq!(balances(fleet, &ACCOUNTS).await.iter().sum::<i64>(), 0);
                assert!(began.elapsed() < Duration::from_secs(4), "the audit starved in simulated time");
            }
            done.set(true);
        };
        let senders = clients.iter().map(Sender::Client).chain(fleet.nodes.values().map(Sender::Member));
        tokio::join!(join_all(senders.clone().chain(senders).map(work)), audit);
        assert_eq!(balances(fleet, &ACCOUNTS).await, expected.map(Cell::into_inner));
    });
}

#[test]
fn a_decision_delayed_past_its_abort_writes_nothing() {
    run(LAYOUTS[1], async |fleet| {
        let mut manual = Manual::connect(fleet).await;
        manual.send(2, prepare(manual.id, 1)).await.unwrap();
        assert_eq!(balances(fleet, &["x"]).await, [0]);
        let decision = manual.send(1, decide(manual.id, vec![2])).await.unwrap();
        assert!(matches!(unpack(&decision), Ok(Decision::Stale { .. })));
        assert_eq!(balances(fleet, &["a", "x"]).await, [0, 0]);
    });
}

#[test]
fn the_commit_of_a_dead_coordinator_is_completed_and_its_record_deleted() {
    run(LAYOUTS[1], async |fleet| {
        let mut manual = Manual::connect(fleet).await;
        manual.send(2, prepare(manual.id, 1)).await.unwrap();
        manual.send(1, decide(manual.id, vec![2])).await.unwrap();
        drop(manual);
        assert_eq!(balances(fleet, &["a", "x"]).await, [-1, 1]);
        pause(5_000).await;
        let before = fleet.put_at("a", "b").await;
        pause(5_000).await;
        assert_eq!(fleet.put_at("a", "b").await, before + 1, "the resolver is still at work");
    });
}

#[test]
fn servers_restarted_without_forwarding_resolve_intents_too() {
    run(LAYOUTS[0], async |fleet| {
        super::rerouting::split(fleet, "m").await;
        for name in NAMES {
            fleet.close(name).await;
            pause(1_000).await;
            fleet.start(NodeConfig { forward: false, ..fleet.config(name) }).await;
            pause(4_000).await;
        }
        assert_eq!(balances(fleet, &["a", "x"]).await, [0, 0]);
        let mut manual = Manual::connect(fleet).await;
        let id = manual.id;
        manual.send(2, prepare(id, 0)).await.unwrap();
        manual
            .send(1, TwoPhase::Prepare(Prepare { id, decider: 0, epoch: 0, extension_ms: 0, part: Txn::add("a", 1) }))
            .await
            .unwrap();
        assert_eq!(balances(fleet, &["a", "x"]).await, [0, 0]);
    });
}

#[test]
fn a_coordinator_that_stalls_at_any_step_commits_once_and_gets_its_results() {
    run(LAYOUTS[1], async |fleet| {
        let client = fleet.connect(&["a"]).await;
        let mut committed_meanwhile = Vec::new();
        for round in 1..=7 {
            // Also learns the current abort epoch.
            Sender::Client(&client).write(&transfer()).await.unwrap();
            let stalled = Sender::Client(&client).write(&transfer());
            pause(2 * round as u64 - 1).await;
            fleet.network.hold(APP, "a");
            let seen = balances(fleet, &["a", "x"]).await;
            assert_eq!(seen[0] + seen[1], 0);
            committed_meanwhile.push(seen[1] == 2 * round);
            fleet.network.heal();
            assert_eq!(numbers(stalled.await), [-2 * round, 2 * round]);
        }
        assert!(committed_meanwhile.contains(&true) && committed_meanwhile.contains(&false));
    });
}

#[test]
fn a_deadline_at_any_step_is_atomic_and_reported_truthfully() {
    run(LAYOUTS[1], async |fleet| {
        let client = fleet.connect(&["a"]).await;
        let mut codes = Vec::new();
        for round in 1..=7 {
            let before = numbers(Sender::Client(&client).write(&transfer()).await)[1];
            let stalled = client.write(command(&transfer()), Duration::from_millis(300));
            pause(2 * round - 1).await;
            fleet.network.hold("a", APP);
            let code = stalled.await.err().map(|failure| failure.code);
            fleet.network.heal();
            let seen = balances(fleet, &["a", "x"]).await;
            assert_eq!(seen[0] + seen[1], 0);
            let effect = (code, seen[1] - before);
            assert!(
                matches!(effect, (None, 1) | (Some(Code::Unavailable), 0) | (Some(Code::Timeout), 0 | 1)),
                "{effect:?}"
            );
            codes.extend(code);
        }
        assert!(codes.contains(&Code::Unavailable) && codes.contains(&Code::Timeout), "{codes:?}");
    });
}

#[test]
fn a_lock_is_checked_at_the_commit_point() {
    run(LAYOUTS[1], async |fleet| {
        let client = fleet.connect(&["a"]).await;
        let sender = Sender::Client(&client);
        fleet.put_at("a", "lock").await;
        let revision = outcome(sender.write(&under_lock(Txn::put("y", "1"))).await).revision;
        assert!(outcome(sender.write(&Txn::put_if("y", Condition::ModRevision(revision), "2")).await).succeeded());
        sender.write(&Txn::put_for("lock", "", Lifetime::Ttl(100))).await.unwrap();
        let stalled = sender.write(&under_lock(Txn::put("x", "")));
        pause(1).await;
        fleet.network.hold(APP, "a");
        while fleet.count_at("a", "lock").await > 0 {
            pause(50).await;
        }
        fleet.network.heal();
        assert_eq!(outcome(stalled.await).failed.unwrap().index, 0);
        assert_eq!(fleet.count_at("a", "x").await, 0);
    });
}

#[test]
fn a_locked_key_delays_only_its_own_writes_and_their_queue_is_bounded() {
    run(LAYOUTS[1], async |fleet| {
        let mut manual = Manual::connect(fleet).await;
        let client = fleet.connect(&["b"]).await;
        manual.send(2, prepare(manual.id, 1)).await.unwrap();
        let put = command(&Txn::put("x", ""));
        let soon = Duration::from_millis(500);
        let ticket = client.submit(put.clone(), soon, Reply::Observer).unwrap();
        let blocked = client.write(put.clone(), soon);
        pause(50).await;
        for key in ["lock", "a", "y"] {
            client.write(command(&Txn::put(key, "")), soon / 5).await.unwrap();
        }
        assert_eq!(client.outcome(ticket), Fate::Pending);
        assert!(matches!(blocked.await.unwrap_err().code, Code::Unavailable | Code::Timeout));
        assert!(matches!(client.outcome(ticket), Fate::Discarded | Fate::Unknown));
        let large = command(&under_lock(Txn::put("x", vec![0; 4 << 20])));
        let queued: Vec<_> = (0..64).map(|_| client.write(large.clone(), Duration::ZERO)).collect();
        assert_eq!(client.submit(put, soon, Reply::Observer).unwrap_err().code, Code::Overloaded);
        lock(&client).await;
        assert!(join_all(queued).await.into_iter().all(|answer| answer.unwrap_err().code == Code::Unavailable));
        assert_eq!(fleet.count_at("a", "x").await, 0);
    });
}

#[test]
fn closing_completes_the_writes_under_a_lock_before_it_releases_the_lock() {
    run(LAYOUTS[1], async |fleet| {
        let client = fleet.connect(&["a"]).await;
        let member = &fleet.nodes["b"];
        for sender in [Sender::Client(&client), Sender::Member(member)] {
            sender.write(&Txn::put_for("lock", "", Lifetime::Session)).await.unwrap();
            let pending: Vec<_> = (0..5).map(|_| sender.write(&under_lock(transfer()))).collect();
            match sender {
                Sender::Client(client) => client.close_inline().await,
                Sender::Member(member) => drop(member.end_session().await.unwrap()),
            }
            assert!(join_all(pending).await.into_iter().all(|answer| outcome(answer).succeeded()));
            assert_eq!(fleet.count_at("a", "lock").await, 0);
        }
        let drained = Sender::Member(member).write(&transfer());
        member.hand_over().await.unwrap();
        let late = Sender::Member(member).write(&transfer());
        member.close_inline().await;
        assert_eq!((numbers(drained.await), late.await.unwrap_err().code), (vec![-11, 11], Code::Closed));
    });
}

#[test]
fn the_gateway_refuses_foreign_misrouted_and_unresolvable_steps() {
    run(LAYOUTS[1], async |fleet| {
        let mut manual = Manual::connect(fleet).await;
        let id = manual.id;
        let foreign = TxnId { owner: 1, ..manual.id };
        for (partition, step, code) in [
            (2, prepare(foreign, 1), Code::Denied),
            (1, decide(foreign, vec![2]), Code::Denied),
            (2, TwoPhase::Finish { id: foreign, verdict: Verdict::Then, keep: false }, Code::Denied),
            (2, TwoPhase::Finish { id, verdict: Verdict::Then, keep: true }, Code::Denied),
            (1, TwoPhase::Forget { ids: vec![id, foreign] }, Code::Denied),
            (1, TwoPhase::Resolve { id, epoch: 0 }, Code::Denied),
            (1, prepare(id, 0), Code::Invalid),
            (2, prepare(id, 3), Code::Invalid),
            (1, decide(id, vec![3]), Code::Invalid),
            (1, decide(id, vec![2, 2]), Code::Invalid),
        ] {
            assert_eq!(manual.send(partition, step.clone()).await.unwrap_err().code, code, "{step:?}");
        }
        manual.send(1, TwoPhase::Forget { ids: vec![id] }).await.unwrap();
    });
}

#[test]
fn a_burst_of_transactions_is_not_retried() {
    run(LAYOUTS[1], async |fleet| {
        fleet.put_at("a", "lock").await;
        let sender = Sender::Member(&fleet.nodes["b"]);
        let before = fleet.put_at("a", "y").await;
        let burst = (0..3_000).map(|key| sender.write(&under_lock(Txn::put(format!("x{key}"), ""))));
        assert!(join_all(burst).await.into_iter().all(|answer| outcome(answer).succeeded()));
        assert_eq!(fleet.put_at("a", "y").await - before, 2 * 3_000 + 1, "one prepare and one finish each");
    });
}

#[test]
fn each_part_needs_the_rights_to_its_keys() {
    let tune = |config: &mut NodeConfig| {
        LAYOUTS[1](config);
        config.partitions.as_mut().unwrap().split_keys = vec![b"\x01m".into()];
        let record = &mut config.clients.as_mut().unwrap().tokens[0];
        *record = record.replace(":admin? true", r#":read-hex ["0161" "0178"], :write-hex ["0161" "0178"]"#);
    };
    run(tune, async |fleet| {
        let client = fleet.connect(&["a"]).await;
        let [a, b, x, y] = ["\x01a", "\x01b", "\x01x", "\x01y"];
        for keys in [[a, y], [b, x]] {
            let denied = Sender::Client(&client).write(&writes(keys.map(|key| add(key, 1)))).await;
            assert_eq!(denied.unwrap_err().code, Code::Denied);
        }
        Sender::Client(&client).write(&writes([add(a, -1), add(x, 1)])).await.unwrap();
        assert_eq!(balances(fleet, &[a, b, x, y]).await, [-1, 0, 1, 0]);
    });
}

#[test]
fn a_transaction_that_is_slower_than_the_grace_period_commits() {
    const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
    let tune = |config: &mut NodeConfig| {
        LAYOUTS[1](config);
        config.partitions.as_mut().unwrap().split_keys = KEYS[1..].iter().map(|key| key.as_bytes().into()).collect();
    };
    run(tune, async |fleet| {
        let client = fleet.connect(&["a"]).await;
        let txn = writes(KEYS.map(|key| add(key, 1)));
        Sender::Client(&client).write(&txn).await.unwrap();
        let throttle = async {
            loop {
                fleet.network.hold(APP, "a");
                pause(900).await;
                fleet.network.heal();
                pause(1).await;
            }
        };
        tokio::select! {
            biased;
            answer = Sender::Client(&client).write(&txn) => assert_eq!(numbers(answer), [2; 6]),
            _ = throttle => {}
        }
    });
}

#[test]
fn only_the_right_to_write_a_key_extends_a_lock_on_it() {
    let tune = |config: &mut NodeConfig| {
        LAYOUTS[1](config);
        let record = &mut config.clients.as_mut().unwrap().tokens[0];
        *record = record.replace(":admin? true", r#":read-hex ["0161" "0162"], :write-hex ["0161"]"#);
    };
    run(tune, async |fleet| {
        let mut manual = Manual::connect(fleet).await;
        for (number, key) in [(1, "\x01a"), (2, "\x01b")] {
            let id = TxnId { number, ..manual.id };
            let part = writes([Write::Get { key: key.into() }]);
            let prepare = Prepare { id, decider: 0, epoch: 0, extension_ms: 20_000, part };
            manual.send(1, TwoPhase::Prepare(prepare)).await.unwrap();
        }
        fleet.put_at("a", "\x01b").await;
        let TwoPhase::Decide(request) = decide(manual.id, vec![1]) else { unreachable!() };
        let decision = manual.send(0, TwoPhase::Decide(Decide { part: Txn::default(), ..request })).await.unwrap();
        assert!(matches!(unpack(&decision), Ok(Decision::Decided { verdict: Verdict::Then, .. })));
    });
}

#[test]
fn a_member_counts_the_writes_in_flight_to_all_partitions() {
    run(LAYOUTS[1], async |fleet| {
        let member = &fleet.nodes["b"];
        until(|| member.report().in_flight == 0).await;
        let txns = [Txn::put("lock", ""), Txn::put("b", ""), Txn::put("y", ""), transfer()];
        let pending = txns.map(|txn| Sender::Member(member).write(&txn));
        assert!(member.report().in_flight == 4, "{}", member.status());
        assert!(join_all(pending).await.iter().all(Result::is_ok));
        until(|| member.report().in_flight == 0).await;
    });
}
