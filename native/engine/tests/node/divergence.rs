//! Members whose states differ are named on every node.

use std::io::{Read, Write};
use std::sync::Arc;
use std::time::Duration;

use crate::support::status::shows;
use crate::support::{Cluster, Events, LONG, block_on, eventually};
use bytes::Bytes;
use quorate_engine::error::Failure;
use quorate_engine::machine::{Applied, Committed, Digested, Frozen, Note, Notes, StateMachine};
use quorate_engine::node::{Machine, Node};
use quorate_engine::raft_types::encoding::Encoded;
use quorate_engine::snapshot::{SnapshotDir, open_whole};

/// Sums up the lengths of commands. A wrong one counts one more at `wrong_at`.
#[derive(Clone, Default)]
struct Sum {
    sum: u64,
    wrong_at: Option<u64>,
}

impl StateMachine for Sum {
    fn load_notes(&mut self) -> Result<Notes, Failure> {
        Ok(Notes::new())
    }

    fn apply(&mut self, commands: &[Committed], _: &[Note]) -> Result<Applied, Failure> {
        let step = |command: &Committed| {
            self.sum += command.body.len() as u64 + u64::from(self.wrong_at == Some(command.index));
            Ok(Bytes::copy_from_slice(&self.sum.to_le_bytes()))
        };
        Ok(Applied::Now(commands.iter().map(step).collect()))
    }

    fn freeze(&mut self) -> Result<Box<dyn Frozen>, Failure> {
        Ok(Box::new(self.clone()))
    }

    fn digest(&mut self, done: Digested) {
        done(self.sum, Duration::ZERO);
    }

    fn install(&mut self, _: u64, payload: &mut dyn Read, _: &[(Vec<u8>, Vec<u8>)]) -> Result<(), Failure> {
        let mut sum = [0; 8];
        payload.read_exact(&mut sum).map_err(|error| Failure::io("Reading the sum", &error))?;
        self.sum = u64::from_le_bytes(sum);
        Ok(())
    }

    fn checkpoint(&mut self) -> Result<(), Failure> {
        Ok(())
    }
}

impl Frozen for Sum {
    fn write_to(self: Box<Self>, out: &mut dyn Write) -> Result<(), Failure> {
        out.write_all(&self.sum.to_le_bytes()).map_err(|error| Failure::io("Writing the sum", &error))
    }
}

/// A reducer at version 0, whose divergence is only reported. `machine_versions` has those that go out of service.
fn start(cluster: &mut Cluster, name: &str, wrong_at: Option<u64>) {
    let machine = Machine::Own(Box::new(Sum { sum: 0, wrong_at }));
    let mut config = cluster.config(name);
    config.machine_name = Some(quorate_engine::config::REDUCER.into());
    let node = Node::start_with(config, machine, Arc::new(Events::default())).unwrap();
    cluster.nodes.insert(name.into(), node);
}

fn write(cluster: &Cluster, count: usize) {
    let node = cluster.node(&cluster.leader());
    (0..count).for_each(|_| drop(block_on(node.write(Bytes::from_static(b"12"), LONG)).unwrap()));
}

fn diverged(node: &Node) -> Vec<String> {
    node.report().diverged.into_iter().map(|member| member.server).collect()
}

/// The range in which `server` began to differ, when it is the only one that is named. Digests are also taken where a
/// period of the leader's time ends, so it may be narrower than the writes.
fn range(node: &Node, server: &str) -> Option<(u64, u64)> {
    let [only] = &node.report().diverged[..] else { return None };
    (only.server == server).then_some((only.from, only.to))
}

fn all_agree(cluster: &Cluster, index: u64) {
    eventually(&format!("agreement at {index}"), || {
        cluster.nodes.values().all(|node| node.report().agreed_index == index)
    });
}

#[test]
fn a_member_with_another_reducer_is_named_on_every_node_with_where_it_began() {
    let mut cluster = Cluster::new(&["a", "b", "c"]);
    ["a", "b", "c"].iter().for_each(|name| start(&mut cluster, name, (*name == "c").then_some(7)));
    cluster.settle();
    write(&cluster, 5);
    all_agree(&cluster, 5);
    assert!(cluster.nodes.values().all(|node| diverged(node).is_empty()));
    write(&cluster, 5);
    let named = |node| range(node, "c").is_some_and(|(from, to)| (5..7).contains(&from) && (7..=10).contains(&to));
    eventually("c being named", || cluster.nodes.values().all(named));
    // The problem is reported after the list of diverged members has changed.
    shows(cluster.node("c"), |status| status.problem.as_ref().is_some_and(|text| text.contains("it matched at index")));
    assert_eq!(cluster.node("a").report().problem, None);
    // It comes back with the right one and applies its log again.
    cluster.stop("c");
    start(&mut cluster, "c", None);
    eventually("c being right again", || cluster.nodes.values().all(|node| diverged(node).is_empty()));
    shows(cluster.node("c"), |status| status.problem.is_none());
}

