//! A leader that cannot do its job steps down while the fault lasts, and no other leader does.

use std::sync::Arc;
use std::time::Duration;

use quorate_engine::NodeConfig;
use quorate_engine::kv::op::{Lifetime, Read, Txn};
use quorate_engine::node::Node;
use quorate_engine::partitions::Layout;
use quorate_engine::session::Consistency;
use quorate_engine::surroundings::Stage;
use tokio::time::Instant;

use crate::support::fleet::{Fleet, await_node, logged, members, pass, pause, put, simulate};
use crate::support::inbox::Inbox;
use crate::support::slow_disk::Disk;
use crate::support::store::outcome;

/// The default election timeout.
const T: Duration = Duration::from_millis(500);
const FOREVER: Duration = Duration::from_secs(3600);

struct Scene {
    fleet: Fleet,
    disks: Vec<(char, Disk)>,
}

impl Scene {
    fn slow(&self, names: &str, delay: Option<(Stage, Duration)>) {
        self.disks.iter().filter(|(name, _)| names.contains(*name)).for_each(|(_, disk)| disk.set(delay));
    }

    fn term(&self, name: &str) -> u64 {
        self.fleet.node(name).report().term
    }

    /// Whether a write through `name` succeeds within an election timeout.
    async fn writes(&self, name: &str) -> bool {
        self.fleet.node(name).write(Txn::put("k", "v").encode().unwrap().into(), T).await.is_ok()
    }

    /// Writes through `name` for `seconds`, whatever the outcome.
    async fn load(&self, name: &str, seconds: u64) {
        let end = Instant::now() + Duration::from_secs(seconds);
        while Instant::now() < end {
            self.writes(name).await;
            pause(200).await;
        }
    }

    /// Writes through `name` until that succeeds under another leader than a.
    async fn await_successor(&self, name: &str, timeouts: u32) {
        let node = self.fleet.node(name);
        let deadline = Instant::now() + T * timeouts;
        while !(self.writes(name).await && node.leader().is_some_and(|leader| leader != "a")) {
            assert!(Instant::now() < deadline, "{}", node.status());
            pause(100).await;
        }
    }
}

/// Runs `test` on a cluster that a leads.
fn led_by_a(voters: &'static str, test: impl AsyncFnOnce(&mut Scene)) {
    tuned(voters, |_| {}, test);
}

fn tuned(voters: &'static str, tune: fn(&mut NodeConfig), test: impl AsyncFnOnce(&mut Scene)) {
    simulate(async {
        let disks = voters.chars().map(|name| (name, Disk::default())).collect();
        let mut scene = Scene { fleet: Fleet::new(voters, |config| config.log_bytes = 1 << 20), disks };
        scene.fleet.tune = tune;
        for (name, disk) in &scene.disks {
            let config = scene.fleet.config(&name.to_string());
            scene.fleet.start_delayed(config, Arc::new(disk.clone())).await;
        }
        put(scene.fleet.node("a")).await;
        pass(2).await;
        scene.fleet.lead("a").await;
        test(&mut scene).await;
        scene.slow(voters, None);
        scene.fleet.network.heal();
        for node in scene.fleet.nodes.values() {
            node.close_inline().await;
        }
    });
}

#[test]
fn a_stalled_leader_hands_over_once_and_serves_again_when_it_recovers() {
    for stage in [Stage::LogWrite, Stage::Apply] {
        led_by_a("abc", async |scene| {
            let term = scene.term("a");
            scene.slow("a", Some((stage, FOREVER)));
            scene.await_successor("b", 7).await;
            pass(5).await;
            scene.slow("a", None);
            put(scene.fleet.node("a")).await;
            assert_eq!(scene.term("b"), term + 1, "{stage:?}");
        });
    }
}

#[test]
fn a_stalled_leader_hands_over_to_a_quorum_that_it_reaches_only_in_part() {
    led_by_a("abc", async |scene| {
        scene.fleet.network.separate("a", &["c"]);
        scene.slow("a", Some((Stage::LogWrite, FOREVER)));
        // This gives a something to sync, and cannot commit without it.
        assert!(!scene.writes("b").await);
        scene.await_successor("c", 11).await;
    });
}

