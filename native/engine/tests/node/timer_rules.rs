//! What stamped ticks do to a store, command by command.

use bytes::Bytes;
use quorate_engine::command::CommandId;
use quorate_engine::kv::layout::{Queue, State};
use quorate_engine::kv::op::{CountAnswer, Due, Enqueue, ExpiryOp, GetAnswer, Lifetime, QueueOp, Read, Txn, Write};
use quorate_engine::kv::{KvMachine, KvReader};
use quorate_engine::machine::{Applied, Committed, StateMachine};

use crate::support::store::command;

/// A store whose leader's wall clock equals its stamps.
struct Store {
    machine: KvMachine,
    reader: KvReader,
    term: u64,
    now: u64,
    dir: tempfile::TempDir,
}

impl Store {
    /// After the grace period, at the time 1,000.
    fn new() -> Store {
        let dir = tempfile::tempdir().unwrap();
        let (machine, reader) = KvMachine::open(&dir.path().join("state")).unwrap();
        let mut store = Store { machine, reader, term: 1, now: 0, dir };
        store.tick(0);
        store.tick(1_000);
        store
    }

    fn reopened(self) -> Store {
        let Store { mut machine, term, now, dir, .. } = self;
        machine.checkpoint().unwrap();
        drop(machine);
        let (machine, reader) = KvMachine::open(&dir.path().join("state")).unwrap();
        Store { machine, reader, term, now, dir }
    }

    fn run(&mut self, node: u64, body: Bytes) {
        let index = self.reader.revision() + 1;
        let term = self.term;
        let time_ms = self.now;
        let id = CommandId { node, incarnation: 1, sequence: index };
        let command = Committed {
            id,
            local: false,
            index,
            term,
            time_ms,
            stamp_ms: Some(time_ms),
            cluster_version: 4,
            seed: 0,
            body,
        };
        let Applied::Now(outcomes) = self.machine.apply(&[command], &[]).unwrap() else { panic!("not applied") };
        assert!(outcomes[0].is_ok(), "{outcomes:?}");
    }

    fn tick(&mut self, after_ms: u64) {
        self.now += after_ms;
        self.run(0, ExpiryOp::Tick { term: self.term, elapsed_ms: after_ms }.encode());
    }

    fn put(&mut self, key: &'static str, life: Lifetime) {
        self.run(1, command(&Txn::put_for(key, "", life)));
    }

    /// A session of `node` with so many keys, which ends in `ms` plus the second of slack.
    fn session(&mut self, node: u64, keys: usize, ms: u64) {
        let writes: Vec<_> =
            (0..keys).flat_map(|key| Txn::put_for(format!("{node}/{key}"), "", Lifetime::Session).writes).collect();
        self.write(node, &writes);
        self.run(node, ExpiryOp::Renew { last_ms: ms }.encode());
    }

    fn enqueue(&mut self, queue: Queue, jobs: usize, due: Due) {
        let op = QueueOp::Enqueue(Enqueue { due, value: "\x01 1".into(), ..Enqueue::default() });
        self.write(1, &vec![Write::Queue { name: queue.0.to_vec().into(), op }; jobs]);
    }

    fn write(&mut self, node: u64, writes: &[Write]) {
        for writes in writes.chunks(1_000) {
            self.run(node, command(&Txn { writes: writes.to_vec(), ..Txn::default() }));
        }
    }

    fn count(&self, prefix: impl Into<Bytes>) -> u64 {
        let answer = self.reader.read(&Read::Count { prefix: prefix.into() }.encode()).unwrap();
        CountAnswer::decode(answer.into()).unwrap().count
    }

    fn expiry(&self, key: &'static str) -> Bytes {
        let answer = self.reader.read(&Read::Expiry { key: key.into() }.encode()).unwrap();
        GetAnswer::decode(answer.into()).unwrap().found.unwrap().value
    }
}

#[test]
fn a_ttl_counts_from_its_own_stamp_and_neither_an_outage_nor_a_restart_shortens_it() {
    for idle in [0, 400, 60_000] {
        let mut store = Store::new();
        store.now += idle;
        store.put("k", Lifetime::Ttl(1_500));
        assert_eq!(store.expiry("k"), "\u{1}{:ttl-ms 1500}");
        store.tick(0);
        store.tick(3_600_000);
        assert_eq!(store.expiry("k"), "\u{1}{:ttl-ms 500}");
        let mut store = store.reopened();
        store.tick(500);
        assert_eq!(store.count("k"), 1);
        store.tick(1);
        assert_eq!(store.count("k"), 0);
    }
}

#[test]
fn neither_the_stamps_nor_the_ticks_of_another_term_count() {
    let mut store = Store::new();
    store.put("k", Lifetime::Ttl(100));
    store.term += 1;
    store.tick(900);
    store.now += 900;
    store.run(0, ExpiryOp::Tick { term: 1, elapsed_ms: 900 }.encode());
    assert_eq!(store.expiry("k"), "\u{1}{:ttl-ms 100}");
}

#[test]
fn sessions_get_a_second_of_grace_after_an_election_or_an_outage_however_many_ticks_come() {
    for (terms, gap) in [(1, 0), (0, 5_000)] {
        let mut store = Store::new();
        store.session(7, 1, 0);
        store.tick(990);
        let mut store = store.reopened();
        store.term += terms;
        store.tick(gap);
        store.put("ttl", Lifetime::Ttl(10));
        (0..49).for_each(|_| store.tick(20));
        assert_eq!((store.count("7/"), store.count("ttl")), (1, 0));
        store.tick(20);
        assert_eq!(store.count("7/"), 0);
    }
}

#[test]
fn sessions_expire_although_every_tick_is_slow() {
    let mut store = Store::new();
    store.session(7, 1, 2_000);
    (0..5).for_each(|_| store.tick(3_000));
    assert_eq!(store.count("7/"), 0);
}

#[test]
fn a_backlog_holds_up_neither_sessions_nor_other_queues_nor_ttls() {
    let [first, second, small] = [b"\x20a\0", b"\x20b\0", b"\x20c\0"].map(|name| Queue(name));
    for (due, later) in [(Due::At(2_000), Lifetime::Until(2_010)), (Due::After(999), Lifetime::Ttl(1_009))] {
        let mut store = Store::new();
        for (queue, jobs) in [(first, 4_000), (second, 1_000), (small, 1)] {
            store.enqueue(queue, jobs, due);
        }
        store.put("later", later);
        store.session(8, 1, 0);
        store.tick(1_000);
        let ready = [first, second, small].map(|queue| store.count(queue.jobs(State::Ready)));
        assert!(matches!(ready, [1_000..2_000, 500..=1_000, 1]), "{ready:?}");
        assert_eq!((store.count("8/"), store.count("later")), (0, 1));
        store.tick(10);
        assert!(store.count("later") == 0 && store.count(first.jobs(State::Later)) > 0);
        store.tick(0);
        assert_eq!([first, second].map(|queue| store.count(queue.jobs(State::Ready))), [4_000, 1_000]);
    }
}

#[test]
fn a_large_session_does_not_hold_up_a_small_one() {
    let mut store = Store::new();
    store.session(7, 4_200, 0);
    store.session(8, 1, 0);
    store.tick(1_000);
    assert!(store.count("7/") > 0 && store.count("8/") == 0);
    store.tick(0);
    assert_eq!(store.count("7/"), 0);
}
