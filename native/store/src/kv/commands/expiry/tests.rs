//! The rules of TTLs and sessions.

use std::path::Path;

use quorate_base::command::CommandId;
use quorate_base::error::Code;
use quorate_base::limits::{LIVES_ENDED_MAX, SESSION_MS};
use quorate_base::machine::{Committed, Outcome, StateMachine};

use super::{Expiries, SessionId};
use crate::kv::op::{Event, ExpiryOp, Lifetime, Read, Txn, TxnOutcome, Write};
use crate::kv::tests::support::{apply_noting, committed, copy_store, count, get, open};
use crate::kv::{KvMachine, KvReader, WatchSink};

/// A machine whose commands come from node 1 in its first incarnation, unless a test says otherwise.
pub struct Store {
    pub machine: KvMachine,
    pub reader: KvReader,
    pub revision: u64,
    /// The leader's wall clock.
    pub time_ms: u64,
    /// The stamp of the next batch, from cluster version 3 on. Ticks advance it.
    pub stamp_ms: Option<u64>,
    pub cluster_version: u16,
    term: u64,
}

impl Store {
    pub fn open(dir: &Path) -> Store {
        let (machine, reader) = open(dir);
        let revision = reader.revision();
        Store { machine, reader, revision, time_ms: 0, stamp_ms: None, cluster_version: 0, term: 1 }
    }

    pub fn reopened(self, dir: &Path) -> Store {
        let Store { time_ms, stamp_ms, cluster_version, .. } = self;
        drop(self);
        Store { time_ms, stamp_ms, cluster_version, ..Store::open(dir) }
    }

    pub fn run(&mut self, node: u64, incarnation: u64, body: impl Into<bytes::Bytes>) -> Outcome {
        self.revision += 1;
        let id = CommandId { node, incarnation, sequence: self.revision };
        let Store { term, time_ms, stamp_ms, cluster_version, .. } = *self;
        let command = Committed { id, term, time_ms, stamp_ms, cluster_version, ..committed(self.revision, body) };
        apply_noting(&mut self.machine, &[command], &[]).remove(0)
    }

    pub fn txn(&mut self, txn: &Txn) -> TxnOutcome {
        TxnOutcome::decode(self.run(1, 1, txn.encode().unwrap()).unwrap()).unwrap()
    }

    fn put(&mut self, key: &'static str, life: Lifetime) -> TxnOutcome {
        self.txn(&Txn::put_for(key, "v", life))
    }

    /// One tick of the current leader.
    pub fn tick(&mut self, elapsed_ms: u64) {
        let tick = ExpiryOp::Tick { term: self.term, elapsed_ms };
        self.stamp_ms = self.stamp_ms.map(|ms| ms + elapsed_ms);
        assert_eq!(self.run(9, 1, tick.encode()), Ok(bytes::Bytes::new()));
    }

    /// Ticks for `ms` in total, after the grace ticks.
    pub fn pass(&mut self, ms: u64) {
        self.tick(0);
        self.tick(0);
        (0..ms / 500).for_each(|_| self.tick(500));
        self.tick(ms % 500);
    }

    fn renew(&mut self, incarnation: u64, last_ms: u64) -> u64 {
        let began = self.run(1, incarnation, ExpiryOp::Renew { last_ms }.encode()).unwrap();
        u64::from_le_bytes(began[..].try_into().unwrap())
    }

    pub fn has(&self, key: &str) -> bool {
        get(&self.reader, key.as_bytes()).found.is_some()
    }

    pub fn expiries(&self) -> Expiries {
        self.reader.expiries().borrow().clone()
    }
}

pub fn store() -> (tempfile::TempDir, Store) {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path());
    (dir, store)
}

#[test]
fn an_entry_ends_after_its_time_and_never_before() {
    let (_dir, mut store) = store();
    store.pass(700);
    store.put("k", Lifetime::Ttl(2_000));
    // This tick may count a second from before the write.
    store.tick(1_000);
    store.tick(1_000);
    store.tick(999);
    assert!(store.has("k"));
    store.tick(1);
    assert!(!store.has("k"));
}

