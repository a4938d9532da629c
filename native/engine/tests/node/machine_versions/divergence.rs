//! A replica whose state is known to be wrong stops answering.

use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use quorate_engine::kv::KvMachine;
use quorate_engine::kv::op::Txn;
use quorate_engine::machine::{Applied, Committed, Digested, Frozen, Note, Notes, StateMachine};
use quorate_engine::node::{Hidden, Machine};
use quorate_engine::session::Consistency::{Linearizable, Local};
use quorate_engine::{Code, Failure};

use super::counter::{Release, run, version};
use crate::clients::support as clients;
use crate::support::fleet::{await_node, pass, put};
use crate::support::inline::TIMEOUT;
use crate::support::network::APP;
use crate::support::status::purged_index;
use crate::support::store::command;

/// It used to confirm writes and to serve linearizable reads from that state.
#[test]
fn a_confirmed_divergence_takes_a_server_out_of_service_until_it_is_rebuilt() {
    run(async |fleet| {
        fleet.deploy("ab", version(1)).await;
        fleet.deploy("c", Release { wrong_at: Some(2), ..version(1) }).await;
        fleet.add("a").await;
        fleet.lead("c").await;
        fleet.add("a").await;
        let cause = fleet.await_out_of_service("c").await;
        assert!(cause.contains("differs from the majority's") && cause.contains("rebuild!"), "{cause}");
        assert_eq!(fleet.try_add("c").await.unwrap_err().message, cause);
        assert_eq!(fleet.node("c").barrier(Linearizable, TIMEOUT).await.unwrap_err().message, cause);
        fleet.node("c").barrier(Local, TIMEOUT).await.unwrap();
        assert_eq!(fleet.node("c").visibility(2).hidden, Some((Hidden::OutOfService, cause)));
        assert!(fleet.node("c").metrics().contains("\nquorate_out_of_service 1"));
        await_node(fleet.node("a"), |node| node.leader().is_some_and(|leader| leader != "c")).await;

        // Without b, no majority shows that c is wrong. It still is.
        fleet.kill("b").await;
        assert_eq!(fleet.add("a").await, 3);
        pass(30).await;
        assert_eq!(fleet.try_add("c").await.unwrap_err().code, Code::Unavailable);
        assert_eq!(fleet.add("a").await, 4);

        fleet.node("c").rebuild(TIMEOUT).await.unwrap();
        assert_eq!(fleet.add("c").await, 5);
    });
}

#[test]
fn a_restart_puts_a_diverged_server_back_into_service_only_once_it_agrees() {
    run(async |fleet| {
        let wrong = Release { wrong_at: Some(1), ..version(1) };
        fleet.deploy("ab", version(1)).await;
        fleet.deploy("c", wrong).await;
        fleet.add("a").await;
        let cause = fleet.await_out_of_service("c").await;
        pass(1).await;
        fleet.deploy("c", wrong).await;
        assert_eq!(fleet.node("c").report().problem.as_ref(), Some(&cause));
        for _ in 0..10 {
            assert_eq!(fleet.try_add("c").await.unwrap_err().message, cause);
            pass(1).await;
        }
        // Corrected code replays the log.
        fleet.deploy("c", version(1)).await;
        await_node(fleet.node("c"), |node| node.report().out_of_service.is_none()).await;
        pass(1).await;
        fleet.deploy("c", version(1)).await;
        assert_eq!(fleet.add("c").await, 2);
    });
}

/// The copy used to outvote the one server whose state was right.
#[test]
fn a_leader_whose_state_is_disputed_does_not_give_it_to_a_newcomer() {
    run(async |fleet| {
        fleet.deploy("a", Release { wrong_at: Some(1), ..version(1) }).await;
        fleet.deploy("bc", version(1)).await;
        fleet.await_version(1).await;
        fleet.lead("a").await;
        fleet.kill("c").await;
        fleet.add("a").await;
        fleet.node("a").snapshot(TIMEOUT).await.unwrap();
        fleet.await_status("a", "no majority shows which is right").await;
        fleet.wipe("c");
        fleet.deploy("c", version(1)).await;
        fleet.await_out_of_service("a").await;
        assert_eq!((fleet.add("b").await, fleet.add("c").await), (2, 3));
    });
}

