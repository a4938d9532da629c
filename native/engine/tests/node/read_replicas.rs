//! Read replicas join and leave by themselves, and never affect the voters.

use std::sync::Arc;

use quorate_engine::kv::op::Txn;
use quorate_engine::{Code, NodeConfig};

use crate::support::fleet::{Fleet, address, await_node, members, pass, put, run};
use crate::support::inline::{NAMES, TIMEOUT};
use crate::support::{Events, copy};

const TTL_S: u64 = 10;

fn replica(fleet: &Fleet, name: &str) -> NodeConfig {
    NodeConfig { read_replica: true, read_replica_ttl_ms: TTL_S * 1_000, join_only: false, ..fleet.config(name) }
}

/// The first write must wait for the join instead of failing.
async fn join(fleet: &mut Fleet, name: &str) {
    put(fleet.start(replica(fleet, name)).await).await;
}

fn replace_with_copy(fleet: &Fleet, name: &str) {
    let directory = fleet.config(name).data_dir;
    let original = tempfile::tempdir_in(directory.parent().unwrap()).unwrap();
    std::fs::rename(&directory, original.path()).unwrap();
    copy(&original.keep(), &directory);
}

#[test]
fn a_replica_leaves_on_close_and_returns_with_its_directory_a_copy_or_none() {
    run(async |fleet| {
        fleet.start_voters().await;
        fleet.lead("a").await;
        join(fleet, "r").await;
        for killed in [false, true] {
            for change in [|_: &Fleet, _: &str| {}, replace_with_copy, Fleet::wipe] {
                if killed {
                    fleet.kill("r").await
                } else {
                    fleet.close("r").await
                }
                assert_eq!(members(fleet.node("a")), if killed { "a b c (r)" } else { "a b c" });
                change(fleet, "r");
                join(fleet, "r").await;
                pass(3).await;
                assert_eq!(members(fleet.node("a")), "a b c (r)");
                await_node(fleet.node("r"), |node| node.report().problem.is_none()).await;
                await_node(fleet.node("r"), |node| node.report().waiting_for.is_none()).await;
            }
        }
    });
}

#[test]
fn a_silent_replica_is_removed_after_its_own_ttl_and_rejoins_while_running() {
    run(async |fleet| {
        fleet.start_voters().await;
        join(fleet, "r").await;
        put(fleet.start(NodeConfig { read_replica_ttl_ms: 600_000, ..replica(fleet, "s") }).await).await;
        fleet.network.deafen(&["r", "s"]);
        pass(TTL_S).await;
        assert_eq!(members(fleet.node("a")), "a b c (r) (s)");
        fleet.await_members("a b c (s)").await;
        for _ in 0..100 {
            put(fleet.node("a")).await;
        }
        await_node(fleet.node(&fleet.node("a").leader().unwrap()), |leader| leader.inspect().purged.is_some()).await;
        fleet.network.deafen(&[]);
        put(fleet.node("r")).await;
        assert_eq!(members(fleet.node("a")), "a b c (r) (s)");
    });
}

#[test]
fn elections_and_outages_do_not_count_as_silence() {
    run(async |fleet| {
        fleet.start_voters().await;
        join(fleet, "r").await;
        let before = fleet.node("a").inspect().membership;
        fleet.network.deafen(&["a", "b", "c", "r"]);
        pass(3 * TTL_S).await;
        fleet.network.deafen(&["r"]);
        pass(TTL_S - 2).await;
        fleet.network.deafen(&[]);
        for name in NAMES {
            fleet.lead(name).await;
        }
        pass(2 * TTL_S).await;
        assert_eq!(fleet.node("a").inspect().membership, before);
    });
}

#[test]
fn a_write_is_not_repeated_after_the_cluster_has_forgotten_its_replica() {
    run(async |fleet| {
        fleet.start_voters().await;
        join(fleet, "r").await;
        let before = fleet.node("r").index();
        fleet.network.deafen(&["r"]);
        let write = fleet.node("r").write(Txn::put("once", "v").encode().unwrap().into(), TIMEOUT * 100);
        fleet.await_members("a b c").await;
        assert_eq!(fleet.node("a").index(), before + 1);
        let others = quorate_engine::limits::FORMER_MEMBERS_MAX as u64 + 1;
        for _ in 0..others {
            join(fleet, "s").await;
            fleet.close("s").await;
            fleet.wipe("s");
        }
        fleet.network.cut("r");
        fleet.network.deafen(&[]);
        fleet.await_members("a b c (r)").await;
        put(fleet.node("r")).await;
        assert_eq!(fleet.node("r").index(), before + others + 2);
        assert_eq!(write.await.unwrap_err().code, Code::Timeout);
    });
}

#[test]
fn only_an_operator_gives_a_former_replica_a_vote() {
    run(async |fleet| {
        fleet.start_voters().await;
        join(fleet, "r").await;
        let refused = fleet.node("a").add_member("r", &address("r"), true, TIMEOUT).await.unwrap_err();
        assert!(refused.message.contains("cannot vote"), "{refused}");
        for change in [|_: &Fleet, _: &str| {}, Fleet::wipe] {
            fleet.kill("r").await;
            change(fleet, "r");
            put(fleet.start(fleet.config("r")).await).await;
            pass(2 * TTL_S).await;
            assert_eq!(members(fleet.node("a")), "a b c (r)");
        }
        fleet.node("a").add_member("r", &address("r"), true, TIMEOUT).await.unwrap();
        fleet.await_members("a b c r").await;
    });
}

