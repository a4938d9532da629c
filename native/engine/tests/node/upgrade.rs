//! Rolling upgrades from cluster version 1 to 2, with nodes that claim the older version.

use std::collections::BTreeSet;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_engine::kv::op::{GetAnswer, Life, Read, Txn};
use quorate_engine::node::Node;
use quorate_engine::{Code, NodeConfig};

use crate::partitions::{configure_partitions, read, rest, write};
use crate::support::status::shows;
use crate::support::{Cluster, Events, LONG, block_on, eventually};

const YEAR_2100: u64 = 4_102_444_800_000;
/// With partitions: a key in each of them, and one in the root group.
const KEYS: [&str; 4] = ["a", "h", "z", "i/1"];

fn version_2_put(key: &'static str) -> Bytes {
    Txn::put_for(key, "new", Life::Until(YEAR_2100)).encode().unwrap().into()
}

/// The first line of every identity file on the server `name`: its own, and those of its replicas.
fn formats(cluster: &Cluster, name: &str) -> Vec<String> {
    let root = cluster.data_dir(name);
    let groups = fs::read_dir(&root).unwrap().map(|entry| entry.unwrap().path());
    let files = groups.chain([root.clone()]).filter_map(|directory| fs::read_to_string(directory.join("node")).ok());
    files.map(|text| text.lines().next().unwrap().to_owned()).collect()
}

fn upgrade_the_last_server(tune: fn(&mut NodeConfig)) {
    let mut cluster = Cluster::new(&["a", "b", "c"]);
    cluster.tune = tune;
    // Without "b", the cluster cannot be bootstrapped before the old server has joined.
    let old = NodeConfig { level: 1, ..cluster.config("c") };
    cluster.nodes.insert("c".into(), Node::start(old, Arc::new(Events::default())).unwrap());
    cluster.start("a");
    cluster.leader();
    cluster.start("b");
    cluster.settle();
    shows(cluster.node("a"), |status| status.level == 1);
    rest(&cluster, |all| all.iter().map(|one| &one.servers).collect::<BTreeSet<_>>().len() == all.len());

    for key in KEYS {
        write(cluster.node("a"), Txn::put_for(key, "old", Life::Ttl(3_600_000))).unwrap();
        eventually("a refusal that names the old server", || {
            let sent = cluster.node("a").write(version_2_put(key), Duration::from_millis(200));
            let refusal = block_on(sent).unwrap_err();
            assert_eq!(refusal.code, Code::Unavailable, "{key} was sent: {refusal}");
            refusal.message.contains("needs cluster version 2") && refusal.message.contains("(not yet c)")
        });
    }
    let waiting = KEYS.map(|key| cluster.node("a").write(version_2_put(key), LONG * 4));
    for key in KEYS {
        assert_eq!(cluster.get("b", key).unwrap().as_deref(), Some("old"));
        cluster.put("a", key, "not held up").unwrap();
    }
    for name in ["a", "b"] {
        assert!(!formats(&cluster, name).contains(&"quorate-node 6".into()), "{name} can no longer be rolled back");
    }

    cluster.stop("c");
    cluster.start("c");
    for (key, waiting) in KEYS.into_iter().zip(waiting) {
        block_on(waiting).unwrap();
        let expiry = GetAnswer::decode(read(cluster.node("c"), Read::Expiry { key: key.into() })).unwrap();
        assert_eq!(expiry.found.unwrap().value, format!("\u{1}{{:expires-at {YEAR_2100}}}"));
    }
    eventually("the new format in every directory", || {
        cluster.nodes.keys().flat_map(|name| formats(&cluster, name)).all(|format| format == "quorate-node 6")
    });
}

#[test]
fn new_commands_wait_until_the_last_server_is_upgraded() {
    upgrade_the_last_server(|_| {});
}

/// With one replica each, some partitions have no replica on the old server.
#[test]
fn partitions_wait_for_the_last_server_even_if_it_holds_none_of_their_replicas() {
    upgrade_the_last_server(|config| {
        configure_partitions(config);
        config.partitions.as_mut().unwrap().replicas = 1;
    });
}