/// Once the log is purged, the leader has nothing else to send.
#[test]
fn a_copy_of_a_disputed_state_decides_nothing_and_the_operator_names_the_right_state() {
    run(async |fleet| {
        fleet.tune = |config| config.log_keep_entries = 0;
        fleet.deploy("a", Release { wrong_at: Some(1), ..version(1) }).await;
        fleet.deploy("bc", version(1)).await;
        fleet.await_version(1).await;
        fleet.lead("a").await;
        fleet.kill("c").await;
        fleet.add("a").await;
        fleet.await_status("b", "no majority shows which is right").await;
        fleet.node("a").snapshot(TIMEOUT).await.unwrap();
        await_node(fleet.node("a"), |node| purged_index(node).is_some()).await;
        fleet.deploy("c", version(1)).await;
        assert_eq!(fleet.add("c").await, 1_002);
        pass(30).await;
        assert_eq!(fleet.add("b").await, 3);

        let refusal = fleet.node("b").rebuild(TIMEOUT).await.unwrap_err();
        assert!(refusal.message.contains("name the server to copy"), "{refusal}");
        assert_eq!(fleet.node("a").rebuild_from("a", TIMEOUT).await.unwrap_err().code, Code::Membership);
        for name in ["a", "c"] {
            fleet.node(name).rebuild_from("b", TIMEOUT).await.unwrap();
        }
        assert_eq!((fleet.add("a").await, fleet.add("c").await), (4, 5));
        for node in fleet.nodes.values() {
            await_node(node, |node| node.report().problem.is_none()).await;
        }
    });
}

#[test]
fn without_a_version_a_divergence_is_only_reported() {
    run(async |fleet| {
        fleet.deploy("ab", version(0)).await;
        fleet.deploy("c", Release { wrong_at: Some(1), ..version(0) }).await;
        fleet.add("a").await;
        fleet.await_status("c", "differs from the majority's").await;
        pass(5).await;
        assert_eq!(fleet.add("c").await, 1_002);
    });
}

#[test]
fn replicas_that_all_differ_keep_serving() {
    run(async |fleet| {
        for (name, initial) in [("a", 10), ("b", 20), ("c", 30)] {
            fleet.deploy(name, Release { initial, lacks_digest: true, ..version(1) }).await;
        }
        fleet.add("a").await;
        fleet.await_status("c", "no majority shows which is right").await;
        pass(30).await;
        assert!(fleet.nodes.values().all(|node| node.report().out_of_service.is_none()));
    });
}

/// A store whose digests are wrong while the flag is set.
struct Tampered(KvMachine, Arc<AtomicBool>);

impl StateMachine for Tampered {
    fn load_notes(&mut self) -> Result<Notes, Failure> {
        self.0.load_notes()
    }

    fn apply(&mut self, commands: &[Committed], notes: &[Note]) -> Result<Applied, Failure> {
        self.0.apply(commands, notes)
    }

    fn freeze(&mut self) -> Result<Box<dyn Frozen>, Failure> {
        self.0.freeze()
    }

    fn install(&mut self, index: u64, payload: &mut dyn Read, notes: &[(Vec<u8>, Vec<u8>)]) -> Result<(), Failure> {
        self.0.install(index, payload, notes)
    }

    fn digest(&mut self, done: Digested) {
        let error = u64::from(self.1.load(Ordering::Relaxed));
        self.0.digest(Box::new(move |digest, took| done(digest ^ error, took)));
    }

    fn settled(&mut self) -> BoxFuture<'_, Result<(), Failure>> {
        self.0.settled()
    }

    fn checkpoint(&mut self) -> Result<(), Failure> {
        self.0.checkpoint()
    }
}

#[test]
fn clients_leave_a_diverged_store_which_returns_once_it_agrees_again() {
    clients::run(
        |_| {},
        async |fleet| {
            let is_wrong = Arc::new(AtomicBool::new(false));
            let flag = is_wrong.clone();
            fleet.close("c").await;
            let machine = Machine::KeyValueWithin(Box::new(|store, _| Box::new(Tampered(store, flag))));
            fleet.start_machine(fleet.config("c"), machine).await;
            fleet.network.separate(APP, &["a", "b"]);
            let client = fleet.connect_with(&["a", "b", "c"], |_| {}).await;
            assert_eq!(client.report().gateway.as_deref(), Some("c"));
            fleet.network.heal();

            is_wrong.store(true, Ordering::Relaxed);
            put(fleet.node("a")).await;
            let cause = fleet.await_out_of_service("c").await;
            assert!(cause.contains("Replace a standalone server"), "{cause}");
            client.barrier(Linearizable, TIMEOUT).await.unwrap();
            assert_ne!(client.report().gateway.as_deref(), Some("c"));
            let write = command(&Txn::put("k", "w"));
            client.write(write.clone(), TIMEOUT).await.unwrap();
            assert_eq!(fleet.node("c").write(write, TIMEOUT).await.unwrap_err().message, cause);

            is_wrong.store(false, Ordering::Relaxed);
            put(fleet.node("a")).await;
            await_node(fleet.node("c"), |node| node.report().out_of_service.is_none()).await;
            put(fleet.node("c")).await;
        },
    );
}