#[test]
fn a_leader_whose_state_is_wrong_takes_another_members_and_keeps_it() {
    let mut cluster = Cluster::new(&["a", "b", "c"]);
    ["a", "b", "c"].iter().for_each(|name| start(&mut cluster, name, (*name == "c").then_some(7)));
    cluster.settle();
    write(&cluster, 10);
    // A snapshot of the wrong state, as new as the right one will be.
    block_on(cluster.node("c").snapshot(LONG)).unwrap();
    eventually("c being named", || cluster.nodes.values().all(|node| diverged(node).contains(&"c".into())));
    block_on(cluster.node("a").transfer_leader("c", LONG)).unwrap();
    let whole = block_on(cluster.node("c").rebuild(LONG)).unwrap();
    assert_eq!(whole[..], 10u64.to_le_bytes());
    assert_ne!(cluster.leader_of_the_others("c"), "c");
    eventually("nobody being named", || cluster.nodes.values().all(|node| diverged(node).is_empty()));
    write(&cluster, 5);
    all_agree(&cluster, 15);
    // Its old log is not applied again: the snapshot that came covers the entry that went wrong.
    cluster.stop("c");
    start(&mut cluster, "c", Some(7));
    write(&cluster, 1);
    all_agree(&cluster, 16);
    assert_eq!(cluster.node("c").report().snapshot_index, 10);
}

/// It used to stay, and to send its state to every server that joined.
#[test]
fn a_leader_whose_state_is_wrong_steps_down() {
    let mut cluster = Cluster::new(&["a", "b", "c"]);
    ["a", "b", "c"].iter().for_each(|name| start(&mut cluster, name, (*name == "c").then_some(7)));
    cluster.settle();
    block_on(cluster.node("a").transfer_leader("c", LONG)).unwrap();
    write(&cluster, 10);
    eventually("another leader", || cluster.node("c").leader().is_some_and(|leader| leader != "c"));
}

#[test]
fn a_server_alone_has_nobody_to_take_a_state_from() {
    let mut cluster = Cluster::new(&["a"]);
    start(&mut cluster, "a", None);
    write(&cluster, 1);
    assert_eq!(
        crate::support::code(block_on(cluster.node("a").rebuild(LONG))),
        quorate_engine::error::Code::Membership
    );
}

#[test]
fn key_value_stores_agree_after_each_burst_of_writes() {
    let cluster = Cluster::start_all(&["a", "b", "c"]);
    for round in 1..=2 {
        (0..20).for_each(|key| drop(cluster.put(&cluster.leader(), &key.to_string(), "value").unwrap()));
        all_agree(&cluster, 20 * round);
    }
    assert!(cluster.nodes.values().all(|node| diverged(node).is_empty()));
}

/// After a split brain one replica had applied fewer commands than the others. Their digests were never of the same
/// index, so none were compared.
#[test]
fn an_idle_member_with_another_index_at_the_same_log_entry_is_named_until_it_is_rebuilt() {
    let mut cluster = Cluster::new(&["a", "b", "c"]);
    ["a", "b", "c"].iter().for_each(|name| start(&mut cluster, name, None));
    cluster.settle();
    write(&cluster, 5);
    all_agree(&cluster, 5);
    block_on(cluster.node("c").snapshot(LONG)).unwrap();
    cluster.stop("c");

    let path = crate::restore::backup_of(&cluster, "c");
    let mut snapshot = open_whole(&path).unwrap();
    std::fs::remove_file(&path).unwrap();
    let applied = (Encoded(snapshot.meta.last_log_id), 4_u64);
    snapshot.notes.iter_mut().find(|(key, _)| key == b"applied").unwrap().1 = postcard::to_stdvec(&applied).unwrap();
    let directory = SnapshotDir::open(path.parent().unwrap()).unwrap();
    let mut writer = directory.create(&snapshot.meta, 4, &snapshot.notes).unwrap();
    writer.write_all(&8_u64.to_le_bytes()).unwrap();
    writer.finish().unwrap();

    start(&mut cluster, "c", None);
    let named = |node| range(node, "c").is_some_and(|(_, to)| to == 4);
    eventually("c being named", || cluster.nodes.values().all(named));
    assert!(cluster.nodes.values().all(|node| node.metrics().contains("\nquorate_diverged 1")));
    block_on(cluster.node("c").rebuild(LONG)).unwrap();
    eventually("nobody being named", || cluster.nodes.values().all(|node| diverged(node).is_empty()));
}
