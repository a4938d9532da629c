//! The API that programs written against 0.2.0 use. This compiles only while its names and signatures are unchanged.
//! `examples/counter` covers state machines and observers.
// Types of functions stand here as a program would have to name them.
#![allow(clippy::type_complexity, clippy::unwrap_used)]

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_engine::config::{MachineKind, TlsFiles, TransportKind};
use quorate_engine::kv::op::{
    Condition, CountAnswer, Entry, Event, FailedGuard, GetAnswer, Guard, Read, ScanAnswer, Txn, TxnOutcome, Write,
};
use quorate_engine::limits::{ASK_ANSWER_BYTES_MAX, ASK_QUESTION_BYTES_MAX, ENTRY_BYTES_MAX};
use quorate_engine::machine::{Alarm, Applied, Committed, Frozen, Note, Notes, Outcome, Reviver, StateMachine};
use quorate_engine::node::{EntryKind, Fate, Inspection, LeaderEvent, LogEntry, Machine, Node, Observer, Reply, Role};
use quorate_engine::session::{Consistency, Polled, Session};
use quorate_engine::surroundings::{Chance, Delays, Surroundings, enter};
use quorate_engine::{Code, Command, CommandId, Failure, NodeConfig};

type Later<T> = BoxFuture<'static, T>;

#[test]
fn a_node_has_its_functions() {
    let _: fn(NodeConfig, Arc<dyn Observer>) -> Result<Node, Failure> = Node::start;
    let _: fn(NodeConfig, Machine, Arc<dyn Observer>) -> Result<Node, Failure> = Node::start_with;
    let _: fn(&Node, Bytes, Duration, Reply) -> Result<u64, Failure> = Node::submit;
    let _: fn(&Node, Bytes, Duration) -> Later<Outcome> = Node::write;
    let _: fn(&Node, Consistency, Duration) -> Later<Result<u64, Failure>> = Node::barrier;
    let _: fn(&Node, Consistency, Bytes, Duration) -> Later<Outcome> = Node::read;
    let _: fn(&Node, &str, &str, bool, Duration) -> Later<Outcome> = Node::add_member;
    let _: [fn(&Node, &str, Duration) -> Later<Outcome>; 2] = [Node::remove_member, Node::transfer_leader];
    let _: fn(&Node, Duration) -> Later<Outcome> = Node::snapshot;
    let _: fn(&Node, &str, Bytes, Duration) -> Later<Outcome> = Node::ask;
    let _: fn(&Node, u64, Outcome) -> Result<(), Failure> = Node::answer;
    let _: fn(&Node, Bytes) -> Result<(), Failure> = Node::deliver;
    let _: fn(&Node, &mut [u8], u64, Duration) -> Polled = Node::poll_host;
    let _: fn(&Node, u64, Result<(), Failure>) -> Result<(), Failure> = Node::host_finished;
    let _: fn(&Node, u64, u64) -> Fate = Node::outcome;
    let _: fn(&Node) -> String = Node::status;
    let _: fn(&Node) -> Option<String> = Node::leader;
    let _: fn(&Node) -> u64 = Node::index;
    let _: fn(&Node) -> Inspection = Node::inspect;
    let _: fn(&Node, u64, u64) -> Result<Vec<LogEntry>, Failure> = Node::log_entries;
    let _: fn(&Node) = Node::close;
    let _inline = async |config: NodeConfig, machine: Machine, observer: Arc<dyn Observer>, around: Surroundings| {
        Node::start_inline(config, machine, observer, around).await.unwrap().close_inline().await;
    };
    let _: fn(NodeConfig) -> Result<Arc<dyn Session>, Failure> = quorate_engine::node::start;
}

#[test]
fn a_configuration_has_its_fields_and_defaults() {
    let config = NodeConfig::new("a", [("a".to_string(), String::new())].into(), "data");
    config.validate().unwrap();
    let NodeConfig { name, transport, servers, listen, data_dir, machine, heartbeat_ms, election_timeout_ms, .. } =
        config.clone();
    let NodeConfig { snapshot_commands, log_keep_entries, log_keep_bytes, snapshots, snapshot_timeout_ms, .. } =
        config.clone();
    let NodeConfig { log_bytes, spin_us, join_only, tls, insecure, forward, retry_ms, .. } = config;
    assert_eq!((name.as_str(), servers.len(), listen, data_dir.to_str()), ("a", 1, None, Some("data")));
    assert_eq!((transport, machine, tls), (TransportKind::Tcp, MachineKind::KeyValue, None::<TlsFiles>));
    assert_eq!(
        (heartbeat_ms, election_timeout_ms, retry_ms, spin_us, snapshot_timeout_ms),
        (100, 500, 250, 700, 60_000)
    );
    assert_eq!(
        (snapshot_commands, log_keep_entries, log_keep_bytes, log_bytes),
        (100_000, 20_000, 32 << 20, 256 << 20)
    );
    assert_eq!((snapshots, join_only, insecure, forward), (true, false, false, true));
}

#[test]
fn the_store_takes_and_gives_the_bytes_it_did() {
    let txn = Txn::put_if("k", Condition::Absent, "v");
    assert_eq!(
        txn.encode().unwrap(),
        [&[1u8, 1, 0, 1, 0, 0, 0][..], b"k", &[2, 1, 0, 1, 1, 0, 0, 0], b"k", &[1, 0, 0, 0], b"v", &[0, 0]].concat()
    );
    let _: [fn(Bytes) -> Result<Txn, Failure>; 1] = [Txn::decode];
    let _: fn(Bytes) -> Result<TxnOutcome, Failure> = TxnOutcome::decode;
    let _: fn(Bytes) -> Result<GetAnswer, Failure> = GetAnswer::decode;
    let _: fn(Bytes) -> Result<ScanAnswer, Failure> = ScanAnswer::decode;
    let _: fn(Bytes) -> Result<CountAnswer, Failure> = CountAnswer::decode;
    let _: fn(Bytes) -> Result<Event, Failure> = Event::decode;
    let reads = [
        Read::Get { key: "k".into() },
        Read::Scan { prefix: "k".into(), after: None, limit: 0, keys_only: false },
        Read::Count { prefix: Bytes::new() },
    ];
    reads.iter().for_each(|read| assert_eq!(Read::decode(&read.encode()).as_ref(), Ok(read)));
    let _: fn(Guard, Write, Entry, FailedGuard) = |_, _, _, _| ();
}

/// The rest by name.
#[test]
fn names_are_there() {
    let _: fn(Command, CommandId, Committed, Applied, Note, Notes, Alarm) = |_, _, _, _, _, _, _| ();
    let _: fn(Box<dyn Frozen>, Box<dyn Reviver>, Box<dyn StateMachine>) = |_, _, _| ();
    let _: fn(EntryKind, Role, LeaderEvent, Arc<dyn Chance>, Arc<dyn Delays>) = |_, _, _, _, _| ();
    let _enter = enter;
    let _codes: &[Code] = &Code::ALL;
    assert_eq!(
        (ENTRY_BYTES_MAX, ASK_QUESTION_BYTES_MAX, ASK_ANSWER_BYTES_MAX),
        (8 << 20, (8 << 20) - 1024, (64 << 20) - 1024)
    );
}
