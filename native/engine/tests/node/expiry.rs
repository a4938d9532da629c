//! TTLs and ephemeral keys in a real cluster.

use std::time::{Duration, Instant};

use crate::support::{Cluster, LONG, block_on, eventually};
use bytes::Bytes;
use quorate_engine::error::Code;
use quorate_engine::kv::op::{Lifetime, Txn};
use quorate_engine::limits::SESSION_MS;
use quorate_engine::session::{Consistency, Kind, Op, Queue};

fn put_for(cluster: &Cluster, node: &str, key: &'static str, life: Lifetime) {
    let command = Txn::put_for(key, "v", life).encode().unwrap();
    block_on(cluster.node(node).write(command.into(), LONG)).unwrap();
}

fn has(cluster: &Cluster, node: &str, key: &str) -> bool {
    cluster.get_within(node, key, Consistency::Local, LONG).unwrap().is_some()
}

fn ends_everywhere(cluster: &Cluster, key: &str) {
    eventually("its end", || cluster.nodes.keys().all(|node| !has(cluster, node, key)));
}

#[test]
fn an_entry_ends_by_itself_on_all_members_whoever_leads_by_then() {
    let mut cluster = Cluster::start_all(&["a", "b", "c"]);
    let span = Duration::from_secs(3);
    put_for(&cluster, "a", "short", Lifetime::Ttl(1));
    // The TTL may start before the write is acknowledged.
    let written = Instant::now();
    put_for(&cluster, "b", "long", Lifetime::Ttl(span.as_millis() as u64));
    let leader = cluster.leader();
    cluster.stop(&leader);
    // On a member that has yet to apply the writes, they would seem to have ended.
    cluster.nodes.keys().for_each(|node| drop(cluster.get(node, "long").unwrap()));
    ends_everywhere(&cluster, "short");
    ends_everywhere(&cluster, "long");
    assert!(written.elapsed() >= span, "never early");
}

#[test]
fn a_session_goes_on_for_as_long_as_its_node_and_not_longer() {
    let mut cluster = Cluster::new(&["a", "b", "c"]);
    cluster.tune = |config| config.session_ms = 5_000;
    ["a", "b", "c"].iter().for_each(|name| cluster.start(name));
    cluster.settle();
    let owner = cluster.follower();
    put_for(&cluster, &owner, "owned", Lifetime::Session);
    put_for(&cluster, &owner, "timed", Lifetime::Ttl(SESSION_MS + 1_500));
    ends_everywhere(&cluster, "timed");
    assert!(has(&cluster, &owner, "owned"), "it was renewed meanwhile");
    cluster.stop(&owner);
    let leader = cluster.leader();
    assert_eq!(cluster.get(&leader, "owned").unwrap(), None, "closing ended it");
}

#[test]
fn a_host_that_stands_still_loses_its_session_after_the_pause_that_it_may_make() {
    let mut cluster = Cluster::new(&["a", "host"]);
    cluster.tune = |config| (config.session_ms, config.pause_ms) = (3_000, 6_000);
    cluster.start("a");
    let host = quorate_engine::node::start(cluster.config("host")).unwrap();
    cluster.put("a", "k", "v").unwrap();
    let poll = || host.poll(Queue::Events, &mut [0; 4096], 0, Duration::ZERO);
    poll();
    let command = Txn::put_for("owned", "v", Lifetime::Session).encode().unwrap();
    host.submit(Kind::Command, command.into(), LONG).unwrap();
    eventually("the entry", || {
        poll();
        has(&cluster, "a", "owned")
    });
    // For a write that is too old to count by itself.
    let is_alive = || host.control(Op::SessionAlive, Bytes::from_static(&[0xff; 16])).unwrap() == [1];
    eventually("a renewal", || {
        poll();
        is_alive()
    });
    let polled = Instant::now();
    poll();
    ends_everywhere(&cluster, "owned");
    assert!(polled.elapsed() >= Duration::from_secs(6), "it may stand still for so long");
    assert!(!is_alive());
    host.close();
}

#[test]
fn a_node_that_does_not_forward_refuses_what_needs_its_session() {
    let mut cluster = Cluster::new(&["a"]);
    cluster.tune = |config| config.forward = false;
    cluster.start("a");
    put_for(&cluster, "a", "timed", Lifetime::Ttl(3_600_000));
    let command = Txn::put_for("owned", "v", Lifetime::Session).encode().unwrap();
    let refused = block_on(cluster.node("a").write(command.into(), LONG)).unwrap_err();
    assert_eq!(refused.code, Code::Invalid);
    assert!(has(&cluster, "a", "timed") && !has(&cluster, "a", "owned"));
}

#[test]
fn a_server_that_is_removed_gives_up_its_session_before() {
    let mut cluster = Cluster::new(&["a", "b", "c"]);
    // Longer than the test may take.
    cluster.tune = |config| config.session_ms = 600_000;
    ["a", "b", "c"].iter().for_each(|name| cluster.start(name));
    cluster.settle();
    for owner in [cluster.follower(), cluster.leader()] {
        put_for(&cluster, &owner, "owned", Lifetime::Session);
        let stays = cluster.nodes.keys().find(|name| **name != owner).unwrap().clone();
        block_on(cluster.node(&stays).remove_member(&owner, LONG)).unwrap();
        let command = Txn::put_for("more", "v", Lifetime::Session).encode().unwrap();
        assert!(block_on(cluster.node(&owner).write(command.into(), LONG)).is_err());
        assert_eq!(cluster.get(&stays, "owned").unwrap(), None);
        cluster.stop(&owner);
    }
}

#[test]
fn nothing_ticks_while_nothing_ends() {
    let cluster = Cluster::start_all(&["a"]);
    cluster.put("a", "k", "v").unwrap();
    put_for(&cluster, "a", "timed", Lifetime::Ttl(1));
    ends_everywhere(&cluster, "timed");
    // A local read can see the end before the index of its tick is published.
    cluster.get("a", "timed").unwrap();
    let index = cluster.node("a").index();
    std::thread::sleep(Duration::from_millis(1_200));
    assert_eq!(cluster.node("a").index(), index);
}