#[test]
fn a_stalled_leader_stays_unless_a_quorum_of_the_others_is_fit() {
    for (voters, down) in [("a", ""), ("ab", ""), ("abc", "c")] {
        led_by_a(voters, async |scene| {
            if !down.is_empty() {
                scene.fleet.kill(down).await;
            }
            let term = scene.term("a");
            scene.slow("a", Some((Stage::Apply, FOREVER)));
            assert!(!scene.writes("a").await);
            pass(10).await;
            scene.slow("a", None);
            put(scene.fleet.node("a")).await;
            assert_eq!(scene.term("a"), term, "{voters}");
        });
    }
}

#[test]
fn slow_disks_everywhere_cause_no_election() {
    for (stage, ms) in [
        (Stage::LogSynced, 300),
        (Stage::LogSynced, 1_400),
        (Stage::LogSynced, 3_000),
        (Stage::Apply, 900),
        (Stage::Apply, 3_000),
    ] {
        led_by_a("abc", async |scene| {
            let term = scene.term("a");
            scene.slow("abc", Some((stage, Duration::from_millis(ms))));
            scene.load("b", 20).await;
            scene.slow("abc", None);
            put(scene.fleet.node("b")).await;
            assert_eq!(scene.term("b"), term, "{stage:?} takes {ms} ms");
        });
    }
}

#[test]
fn an_unfit_server_votes_but_is_refused_as_a_successor() {
    led_by_a("abc", async |scene| {
        scene.slow("c", Some((Stage::Apply, FOREVER)));
        put(scene.fleet.node("a")).await;
        pass(4).await;
        let refusal = scene.fleet.node("a").transfer_leader("c", T * 4).await.unwrap_err();
        assert!(refusal.message.contains("is stalled or failing"), "{refusal}");
        let term = scene.term("a");
        scene.fleet.kill("a").await;
        scene.await_successor("b", 6).await;
        assert_eq!((scene.fleet.node("b").leader().as_deref(), scene.term("b")), (Some("b"), term + 1));
    });
}

#[test]
fn a_leader_that_reaches_one_follower_lets_the_majority_elect_another() {
    for (voters, cut) in [("abcd", &["c", "d"][..]), ("abcde", &["c", "d", "e"])] {
        led_by_a(voters, async |scene| {
            if voters.contains('e') {
                scene.fleet.kill("e").await;
            }
            scene.fleet.network.separate("a", cut);
            // Only b gets this entry, so only b can win.
            assert!(!scene.writes("a").await);
            scene.await_successor("c", 7).await;
            scene.fleet.network.heal();
            put(scene.fleet.node("a")).await;
        });
    }
}

#[test]
fn a_leader_that_hears_nobody_lets_the_majority_elect_another() {
    led_by_a("abc", async |scene| {
        scene.fleet.network.deafen(&["a"]);
        assert!(!scene.writes("a").await);
        scene.await_successor("b", 8).await;
        scene.fleet.network.deafen(&[]);
        put(scene.fleet.node("a")).await;
    });
}

#[test]
fn a_silent_leader_resumes_as_soon_as_its_quorum_returns() {
    for ms in [1_500, 2_200, 2_900, 3_600] {
        led_by_a("abc", async |scene| {
            scene.fleet.kill("c").await;
            scene.fleet.network.separate("a", &["b"]);
            // With this entry missing, b cannot win.
            assert!(!scene.writes("a").await);
            pause(ms).await;
            scene.fleet.network.heal();
            let healed = Instant::now();
            put(scene.fleet.node("b")).await;
            assert!(healed.elapsed() < T * 3, "{:?} after {ms} ms", healed.elapsed());
        });
    }
}

