//! Locks, lost ephemeral keys and outages, as the coordinator of a member reports them, in virtual time.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_engine::Code;
use quorate_engine::coordination::{Claim, Contact, Coordinator, Notice, Usage, lock_key};
use quorate_engine::kv::op::{Lifetime, Txn, TxnOutcome, Write};
use quorate_engine::node::Node;
use quorate_engine::partitions::Layout;

use crate::support::fleet::{self, pass};
use crate::support::inbox::Inbox;
use crate::support::inline::TIMEOUT;

fn coordinate(node: &Node) -> (Coordinator, Arc<Inbox>) {
    let inbox = Arc::new(Inbox::default());
    (node.coordinator(inbox.clone()), inbox)
}

async fn write(node: &Node, txn: Txn) -> u64 {
    TxnOutcome::decode(node.write(txn.encode().unwrap().into(), TIMEOUT).await.unwrap()).unwrap().revision
}

/// Joins the queue of the lock `name` with a key that outlasts its session.
async fn join(node: &Node, coordinator: &Coordinator, id: u64, name: &[u8]) -> Bytes {
    let key = lock_key(name, id.into());
    coordinator.track(id, key.clone()).unwrap();
    coordinator.claim(id, Claim { token: write(node, Txn::put(key.clone(), "")).await, permits: 1, now: false });
    key
}

#[test]
fn a_turn_needs_no_read_and_an_idle_tracker_ends() {
    fleet::run(async |fleet| {
        fleet.start_voters().await;
        let node = fleet.node("b");
        let (coordinator, inbox) = coordinate(fleet.node("b"));
        let first = join(node, &coordinator, 1, b"x").await;
        pass(1).await;
        assert_eq!(inbox.take(), [Notice::Turn(1)]);
        let other = join(node, &coordinator, 2, b"y").await;
        assert_eq!(inbox.take(), [Notice::Turn(2)], "decided within the call, from memory");
        let second = join(node, &coordinator, 3, b"x").await;
        assert_eq!(coordinator.usage(), Usage { trackers: 1, lock_users: 3, lock_keys: 3, ..Usage::default() });
        coordinator.forget(1);
        write(node, Txn::delete(first)).await;
        assert_eq!(inbox.take(), [Notice::Turn(3)]);
        for (id, key) in [(2, other), (3, second)] {
            write(node, Txn::delete(key)).await;
            assert_eq!(inbox.take(), [Notice::Lost(id)]);
            coordinator.forget(id);
        }
        pass(3).await;
        assert_eq!(coordinator.usage(), Usage::default());
        assert_eq!(coordinator.track(4, "key".into()).unwrap_err().code, Code::Invalid);
    });
}

#[test]
fn events_that_a_snapshot_replaces_are_recovered_from_a_scan_of_several_pages() {
    fleet::run(async |fleet| {
        fleet.tune = |config| config.log_keep_entries = 0;
        fleet.start_voters().await;
        fleet.lead("a").await;
        let leader = fleet.node("a");
        let node = fleet.node("b");
        let (coordinator, inbox) = coordinate(fleet.node("b"));
        // They fill the first page, and the last one is ahead of a claim.
        let many =
            (0..=1_000).map(|n| Write::Put { key: lock_key(format!("a{n:04}").as_bytes(), 0), value: "".into() });
        write(leader, Txn { writes: many.collect(), ..Txn::default() }).await;
        let released = lock_key(b"released", 0);
        write(leader, Txn::put(released.clone(), "")).await;
        let revoked = join(node, &coordinator, 1, b"revoked").await;
        for (id, name) in [(2, &b"kept"[..]), (3, b"released"), (4, b"a1000")] {
            join(node, &coordinator, id, name).await;
        }
        pass(1).await;
        assert_eq!(inbox.take(), [Notice::Turn(1), Notice::Turn(2)]);

        fleet.network.deafen(&["b"]);
        write(leader, Txn::delete(released)).await;
        write(leader, Txn::delete(revoked)).await;
        pass(10).await;
        leader.compact(TIMEOUT).await.unwrap();
        fleet.network.cut("b");
        fleet.network.deafen(&[]);
        pass(10).await;
        // In the order of the tokens, whereas the events would have come in that of the deletions.
        assert_eq!(inbox.take(), [Notice::Lost(1), Notice::Turn(3)]);
        assert_eq!(coordinator.usage().lock_keys, 1_004);
    });
}

#[test]
fn a_member_that_is_cut_off_hears_of_the_outage_once_and_then_of_the_keys_that_it_has_lost() {
    fleet::run(async |fleet| {
        fleet.tune = |config| {
            config.partitions = Some(Layout { replicas: 3, split_keys: Vec::new(), everywhere: vec![b"root".into()] });
        };
        fleet.start_voters().await;
        let node = fleet.node("b");
        let (coordinator, inbox) = coordinate(fleet.node("b"));
        let ephemeral = ["root", "lost", "deleted", "taken"].map(|key| Txn::put_for(key, "", Lifetime::Session));
        for txn in ephemeral.into_iter().chain([Txn::delete("deleted")]) {
            let command = Bytes::from(txn.encode().unwrap());
            coordinator.written(command.clone(), node.write(command, TIMEOUT).await.unwrap()).unwrap();
        }
        write(fleet.node("a"), Txn::put("taken", "")).await;
        coordinator.probe(7, true, "key".into(), Duration::from_secs(2));
        pass(5).await;
        assert_eq!((inbox.take(), coordinator.contact(0, Duration::MAX).0), (Vec::new(), Contact::Leader));

        fleet.network.deafen(&["b"]);
        fleet::await_node(node, |node| node.leader().is_none()).await;
        assert_eq!(coordinator.contact(0, Duration::MAX), (Contact::Failover, None));
        pass(40).await;
        assert_eq!(coordinator.contact(0, Duration::ZERO), (Contact::Outage, None));
        let told = inbox.take();
        assert!(matches!(&told[..], [Notice::Outage(1, watches, _)] if *watches == [7]), "{told:?}");

        fleet.network.deafen(&[]);
        pass(30).await;
        let mut told = inbox.take();
        told.sort_by_key(|notice| format!("{notice:?}"));
        assert_eq!(told, [Notice::KeysLost(0, vec!["root".into()]), Notice::KeysLost(1, vec!["lost".into()])]);
        assert_eq!(coordinator.usage(), Usage { probed_watches: 1, ..Usage::default() });
    });
}