#[test]
fn a_replica_does_not_displace_a_voter_of_the_same_name() {
    run(async |fleet| {
        fleet.start_voters().await;
        for change in [|_: &Fleet, _: &str| {}, Fleet::wipe] {
            fleet.close("c").await;
            change(fleet, "c");
            fleet.start(replica(fleet, "c")).await;
            fleet.await_status("c", "is a voter, so it cannot be a read replica").await;
            assert_eq!(members(fleet.node("a")), "a b c");
        }
        fleet.node("a").remove_member("c", TIMEOUT).await.unwrap();
        fleet.await_members("a b (c)").await;
    });
}

#[test]
fn a_dead_replica_does_not_block_its_address() {
    run(async |fleet| {
        fleet.start_voters().await;
        for (name, read_replica, expected) in [("r", true, "(r)"), ("s", true, "(s)"), ("d", false, "d")] {
            let mut config = NodeConfig { read_replica, ..fleet.config(name) };
            config.servers.insert(name.into(), address("shared"));
            put(fleet.start(config).await).await;
            fleet.await_members(&format!("a b c {expected}")).await;
            fleet.kill(name).await;
        }
    });
}

#[test]
fn a_replica_takes_no_part_in_a_bootstrap() {
    run(async |fleet| {
        for config in [replica(fleet, "c"), fleet.config("a"), fleet.config("b")] {
            fleet.start(config).await;
        }
        pass(10).await;
        fleet.await_status("a", "c is a read replica").await;
        assert!(NAMES.iter().all(|name| fleet.node(name).inspect().cluster.is_none()));
        fleet.close("a").await;
        fleet.close("b").await;
        fleet.start(NodeConfig { servers: [("a".into(), address("a"))].into(), ..fleet.config("a") }).await;
        fleet.await_members("a (c)").await;
    });
}

#[test]
fn a_replica_holds_no_partitions_and_has_no_vote_in_groups() {
    run(async |fleet| {
        fleet.tune = crate::partitions::configure_partitions;
        fleet.start_voters().await;
        join(fleet, "r").await;
        let [a, _b, _c, r] = ["a", "b", "c", "r"].map(|name| {
            let config = NodeConfig { group: Some("orders".into()), ..fleet.config(name) };
            fleet.node(name).start_group(config, Arc::new(Events::default())).unwrap()
        });
        put(&r).await;
        pass(5).await;
        assert_eq!(members(&a), "a b c (r)");
        let partitions = fleet.node("r").partitions();
        assert!(partitions.len() == 3 && partitions.iter().all(|one| !one.servers.contains(&"r".into())));
        fleet.close("r").await;
        pass(1).await;
        assert_eq!([members(&a), members(fleet.node("a"))], ["a b c"; 2]);
        assert!(!fleet.node("a").status().contains(&address("r")), "{}", fleet.node("a").status());
        join(fleet, "r").await;
    });
}

#[test]
fn replicas_leave_room_for_voters() {
    run(async |fleet| {
        fleet.tune = |config| (config.heartbeat_ms, config.election_timeout_ms) = (1_000, 3_000);
        fleet.start_voters().await;
        for count in 4..=60 {
            let name = format!("r{count}");
            fleet.start(NodeConfig { read_replica_ttl_ms: u64::MAX, ..replica(fleet, &name) }).await;
            await_node(fleet.node("a"), |node| node.inspect().members.len() == count).await;
            fleet.kill(&name).await;
        }
        fleet.start(replica(fleet, "s")).await;
        fleet.await_status("s", "accepts no more read replicas").await;
        fleet.start(fleet.config("d")).await;
        await_node(fleet.node("a"), |node| members(node).starts_with("a b c d ")).await;
    });
}

#[test]
fn a_learner_that_still_holds_partitions_is_refused() {
    run(async |fleet| {
        fleet.tune = |config| {
            crate::partitions::configure_partitions(config);
            config.partitions.as_mut().unwrap().replicas = 1;
        };
        fleet.start_voters().await;
        fleet.node("a").add_member("c", &address("c"), false, TIMEOUT).await.unwrap();
        fleet.close("c").await;
        fleet.start(replica(fleet, "c")).await;
        fleet.await_status("c", "holds partitions").await;
    });
}

#[test]
fn a_replica_is_refused_by_voters_that_were_rolled_back() {
    run(async |fleet| {
        let copies = tempfile::tempdir().unwrap();
        fleet.start_voters().await;
        for name in NAMES {
            fleet.close(name).await;
            copy(&fleet.config(name).data_dir, &copies.path().join(name));
        }
        fleet.start_voters().await;
        join(fleet, "r").await;
        for name in ["r", "a", "b", "c"] {
            fleet.close(name).await;
        }
        for name in NAMES {
            fleet.wipe(name);
            std::fs::rename(copies.path().join(name), fleet.config(name).data_dir).unwrap();
        }
        fleet.start_voters().await;
        fleet.start(replica(fleet, "r")).await;
        fleet.await_status("r", "entries that the leader lacks").await;
        assert_eq!(members(fleet.node("a")), "a b c");
    });
}
