//! What the client port reports for the audit log.

use std::mem;

use bytes::Bytes;
use quorate_engine::client::Client;
use quorate_engine::kv::layout::{Log, Queue};
use quorate_engine::kv::op::{Condition, Guard, LogOp, QueueOp, Read, Txn, Write};
use quorate_engine::node::AuditKind::{self, Administrative, Refusal};
use quorate_engine::protocol::{Request, Subscription};
use quorate_engine::session::Consistency;
use quorate_engine::{Code, NodeConfig};

use super::raw::Raw;
use super::routing::writes;
use super::support::{LAYOUTS, LONG, client_config, run};
use crate::support::fleet::{Fleet, pause, until};
use crate::support::network::APP;
use crate::support::store::command;

fn entries(fleet: &Fleet) -> Vec<(AuditKind, String)> {
    mem::take(&mut *fleet.events.1.lock())
}

fn field<'a>(entry: &'a str, name: &str) -> Option<&'a str> {
    Some(entry.split_once(&format!(":{name} "))?.1.split([' ', '}']).next()?.trim_matches('"'))
}

/// The operation and outcome of each new entry.
fn outcomes(fleet: &Fleet) -> Vec<String> {
    let brief = |entry: &str| ["operation", "outcome"].map(|name| field(entry, name).unwrap()).join(" ");
    entries(fleet).iter().map(|(_, entry)| brief(entry)).collect()
}

fn delete_range(from: &'static str, to: &'static str) -> Write {
    Write::DeleteRange { from: from.into(), to: to.into(), limit: 0 }
}

fn all_writes(config: &mut NodeConfig) {
    config.audit_writes = true;
}

