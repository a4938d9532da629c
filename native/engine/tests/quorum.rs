//! What nodes report when they lose and regain a leader or a quorum.
#![allow(clippy::unwrap_used)]

#[path = "node/support/mod.rs"]
mod support;

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Once};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_engine::NodeConfig;
use quorate_engine::config::TransportKind;
use quorate_engine::error::Code;
use quorate_engine::machine::Outcome;
use quorate_engine::node::{LeaderEvent, Node, Observer, Role};
use quorate_fixtures::await_value;
use support::{Cluster, LONG, block_on, code, eventually};

/// The log of this process.
static LOG: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Log;

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        LOG.lock().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

fn keep_log() {
    static KEPT: Once = Once::new();
    let log = tracing_subscriber::fmt().with_writer(|| Log).with_ansi(false);
    KEPT.call_once(|| log.with_max_level(tracing::Level::INFO).init());
}

/// Lines of the log with `text`.
fn lines(text: &str) -> Vec<String> {
    let log = String::from_utf8_lossy(&LOG.lock()).into_owned();
    log.lines().filter(|line| line.contains(text)).map(str::to_string).collect()
}

/// Machines by name, each on one side of a partition; what is sent to the other side is lost.
type Sides = Arc<Mutex<BTreeMap<String, u8>>>;

struct Machine {
    name: String,
    events: Arc<Mutex<Vec<LeaderEvent>>>,
    cable: Mutex<Sender<(String, String, Bytes)>>,
}

impl Observer for Machine {
    fn completed(&self, _outcomes: Vec<(u64, Outcome)>) {}

    fn leader(&self, event: &LeaderEvent) {
        self.events.lock().push(event.clone());
    }

    fn datagram(&self, to: &str, datagram: &[u8]) -> bool {
        let parcel = (self.name.clone(), to.to_string(), Bytes::copy_from_slice(datagram));
        self.cable.lock().send(parcel).is_ok()
    }
}

/// Nodes on a network that can be parted.
struct Network {
    nodes: Arc<BTreeMap<String, Node>>,
    sides: Sides,
    events: BTreeMap<String, Arc<Mutex<Vec<LeaderEvent>>>>,
    _directories: Cluster,
}

/// These tests wait for many election timeouts.
fn quick_elections(config: &mut NodeConfig) {
    config.election_timeout_ms = 300;
}

impl Network {
    fn start(names: &[&str]) -> Network {
        keep_log();
        let mut directories = Cluster::new(names);
        directories.tune = |config| {
            config.transport = TransportKind::Host;
            config.servers.values_mut().for_each(String::clear);
        };
        let (cable, parcels) = channel();
        let mut events = BTreeMap::new();
        let start = |name: &&str| {
            let told: Arc<Mutex<Vec<LeaderEvent>>> = Arc::default();
            events.insert(name.to_string(), told.clone());
            let machine = Machine { name: name.to_string(), events: told, cable: Mutex::new(cable.clone()) };
            (name.to_string(), Node::start(directories.config(name), Arc::new(machine)).unwrap())
        };
        let nodes: Arc<BTreeMap<String, Node>> = Arc::new(names.iter().map(start).collect());
        let sides = Sides::default();
        std::thread::spawn({
            let nodes = Arc::downgrade(&nodes);
            let sides = sides.clone();
            move || {
                carry(&parcels, &sides, |to, datagram| {
                    // What nobody takes is lost.
                    let _ = nodes.upgrade()?.get(to)?.deliver(datagram);
                    Some(())
                });
            }
        });
        Network { nodes, sides, events, _directories: directories }
    }

    /// The node that all of `names` take for the leader.
    fn leader(&self, names: &[&str]) -> String {
        let mut leader = None;
        eventually("agreement on a leader", || {
            leader = self.nodes[names[0]].leader();
            leader.is_some() && names.iter().all(|name| self.nodes[*name].leader() == leader)
        });
        leader.unwrap()
    }

    /// Cuts `names` off from the others.
    fn part(&self, names: &[&str]) {
        *self.sides.lock() = names.iter().map(|name| (name.to_string(), 1)).collect();
    }

    fn heal(&self) {
        self.sides.lock().clear();
    }

    fn write(&self, name: &str, within: Duration) -> Outcome {
        let put = quorate_engine::kv::op::Txn::put("k".to_string(), "v").encode().unwrap();
        block_on(self.nodes[name].write(put.into(), within))
    }
}

