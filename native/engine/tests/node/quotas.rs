//! Schedules and splits, which add data without a write, under a quota; and a disk without inodes.

use std::fs;
use std::sync::Arc;

use quorate_engine::kv::layout::{Queue, State};
use quorate_engine::kv::op::{CountAnswer, Lifetime, QueueOp, Read, Schedule, Txn, Write};
use quorate_engine::node::Node;
use quorate_engine::partitions::SplitOptions;
use quorate_engine::session::Consistency;
use quorate_engine::{Code, NodeConfig};

use crate::support::fleet::{Fleet, await_node, pass, pause, simulate};
use crate::support::inline::TIMEOUT;
use crate::support::small_volume::SmallVolume;
use crate::support::status::shows;
use crate::support::store::command;
use crate::support::{Cluster, Events, says};

const QUEUE: Queue = Queue(b"\x20reports\0");
const QUOTA: u64 = 1 << 20;
const VALUE_BYTES: usize = 100_000;

async fn limited(voters: &'static str, tune: fn(&mut NodeConfig)) -> Fleet {
    let mut fleet = Fleet::new(voters, |config| (config.log_bytes, config.quota_bytes) = (8 << 20, Some(QUOTA)));
    fleet.tune = tune;
    fleet.start_voters().await;
    fleet
}

fn on_queue(op: QueueOp) -> Txn {
    Txn { writes: vec![Write::Queue { name: QUEUE.0.into(), op }], ..Txn::default() }
}

fn every_second() -> Txn {
    let recurrence = [&[1][..], &1_000_u64.to_le_bytes(), &[0; 8]].concat().into();
    let options = "\u{1}{}".into();
    let value = vec![7; VALUE_BYTES].into();
    on_queue(QueueOp::Schedule(Schedule { options, id: "\x20often\0".into(), recurrence, value, exclusive: false }))
}

async fn jobs(fleet: &Fleet) -> u64 {
    let count = Read::Count { prefix: QUEUE.jobs(State::Ready).into() }.encode().into();
    CountAnswer::decode(fleet.a().read(Consistency::Linearizable, count, TIMEOUT).await.unwrap()).unwrap().count
}

/// Ticks were exempt from the quota and the reserve, and so were the jobs that they enqueued.
#[test]
fn schedules_wait_at_the_quota_while_keys_expire_and_resume_below_it() {
    simulate(async {
        let fleet = limited("abc", |_| {}).await;
        fleet.write(Txn::put_for("brief", "v", Lifetime::Ttl(17_000))).await;
        fleet.write(every_second()).await;
        pass(20).await;
        let status = fleet.a().report();
        let used = status.quota.unwrap().used_bytes;
        assert!(status.out_of_space && (QUOTA..QUOTA + 2 * VALUE_BYTES as u64).contains(&used), "{status}");
        let refusal = fleet.a().write(command(&Txn::put("k", "v")), TIMEOUT).await.unwrap_err();
        assert_eq!((refusal.code, fleet.get("brief").await), (Code::NoSpace, None));

        let full = jobs(&fleet).await;
        fleet.lead(fleet.roles()[1]).await;
        pass(5).await;
        assert_eq!(jobs(&fleet).await, full, "a new leader knows too");
        fleet.write(on_queue(QueueOp::Purge)).await;
        pass(20).await;
        assert!(jobs(&fleet).await >= full - 1);
    });
}

/// The copy counted too, so a store at more than half of its quota refused writes during a split.
#[test]
fn a_split_does_not_change_the_use_of_the_quota() {
    simulate(async {
        let fleet = limited("abc", |config| config.log_bytes = 256 << 10).await;
        for number in 0..900 {
            fleet.write(Txn::put(format!("blob/{number:03}"), vec![7; 1_000])).await;
        }
        await_node(fleet.a(), |node| node.report().quota.is_some_and(|quota| quota.used_bytes > 900_000)).await;
        let options = SplitOptions { force: true, ..SplitOptions::default() };
        let writes = async {
            while fleet.a().partitions().len() < 2 || fleet.a().split_status().is_some() {
                // Large enough to make the leader ask for new samples.
                fleet.write(Txn::put("probe", vec![7; 20_000])).await;
                for status in fleet.nodes.values().map(|node| node.report()) {
                    assert!(status.quota.unwrap().used_bytes < 1_000_000, "{status}");
                }
                pause(5).await;
            }
        };
        tokio::join!(fleet.a().split("blob/450".into(), options, TIMEOUT * 6), writes).0.unwrap();
        pass(6).await;
        assert!(fleet.a().report().quota.unwrap().used_bytes > 900_000);
    });
}

/// Writes failed with "No space left on device", while the status showed ample room.
#[test]
fn a_disk_without_inodes_is_reported_until_it_has_some() {
    let Some(volume) = SmallVolume::with_options("size=200m,nr_inodes=300") else { return };
    let config = NodeConfig { data_dir: volume.path.join("a"), ..Cluster::new(&["a"]).config("a") };
    let node = Node::start(config, Arc::new(Events::default())).unwrap();
    let neighbours = volume.path.join("neighbours");
    fs::create_dir(&neighbours).unwrap();
    assert!((0..300).any(|number| fs::File::create(neighbours.join(number.to_string())).is_err()));
    says(&node, "fewer than 100 free inodes");
    fs::remove_dir_all(neighbours).unwrap();
    shows(&node, |status| status.problem.is_none());
    node.close();
}