#[test]
fn a_stall_is_reported_while_it_lasts_and_logged_once() {
    for (stage, what) in [(Stage::LogWrite, "A log sync"), (Stage::Apply, "Applying committed writes")] {
        led_by_a("abc", async |scene| {
            let leader = scene.fleet.node("a");
            let stalled = scene.fleet.node("c");
            assert_eq!(leader.report().failure_tolerance, Some(1));
            let log = logged(async {
                scene.slow("c", Some((stage, FOREVER)));
                put(leader).await;
                pause(10_500).await;
            })
            .await;
            assert_eq!(log.matches("The disk of c is stalled").count(), 1, "{log}");
            let problem = stalled.report().problem.unwrap();
            assert!(problem.contains(&format!("{what} has been pending for 10 s.")), "{problem}");
            assert!(stalled.report().stalled && !leader.report().stalled);
            assert!(stalled.metrics().contains("\nquorate_stalled 1\n"));
            assert_eq!(leader.report().failure_tolerance, Some(0));
            scene.slow("c", None);
            pass(4).await;
            assert_eq!((stalled.report().problem, leader.report().failure_tolerance), (None, Some(1)));
        });
    }
}

#[test]
fn a_leader_that_is_slow_but_never_stalled_hands_over_once() {
    for stage in [Stage::LogSynced, Stage::Apply] {
        led_by_a("abc", async |scene| {
            let term = scene.term("a");
            scene.slow("a", Some((stage, Duration::from_millis(1_800))));
            scene.load("b", 5).await;
            let successor = scene.fleet.node("b").leader().unwrap();
            assert_ne!(successor, "a", "{stage:?}");
            assert!(scene.fleet.a().report().problem.unwrap().contains("a was slow as the leader. Check its disk."));
            // The slowness follows the leadership, as that of a load would.
            scene.slow("a", None);
            scene.slow(&successor, Some((stage, Duration::from_millis(1_800))));
            scene.load("a", 15).await;
            scene.slow(&successor, None);
            pass(20).await;
            assert_eq!((scene.term("b"), scene.fleet.a().report().problem), (term + 1, None), "{stage:?}");
        });
    }
}

#[test]
fn a_hiccup_causes_no_election_however_short_the_election_timeout_is() {
    let tune = |config: &mut NodeConfig| (config.election_timeout_ms, config.heartbeat_ms) = (150, 30);
    tuned("abc", tune, async |scene| {
        let term = scene.term("a");
        scene.slow("a", Some((Stage::Apply, Duration::from_millis(1_900))));
        scene.load("b", 1).await;
        pause(600).await;
        scene.slow("a", None);
        scene.load("b", 3).await;
        assert_eq!(scene.term("b"), term);
        scene.slow("a", Some((Stage::Apply, FOREVER)));
        scene.await_successor("b", 7).await;
    });
}

#[test]
fn a_leader_that_lacks_one_of_the_two_quorums_of_a_change_makes_way() {
    led_by_a("abcde", async |scene| {
        // Replacing a server takes a joint configuration. Its own disk holds that back until c's and d's stall too.
        scene.fleet.kill("e").await;
        scene.fleet.wipe("e");
        let newcomer = Disk::default();
        newcomer.set(Some((Stage::LogWrite, FOREVER)));
        scene.fleet.start_delayed(scene.fleet.config("e"), Arc::new(newcomer.clone())).await;
        await_node(scene.fleet.a(), |node| members(node).contains("(e)")).await;
        pause(50).await;
        scene.slow("cd", Some((Stage::LogWrite, FOREVER)));
        newcomer.set(None);
        await_node(scene.fleet.a(), |node| !members(node).contains("(e)")).await;
        // With b and the new e, a has a quorum of the new voters, but not of the old.
        scene.fleet.network.separate("a", &["c", "d"]);
        scene.slow("cd", None);
        scene.await_successor("c", 8).await;
        await_node(scene.fleet.node("c"), |node| members(node) == "a b c d e").await;
    });
}

