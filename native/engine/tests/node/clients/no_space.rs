//! Writes that add data are refused while no majority has space for them, and everything else goes on.

use futures_util::future::join_all;
use quorate_engine::coordination::lock_key;
use quorate_engine::kv::op::{Condition, Lifetime, Txn};
use quorate_engine::node::{Fate, Node, Reply};
use quorate_engine::{Code, NodeConfig};

use super::support::{LAYOUTS, LONG, get_locally, run};
use crate::support::fleet::{Fleet, pass, pause, until};
use crate::support::store::{command, number, outcome};

const QUOTA: u64 = 100_000;

fn with_quota(config: &mut NodeConfig) {
    config.quota_bytes = Some(QUOTA);
}

/// A reserve that no disk has.
fn without_room(config: &mut NodeConfig) {
    config.disk_reserve_bytes = Some(1 << 60);
}

async fn put(node: &Node, key: impl Into<String>) -> Result<(), Code> {
    let answer = node.write(command(&Txn::put(key.into(), vec![7; 10_000])), LONG).await;
    answer.map(drop).map_err(|failure| failure.code)
}

/// Writes until that is refused. Returns the keys.
async fn fill(node: &Node) -> Vec<String> {
    let mut keys = Vec::new();
    loop {
        let key = format!("z/{}", keys.len());
        match put(node, &key).await {
            Ok(()) => keys.push(key),
            Err(code) => break assert_eq!(code, Code::NoSpace),
        }
        assert!(keys.len() as u64 * 10_000 < QUOTA * 3 / 2, "the quota is ignored");
    }
    pass(6).await;
    keys
}

async fn restart(fleet: &mut Fleet, name: &str, change: fn(&mut NodeConfig)) {
    fleet.close(name).await;
    let mut config = fleet.config(name);
    change(&mut config);
    fleet.start(config).await;
    pass(8).await;
}

#[test]
fn a_full_store_refuses_only_growth_and_resumes_after_deletes() {
    for layout in LAYOUTS {
        run(layout, async |fleet| {
            for name in ["a", "b", "c"] {
                restart(fleet, name, with_quota).await;
            }
            let client = fleet.connect(&["b"]).await;
            let ephemeral = Txn::put_for("y", "alive", Lifetime::Session);
            outcome(client.write(command(&ephemeral), LONG).await);
            let keys = fill(fleet.a()).await;
            for node in fleet.nodes.values() {
                assert_eq!((put(node, "b").await, put(node, "z").await), (Err(Code::NoSpace), Err(Code::NoSpace)));
                assert!(node.report().problem.unwrap().contains("has reached its quota of 98 KiB"));
                assert!(node.metrics().contains("\nquorate_out_of_space 1\n"));
            }
            let both = Txn { writes: [Txn::delete("z/0").writes, Txn::put("b", "").writes].concat(), ..Txn::default() };
            let refused = client.write(command(&both), LONG).await.unwrap_err();
            assert!(refused.code == Code::NoSpace && refused.message.contains("quota"), "{refused}");
            outcome(client.write(command(&Txn::put_for(lock_key(b"l", 1), "", Lifetime::Session)), LONG).await);
            pass(30).await;
            assert!(get_locally(&client, "y").await.found.is_some());
            assert_eq!((fleet.get("b").await, fleet.count_at("c", "z").await), (None, keys.len() as u64));

            for key in keys {
                outcome(client.write(command(&Txn::delete(key)), LONG).await);
            }
            pass(1).await;
            outcome(client.write(command(&both), LONG).await);
            for node in fleet.nodes.values() {
                assert_eq!((put(node, "z").await, node.report().problem), (Ok(()), None));
            }
        });
    }
}

