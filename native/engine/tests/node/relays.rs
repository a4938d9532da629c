//! Servers whose link is broken reach each other through a third.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use quorate_engine::kv::op::Txn;
use quorate_engine::limits::RELAYED_CONNECTIONS_MAX;
use quorate_engine::node::Node;
use quorate_engine::partitions::Layout;
use quorate_engine::session::Consistency;
use quorate_engine::transport::relay::{Relay, Relayed};
use quorate_engine::transport::wire::Wire;
use quorate_engine::transport::{CLUSTER_VERSION, Identity, ProcessInfo};
use quorate_engine::{Code, NodeConfig};

use crate::support::fleet::{Fleet, address, logged, pass, pause, put, simulate};
use crate::support::inline::TIMEOUT;
use crate::support::store::command;

/// The default election timeout.
const T: Duration = Duration::from_millis(500);

fn led_by_a(voters: &'static str, tune: fn(&mut NodeConfig), test: impl AsyncFnOnce(&mut Fleet)) {
    simulate(async {
        let mut fleet = Fleet::new(voters, |config| config.log_bytes = 1 << 20);
        fleet.tune = tune;
        fleet.start_voters().await;
        fleet.lead("a").await;
        test(&mut fleet).await;
        fleet.network.heal();
        for node in fleet.nodes.values() {
            node.close_inline().await;
        }
    });
}

async fn assert_served(node: &Node, timeouts: u32) {
    let write = node.write(command(&Txn::put("k", "v")), T * timeouts);
    let outcomes = tokio::join!(biased; write, node.barrier(Consistency::Linearizable, T * timeouts));
    assert!(outcomes.0.is_ok() && outcomes.1.is_ok(), "{outcomes:?} {}", node.status());
}

fn problem(fleet: &Fleet, name: &str) -> String {
    fleet.node(name).report().problem.unwrap_or_default()
}

/// A server that is not in the cluster of `member`, but knows its id.
pub fn outsider(member: &Node) -> Identity {
    let name = "x".to_string();
    let address = address("x");
    let process = ProcessInfo { cluster_version: CLUSTER_VERSION, incarnation: 1, run: 1 };
    Identity {
        cluster: member.inspect().cluster,
        group: None,
        node: 7,
        name,
        address,
        process,
        machine: None,
        required_version: 0,
    }
}

/// The next incarnation of `member`, which the test then stops.
pub fn successor(member: &Node) -> Identity {
    let known = member.inspect();
    let process = ProcessInfo { cluster_version: CLUSTER_VERSION, incarnation: known.incarnation + 1, run: 1 };
    Identity { node: known.node, process, address: String::new(), ..outsider(member) }
}

#[test]
fn a_member_that_is_cut_off_from_the_leader_is_served_and_goes_back_to_the_direct_link() {
    for held in [&[("a", "c"), ("c", "a")][..], &[("a", "c")], &[("c", "a")]] {
        led_by_a(
            "abc",
            |_| {},
            async |fleet| {
                let term = fleet.a().report().term;
                let log = logged(async {
                    held.iter().for_each(|(from, to)| fleet.network.hold(from, to));
                    assert_served(fleet.node("c"), 8).await;
                    pass(10).await;
                })
                .await;
                assert_eq!(log.matches("a reaches c only through b. Repair the link").count(), 1, "{log}");
                assert!(problem(fleet, "c").contains("c reaches a only through b"), "{}", problem(fleet, "c"));
                assert_served(fleet.node("c"), 1).await;
                fleet.network.heal();
                pass(6).await;
                assert_eq!(problem(fleet, "a") + &problem(fleet, "c"), "");
                fleet.kill("b").await;
                assert_served(fleet.node("c"), 1).await;
                assert_eq!(fleet.node("c").report().term, term);
            },
        );
    }
}

/// No voter reaches all others, so no other leader would help.
#[test]
fn two_overlapping_majorities_are_both_served_and_outlive_a_relay() {
    led_by_a(
        "abcde",
        |_| {},
        async |fleet| {
            for (one, other) in [("a", "d"), ("a", "e"), ("b", "d"), ("c", "e")] {
                fleet.network.separate(one, &[other]);
            }
            for node in fleet.nodes.values() {
                assert_served(node, 8).await;
            }
            assert!(
                problem(fleet, "a").contains("d only through c") && problem(fleet, "a").contains("e only through b")
            );
            fleet.network.heal();
            fleet.network.separate("a", &["d"]);
            pass(6).await;
            fleet.kill("c").await;
            assert_served(fleet.node("d"), 10).await;
            assert_eq!(fleet.node("d").leader().as_deref(), Some("a"));
        },
    );
}

/// The relay still answers and was given megabytes, just like one that is congested.
#[test]
fn a_busy_relay_that_loses_its_own_link_is_replaced() {
    for (voters, direct_link_heals) in [("abc", true), ("abcde", false)] {
        led_by_a(
            voters,
            |_| {},
            async |fleet| {
                fleet.network.separate("a", &["c"]);
                assert_served(fleet.node("c"), 8).await;
                for _ in 0..100 {
                    fleet.write(Txn::put("large", Bytes::from(vec![0; 20_000]))).await;
                    pause(50).await;
                }
                let is_relay = |name: &&str| problem(fleet, "a").contains(&format!("c only through {name}"));
                let relay = ["b", "d", "e"].into_iter().find(is_relay).unwrap();
                if direct_link_heals {
                    fleet.network.heal();
                }
                fleet.network.separate(relay, &["c"]);
                assert_served(fleet.node("c"), 12).await;
            },
        );
    }
}

