//! Membership changes under lost disks, lost answers and slow servers.

use std::time::Duration;

use quorate_engine::{Code, NodeConfig};
use tokio::time::sleep;

use crate::support::fleet::{Fleet, address, logged, members, pass, put, run};
use crate::support::inline::TIMEOUT;

async fn lose_disk(fleet: &mut Fleet, name: &str) {
    fleet.kill(name).await;
    fleet.wipe(name);
    put(fleet.start(fleet.config(name)).await).await;
    pass(3).await;
}

#[test]
fn a_member_that_loses_its_disk_votes_only_if_it_did_before() {
    run(async |fleet| {
        fleet.start_voters().await;
        for (voter, expected) in [(false, "a b (c)"), (true, "a b c")] {
            fleet.node("a").add_member("c", &address("c"), voter, TIMEOUT).await.unwrap();
            for _ in 0..2 {
                lose_disk(fleet, "c").await;
                assert_eq!(members(fleet.node("a")), expected);
            }
        }
    });
}

#[test]
fn a_learner_that_was_invited_stays_one_after_losing_its_disk() {
    run(async |fleet| {
        fleet.start_voters().await;
        fleet.start(NodeConfig { servers: [("d".into(), address("d"))].into(), ..fleet.config("d") }).await;
        fleet.node("a").add_member("d", &address("d"), false, TIMEOUT).await.unwrap();
        lose_disk(fleet, "c").await;
        lose_disk(fleet, "d").await;
        assert_eq!(members(fleet.node("a")), "a b c (d)");
    });
}

#[test]
fn a_removal_succeeds_although_the_leader_dies_before_it_answers() {
    run(async |fleet| {
        fleet.start_voters().await;
        fleet.start(fleet.config("d")).await;
        fleet.await_members("a b c d").await;
        fleet.lead("c").await;
        put(fleet.node("b")).await;
        fleet.network.deafen(&["b"]);
        let removal = fleet.node("b").remove_member("d", TIMEOUT);
        fleet.await_members("a b c").await;
        fleet.kill("c").await;
        fleet.network.cut("b");
        fleet.network.deafen(&[]);
        removal.await.unwrap();
        assert!(fleet.node("b").remove_member("d", TIMEOUT).await.unwrap_err().message.contains("no member"));
    });
}

#[test]
fn an_addition_that_times_out_says_that_the_server_does_not_answer() {
    run(async |fleet| {
        fleet.start_voters().await;
        fleet.lead("a").await;
        fleet.start(NodeConfig { servers: [("d".into(), address("d"))].into(), ..fleet.config("d") }).await;
        fleet.network.separate("d", &["a", "b", "c"]);
        for asked in ["a", "b"] {
            let mut timeouts = 0;
            for ms in (11_000..13_000).step_by(250) {
                let addition = fleet.node(asked).add_member("d", &address("d"), true, Duration::from_millis(ms));
                let failure = addition.await.unwrap_err();
                assert!(failure.message.contains("\"d\" does not answer at"), "{failure}");
                timeouts += u32::from(failure.code == Code::Timeout);
            }
            assert!(timeouts > 0);
        }
    });
}

#[test]
fn the_addition_of_a_server_that_is_down_fails_definitely() {
    run(async |fleet| {
        fleet.start_voters().await;
        fleet.lead("a").await;
        fleet.network.delay_refusals(Duration::from_millis(20));
        for ms in (2_000..2_100).step_by(5) {
            let addition = fleet.a().add_member("d", &address("d"), true, Duration::from_millis(ms));
            let failure = addition.await.unwrap_err();
            assert!(failure.code == Code::Unavailable && failure.message.contains("does not answer"), "{failure}");
        }
    });
}

#[test]
fn leadership_is_transferred_to_a_server_that_answers_slowly() {
    run(async |fleet| {
        fleet.tune = |config| config.election_timeout_ms = 2_000;
        fleet.start_voters().await;
        fleet.lead("a").await;
        fleet.network.deafen(&["b"]);
        let transfer = fleet.node("a").transfer_leader("b", TIMEOUT);
        sleep(Duration::from_millis(1_200)).await;
        fleet.network.deafen(&[]);
        transfer.await.unwrap();
        assert_eq!(fleet.node("b").leader().as_deref(), Some("b"));
    });
}

#[test]
fn only_the_voter_whose_close_costs_the_quorum_warns() {
    run(async |fleet| {
        fleet.start_voters().await;
        fleet.lead("a").await;
        let log = logged(async {
            for name in ["c", "b", "a"] {
                fleet.close(name).await;
            }
        })
        .await;
        assert_eq!(log.matches("not a quorum").count(), 1, "{log}");
        assert!(log.contains("Closing b leaves 1 of 3 voters") && log.contains("data directory: b, c."), "{log}");
    });
}

#[test]
fn a_server_that_was_removed_under_a_later_leader_learns_of_it_when_it_returns() {
    run(async |fleet| {
        fleet.start_voters().await;
        fleet.lead("a").await;
        fleet.kill("c").await;
        fleet.lead("b").await;
        fleet.node("b").remove_member("c", TIMEOUT).await.unwrap();
        fleet.start_each("c").await;
        pass(4).await;
        let problem = fleet.node("c").report().problem.unwrap();
        assert!(problem.starts_with("This server was removed from the cluster"), "{problem}");
    });
}