#[test]
fn a_partition_leaves_a_stalled_or_slow_leader_and_does_not_return_to_it() {
    let tune = |config: &mut NodeConfig| {
        config.partitions = Some(Layout { replicas: 3, split_keys: Vec::new(), everywhere: Vec::new() });
    };
    for takes in [FOREVER, Duration::from_millis(1_800)] {
        tuned("abc", tune, async |scene| {
            let node = scene.fleet.a();
            let leader = || scene.fleet.a().partitions()[0].leader.clone();
            node.move_partition(1, ["b", "a", "c"].map(String::from).into(), T * 40).await.unwrap();
            await_node(node, |_| leader().as_deref() == Some("b")).await;
            scene.slow("b", Some((Stage::Apply, takes)));
            scene.load("a", 5).await;
            for _ in 0..20 {
                assert!(scene.writes("a").await && leader().is_some_and(|leader| leader != "b"), "{takes:?}");
                pause(500).await;
            }
        });
    }
}

/// Writes 400 kB per second through `name`.
async fn write_heavily(scene: &Scene, name: &str, seconds: u64) {
    for _ in 0..seconds * 10 {
        let value = Txn::put("k", vec![7_u8; 40_000]).encode().unwrap().into();
        let (written, ()) = tokio::join!(scene.fleet.node(name).write(value, T * 12), pause(100));
        written.unwrap();
    }
}

#[test]
fn a_leader_with_one_slow_link_hands_over_to_a_third_server() {
    led_by_a("abc", async |scene| {
        let term = scene.term("b");
        scene.fleet.network.throttle_between("a", "b", 150_000);
        write_heavily(scene, "a", 15).await;
        assert_eq!((scene.fleet.roles()[0], scene.term("b")), ("c", term + 1));
        assert!(scene.writes("b").await);
    });
}

#[test]
fn a_follower_whose_links_are_all_slow_causes_no_election_and_counts_as_failed() {
    led_by_a("abc", async |scene| {
        let term = scene.term("a");
        scene.fleet.network.throttle("b", 150_000);
        write_heavily(scene, "a", 15).await;
        let status = scene.fleet.a().report();
        assert_eq!((status.term, status.failure_tolerance), (term, Some(0)));
        await_node(scene.fleet.a(), |node| node.report().failure_tolerance == Some(1)).await;
    });
}

#[test]
fn commits_that_are_stuck_behind_a_large_value_are_reported() {
    led_by_a("abc", async |scene| {
        // Slow for the third server as well, so that there is no better leader.
        scene.fleet.network.delay_bulk(Duration::from_millis(150));
        let large = scene.fleet.a().write(Txn::put("k", vec![7_u8; 900_000]).encode().unwrap().into(), T * 60);
        let is_reported = |node: &Node| node.report().problem.is_some_and(|problem| problem.contains("take seconds"));
        await_node(scene.fleet.a(), is_reported).await;
        large.await.unwrap();
        await_node(scene.fleet.a(), |node| !is_reported(node)).await;
    });
}

#[test]
fn a_member_that_applies_nothing_stops_renewing_its_session() {
    tuned(
        "abc",
        |config| config.session_ms = 2_000,
        async |scene| {
            let owned = Txn::put_for("owned", "", Lifetime::Session).encode().unwrap().into();
            let revision = outcome(scene.fleet.node("b").write(owned, T).await).revision;
            let coordinator = scene.fleet.node("b").coordinator(Arc::new(Inbox::default()));
            pass(1).await;
            assert!(coordinator.is_alive(revision, FOREVER));
            scene.slow("b", Some((Stage::Apply, FOREVER)));
            pass(6).await;
            assert!(!coordinator.is_alive(revision, FOREVER));
            pass(2).await;
            assert_eq!(scene.fleet.get("owned").await, None);
        },
    );
}

#[test]
fn a_leader_whose_link_carries_heartbeats_but_not_the_load_hands_over() {
    led_by_a("abc", async |scene| {
        let node = scene.fleet.node("b");
        let term = scene.term("b");
        scene.fleet.network.throttle("a", 200_000);
        let mut writes = Vec::new();
        for _ in 0..60 {
            let write = node.write(Txn::put("k", vec![7_u8; 20_000]).encode().unwrap().into(), T * 12);
            writes.push(write);
            pause(100).await;
        }
        for write in writes {
            write.await.unwrap();
        }
        assert_eq!(scene.term("b"), term + 1);
        let problem = scene.fleet.a().report().problem.unwrap();
        assert!(problem.contains("a was slow as the leader. Check its network."), "{problem}");
    });
}

