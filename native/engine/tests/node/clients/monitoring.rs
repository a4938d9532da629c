//! What the status, the metrics and the events tell an operator.

use std::sync::Arc;
use std::time::Duration;

use quorate_engine::config::ClientPort;
use quorate_engine::node::Node;

use super::support::{LAYOUTS, run};
use crate::support::certificates::Authority;
use crate::support::fleet::{pause, until};
use crate::support::status::shows;
use crate::support::{Cluster, Events, eventually, says};

fn metric(node: &Node, series: &str) -> Option<f64> {
    node.metrics().lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

#[test]
fn a_dead_voter_lowers_the_failure_tolerance_and_has_no_round_trip() {
    run(LAYOUTS[0], async |fleet| {
        let [leader, dead, other] = fleet.roles().map(|name| &fleet.nodes[name]);
        let round_trip = format!("quorate_peer_round_trip_seconds{{server=\"{}\"}}", fleet.roles()[1]);
        assert_eq!((leader.report().voters, leader.report().failure_tolerance), (3, Some(1)));
        assert_eq!((other.report().voters, other.report().failure_tolerance), (3, None));
        assert!(metric(leader, &round_trip).is_some());
        dead.close_inline().await;
        pause(2_000).await;
        assert_eq!(metric(leader, "quorate_failure_tolerance"), Some(0.0));
        assert_eq!(metric(leader, &round_trip), None);
    });
}

#[test]
fn clients_are_listed_while_they_are_connected() {
    run(LAYOUTS[0], async |fleet| {
        let client = fleet.connect(&["a"]).await;
        let port = || fleet.nodes["a"].report().clients.unwrap();
        let [connection] = &port().connections[..] else { panic!("{:?}", port()) };
        assert_eq!((port().connected, connection.id, &*connection.name), (1, client.id(), "app"));
        assert_eq!((&*connection.token, &connection.group), ("number 1 under :clients", &None));
        let since = connection.since_ms;
        assert!((1_700_000_003_000..1_700_000_010_000).contains(&since), "the fleet's clock after its start: {since}");
        client.close_inline().await;
        until(|| port().connections.is_empty() && port().connected == 0).await;
    });
}

#[test]
fn commits_reads_and_syncs_are_timed_on_every_server() {
    run(LAYOUTS[0], async |fleet| {
        for (name, node) in &fleet.nodes {
            let all = ["commit_seconds_count", "commit_seconds_sum", "read_seconds_count", "log_sync_seconds_count"];
            let sample = || all.map(|series| metric(node, &format!("quorate_{series}")).unwrap());
            let before = sample();
            fleet.put_at(name, "k").await;
            fleet.count_at(name, "k").await;
            assert!(sample().iter().zip(before).all(|(after, before)| *after > before), "{before:?} {:?}", sample());
        }
    });
}

#[test]
fn slow_round_trips_cause_one_event_even_if_they_come_and_go() {
    run(LAYOUTS[0], async |fleet| {
        for ms in [150, 0, 160] {
            fleet.network.delay_servers(Duration::from_millis(ms));
            pause(30_000).await;
        }
        let counts = fleet.nodes.values().map(|node| node.explain().matches("ELECTION_TIMEOUT_MS").count());
        assert_eq!(counts.max(), Some(1));
    });
}

#[test]
fn an_expired_certificate_is_reported_from_the_start_until_it_is_replaced() {
    for raft_port in [true, false] {
        let cluster = Cluster::new(&["a"]);
        let authority = Authority::new();
        let mut config = cluster.config("a");
        let directory = cluster.data_dir("tls");
        config.tls = Some(authority.issue_until(&directory, &["127.0.0.1"], 2001));
        if !raft_port {
            config.servers.insert("a".into(), String::new());
            config.clients = Some(ClientPort::new("127.0.0.1:0"));
        }
        let node = Node::start(config, Arc::new(Events::default())).unwrap();
        says(&node, "cert.pem expired on 2001-01-01 00:00:00 UTC.");
        let [leaf, ca] = &node.report().certificates[..] else { panic!("{}", node.status()) };
        assert_eq!((leaf.expires_ms, leaf.expiring, ca.kind), (978_307_200_000, true, "ca"));
        assert_eq!(metric(&node, "quorate_certificate_expiry_timestamp_seconds{kind=\"leaf\"}"), Some(978_307_200.0));
        authority.issue(&directory, &["127.0.0.1"]);
        shows(&node, |status| status.problem.is_none());
        assert_eq!(metric(&node, "quorate_certificate_expiring{kind=\"leaf\"}"), Some(0.0));
        eventually("a disk sample", || metric(&node, "quorate_disk_free_bytes") > Some(0.0));
    }
}