#[test]
fn a_tick_counts_a_second_at_most_and_nothing_in_another_term() {
    let (_dir, mut store) = store();
    store.pass(0);
    store.put("k", Lifetime::Ttl(500));
    store.tick(1_000_000);
    assert!(store.has("k"));
    let late = ExpiryOp::Tick { term: store.term - 1, elapsed_ms: 1_000 }.encode();
    (0..9).for_each(|_| assert!(store.run(9, 1, late.clone()).is_ok()));
    assert!(store.has("k"));
    store.tick(500);
    assert!(!store.has("k"));
}

#[test]
fn the_first_two_ticks_of_a_term_end_nothing() {
    let (_dir, mut store) = store();
    store.put("k", Lifetime::Ttl(0));
    store.pass(999);
    store.term += 1;
    store.tick(1_000);
    store.tick(1_000);
    assert!(store.has("k"));
    store.tick(0);
    assert!(!store.has("k"));
}

#[test]
fn a_plain_write_ends_the_former_life() {
    let (_dir, mut store) = store();
    for key in ["put", "left", "deleted", "extended"] {
        store.put(key, Lifetime::Ttl(0));
    }
    store.put("owned", Lifetime::Session);
    store.txn(&Txn::put("put", "v"));
    store.txn(&Txn::delete("deleted"));
    store.txn(&Txn::put("deleted", "again"));
    store.txn(&Txn::put("owned", "v"));
    store.put("extended", Lifetime::Ttl(20_000));
    store.pass(19_000);
    assert_eq!(
        ["put", "deleted", "owned", "extended", "left"].map(|key| store.has(key)),
        [true, true, true, true, false]
    );
}

#[test]
fn a_refused_transaction_leaves_every_life_as_it_was() {
    let (_dir, mut store) = store();
    store.put("k", Lifetime::Ttl(0));
    let mut txn = Txn::put("k", "no number");
    txn.writes.push(Write::PutFor { key: "new".into(), value: "v".into(), life: Lifetime::Session });
    txn.writes.push(Write::Add { key: "k".into(), number: 1 });
    assert_eq!(store.run(1, 1, txn.encode().unwrap()).unwrap_err().code, Code::NoNumber);
    assert_eq!(store.expiries(), Expiries { timed: true, sessions: vec![] });
    store.pass(1_000);
    assert!(!store.has("k"));
    assert_eq!(store.expiries(), Expiries::default());
}

#[test]
fn what_is_overdue_ends_in_portions_with_one_event_each_and_stays_readable_until_then() {
    struct Counted(parking_lot::Mutex<Vec<u64>>);
    impl WatchSink for Counted {
        fn event(&self, event: Vec<u8>) -> bool {
            if let Event::Delete { revision, .. } = Event::decode(event.into()).unwrap() {
                self.0.lock().push(revision);
            }
            true
        }
    }
    let (_dir, mut store) = store();
    let sink = std::sync::Arc::new(Counted(parking_lot::Mutex::default()));
    store.reader.watch(0, false, b"", sink.clone()).unwrap();
    let entry = |n: usize| Write::PutFor { key: format!("{n}").into(), value: "v".into(), life: Lifetime::Ttl(0) };
    store.txn(&Txn { writes: (0..LIVES_ENDED_MAX + 2).map(entry).collect(), ..Txn::default() });
    store.pass(999);
    store.tick(1);
    let first = store.revision;
    assert_eq!(count(&store.reader, b"").count, 2);
    store.tick(0);
    assert_eq!(count(&store.reader, b"").count, 0);
    let revisions = sink.0.lock();
    assert_eq!(revisions.len(), LIVES_ENDED_MAX + 2);
    assert!(revisions[..LIVES_ENDED_MAX].iter().all(|revision| *revision == first));
    assert!(revisions[LIVES_ENDED_MAX..].iter().all(|revision| *revision == first + 1));
}

