//! A leader that cannot do its job makes way while the fault lasts, and no other leader does.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_engine::kv::op::Txn;
use quorate_engine::surroundings::{Delays, Stage};
use tokio::time::Instant;

use crate::support::fleet::{Fleet, logged, pass, pause, put, simulate};

/// The default election timeout.
const T: Duration = Duration::from_millis(500);
const FOREVER: Duration = Duration::from_secs(3600);

/// A disk on which one stage of work takes as long as the test says.
#[derive(Clone, Default)]
struct Disk(Arc<Mutex<Option<(Stage, Duration)>>>);

impl Delays for Disk {
    fn pass(&self, stage: Stage) -> BoxFuture<'static, ()> {
        let (disk, begun) = (self.clone(), Instant::now());
        let is_held = move || disk.0.lock().is_some_and(|(slow, takes)| slow == stage && begun.elapsed() < takes);
        Box::pin(async move {
            while is_held() {
                pause(50).await;
            }
        })
    }
}

struct Scene {
    fleet: Fleet,
    disks: Vec<(char, Disk)>,
}

impl Scene {
    fn slow(&self, names: &str, delay: Option<(Stage, Duration)>) {
        self.disks.iter().filter(|(name, _)| names.contains(*name)).for_each(|(_, disk)| *disk.0.lock() = delay);
    }

    fn term(&self, name: &str) -> u64 {
        self.fleet.node(name).report().term
    }

    /// Whether a write through `name` succeeds within an election timeout.
    async fn writes(&self, name: &str) -> bool {
        self.fleet.node(name).write(Txn::put("k", "v").encode().unwrap().into(), T).await.is_ok()
    }

    /// Writes through `name` until that succeeds under another leader than a.
    async fn await_successor(&self, name: &str, timeouts: u32) {
        let (node, deadline) = (self.fleet.node(name), Instant::now() + T * timeouts);
        while !(self.writes(name).await && node.leader().is_some_and(|leader| leader != "a")) {
            assert!(Instant::now() < deadline, "{}", node.status());
            pause(100).await;
        }
    }
}

/// Runs `test` on a cluster that a leads.
fn led_by_a(voters: &'static str, test: impl AsyncFnOnce(&mut Scene)) {
    simulate(async {
        let disks = voters.chars().map(|name| (name, Disk::default())).collect();
        let mut scene = Scene { fleet: Fleet::new(voters, |config| config.log_bytes = 1 << 20), disks };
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
    for (stage, ms) in [(Stage::LogSynced, 1_400), (Stage::LogSynced, 3_000), (Stage::Apply, 3_000)] {
        led_by_a("abc", async |scene| {
            let term = scene.term("a");
            scene.slow("abc", Some((stage, Duration::from_millis(ms))));
            for _ in 0..30 {
                scene.writes("b").await;
                pause(200).await;
            }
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
            let (leader, stalled) = (scene.fleet.node("a"), scene.fleet.node("c"));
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