/// Runs `test` on a cluster with one partition, whose preferred leader b leads it.
fn preferring_b(test: impl AsyncFnOnce(&mut Scene)) {
    let tune = |config: &mut NodeConfig| {
        config.partitions = Some(Layout { replicas: 3, split_keys: Vec::new(), everywhere: Vec::new() });
    };
    tuned("abc", tune, async |scene| {
        scene.fleet.a().move_partition(1, ["b", "a", "c"].map(String::from).into(), T * 40).await.unwrap();
        await_node(scene.fleet.a(), |node| partition_leader(node).as_deref() == Some("b")).await;
        test(scene).await;
    });
}

fn partition_leader(node: &Node) -> Option<String> {
    node.partitions()[0].leader.clone()
}

#[test]
fn a_partition_returns_to_a_slow_server_only_when_that_has_recovered() {
    for is_idle in [false, true] {
        preferring_b(async |scene| {
            let log = logged(async {
                scene.slow("b", Some((Stage::LogSynced, Duration::from_millis(600))));
                scene.load("a", 10).await;
                if is_idle { pass(90).await } else { scene.load("a", 90).await }
            })
            .await;
            assert_eq!(log.matches("transfers its leadership").count(), 1, "{log}");
            assert!(log.contains("\"partition-1\": b transfers its leadership to "), "{log}");
            let problem = format!("{:?}", scene.fleet.a().partitions()[0].problems);
            let is_named = problem.contains("Check its disk") || log.contains("\"b\" stores entries much more slowly");
            assert!(is_named, "{log}");
            scene.slow("b", None);
            pass(12).await;
            assert_eq!(partition_leader(scene.fleet.a()).as_deref(), Some("b"), "idle: {is_idle}");
        });
    }
}

#[test]
fn a_partition_does_not_return_to_a_server_behind_a_narrow_link() {
    preferring_b(async |scene| {
        scene.fleet.network.separate("b", &["a", "c"]);
        await_node(scene.fleet.a(), |node| partition_leader(node).is_some_and(|leader| leader != "b")).await;
        scene.fleet.network.heal();
        scene.fleet.network.throttle("b", 10_000);
        let log = logged(pass(60)).await;
        assert!(!log.contains("transfers its leadership") && log.contains("\"b\" has a slow link"), "{log}");
        scene.fleet.network.throttle("b", u32::MAX);
        await_node(scene.fleet.a(), |node| partition_leader(node).as_deref() == Some("b")).await;
    });
}

#[test]
fn a_fault_that_recurs_moves_a_partition_less_and_less_often() {
    preferring_b(async |scene| {
        let mut absences = Vec::new();
        for _ in 0..5 {
            scene.fleet.network.separate("b", &["a", "c"]);
            await_node(scene.fleet.a(), |node| partition_leader(node).is_some_and(|leader| leader != "b")).await;
            pass(2).await;
            scene.fleet.network.heal();
            let healed = Instant::now();
            await_node(scene.fleet.a(), |node| partition_leader(node).as_deref() == Some("b")).await;
            absences.push(healed.elapsed());
            pass(2).await;
        }
        assert!(absences.is_sorted() && absences[0] < T * 6 && absences[4] >= T * 32, "{absences:?}");
    });
}