#[test]
fn a_session_lasts_as_long_as_it_is_renewed() {
    let (_dir, mut store) = store();
    let began = store.put("k", Lifetime::Session).revision;
    assert_eq!(store.expiries().sessions, [SessionId { node: 1, incarnation: 1 }]);
    store.pass(SESSION_MS);
    assert_eq!(store.renew(1, 3_000), began);
    store.pass(3_999);
    assert!(store.has("k"));
    store.tick(1);
    assert!(!store.has("k"));
    assert_eq!(store.expiries(), Expiries::default());
    assert_eq!(store.renew(1, 3_000), 0, "nothing comes back");
    assert_eq!(store.expiries(), Expiries::default());
}

#[test]
fn renewals_that_waited_for_a_leader_come_in_time() {
    let (_dir, mut store) = store();
    store.put("k", Lifetime::Session);
    store.pass(SESSION_MS + 999);
    store.term += 1;
    store.tick(0);
    store.tick(500);
    store.renew(1, SESSION_MS);
    store.tick(500);
    assert!(store.has("k"));
}

#[test]
fn a_session_ends_at_once_when_its_node_closes_or_starts_again() {
    let (_dir, mut store) = store();
    store.put("k", Lifetime::Session);
    store.run(2, 1, ExpiryOp::End.encode()).unwrap();
    store.run(2, 5, ExpiryOp::Renew { last_ms: 1 }.encode()).unwrap();
    assert!(store.has("k"), "another node's");
    store.run(1, 1, ExpiryOp::End.encode()).unwrap();
    assert!(!store.has("k"));
    store.put("k", Lifetime::Session);
    store.run(1, 2, Txn::put_for("mine", "v", Lifetime::Session).encode().unwrap()).unwrap();
    let began = store.revision;
    assert_eq!(store.renew(2, SESSION_MS), began);
    assert!(!store.has("k") && store.has("mine"));
    assert_eq!(store.expiries().sessions, [SessionId { node: 1, incarnation: 2 }]);
}

#[test]
fn a_session_with_very_many_entries_is_not_revived_while_they_end() {
    let (_dir, mut store) = store();
    let entry = |n: usize| Write::PutFor { key: format!("{n}").into(), value: "v".into(), life: Lifetime::Session };
    store.txn(&Txn { writes: (0..LIVES_ENDED_MAX + 2).map(entry).collect(), ..Txn::default() });
    store.run(1, 1, ExpiryOp::End.encode()).unwrap();
    assert_eq!(count(&store.reader, b"").count, 2);
    let refused = store.run(1, 1, Txn::put_for("k", "v", Lifetime::Session).encode().unwrap()).unwrap_err();
    assert_eq!(refused.code, Code::Unavailable);
    assert_eq!(store.renew(1, SESSION_MS), 0);
    store.pass(0);
    assert_eq!(count(&store.reader, b"").count, 0);
    store.put("k", Lifetime::Session);
    assert!(store.has("k"));
}

#[test]
fn lives_survive_a_crash_a_reopening_and_a_snapshot() {
    let (dir, mut store) = store();
    store.put("k", Lifetime::Ttl(3_000));
    store.put("mine", Lifetime::Session);
    store.txn(&Txn { writes: vec![Write::Declare { prefix: "k".into() }], ..Txn::default() });
    store.pass(2_000);
    let digest = store.machine.meta.entries;
    let lives = store.expiries();
    store.machine.checkpoint().unwrap();
    let crashed = tempfile::tempdir().unwrap();
    copy_store(dir.path(), crashed.path());
    let mut snapshot = Vec::new();
    store.machine.freeze().unwrap().write_to(&mut snapshot).unwrap();
    let installed = tempfile::tempdir().unwrap();
    let mut third = Store::open(installed.path());
    third.put("gone", Lifetime::Session);
    third.machine.install(store.revision, &mut &snapshot[..], &[]).unwrap();
    third.revision = store.revision;
    drop(store);
    for mut store in [Store::open(dir.path()), Store::open(crashed.path()), third] {
        assert_eq!((store.machine.meta.entries, store.expiries()), (digest, lives.clone()));
        store.pass(1_999);
        assert!(store.has("k"));
        store.tick(1);
        assert!(!store.has("k") && store.has("mine") && !store.has("gone"));
        store.run(1, 1, ExpiryOp::End.encode()).unwrap();
        assert_eq!((store.has("mine"), store.expiries()), (false, Expiries::default()));
    }
}