/// A route looks broken while it delivers a backlog, and each switch sends that backlog again.
#[test]
fn slow_relays_behind_large_buffers_do_not_take_turns_for_ever() {
    for (voters, direct_link_works) in [("abc", true), ("abcde", true), ("abcde", false)] {
        led_by_a(
            voters,
            |config| config.log_bytes = 64 << 20,
            async |fleet| {
                fleet.network.bloat("c", 100_000);
                fleet.network.cut("c");
                fleet.network.separate("a", &["c"]);
                assert_served(fleet.node("c"), 12).await;
                pass(5).await;
                if direct_link_works {
                    fleet.network.heal();
                }
                for _ in 0..3 {
                    fleet.write(Txn::put("large", Bytes::from(vec![0; 500_000]))).await;
                }
                // Twice the time that one link needs.
                fleet.node("c").barrier(Consistency::Linearizable, T * 60).await.unwrap();
            },
        );
    }
}

#[test]
fn a_partition_is_served_across_a_broken_link_that_the_root_group_does_not_use() {
    let tune = |config: &mut NodeConfig| {
        config.partitions = Some(Layout { replicas: 3, split_keys: Vec::new(), everywhere: Vec::new() });
    };
    led_by_a("abcd", tune, async |fleet| {
        fleet.a().move_partition(1, ["b", "a", "c"].map(String::from).into(), TIMEOUT).await.unwrap();
        pass(3).await;
        fleet.network.separate("b", &["c", "d"]);
        // So that no other leader would help. The second has no replica.
        fleet.network.separate("c", &["d"]);
        tokio::join!(biased; assert_served(fleet.node("c"), 12), assert_served(fleet.node("d"), 12));
        assert_eq!(fleet.a().partitions()[0].leader.as_deref(), Some("b"));
    });
}

#[test]
fn a_server_that_is_down_or_paused_gets_no_relay() {
    led_by_a(
        "abc",
        |_| {},
        async |fleet| {
            let log = logged(async {
                for ms in (600..3_000).step_by(300) {
                    fleet.network.deafen(&["c"]);
                    pause(ms).await;
                    fleet.network.deafen(&[]);
                    pass(2).await;
                }
                fleet.kill("c").await;
                pass(5).await;
                fleet.start_each("c").await;
                put(fleet.node("c")).await;
                pass(2).await;
            })
            .await;
            assert!(!log.contains("only through"), "{log}");
        },
    );
}

#[test]
fn a_member_that_refuses_to_relay_is_passed_over() {
    led_by_a(
        "abcde",
        |config| config.relay = config.name != "b" && config.name != "c",
        async |fleet| {
            fleet.network.separate("a", &["e"]);
            assert_served(fleet.node("e"), 8).await;
            assert!(problem(fleet, "a").contains("e only through d"), "{}", problem(fleet, "a"));
        },
    );
}

#[test]
fn a_relay_connects_only_members_and_only_so_many() {
    led_by_a(
        "abc",
        |_| {},
        async |fleet| {
            let via_b = Relay { node: fleet.node("b").inspect().node, name: "b".into(), address: address("b") };
            let identities = [outsider(fleet.a()), successor(fleet.node("c"))];
            fleet.kill("c").await;
            let direct = fleet.network.wire("x");
            let mut elsewhere = direct.listen(&address("y")).await.unwrap();
            let [outsider, member] = identities.map(|identity| Relayed::new(direct.clone(), move || identity.clone()));
            for (wire, target) in [(&outsider, "a"), (&member, "y"), (&member, "b")] {
                wire.set_relay(&address(target), Some(via_b.clone()));
                let refusal = wire.connect(&address(target)).await.err().unwrap().to_string();
                assert!(refusal.contains("b relays only between the members"), "{refusal}");
            }
            assert!(elsewhere.accept().now_or_never().is_none());
            assert!(member.probe(&address("a"), Some(&via_b), T).await);

            let mut open = Vec::new();
            while open.len() < RELAYED_CONNECTIONS_MAX {
                open.push(member.onward(&address("y")).await.unwrap());
            }
            assert_eq!(member.onward(&address("y")).await.err().map(|failure| failure.code), Some(Code::Overloaded));
            open.pop();
            assert!(member.onward(&address("y")).await.is_ok());
        },
    );
}

#[test]
fn a_snapshot_arrives_through_a_relay() {
    let tune = |config: &mut NodeConfig| (config.log_keep_entries, config.log_keep_bytes) = (0, 0);
    led_by_a("abc", tune, async |fleet| {
        fleet.kill("c").await;
        for key in 0..20 {
            fleet.write(Txn::put(key.to_string(), Bytes::from(vec![key; 20_000]))).await;
        }
        fleet.a().snapshot(TIMEOUT).await.unwrap();
        pass(3).await;
        fleet.network.separate("a", &["c"]);
        fleet.start_each("c").await;
        assert_served(fleet.node("c"), 12).await;
        assert!(fleet.node("c").inspect().snapshot.is_some());
        assert_eq!(fleet.count_at("c", "").await, 21);
    });
}
