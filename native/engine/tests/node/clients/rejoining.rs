//! Clients that continue with a restored or recovered cluster.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_engine::client::Client;
use quorate_engine::kv::op::{Txn, Write};
use quorate_engine::partitions::SplitOptions;
use quorate_engine::session::{Consistency, Op};
use quorate_engine::{Code, archive, recovery};

use super::support::{LAYOUTS, LONG, get_locally, increment, lock, run};
use super::watches::Seen;
use crate::support::fleet::{Fleet, address, pause, until};
use crate::support::inline::NAMES;
use crate::support::network::APP;
use crate::support::store::{command, number, outcome};

async fn backup(fleet: &Fleet) -> PathBuf {
    let node = fleet.node("a");
    let copy = fleet.dir("backup");
    node.barrier(Consistency::Linearizable, LONG).await.unwrap();
    let file = if node.partitions().is_empty() {
        node.snapshot(LONG).await.unwrap();
        let files = fs::read_dir(fleet.dir("a").join("group-0/snapshots")).unwrap().map(|file| file.unwrap().path());
        files.filter(|path| path.extension().is_some_and(|one| one == "snap")).max().unwrap()
    } else {
        std::str::from_utf8(&node.backup(LONG).await.unwrap()[8..]).unwrap().into()
    };
    fs::copy(file, &copy).unwrap();
    copy
}

/// Starts `name` as a cluster of its own, from `file` if there is one.
async fn start_alone(fleet: &mut Fleet, name: &str, file: Option<&Path>) {
    if let Some(file) = file {
        recovery::restore(file, &fleet.dir(name), None).unwrap();
    }
    let mut config = fleet.config(name);
    (config.servers, config.join_only) = ([(name.into(), address(name))].into(), false);
    fleet.start(config).await.barrier(Consistency::Linearizable, LONG).await.unwrap();
}

async fn connect(fleet: &Fleet, servers: &[&str]) -> Client {
    fleet.connect_with(servers, |config| config.rejoin = true).await
}

#[test]
fn after_a_restore_watches_have_a_gap_the_session_is_over_and_no_write_is_replayed() {
    for (layout, splits) in [(LAYOUTS[0], false), (LAYOUTS[0], true), (LAYOUTS[1], false)] {
        run(layout, async |fleet| {
            let client = connect(fleet, &["a", "x"]).await;
            let plain = fleet.connect(&["a", "x"]).await;
            let seen = Seen::watching(&client, &["z"]);
            let began = lock(&client).await;
            assert_eq!(number(increment(&client).await), 1);
            let file = backup(fleet).await;
            if splits {
                let options = SplitOptions { force: true, everywhere: vec![b"lock".into()], ..SplitOptions::default() };
                fleet.node("a").split(b"m".into(), options, LONG).await.unwrap();
            }
            let lost = outcome(client.write(command(&Txn::put("z", "lost")), LONG).await).revision;
            fleet.network.hold("a", APP);
            let sent = increment(&client);
            let writes = ["b", "y"].map(|key| Write::Put { key: key.into(), value: "".into() }).into();
            let spanning = client.write(command(&Txn { writes, ..Txn::put("", "") }), LONG);
            pause(3_000).await;
            let unsent = increment(&client);
            fleet.close_each("abc").await;
            start_alone(fleet, "x", Some(&file)).await;

            assert_eq!(sent.await.unwrap_err().code, Code::Timeout);
            assert!(matches!(spanning.await.unwrap_err().code, Code::Timeout | Code::Unavailable));
            assert_eq!(unsent.await.unwrap_err().code, Code::Unavailable);
            assert!(client.session_left().0.is_zero());
            assert_eq!(number(increment(&client).await), 2);
            assert!(get_locally(&client, "z").await.found.is_none() && get_locally(&client, "y").await.found.is_none());
            assert_eq!(fleet.count_at("x", "lock").await, 0, "the backup's lock is released");

            let later = outcome(client.write(command(&Txn::put("z", "")), LONG).await).revision;
            let mut changes = seen.changes();
            changes.dedup();
            assert_eq!(changes, [lost, 0, later]);
            let again = lock(&client).await;
            pause(70_000).await;
            assert!(again > began && client.session_left().1 == again && fleet.count_at("x", "lock").await == 1);
            assert_eq!(plain.failure().map(|failure| failure.code), Some(Code::Refused));
        });
    }
}

#[test]
fn a_client_follows_a_recovery_although_a_server_of_the_old_cluster_still_runs() {
    run(LAYOUTS[0], async |fleet| {
        let client = connect(fleet, &NAMES).await;
        increment(&client).await.unwrap();
        pause(1_000).await;
        fleet.close_each("ab").await;
        fleet.network.separate("c", &["a", "b"]);
        let stopped = archive::open(&fleet.dir("a"));
        stopped.control(Op::Recover, vec![1].into()).unwrap();
        stopped.close();
        start_alone(fleet, "a", None).await;
        until(|| client.gateway().as_deref() == Some("a")).await;
        assert_eq!(number(increment(&client).await), 2);
    });
}

#[test]
fn a_client_prefers_its_own_cluster_never_goes_back_and_joins_no_stranger() {
    run(LAYOUTS[0], async |fleet| {
        let client = connect(fleet, &["a", "s", "x", "y"]).await;
        let file = backup(fleet).await;
        start_alone(fleet, "x", Some(&file)).await;
        // An unrelated cluster, with a lineage and high revisions of its own.
        start_alone(fleet, "s", None).await;
        pause(3_000).await;
        fleet.close("s").await;
        let stopped = archive::open(&fleet.dir("s"));
        stopped.control(Op::Recover, vec![1].into()).unwrap();
        stopped.close();
        start_alone(fleet, "s", None).await;
        let gateway_after = async |fleet: &Fleet, silent: &[&str]| {
            fleet.network.heal();
            fleet.network.separate(APP, silent);
            fleet.network.cut(APP);
            pause(20_000).await;
            client.gateway()
        };
        assert_eq!(gateway_after(fleet, &[]).await.as_deref(), Some("a"));
        assert_eq!(gateway_after(fleet, &["a", "x"]).await, None);
        assert!(client.status().contains("another cluster"), "{}", client.status());
        assert_eq!(gateway_after(fleet, &["a"]).await.as_deref(), Some("x"));
        assert_eq!(gateway_after(fleet, &["x"]).await, None);
        assert!(client.status().contains("has been replaced"), "{}", client.status());
        // A second restore of the same backup.
        start_alone(fleet, "y", Some(&file)).await;
        assert_eq!(gateway_after(fleet, &["x"]).await.as_deref(), Some("y"));
        assert_eq!(gateway_after(fleet, &["y"]).await, None);
    });
}