/// ShedLock could not extend its lock, which then expired under the running task.
#[test]
fn a_lease_is_extended_while_other_writes_are_refused() {
    run(with_quota, async |fleet| {
        let client = fleet.connect(&["b"]).await;
        let lease = || Txn::put_for("lease", "owner", Lifetime::Ttl(20_000));
        fleet.write(lease()).await;
        fill(fleet.a()).await;
        let extension = Txn { writes: lease().writes, ..Txn::put_if("lease", Condition::Value("owner".into()), "") };
        for node in fleet.nodes.values() {
            assert_eq!(put(node, "k").await, Err(Code::NoSpace));
            assert!(outcome(node.write(command(&extension), LONG).await).succeeded());
            assert_eq!(client.write(command(&lease()), LONG).await.unwrap_err().code, Code::NoSpace);
            assert!(outcome(client.write(command(&extension), LONG).await).succeeded());
            pass(10).await;
        }
        assert!(fleet.get("lease").await.is_some());
    });
}

#[test]
fn a_server_without_space_stops_writes_only_if_the_majority_needs_it() {
    run(
        |_| {},
        async |fleet| {
            restart(fleet, "c", without_room).await;
            for leader in ["a", "c"] {
                fleet.lead(leader).await;
                assert_eq!(put(fleet.a(), "k").await, Ok(()));
            }
            fleet.close("b").await;
            pass(8).await;
            assert_eq!(put(fleet.a(), "k").await, Err(Code::NoSpace));
            fleet.start_each("b").await;
            pass(8).await;
            assert_eq!(put(fleet.a(), "k").await, Ok(()));
            restart(fleet, "b", without_room).await;
            assert_eq!(put(fleet.a(), "k").await, Err(Code::NoSpace));
        },
    );
}

#[test]
fn a_new_leader_refuses_the_writes_that_waited_for_it() {
    run(with_quota, async |fleet| {
        let keys = fill(fleet.a()).await;
        fleet.lead("c").await;
        fleet.kill("c").await;
        let outcomes = join_all((0..20).map(|n| put(fleet.a(), format!("z/late{n}")))).await;
        assert_eq!(outcomes, [Err(Code::NoSpace); 20]);
        assert_eq!(fleet.count_at("a", "z").await, keys.len() as u64);
    });
}

#[test]
fn a_resent_write_keeps_the_result_of_its_first_copy() {
    run(with_quota, async |fleet| {
        fleet.lead("a").await;
        fleet.put_at("b", "opens the connection").await;
        // The first copy is committed, and fills the store, but b does not hear of it.
        fleet.network.deafen(&["b"]);
        let writes = [Txn::add("n", 1).writes, Txn::put("z", vec![7; QUOTA as usize]).writes].concat();
        let answer = fleet.node("b").write(command(&Txn { writes, ..Txn::default() }), LONG);
        pass(1).await;
        assert_eq!(put(fleet.a(), "k").await, Err(Code::NoSpace));
        fleet.lead("c").await;
        fleet.network.deafen(&[]);
        assert_eq!(outcome(answer.await).results.len(), 2);
        fleet.write(Txn::delete("z")).await;
        pass(1).await;
        assert_eq!(number(fleet.a().write(command(&Txn::add("n", 0)), LONG).await), 1);
    });
}

#[test]
fn writers_that_keep_retrying_hardly_use_the_log() {
    run(with_quota, async |fleet| {
        let client = fleet.connect(&["b"]).await;
        fill(fleet.a()).await;
        let before = fleet.a().index();
        let began = tokio::time::Instant::now();
        for _ in 0..300 {
            let of_client = client.write(command(&Txn::put("k", "v")), LONG);
            assert_eq!(put(fleet.node("c"), "k").await, Err(Code::NoSpace));
            assert_eq!(of_client.await.unwrap_err().code, Code::NoSpace);
            pause(5).await;
        }
        let logged = fleet.a().index() - before;
        let seconds = began.elapsed().as_secs() + 1;
        assert!(logged <= 12 * seconds, "{logged} commands in {seconds} s");
    });
}

#[test]
fn a_refused_write_is_reported_as_discarded() {
    run(with_quota, async |fleet| {
        fill(fleet.a()).await;
        let sequence = fleet.a().submit(command(&Txn::put("k", "v")), LONG, Reply::Call(Box::new(drop))).unwrap();
        pass(1).await;
        fleet.write(Txn::delete("k")).await;
        until(|| fleet.a().outcome(fleet.a().report().incarnation, sequence) == Fate::Discarded).await;
    });
}
