//! Servers with different state machines. These tests vary the snapshot format, in virtual time;
//! `quorate.machine-kinds-test` has real reducers and state machines.

use quorate_engine::error::Code;

use crate::support::fleet::{Fleet, address, logged, members, pass, put, run};
use crate::support::inline::{NAMES, TIMEOUT};
use crate::support::status::has_problem;

async fn start(fleet: &mut Fleet, name: &str, format: Option<&str>) {
    let mut config = fleet.config(name);
    config.snapshot_format = format.map(str::to_owned);
    fleet.start(config).await;
}

async fn start_voters(fleet: &mut Fleet, format: Option<&str>) {
    for name in NAMES {
        start(fleet, name, format).await;
    }
    put(fleet.node("a")).await;
    pass(2).await;
}

async fn replace(fleet: &mut Fleet, name: &str, format: Option<&str>) {
    fleet.close(name).await;
    fleet.wipe(name);
    start(fleet, name, format).await;
}

fn member_ids(fleet: &Fleet) -> Vec<u64> {
    fleet.node("a").inspect().members.into_iter().map(|(id, _, _)| id).collect()
}

fn reports_refusal(fleet: &Fleet, name: &str) -> bool {
    has_problem(&fleet.node(name).report(), "The server")
}

fn assert_refused(fleet: &Fleet, name: &str) {
    let status = fleet.node(name).report();
    assert!(status.cluster_id.is_none() && reports_refusal(fleet, name), "{status}");
}

#[test]
fn another_kind_replaces_no_voter_and_can_be_corrected() {
    run(async |fleet| {
        start_voters(fleet, Some("old")).await;
        let before = member_ids(fleet);
        let log = logged(async {
            replace(fleet, "c", Some("new")).await;
            pass(20).await;
        })
        .await;
        assert_refused(fleet, "c");
        assert!(log.contains("\"c\" has a key-value store with new snapshots, but \"a\" has a"), "{log}");
        assert_eq!(member_ids(fleet), before);
        put(fleet.node("a")).await;
        fleet.close("c").await;
        start(fleet, "c", Some("old")).await;
        put(fleet.node("c")).await;
    });
}

#[test]
fn a_majority_of_another_kind_bootstraps_no_second_cluster() {
    run(async |fleet| {
        start_voters(fleet, Some("old")).await;
        replace(fleet, "b", Some("new")).await;
        replace(fleet, "c", Some("new")).await;
        pass(20).await;
        assert_refused(fleet, "b");
        assert_refused(fleet, "c");
    });
}

#[test]
fn only_a_majority_of_one_kind_bootstraps() {
    run(async |fleet| {
        start(fleet, "a", Some("old")).await;
        start(fleet, "c", Some("new")).await;
        pass(20).await;
        assert_refused(fleet, "a");
        assert_refused(fleet, "c");
        let log = logged(async {
            start(fleet, "b", Some("old")).await;
            put(fleet.node("b")).await;
            pass(5).await;
        })
        .await;
        assert!(log.contains("Bootstrapping without c."), "{log}");
        assert!(!reports_refusal(fleet, "a"));
        assert_refused(fleet, "c");
    });
}

#[test]
fn another_kind_declines_an_invitation() {
    run(async |fleet| {
        start_voters(fleet, Some("old")).await;
        let mut config = fleet.config("d");
        config.servers.retain(|name, _| name == "d");
        config.snapshot_format = Some("new".into());
        fleet.start(config).await;
        let refusal = fleet.node("a").add_member("d", &address("d"), true, TIMEOUT).await.unwrap_err();
        assert!(refusal.code == Code::Refused && refusal.message.contains("need the same kind"), "{refusal}");
        pass(5).await;
        assert_refused(fleet, "d");
        assert_eq!(members(fleet.node("a")), "a b c");
    });
}

#[test]
fn members_that_already_differ_keep_their_quorum() {
    run(async |fleet| {
        start_voters(fleet, Some("old")).await;
        fleet.close("b").await;
        fleet.close("c").await;
        let log = logged(async {
            start(fleet, "b", Some("new")).await;
            put(fleet.node("b")).await;
        })
        .await;
        assert!(log.contains("Give all members the same kind"), "{log}");
    });
}

#[test]
fn a_server_without_snapshots_joins_only_while_there_are_none() {
    run(async |fleet| {
        start_voters(fleet, None).await;
        for (name, format) in [("a", Some("new")), ("c", None)] {
            replace(fleet, name, format).await;
            put(fleet.node(name)).await;
            pass(10).await;
        }
        fleet.node("a").snapshot(TIMEOUT).await.unwrap();
        replace(fleet, "c", None).await;
        pass(20).await;
        assert_refused(fleet, "c");
    });
}
