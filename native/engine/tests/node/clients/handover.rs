//! A closing server hands over, so that members and clients hardly notice. Durations are in virtual time.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_engine::kv::op::Txn;
use quorate_engine::machine::Outcome;
use quorate_engine::node::Node;
use tokio::time::Instant;

use super::support::{LAYOUTS, LONG, increment, run};
use crate::support::fleet::pause;
use crate::support::inline::NAMES;
use crate::support::store::{command, number};
use crate::support::{Cluster, block_on, fleet};

const PROMPT: Duration = Duration::from_millis(100);

fn add(node: &Node, key: &'static str) -> impl Future<Output = Outcome> + use<> {
    node.write(command(&Txn::add(key, 1)), LONG)
}

async fn close(node: &Node) -> Duration {
    let began = Instant::now();
    node.hand_over().await.unwrap();
    let took = began.elapsed();
    node.close_inline().await;
    took
}

/// Increments a counter until `done`, and returns the longest latency.
async fn load<F: Future<Output = Outcome>>(done: &Cell<bool>, write: impl Fn() -> F) -> Duration {
    let mut longest = Duration::ZERO;
    let mut count = number(write().await);
    while !done.get() {
        let began = Instant::now();
        count += 1;
        assert_eq!(number(write().await), count);
        longest = longest.max(began.elapsed());
    }
    longest
}

#[test]
fn no_write_fails_or_waits_for_an_election_timeout_whichever_server_closes() {
    for (layout, at) in LAYOUTS.into_iter().flat_map(|layout| [0, 1, 2].map(|at| (layout, at))) {
        run(layout, async |fleet| {
            let closing = &fleet.nodes[NAMES[at]];
            let other = &fleet.nodes[NAMES[(at + 1) % 3]];
            let client = fleet.connect_at(NAMES[at], &NAMES).await;
            let done = Cell::new(false);
            let stop = async {
                pause(100).await;
                let own = [add(closing, "b"), add(closing, "y")];
                close(closing).await;
                assert!(join_all(own).await.into_iter().all(|outcome| number(outcome) == 1));
                pause(100).await;
                done.set(true);
            };
            let low = load(&done, || add(other, "a"));
            let high = load(&done, || add(other, "z"));
            let (low, high, remote, ()) = tokio::join!(low, high, load(&done, || increment(&client)), stop);
            assert!(low.max(high).max(remote) <= PROMPT, "{low:?} {high:?} {remote:?}");
        });
    }
}

#[test]
fn a_server_that_has_just_restarted_is_not_left_in_backoff() {
    fleet::run(async |fleet| {
        fleet.start_voters().await;
        for (name, other) in [("a", "b"), ("b", "c"), ("c", "a"), ("a", "b")] {
            let began = Instant::now();
            fleet.node(name).hand_over().await.unwrap();
            fleet.close(name).await;
            add(fleet.node(other), "n").await.unwrap();
            fleet.node(other).barrier(quorate_engine::session::Consistency::Linearizable, LONG).await.unwrap();
            assert!(began.elapsed() <= PROMPT, "{name}: {:?}", began.elapsed());
            fleet::pass(5).await;
            add(fleet.start(fleet.config(name)).await, "n").await.unwrap();
        }
    });
}

#[test]
fn servers_that_close_together_do_not_wait_for_each_other() {
    for layout in LAYOUTS {
        run(layout, async |fleet| {
            let took = join_all(fleet.nodes.values().map(close)).await;
            assert!(took.iter().all(|took| *took <= PROMPT), "{took:?}");
        });
    }
}

#[test]
fn a_leader_closes_at_once_if_no_quorum_would_remain() {
    run(LAYOUTS[0], async |fleet| {
        let [leader, gone, left] = fleet.roles().map(|name| &fleet.nodes[name]);
        let term = left.inspect().term;
        gone.close_inline().await;
        assert!(close(leader).await <= PROMPT);
        assert_eq!(left.inspect().term, term);
    });
}

#[test]
fn an_isolated_leader_closes_in_bounded_time() {
    for (isolated_ms, bound) in [(0, Duration::from_secs(1)), (2_000, Duration::ZERO)] {
        run(LAYOUTS[0], async |fleet| {
            let [leader, others @ ..] = fleet.roles();
            fleet.network.separate(leader, &others);
            pause(isolated_ms).await;
            let write = add(&fleet.nodes[leader], "n");
            assert!(close(&fleet.nodes[leader]).await <= bound);
            assert!(write.await.is_err());
        });
    }
}

#[test]
fn close_hands_over_unless_told_not_to() {
    for skip in [false, true] {
        let mut cluster = Cluster::new(&NAMES);
        cluster.tune = |config| config.election_timeout_ms = 3_000;
        NAMES.iter().for_each(|name| cluster.start(name));
        cluster.settle();
        cluster.nodes.values().for_each(|node| drop(block_on(add(node, "n")).unwrap()));
        let leader = cluster.node(&cluster.leader());
        if skip {
            leader.skip_handover();
        }
        leader.close();
        assert_eq!(leader.explain().contains("transfers its leadership"), !skip);
    }
}

#[test]
fn a_server_that_is_elected_again_hands_over_again() {
    fleet::run(async |fleet| {
        fleet.start_voters().await;
        for _ in 0..2 {
            fleet.lead("a").await;
            fleet.node("a").hand_over().await.unwrap();
            assert!(fleet.node("a").leader().is_some_and(|leader| leader != "a"));
        }
    });
}

#[test]
fn a_longer_election_timeout_allows_a_slower_handover() {
    fleet::run(async |fleet| {
        fleet.tune = |config| config.election_timeout_ms = 4_000;
        fleet.start_voters().await;
        fleet.lead("a").await;
        fleet.network.deafen(&["b"]);
        let handover = fleet.node("a").hand_over();
        pause(2_500).await;
        fleet.network.deafen(&[]);
        handover.await.unwrap();
        assert!(fleet.node("a").leader().is_some_and(|leader| leader != "a"));
    });
}
