//! The status and errors tell a node that is catching up from one that is current or has no quorum.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_engine::kv::op::{Read, Txn};
use quorate_engine::node::Node;
use quorate_engine::session::Consistency;
use quorate_engine::surroundings::{Delays, Stage};

use crate::support::fleet::{self, await_node, pass};
use crate::support::inline::TIMEOUT;

async fn read_error(node: &Node) -> String {
    node.barrier(Consistency::Linearizable, Duration::from_millis(300)).await.unwrap_err().message
}

#[test]
fn a_follower_knows_that_it_lacks_entries_that_it_has_not_received() {
    fleet::run(async |fleet| {
        fleet.tune = |config| config.snapshot_commands = u64::MAX;
        fleet.network.delay_bulk(Duration::from_millis(30));
        fleet.start_voters().await;
        fleet.lead("a").await;
        fleet.close("c").await;
        for _ in 0..30 {
            fleet.node("a").write(Txn::put("key", vec![0; 100_000]).encode().unwrap().into(), TIMEOUT).await.unwrap();
        }
        let last = fleet.node("a").index();
        assert_eq!(fleet.node("a").report().latest_index, last);

        let follower = fleet.start(fleet.config("c")).await;
        await_node(follower, |node| node.report().apply_lag > 0).await;
        let error = read_error(follower).await;
        assert!(error.starts_with("This server is still applying committed entries"), "{error}");
        await_node(follower, |node| {
            assert!(node.index() == last || node.report().latest_index > node.index(), "{}", node.status());
            node.report().latest_index == last && node.index() == last
        })
        .await;

        fleet.network.deafen(&["c"]);
        pass(2).await;
        assert_eq!(fleet.node("c").report().latest_index, last);
        let error = read_error(fleet.node("c")).await;
        assert!(error.starts_with("No quorum answered in time"), "{error}");
        fleet.network.deafen(&[]);
    });
}

/// Applying a batch takes longer than any single attempt of a read.
struct SlowApply;

impl Delays for SlowApply {
    fn pass(&self, stage: Stage) -> BoxFuture<'static, ()> {
        Box::pin(pass(if stage == Stage::Apply { 3 } else { 0 }))
    }
}

/// Regression: each attempt asked for a newer index and gave up before reaching it, so no read ever succeeded.
#[test]
fn a_replica_that_stays_behind_a_busy_leader_still_answers_reads() {
    fleet::simulate(async {
        let mut fleet = fleet::Fleet::new("abc", |_| {});
        fleet.start_voters().await;
        let config = quorate_engine::NodeConfig { read_replica: true, join_only: false, ..fleet.config("r") };
        fleet.start_delayed(config, Arc::new(SlowApply)).await;
        pass(30).await;
        let writes = async {
            loop {
                fleet::put(fleet.node("a")).await;
                fleet::pause(100).await;
            }
        };
        let read = async {
            pass(5).await;
            let get = Read::Get { key: "k".into() }.encode();
            fleet.node("r").read(Consistency::Linearizable, get.into(), TIMEOUT).await
        };
        tokio::select! {
            () = writes => {}
            answer = read => assert!(answer.is_ok(), "{answer:?}"),
        }
        fleet.close_each("rabc").await;
    });
}