#[test]
fn a_range_deletion_is_reported_with_its_caller_and_count_and_ordinary_writes_are_not() {
    for layout in LAYOUTS {
        run(layout, async |fleet| {
            let client = fleet.connect(&["a"]).await;
            for txn in [Txn::put("p1", "v"), Txn::put("p2", "v"), Txn::delete("p3"), writes([delete_range("p", "q")])] {
                client.write(command(&txn), LONG).await.unwrap();
            }
            let [(Administrative, entry)] = &entries(fleet)[..] else { panic!("not one administrative entry") };
            let found = ["operation", "target", "before", "outcome", "count", "client"].map(|name| field(entry, name));
            assert_eq!(found, [Some("deleteKeys"), Some("70"), None, Some("ok"), Some("2"), Some(APP)]);
            assert!(entry.contains(r#":token "number 1 under :clients" :address ""#), "{entry}");
        });
    }
}

#[test]
fn bulk_writes_exports_and_the_administration_of_queues_and_logs_are_always_reported() {
    run(LAYOUTS[0], async |fleet| {
        let client = fleet.connect(&["a"]).await;
        let name = Bytes::from_static(b"\x20mail\0");
        let deletes = |count: u32| writes((0..count).map(|key| Write::Delete { key: format!("k{key}").into() }));
        let puts = |count: u32| writes((0..count).flat_map(|key| Txn::put(format!("k{key}"), "").writes));
        let queue = Queue(&name);
        let log = Log(&name);
        for (txn, expected) in [
            (deletes(99), None),
            (deletes(100), Some("runTransaction")),
            (puts(999), None),
            (puts(1_000), Some("runTransaction")),
            (writes([Write::Queue { name: name.clone(), op: QueueOp::Claim(1) }]), None),
            (writes([Write::Queue { name: name.clone(), op: QueueOp::Purge }]), Some("purgeJobs")),
            (writes([Write::Queue { name: name.clone(), op: QueueOp::Delete }]), Some("deleteQueue")),
            (writes([Write::Log { name: name.clone(), op: LogOp::Delete }]), Some("deleteLog")),
            (Txn::delete(queue.options()), Some("setQueueOptions")),
            (Txn::delete(log.options()), Some("setLogOptions")),
            (Txn::delete(queue.schedule(&name)), Some("deleteSchedule")),
            (Txn::delete(log.reader(&name)), Some("deleteReader")),
        ] {
            client.write(command(&txn), LONG).await.unwrap();
            assert_eq!(outcomes(fleet), Vec::from_iter(expected.map(|name| format!("{name} ok"))));
        }
        for prefix in ["k", "k1"] {
            let scan = Read::Scan { prefix: prefix.into(), after: None, limit: 1, keys_only: false };
            client.read(Consistency::Local, scan.encode().into(), LONG).await.unwrap();
        }
        assert_eq!(outcomes(fleet), ["exportKeys ok"]);
    });
}

#[test]
fn a_large_first_page_of_values_is_reported_unless_its_keys_are_the_librarys_own() {
    for layout in LAYOUTS {
        run(layout, async |fleet| {
            let client = fleet.connect(&["a"]).await;
            let queues = "\x01\x30\x21\x02quorate.queues\0x";
            for prefix in ["k/", queues] {
                let puts = writes((0..100).flat_map(|key| Txn::put(format!("{prefix}{key}"), "").writes));
                client.write(command(&puts), LONG).await.unwrap();
            }
            client.write(command(&Txn::put("large", vec![0; 600_000])), LONG).await.unwrap();
            let scan = |prefix: &'static str, limit: u32, keys_only: bool| Read::Scan {
                prefix: prefix.into(),
                after: None,
                limit,
                keys_only,
            };
            for (read, is_bulk) in [
                (scan("k/", 99, false), false),
                (scan("k/", 100, false), true),
                (scan("k/", 100, true), false),
                (scan("la", 1, false), true),
                (scan(queues, 100, false), false),
                (Read::Walk { from: "k/".into(), to: "k0".into(), descending: false }, true),
            ] {
                client.read(Consistency::Linearizable, read.encode().into(), LONG).await.unwrap();
                assert_eq!(outcomes(fleet), Vec::from_iter(is_bulk.then_some("exportKeys ok")), "{read:?}");
            }
        });
    }
}

#[test]
fn all_writes_are_reported_on_request_without_values_and_with_short_keys() {
    run(all_writes, async |fleet| {
        let client = fleet.connect(&["a"]).await;
        client.write(command(&Txn::put(vec![b'k'; 60_000], "classified")), LONG).await.unwrap();
        let [(AuditKind::Write, entry)] = &entries(fleet)[..] else { panic!("not one write") };
        assert!(entry.len() < 1_000 && field(entry, "truncated").is_some(), "{entry}");
        assert!(!entry.contains("classified") && !entry.contains("636c6173736966696564"), "{entry}");

        let otherwise = Txn { else_writes: Txn::delete("k").writes, ..Txn::put_if("k", Condition::Exists, "") };
        client.write(command(&otherwise), LONG).await.unwrap();
        assert_eq!(outcomes(fleet), ["putKey failed", "deleteKey ok"]);
    });
}

#[test]
fn wrong_tokens_and_missing_rights_are_reported_without_the_secret() {
    run(LAYOUTS[0], async |fleet| {
        let mut config = client_config(&["a"]);
        config.token = Some("guessed".into());
        let stranger = Client::start_inline(config, fleet.events.clone(), fleet.network.wire(APP)).unwrap();
        stranger.barrier(Consistency::Linearizable, LONG).await.unwrap_err();
        let (kind, entry) = &entries(fleet)[0];
        let found = ["token", "operation", "outcome"].map(|name| field(entry, name).unwrap());
        assert_eq!((*kind, found), (Refusal, ["nil", "connect", "denied"]));
        assert!(!entry.contains("guessed"), "{entry}");

        let client = fleet.connect(&["a"]).await;
        let reserved = Bytes::from_static(b"\x02_tokens/x");
        entries(fleet);
        assert_eq!(client.write(command(&Txn::put(reserved.clone(), "")), LONG).await.unwrap_err().code, Code::Denied);
        client.read(Consistency::Local, Read::Get { key: reserved.clone() }.encode().into(), LONG).await.unwrap_err();
        assert_eq!(outcomes(fleet), ["putKey denied", "getKey denied"]);

        // The real client refuses such a watch by itself.
        let watch = Subscription { id: 1, from: 1, exact: true, progress: false, key: reserved };
        let mut raw = Raw::connect(fleet, 1).await;
        raw.send(Request::Watch(0, vec![(watch, true)])).await.unwrap();
        until(|| !fleet.events.1.lock().is_empty()).await;
        assert_eq!(outcomes(fleet), ["watchKeys denied"]);
    });
}

#[test]
fn a_command_that_is_sent_again_keeps_its_id_and_says_so_on_any_gateway() {
    run(LAYOUTS[0], async |fleet| {
        let mut first = Raw::connect(fleet, 1).await;
        let body = command(&writes([delete_range("p", "q")]));
        let incarnation = first.register().await;
        first.execute(incarnation, 1, body.clone()).await.unwrap();
        first.execute(incarnation, 1, body.clone()).await.unwrap();
        let mut second = Raw::connect_at(fleet, "b", 1).await;
        second.execute(incarnation, 1, body.clone()).await.unwrap();
        second.execute(incarnation, 2, body).await.unwrap();
        let all = entries(fleet);
        let id = field(&all[0].1, "id");
        let found = all.iter().map(|(_, entry)| (field(entry, "id") == id, field(entry, "resent").is_some()));
        assert_eq!(Vec::from_iter(found), [(true, false), (true, true), (true, true), (false, false)]);
    });
}

#[test]
fn a_command_whose_connection_ends_first_has_an_unknown_outcome() {
    run(LAYOUTS[0], async |fleet| {
        let [leader, gateway, _] = fleet.roles();
        let client = fleet.connect(&[gateway]).await;
        client.write(command(&Txn::put("p", "")), LONG).await.unwrap();
        fleet.network.hold(gateway, leader);
        let deleted = client.write(command(&writes([delete_range("p", "q")])), LONG);
        pause(10).await;
        fleet.network.cut(APP);
        until(|| !fleet.events.1.lock().is_empty()).await;
        fleet.network.heal();
        deleted.await.unwrap();
        let all = entries(fleet);
        let first = &all[0].1;
        let last = &all[all.len() - 1].1;
        assert_eq!([field(first, "outcome"), field(last, "outcome")], [Some("unknown"), Some("ok")]);
        assert_eq!(field(first, "id"), field(last, "id"));
    });
}

#[test]
fn a_prepared_deletion_is_followed_by_its_commit_or_abort() {
    run(LAYOUTS[1], async |fleet| {
        let client = fleet.connect(&["a"]).await;
        for (condition, end) in [(Condition::Absent, "commitTransaction"), (Condition::Exists, "abortTransaction")] {
            let guards = vec![Guard { key: "lock".into(), condition }];
            client.write(command(&Txn { guards, ..writes([delete_range("p", "q")]) }), LONG).await.unwrap();
            pause(500).await;
            assert_eq!(outcomes(fleet), ["deleteKeys prepared".to_owned(), format!("{end} ok")]);
        }
    });
}