#[test]
fn an_entry_without_a_life_costs_no_record() {
    let (_dir, mut store) = store();
    store.txn(&Txn::put("k", "v"));
    store.txn(&Txn::put("k", "w"));
    store.txn(&Txn::delete("k"));
    assert_eq!(store.machine.meta.entries.sum, 0);
}

#[test]
fn a_write_can_keep_the_ttl_that_the_key_was_created_with() {
    let (_dir, mut store) = store();
    let life = Some(Lifetime::Ttl(3_000));
    let add = Write::AddFor { key: "n".into(), number: 1, keep: true, life };
    let txn =
        Txn { writes: vec![add, Write::PutKeeping { key: "k".into(), value: "v".into(), life }], ..Txn::default() };
    store.txn(&txn);
    store.pass(2_000);
    store.txn(&txn);
    let answer = store.reader.read(&Read::Expiry { key: "n".into() }.encode()).unwrap();
    assert!(answer.ends_with(b"{:ttl-ms 1000}"));
    store.pass(2_000);
    assert!(!store.has("n") && !store.has("k") && !store.expiries().timed);
}

#[test]
fn wall_clock_expiry_counts_the_time_of_an_outage() {
    let (_dir, mut store) = store();
    store.put("k", Lifetime::Until(5_000));
    store.pass(9_000);
    assert!(store.has("k"));
    (store.time_ms, store.term) = (5_000, 2);
    store.tick(0);
    assert!(!store.has("k") && !store.expiries().timed);
}

#[test]
fn among_thousands_of_sessions_only_the_ended_and_the_overdue_go() {
    let (_dir, mut store) = store();
    let nodes = (0..2_000).chain([u64::MAX]);
    let all = nodes.flat_map(|node| [0, 7, u64::MAX].map(|incarnation| SessionId { node, incarnation }));
    let mut expected: Vec<_> = all.filter(|id| id.incarnation == 7 || id.node % 5 == 0).collect();
    for id in expected.iter().rev() {
        let put = Txn::put_for(format!("{id:?}"), "v", Lifetime::Session).encode().unwrap();
        store.run(id.node, id.incarnation, put).unwrap();
    }
    let check = |store: &Store, expected: &[SessionId]| {
        assert_eq!(store.expiries().sessions, expected);
        store
            .reader
            .lives
            .send_modify(|lives| *lives = Expiries::of(&store.reader.shared.visible.read().view().unwrap()).unwrap());
        assert_eq!(store.expiries().sessions, expected, "after a full scan");
    };
    check(&store, &expected);
    for (node, incarnation) in [(0, 0), (5, 7), (10, u64::MAX), (11, 6), (u64::MAX, u64::MAX)] {
        store.run(node, incarnation, ExpiryOp::End.encode()).unwrap();
        expected.retain(|id| id.node != node || id.incarnation > incarnation);
        check(&store, &expected);
    }
    expected.retain(|id| id.node % 2 == 0 && id.incarnation == 7);
    for id in &expected {
        store.run(id.node, 7, ExpiryOp::Renew { last_ms: 2 * SESSION_MS }.encode()).unwrap();
    }
    store.pass(SESSION_MS + 1_000);
    check(&store, &expected);
    assert!(expected.iter().all(|id| store.has(&format!("{id:?}"))));
}
