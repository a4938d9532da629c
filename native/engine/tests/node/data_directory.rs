//! What a node does about its data directory itself: who can read it, and whether it is still there.

use std::fs;
use std::sync::Arc;

use quorate_engine::kv::op::Txn;
use quorate_engine::node::Node;
use quorate_engine::{Code, NodeConfig, Storage};

use crate::support::fleet::{self, await_node, pass, put};
use crate::support::inline::TIMEOUT;
use crate::support::store::command;
use crate::support::{Cluster, Events, LONG, block_on, code, says};

const DELETED: &str = "was deleted or moved while this server was running";

/// The log is written through open files, so such a server acknowledged writes that its next start did not have. sled's
/// failure then reopened the store, which closed the last copy.
#[test]
fn a_lone_server_without_its_directory_refuses_writes_and_stays_readable() {
    for storage in [Storage::Sled, Storage::Fjall] {
        let mut cluster = Cluster::new(&["a"]);
        let config = NodeConfig { storage: Some(storage), ..cluster.config("a") };
        let node = Node::start(config, Arc::new(Events::default()));
        cluster.nodes.insert("a".into(), node.unwrap());
        cluster.put("a", "k", "kept").unwrap();
        let gone = cluster.data_dir("gone");
        fs::rename(cluster.data_dir("a"), &gone).unwrap();
        fs::remove_dir_all(gone).unwrap();

        says(cluster.node("a"), DELETED);
        assert_eq!(code(cluster.put("a", "k", "lost")), Code::Unavailable);
        assert!(cluster.node("a").report().writes_refused.unwrap().contains(DELETED));
        // Makes the store write what it has in memory.
        drop(block_on(cluster.node("a").compact(LONG)));
        assert_eq!(cluster.get("a", "k").unwrap().as_deref(), Some("kept"), "{storage}");
        assert!(!cluster.data_dir("a").exists(), "{storage}");
    }
}

#[test]
fn a_member_without_its_log_neither_leads_nor_counts_towards_a_quorum() {
    fleet::run(async |fleet| {
        fleet.start_voters().await;
        // The log moves through several files, which is no deletion.
        for _ in 0..100 {
            fleet.write(Txn::put("k", vec![1; 4_000])).await;
        }
        pass(3).await;
        assert!(fleet.nodes.values().all(|node| node.report().writes_refused.is_none()));

        fleet.lead("a").await;
        fs::remove_dir_all(fleet.dir("a").join("group-0/log")).unwrap();
        fleet.await_status("a", DELETED).await;
        await_node(fleet.node("b"), |node| node.leader().is_some_and(|leader| leader != "a")).await;
        put(fleet.node("b")).await;
        assert_eq!(code(fleet.a().write(command(&Txn::put("k", "")), TIMEOUT).await), Code::Unavailable);

        fleet.kill("c").await;
        assert!(fleet.node("b").write(command(&Txn::put("k", "")), TIMEOUT).await.is_err());
        assert!(!fleet.dir("a").join("group-0/log").exists());
    });
}

#[cfg(unix)]
mod modes {
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;

    use super::*;

    fn mode(path: &Path) -> u32 {
        path.metadata().unwrap().permissions().mode() & 0o777
    }

    fn open_up(path: &Path) {
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    /// In a directory that existed already, such as a mounted volume, every user could read the store's files.
    #[test]
    fn what_a_node_creates_is_private_and_the_rest_keeps_its_mode() {
        let mut cluster = Cluster::new(&["a"]);
        let dir = cluster.data_dir("a");
        let foreign = [dir.clone(), dir.join("lost+found")];
        fs::create_dir_all(&foreign[1]).unwrap();
        foreign.iter().for_each(|path| open_up(path));
        let own = ["group-0", "group-0/state", "group-0/log", "group-0/snapshots", "group-jobs", "groups-journal"];
        for _new_then_as_0_6_0_left_it in 0..2 {
            cluster.start("a");
            cluster.put("a", "k", "secret").unwrap();
            let config = NodeConfig { group: Some("jobs".into()), ..NodeConfig::new("", [].into(), "") };
            let group = cluster.node("a").start_group(config, Arc::new(Events::default())).unwrap();
            block_on(group.write(command(&Txn::put("k", "secret")), LONG)).unwrap();
            group.close();
            cluster.stop("a");
            for name in own {
                assert_eq!(mode(&dir.join(name)) & 0o077, 0, "{name}");
                open_up(&dir.join(name));
            }
            assert_eq!(foreign.each_ref().map(|path| mode(path)), [0o755; 2]);
        }
    }
}
