//! After a start, a state counts only once the log is replayed, and a leader only once its term has begun.

use quorate_engine::node::Hidden;

use super::counter::{run, version};
use crate::support::fleet::{await_node, pass};

#[test]
fn a_restarted_follower_shows_its_state_from_the_end_of_its_own_log_without_a_quorum() {
    run(async |fleet| {
        fleet.deploy("abc", version(1)).await;
        for _ in 0..5 {
            fleet.add("c").await;
        }
        pass(1).await;
        fleet.close_each("abc").await;
        fleet.deploy("c", version(1)).await;
        await_node(fleet.node("c"), |node| node.visibility(5).hidden.is_none()).await;
        let early = fleet.node("c").visibility(4);
        assert_eq!((early.hidden.unwrap().0, early.term), (Hidden::Starting, 0));
    });
}

#[test]
fn a_lone_server_replays_also_the_entries_that_its_log_does_not_mark_as_committed() {
    run(async |fleet| {
        fleet.tune = |config| config.servers.retain(|name, _| name == "a");
        fleet.deploy("a", version(1)).await;
        for _ in 0..5 {
            fleet.add("a").await;
        }
        fleet.kill("a").await;
        fleet.deploy("a", version(1)).await;
        await_node(fleet.node("a"), |node| node.visibility(5).hidden.is_none()).await;
        assert_eq!(fleet.node("a").visibility(4).hidden.unwrap().0, Hidden::Starting);
    });
}

#[test]
fn a_new_leader_may_act_only_on_a_state_with_all_of_its_predecessors_entries() {
    run(async |fleet| {
        fleet.deploy("abc", version(1)).await;
        fleet.add("a").await;
        fleet.lead("a").await;
        fleet.add("a").await;
        fleet.lead("b").await;
        fleet.add("b").await;
        let leader = fleet.node("b");
        assert_eq!((leader.visibility(1).term, leader.visibility(2).term), (0, leader.report().term));
        assert_eq!(leader.visibility(1).hidden, None, "a stale state is not hidden");
    });
}