fn carry(parcels: &Receiver<(String, String, Bytes)>, sides: &Sides, hand: impl Fn(&str, Bytes) -> Option<()>) {
    for (from, to, datagram) in parcels {
        let one_side = {
            let sides = sides.lock();
            sides.get(&from) == sides.get(&to)
        };
        if one_side {
            hand(&to, datagram);
        }
    }
}

fn problem(node: &Node) -> String {
    node.report().problem.unwrap_or_default()
}

fn metric(node: &Node, name: &str) -> String {
    let metrics = node.metrics();
    let line = metrics.lines().find(|line| line.split(' ').next() == Some(name));
    line.unwrap_or_else(|| panic!("no {name} in {metrics}")).split(' ').nth(1).unwrap().to_string()
}

#[test]
fn a_leader_that_is_cut_off_leads_no_more_and_says_who_is_missing() {
    let names = ["cut-a", "cut-b", "cut-c"];
    let network = Network::start(&names);
    let former = network.leader(&names);
    let others: Vec<&str> = names.into_iter().filter(|name| *name != former).collect();
    network.write(&former, LONG).unwrap();
    let node = &network.nodes[&former];
    let told = network.events[&former].lock().len();
    network.part(&[&former]);
    eventually("the end of its office", || node.leader().is_none());
    let status = node.report();
    assert_eq!((status.role, status.leader), (Role::Follower, None));
    eventually("the problem", || !problem(node).is_empty());
    let problem_now = problem(node);
    assert!(
        problem_now.contains("No majority answers: ") && problem_now.contains("until one of them is back"),
        "{problem_now}"
    );
    others.iter().for_each(|name| assert!(problem_now.contains(&format!("{name} for ")), "{problem_now}"));
    assert_eq!([metric(node, "quorate_leader"), metric(node, "quorate_quorum")], ["0", "0"]);
    let events = network.events[&former].lock()[told..].to_vec();
    assert_eq!((events[0].old_leader.as_ref(), &events[0].new_leader), (Some(&former), &None), "{events:?}");
    assert_eq!((events[0].old_role, events[0].new_role), (Role::Leader, Role::Follower));
    // What was never sent has no effect, and the answer says so.
    assert_eq!(code(network.write(&former, Duration::from_millis(300))), Code::Unavailable);
    let next = network.leader(&others);
    assert_ne!(next, former);
    network.heal();
    assert_eq!(network.leader(&names), network.leader(&others));
    eventually("all being well", || problem(node).is_empty());
    network.write(&former, LONG).unwrap();
    // On a busy machine it may have happened more than once, but it is never said more often than it happened.
    let losses = network.events[&former].lock().iter().filter(|event| event.new_leader.is_none()).count();
    for said in ["has no leader with a majority", "has a leader with a majority again"] {
        let said = lines(&format!("{former} {said}"));
        assert!((1..=losses).contains(&said.len()), "{losses} losses: {said:?}");
    }
}

#[test]
fn the_last_of_three_names_no_dead_leader() {
    let mut cluster = Cluster::start_tuned(&["last-a", "last-b", "last-c"], quick_elections);
    let leader = cluster.leader();
    let last = cluster.follower();
    let third = cluster.nodes.keys().find(|name| **name != leader && **name != last).unwrap().clone();
    [&leader, &third].into_iter().for_each(|name| cluster.stop(name));
    let node = cluster.node(&last);
    eventually("the leader's end", || node.leader().is_none());
    eventually("the problem", || problem(node).contains("No majority answers: "));
    let said = problem(node);
    for name in [&leader, &third] {
        assert!(said.contains(&format!("{name} at {} for ", cluster.servers[name])), "{said}");
    }
    cluster.start(&third);
    cluster.put(&last, "k", "v").unwrap();
    eventually("all being well", || problem(cluster.node(&last)).is_empty());
}

#[test]
fn a_leader_does_not_hand_over_to_somebody_out_of_reach() {
    let names = ["heir-a", "heir-b", "heir-c"];
    let network = Network::start(&names);
    let leader = network.leader(&names);
    let others: Vec<&str> = names.into_iter().filter(|name| *name != leader).collect();
    network.part(&others[..1]);
    let told = block_on(network.nodes[&leader].transfer_leader(others[0], LONG)).unwrap_err();
    assert!(told.message.contains("Leadership was not transferred"), "{told}");
    network.write(&leader, LONG).unwrap();
    network.write(others[1], LONG).unwrap();
}

