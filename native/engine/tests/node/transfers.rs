//! A leadership transfer that its successor does not complete. Durations are in virtual time.

use std::time::Duration;

use crate::support::fleet::{Fleet, await_node, logged, members, pass, pause, put, simulate};
use crate::support::inline::{TIMEOUT, small_log};
use crate::support::status::has_problem;

const STANDS: &str = "a stands for election, because";

fn led_by_a(voters: &'static str, test: impl AsyncFnOnce(&mut Fleet)) {
    simulate(async {
        let mut fleet = Fleet::new(voters, small_log);
        fleet.network.set_latency(|_| Duration::from_millis(5));
        fleet.start_voters().await;
        fleet.lead("a").await;
        test(&mut fleet).await;
        for node in fleet.nodes.values() {
            node.close_inline().await;
        }
    });
}

/// The only voter refused every request until it was restarted, and reported no problem.
#[test]
fn a_leader_whose_successor_is_removed_serves_again() {
    led_by_a("ab", async |fleet| {
        let a = fleet.node("a");
        let log = logged(async {
            // It takes effect after one round trip. So the successor is asked while it votes, and answers too late.
            let removal = a.remove_member("b", TIMEOUT);
            pause(5).await;
            // Unlike a requested transfer, this one does not wait for the membership change.
            let _rebuild = a.rebuild(TIMEOUT);
            removal.await.unwrap();
            pass(2).await;
            put(a).await;
        })
        .await;
        assert!(log.contains(STANDS), "{log}");
        assert_eq!((members(a).as_str(), a.report().problem), ("a", None));
    });
}

#[test]
fn a_leader_reports_a_transfer_that_nobody_completes_and_stands_until_it_has_a_quorum() {
    led_by_a("ab", async |fleet| {
        let term = fleet.node("a").inspect().term;
        let _transfer = fleet.node("a").transfer_leader("b", TIMEOUT);
        while !fleet.node("a").explain().contains("a transfers its leadership to b") {
            pause(1).await;
        }
        fleet.network.deafen(&["b"]);
        fleet.kill("b").await;
        fleet.network.deafen(&[]);
        let a = fleet.node("a");
        await_node(a, |a| has_problem(&a.report(), "This server has handed its leadership to b")).await;
        await_node(a, |a| a.explain().contains(STANDS)).await;
        fleet.start_each("b").await;
        put(fleet.node("a")).await;
        await_node(fleet.node("a"), |a| a.inspect().term > term && a.report().problem.is_none()).await;
    });
}
