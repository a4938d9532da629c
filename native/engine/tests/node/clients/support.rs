//! A fleet with client ports, and shorthands for its clients.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_engine::NodeConfig;
use quorate_engine::client::Client;
use quorate_engine::config::{ClientConfig, ClientPort};
use quorate_engine::coordination::{Claim, Coordinator, LOCKS, lock_key};
use quorate_engine::kv::op::{GetAnswer, Lifetime, Read, Txn};
use quorate_engine::machine::Outcome;
use quorate_engine::partitions::Layout;
use quorate_engine::session::Consistency;

use crate::support::Events;
use crate::support::fleet::{Fleet, client_address, pause, simulate, until};
use crate::support::network::APP;
use crate::support::store::{command, outcome};

pub const TOKEN: &str = "secret";
pub const RECORD: &str = r#"{:hash "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b" :admin? true}"#;
pub const LONG: Duration = Duration::from_secs(60);
/// Both kinds of store.
pub const LAYOUTS: [fn(&mut NodeConfig); 2] = [|_| {}, partitioned];

fn partitioned(config: &mut NodeConfig) {
    let everywhere = vec![LOCKS.into(), b"lock".into()];
    config.partitions = Some(Layout { replicas: 3, split_keys: vec![b"m".into()], everywhere });
}

pub fn accept_clients(config: &mut NodeConfig) {
    config.clients = Some(ClientPort { tokens: vec![RECORD.into()], ..ClientPort::new(client_address(&config.name)) });
}

/// Runs `test` on three running nodes whose configuration `tune` has adjusted.
pub fn run(tune: fn(&mut NodeConfig), test: impl AsyncFnOnce(&mut Fleet)) {
    simulate(async {
        let mut fleet = Fleet::new("abc", |config| {
            (config.log_bytes, config.log_keep_entries, config.snapshot_commands) = (4 << 20, 8, 1_000_000);
            accept_clients(config);
        });
        fleet.tune = tune;
        fleet.start_each("abc").await;
        for node in fleet.nodes.values() {
            node.barrier(Consistency::Linearizable, LONG).await.unwrap();
        }
        pause(3_000).await;
        test(&mut fleet).await;
    });
}

pub fn client_config(servers: &[&str]) -> ClientConfig {
    let servers = servers.iter().map(|name| client_address(name)).collect();
    ClientConfig { token: Some(TOKEN.into()), ..ClientConfig::new(APP, servers) }
}

impl Fleet {
    /// A client of `servers` that has yet to connect.
    pub fn client(&self, servers: &[&str]) -> Client {
        Client::start_inline(client_config(servers), Arc::new(Events::default()), self.network.wire(APP)).unwrap()
    }

    /// A connected client of `servers` whose configuration `tune` has adjusted.
    pub async fn connect_with(&self, servers: &[&str], tune: impl FnOnce(&mut ClientConfig)) -> Client {
        let mut config = client_config(servers);
        tune(&mut config);
        let client = Client::start_inline(config, Arc::new(Events::default()), self.network.wire(APP)).unwrap();
        client.barrier(Consistency::Linearizable, LONG).await.unwrap();
        client
    }

    pub async fn connect(&self, servers: &[&str]) -> Client {
        let client = self.client(servers);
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

    pub async fn await_registrations(&self, count: usize) {
        until(|| self.nodes.values().all(|node| node.report().clients.is_some_and(|port| port.registered == count)))
            .await;
    }
}

/// Submits an increment of a counter.
pub fn increment(client: &Client) -> impl Future<Output = Outcome> + use<> {
    client.write(command(&Txn::add("n", 1)), LONG)
}

/// Writes an ephemeral key, as a lock does.
pub async fn lock(client: &Client) -> u64 {
    let txn = Txn::put_for(format!("lock/{}", client.id()), "", Lifetime::Session);
    outcome(client.write(command(&txn), LONG).await).revision
}

/// Claims a lock of its own for `id`. Returns its key and its fencing token.
pub async fn acquire(client: &Client, coordinator: &Coordinator, id: u8) -> (Bytes, u64) {
    let key = lock_key(&[id], id.into());
    coordinator.track(id.into(), key.clone()).unwrap();
    let token = outcome(client.write(command(&Txn::put_for(key.clone(), "", Lifetime::Session)), LONG).await).revision;
    coordinator.claim(id.into(), Claim { token, permits: 1, now: false });
    (key, token)
}

pub async fn get_locally(client: &Client, key: &'static str) -> GetAnswer {
    let answer = client.read(Consistency::Local, Read::Get { key: key.into() }.encode().into(), LONG).await;
    GetAnswer::decode(answer.unwrap()).unwrap()
}
