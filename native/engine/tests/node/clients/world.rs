//! The cluster of these tests, and shorthands for using it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use quorate_engine::NodeConfig;
use quorate_engine::client::Client;
use quorate_engine::config::{ClientConfig, ClientPort};
use quorate_engine::disk::OsDisk;
use quorate_engine::kv::op::{CountAnswer, GetAnswer, Life, Read, Txn, TxnOutcome, Written};
use quorate_engine::machine::Outcome;
use quorate_engine::node::{Machine, Node};
use quorate_engine::partitions::Layout;
use quorate_engine::session::Consistency;
use quorate_engine::surroundings::{Surroundings, enter};
use tokio::time::{sleep, timeout};

use super::network::{APP, Network};
use crate::support::Events;
use crate::support::inline::{Dice, NAMES, SlowSync, config};

pub const TOKEN: &str = "secret";
pub const RECORD: &str = r#"{:hash "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b" :admin? true}"#;
pub const LONG: Duration = Duration::from_secs(60);
/// Both kinds of store.
pub const LAYOUTS: [fn(&mut NodeConfig); 2] = [|_| {}, partitioned];

pub struct World {
    pub network: Network,
    pub nodes: BTreeMap<String, Node>,
}

fn partitioned(config: &mut NodeConfig) {
    config.partitions = Some(Layout { replicas: 3, borders: vec![b"m".into()], everywhere: vec![b"lock".into()] });
}

/// Runs `test` on three nodes whose configuration `tune` has adjusted.
pub fn run(tune: fn(&mut NodeConfig), test: impl AsyncFnOnce(&mut World)) {
    let (root, _chance) = (tempfile::tempdir().unwrap(), enter(Arc::new(Dice(AtomicU64::new(7)))));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let mut world = World { network: Network::default(), nodes: BTreeMap::new() };
        for name in NAMES {
            let mut config = config(root.path(), name);
            (config.log_bytes, config.snapshot_commands) = (4 << 20, 1_000_000);
            config.clients = Some(ClientPort { tokens: vec![RECORD.into()], ..ClientPort::new(address(name)) });
            tune(&mut config);
            let (wire, disk, delays) = (world.network.wire(name), Arc::new(OsDisk), Arc::new(SlowSync));
            let around = Surroundings { wire, disk, delays, host_bounds: Default::default() };
            let node = Node::start_inline(config, Machine::KeyValue, Arc::new(Events::default()), around).await;
            world.nodes.insert(name.into(), node.unwrap());
        }
        for node in world.nodes.values() {
            node.barrier(Consistency::Linearizable, LONG).await.unwrap();
        }
        pause(3_000).await;
        test(&mut world).await;
    });
}

pub fn address(name: &str) -> String {
    format!("{name}.invalid:2")
}

impl World {
    /// A client of `servers` that has yet to connect.
    pub fn start(&self, servers: &[&str]) -> Client {
        let mut config = ClientConfig::new(APP, servers.iter().map(|name| address(name)).collect());
        config.token = Some(TOKEN.into());
        Client::start_inline(config, Arc::new(Events::default()), self.network.wire(APP)).unwrap()
    }

    pub async fn connect(&self, servers: &[&str]) -> Client {
        let client = self.start(servers);
        client.barrier(Consistency::Linearizable, LONG).await.unwrap();
        client
    }

    /// A client of `servers` that has picked `gateway`.
    pub async fn connect_at(&self, gateway: &str, servers: &[&str]) -> Client {
        for _ in 0..100 {
            let client = self.connect(servers).await;
            if client.gateway().as_deref() == Some(gateway) {
                return client;
            }
        }
        panic!("no client picked {gateway}");
    }

    /// The leader, then the followers.
    pub fn roles(&self) -> [&'static str; 3] {
        let (mut names, leader) = (NAMES, self.nodes["a"].leader().unwrap());
        names.sort_by_key(|name| *name != leader);
        names
    }

    pub async fn put(&self, node: &str, key: &str) -> u64 {
        outcome(self.nodes[node].write(command(&Txn::put(key.to_owned(), "")), LONG).await).revision
    }

    pub async fn count(&self, node: &str, prefix: &'static str) -> u64 {
        let read = Read::Count { prefix: prefix.into() }.encode().into();
        CountAnswer::decode(self.nodes[node].read(Consistency::Linearizable, read, LONG).await.unwrap()).unwrap().count
    }

    pub async fn await_registrations(&self, count: usize) {
        let expected = format!(":registered {count}}}");
        until(|| self.nodes.values().all(|node| node.status().contains(&expected))).await;
    }
}

pub fn command(txn: &Txn) -> bytes::Bytes {
    txn.encode().unwrap().into()
}

pub fn outcome(answer: Outcome) -> TxnOutcome {
    TxnOutcome::decode(answer.unwrap()).unwrap()
}

pub fn number(answer: Outcome) -> i64 {
    let [Written::Number(number)] = outcome(answer).results[..] else { panic!("not the result of an add") };
    number
}

/// Submits an increment of a counter.
pub fn increment(client: &Client) -> impl Future<Output = Outcome> + use<> {
    client.write(command(&Txn::add("n", 1)), LONG)
}

/// Writes an ephemeral key, as a lock does.
pub async fn lock(client: &Client) -> u64 {
    let txn = Txn::put_for(format!("lock/{}", client.id()), "", Life::Session);
    outcome(client.write(command(&txn), LONG).await).revision
}

pub async fn get_locally(client: &Client, key: &'static str) -> GetAnswer {
    let answer = client.read(Consistency::Local, Read::Get { key: key.into() }.encode().into(), LONG).await;
    GetAnswer::decode(answer.unwrap()).unwrap()
}

pub async fn pause(ms: u64) {
    sleep(Duration::from_millis(ms)).await;
}

pub async fn until(mut holds: impl FnMut() -> bool) {
    let waiting = async {
        while !holds() {
            pause(50).await;
        }
    };
    timeout(LONG, waiting).await.unwrap();
}