#[test]
fn an_operator_and_a_closing_leader_may_transfer_to_a_server_that_was_slow() {
    led_by_a("abc", async |scene| {
        scene.slow("a", Some((Stage::LogSynced, Duration::from_millis(400))));
        scene.load("b", 8).await;
        scene.slow("a", None);
        assert!(scene.fleet.a().report().problem.unwrap().contains("a was slow as the leader"));
        let log = logged(async { drop(scene.fleet.node("b").transfer_leader("a", T * 4).await.unwrap()) }).await;
        assert!(log.contains("transfers its leadership to a, because an operator asked for that."), "{log}");
        // Every voter is now doubtful.
        scene.slow("bc", Some((Stage::LogSynced, Duration::from_millis(1_400))));
        scene.load("a", 2).await;
        scene.slow("bc", None);
        pause(1_400).await;
        let log = logged(async { drop(scene.fleet.a().hand_over().await.unwrap()) }).await;
        assert!(log.contains("a transferred leadership to "), "{log}");
    });
}

#[test]
fn a_leader_that_reaches_a_quorum_only_with_a_stalled_follower_makes_way() {
    // With relays, the leader would reach everybody.
    let tune = |config: &mut NodeConfig| config.relay = false;
    tuned("abcde", tune, async |scene| {
        scene.slow("c", Some((Stage::LogWrite, FOREVER)));
        scene.fleet.network.separate("a", &["d", "e"]);
        assert!(!scene.writes("a").await);
        scene.await_successor("d", 11).await;
    });
}

#[test]
fn reads_resume_with_writes_when_the_leader_is_cut_off() {
    led_by_a("abc", async |scene| {
        scene.fleet.network.separate("a", &["b", "c"]);
        let node = scene.fleet.node("b");
        // It asks the old leader shortly before the election.
        pause(400).await;
        let read = async {
            node.read(Consistency::Linearizable, Read::Get { key: "k".into() }.encode().into(), T * 12).await.unwrap();
            Instant::now()
        };
        let write = async {
            put(node).await;
            Instant::now()
        };
        let (read, written) = tokio::join!(read, write);
        assert!(read <= written + T / 10, "{:?} later", read - written);
    });
}

#[test]
fn a_read_does_not_wait_for_the_syncs_of_followers() {
    led_by_a("abc", async |scene| {
        scene.slow("abc", Some((Stage::LogSynced, Duration::from_millis(400))));
        let node = scene.fleet.a();
        let read = async {
            pause(50).await;
            let began = Instant::now();
            node.read(Consistency::Linearizable, Read::Get { key: "k".into() }.encode().into(), T * 4).await.unwrap();
            began.elapsed()
        };
        let (took, _) = tokio::join!(read, put(node));
        assert!(took < Duration::from_millis(50), "{took:?}");
    });
}

#[test]
fn a_leader_whose_followers_are_all_stalled_reports_that_it_has_no_majority() {
    led_by_a("abc", async |scene| {
        let term = scene.term("a");
        scene.slow("bc", Some((Stage::LogWrite, FOREVER)));
        assert!(!scene.writes("a").await);
        pass(6).await;
        let status = scene.fleet.a().report();
        assert!(scene.fleet.a().leader().is_none() && status.problem.unwrap().contains("b at b.invalid:1"));
        scene.slow("bc", None);
        pause(200).await;
        assert!(scene.writes("a").await && scene.term("a") == term);
    });
}

#[test]
fn a_server_is_not_told_of_its_removal_before_that_is_committed() {
    led_by_a("abc", async |scene| {
        scene.slow("b", Some((Stage::LogWrite, FOREVER)));
        scene.fleet.a().remove_member("c", T * 12).await.unwrap_err();
        pass(6).await;
        let is_removed = |node: &Node| node.report().problem.is_some_and(|problem| problem.contains("was removed"));
        assert!(!is_removed(scene.fleet.node("c")));
        scene.slow("b", None);
        await_node(scene.fleet.node("c"), is_removed).await;
    });
}

#[test]
fn an_operator_cannot_transfer_to_a_server_whose_idle_disk_hangs() {
    led_by_a("abc", async |scene| {
        let term = scene.term("a");
        scene.slow("c", Some((Stage::LogWrite, FOREVER)));
        let refusal = scene.fleet.a().transfer_leader("c", T * 12).await.unwrap_err();
        assert!(refusal.message.contains("The server \"c\" does not store new entries"), "{refusal}");
        assert!(scene.writes("a").await && scene.term("a") == term);
    });
}