/// The four that are left of five are halved: a follower hears of its leader, and this one has no majority.
#[test]
fn a_follower_does_not_name_a_leader_that_has_no_majority() {
    let names = ["half-a", "half-b", "half-c", "half-d", "half-e"];
    let network = Network::start(&names);
    let leader = network.leader(&names);
    let follower = *names.iter().find(|name| **name != leader).unwrap();
    network.part(&[&leader, follower]);
    eventually("the end of the leader's office", || network.nodes[&leader].leader().is_none());
    eventually("the follower knowing it", || network.nodes[follower].leader().is_none());
    // A former leader that answers late is listed as silent until it is asked again.
    await_value(
        "the problem",
        || problem(&network.nodes[follower]),
        |said| {
            said.contains("No majority answers: ") && !said.contains(&leader) && said.contains("one of them is back")
        },
    );
    network.heal();
    assert!(!network.leader(&names).is_empty());
}

#[test]
fn metrics_tell_members_connections_and_who_lags() {
    let mut cluster = Cluster::start_all(&["m-a", "m-b", "m-c"]);
    let leader = cluster.leader();
    let follower = cluster.follower();
    let of = |name: &str| format!("{name}{{server=\"{follower}\"}}");
    let node = cluster.node(&leader);
    assert_eq!(["quorate_members", "quorate_voters"].map(|name| metric(node, name)), ["3", "3"]);
    eventually("no lag", || metric(node, &of("quorate_member_lag")) == "0");
    assert_eq!(metric(node, &of("quorate_peer_connected")), "1");
    cluster.stop(&follower);
    cluster.put(&leader, "k", "v").unwrap();
    let node = cluster.node(&leader);
    eventually("the lost connection", || metric(node, &of("quorate_peer_connected")) == "0");
    assert_ne!(metric(node, &of("quorate_member_lag")), "0");
}

#[test]
fn who_leads_alone_needs_nobody() {
    let mut cluster = Cluster::start_tuned(&["alone-a"], quick_elections);
    cluster.put("alone-a", "k", "v").unwrap();
    std::thread::sleep(Duration::from_millis(3 * cluster.config("alone-a").election_timeout_ms));
    let node = cluster.node("alone-a");
    assert_eq!((node.leader().as_deref(), problem(node).as_str()), (Some("alone-a"), ""));
    cluster.stop("alone-a");
    cluster.start("alone-a");
    assert_eq!(cluster.get("alone-a", "k").unwrap().as_deref(), Some("v"));
}

#[test]
fn without_a_majority_no_member_is_taken_out_or_let_in_and_the_refusal_says_what_is_missing() {
    keep_log();
    let mut cluster = Cluster::start_tuned(&["two-a", "two-b"], quick_elections);
    let leader = cluster.leader();
    let gone = cluster.follower();
    let warnings = || lines("two-").into_iter().filter(|line| line.contains(" WARN quorate")).collect::<Vec<_>>();
    cluster.stop(&gone);
    let before = warnings().len();
    // Until then a change may begin, and wait for a majority.
    eventually("the end of the leader's office", || cluster.node(&leader).leader().is_none());
    let newcomer = support::free_address();
    let refused = [
        block_on(cluster.node(&leader).remove_member(&gone, LONG)),
        block_on(cluster.node(&leader).add_member("two-c", &newcomer, true, LONG)),
        block_on(cluster.node(&leader).transfer_leader(&gone, LONG)),
    ];
    for failure in refused.map(Result::unwrap_err) {
        assert_eq!(failure.code, Code::Unavailable, "{failure}");
        let missing = format!("{gone} at {} does not answer", cluster.servers[&gone]);
        assert!(failure.message.contains(&missing) && failure.message.contains("once it is back"), "{failure}");
    }
    let said = warnings().split_off(before);
    assert!(said.len() < 5 && said.iter().all(|line| line.contains("has no leader with a majority")), "{said:?}");
    cluster.start(&gone);
    cluster.put(&gone, "k", "v").unwrap();
    block_on(cluster.node(&leader).remove_member(&gone, LONG)).unwrap();
}

#[test]
fn the_log_says_once_why_a_running_server_is_missing_for_a_majority() {
    keep_log();
    let mut cluster = Cluster::start_tuned(&["own-a", "own-b"], quick_elections);
    cluster.stop("own-a");
    cluster.stop("own-b");
    let mut other = Cluster::new(&["own-b"]);
    other.servers.insert("own-b".into(), cluster.servers["own-b"].clone());
    other.start("own-b");
    other.put("own-b", "k", "v").unwrap();
    cluster.start("own-a");
    eventually("the reason", || !lines("refuses own-a").is_empty());
    std::thread::sleep(Duration::from_millis(3 * cluster.config("own-a").election_timeout_ms));
    let said = lines("refuses own-a");
    assert!(said.len() == 1 && said[0].contains("belongs to another cluster"), "{said:?}");
}
