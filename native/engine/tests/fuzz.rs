//! Damaged commands, operations, answers and events: everything public that reads bytes.
#![allow(clippy::unwrap_used)]

use bytes::{BufMut, Bytes};
use quorate_engine::command::{Batch, Command, CommandId};
use quorate_engine::kv::KvMachine;
use quorate_engine::kv::layout::{Log, Place, Queue, State};
use quorate_engine::kv::op::{
    Append, Condition, CountAnswer, Due, Enqueue, Entry, Event, ExpiryOp, GetAnswer, Guard, JobRef, Lifetime, LogOp,
    Measure, QueueOp, Read, ScanAnswer, ScanEntry, Schedule, Settlement, Txn, TxnOutcome, WalkAnswer, Write, Written,
};
use quorate_engine::machine::{Applied, Committed, StateMachine};
use quorate_fuzz::{Allowance, fuzz};

const ALLOWED: Allowance = Allowance { fixed: 64 << 10, per_byte: 64 };

fn bytes(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

#[test]
fn fuzz_batches() {
    let command = |sequence, body: &'static str| Command {
        id: CommandId { node: 7, incarnation: 2, sequence },
        low_water: 1,
        body: bytes(body),
    };
    let samples = [
        Batch::encode(1, 2, &[]).0.to_vec(),
        Batch::encode(1, 2, &[command(1, ""), command(2, "two"), command(3, "three")]).0.to_vec(),
    ];
    fuzz("batches", &samples, &[], ALLOWED, |input| drop(Batch(input.into()).decode()));
}

#[test]
fn fuzz_transactions() {
    let put = || Write::Put { key: bytes("k"), value: bytes("value") };
    let guard = |condition| Guard { key: bytes("guarded"), condition };
    let txn = Txn {
        guards: vec![
            guard(Condition::AtMost(Measure::Bytes, 7)),
            guard(Condition::Absent),
            guard(Condition::Value(bytes("v"))),
            guard(Condition::ModRevision(7)),
        ],
        writes: vec![put(), Write::Delete { key: bytes("gone") }],
        else_writes: vec![
            put(),
            Write::Add { key: bytes("n"), number: 5 },
            Write::DeleteRange { from: bytes("a"), to: bytes("b"), limit: 6 },
            Write::Get { key: bytes("k") },
            Write::Append(Append {
                prefix: bytes("q"),
                value: bytes("v"),
                aside: Some((bytes("w"), 5)),
                ..Append::default()
            }),
            Write::Take { prefix: bytes("q"), aside: bytes("h"), max: 2 },
            Write::PutAside { key: bytes("k"), value: bytes("v"), ms: 5, home: bytes("h") },
        ],
    };
    let samples = [txn.encode().unwrap(), Txn::delete("k").encode().unwrap()];
    let samples: Vec<_> = samples.into_iter().chain(version_2_writes().into_iter().map(encoded)).collect();
    fuzz("transactions", &samples, &[], ALLOWED, |input| drop(Txn::decode(input.into())));
}

#[test]
fn fuzz_reads_answers_and_events() {
    let entry = || Entry { create: 1, modified: 2, value: bytes("value") };
    let scanned = |key| ScanEntry { key: bytes(key), entry: entry() };
    let samples = [
        Read::Get { key: bytes("k") }.encode(),
        Read::Scan { prefix: bytes("k"), after: Some(bytes("ka")), limit: 7, keys_only: true }.encode(),
        Read::Count { prefix: bytes("k") }.encode(),
        Read::Walk { from: bytes("a"), to: bytes("b"), descending: true }.encode(),
        Read::Declared { prefix: bytes("k"), after: Some(bytes("ka")), limit: 7 }.encode(),
        Read::Expiry { key: bytes("k") }.encode(),
        Read::Session { key: bytes("k"), node: 7, incarnation: 2 }.encode(),
        GetAnswer { revision: 3, found: Some(entry()) }.encode(),
        ScanAnswer { revision: 3, more: true, entries: vec![scanned("a"), scanned("b")] }.encode(),
        CountAnswer { revision: 3, count: 4 }.encode(),
        WalkAnswer { part: ScanAnswer { revision: 3, more: true, entries: vec![scanned("a")] }, walk: 9 }.encode(),
        TxnOutcome {
            revision: 3,
            failed: None,
            results: vec![
                Written::Found(Some(entry())),
                Written::Number(7),
                Written::Claimed { jobs: vec![(bytes("k"), bytes("v"))], again: true },
                Written::Taken(vec![(bytes("k"), bytes("v"))]),
            ],
        }
        .encode(),
        Event::put_bytes(5, b"key", 3, b"value"),
        Event::delete_bytes(5, b"key"),
    ];
    fuzz("reads, answers, events", &samples, &[], ALLOWED, |input| {
        drop(Read::decode(&input));
        let input = Bytes::from(input);
        drop(GetAnswer::decode(input.clone()));
        drop(ScanAnswer::decode(input.clone()));
        drop(CountAnswer::decode(input.clone()));
        drop(WalkAnswer::decode(input.clone()));
        drop(TxnOutcome::decode(input.clone()));
        drop(Event::decode(input));
    });
}

const NAME: &[u8] = b"\x20name\0";
const ID: &[u8] = b"\x20id\0";
const KEY: &[u8] = b"\x20key\0";
const PLACE: Place = Place { revision: 1, position: 0, id: ID };

fn encoded(write: Write) -> Vec<u8> {
    Txn { writes: vec![write], ..Txn::default() }.encode().unwrap()
}

fn on_queue(op: QueueOp) -> Write {
    Write::Queue { name: NAME.into(), op }
}

fn on_log(op: LogOp) -> Write {
    Write::Log { name: NAME.into(), op }
}

fn schedule(recurrence: Vec<u8>) -> Write {
    on_queue(QueueOp::Schedule(Schedule { id: ID.into(), recurrence: recurrence.into(), ..Schedule::default() }))
}

fn every_second() -> Vec<u8> {
    [&[1][..], &1_000u64.to_le_bytes(), &[0; 8]].concat()
}

/// A cron expression in a time zone with one transition.
fn every_minute() -> Vec<u8> {
    let mut cron = vec![2];
    cron.put_bytes(0xff, 8 + 4 + 4 + 2 + 1);
    cron.put_u8(0);
    cron.put_i32_le(3_600);
    cron.put_u16_le(1);
    cron.put_i64_le(600);
    cron.put_i32_le(7_200);
    cron.put_u32_le(0);
    cron
}

/// Every other second, also on the days that only six fields can express.
fn six_fields() -> Vec<u8> {
    [&[3], &every_minute()[1..], &[0x55; 8 + 4 + 4 + 8], &[1]].concat()
}

/// In an order in which most of them have an effect on a job at [`PLACE`].
fn version_2_writes() -> Vec<Write> {
    let job = || JobRef { id: ID.into(), place: PLACE.encode().into() };
    let settle = |settlement| on_queue(QueueOp::Settle { place: job().place, settlement });
    let append = on_log(LogOp::Append { options: bytes("\u{1}{:keep-ms 1}"), weight: 2, value: bytes("v") });
    vec![
        on_queue(QueueOp::Claim(2)),
        on_queue(QueueOp::ReleaseExcept(vec![job().place])),
        settle(Settlement::Lease(5)),
        settle(Settlement::Retry { delay_ms: None, reason: bytes("why") }),
        on_queue(QueueOp::Reschedule(job(), Due::At(0))),
        on_queue(QueueOp::Claim(1)),
        settle(Settlement::Dead(bytes("why"))),
        on_queue(QueueOp::Enqueue(Enqueue { id: ID.into(), replace: true, due: Due::After(5), ..Enqueue::default() })),
        on_queue(QueueOp::Cancel(job())),
        on_queue(QueueOp::Purge),
        schedule(every_minute()),
        append.clone(),
        append,
        on_log(LogOp::Refresh { create: true, options: Bytes::new() }),
        Write::PutKeeping { key: bytes("k"), value: bytes("v"), life: Some(Lifetime::Until(5)) },
        Write::AddFor { key: bytes("n"), number: 5, keep: true, life: Some(Lifetime::Ttl(5)) },
        Write::Undeclare { prefix: bytes("k") },
    ]
}

/// Likewise, for a queue in which the job at [`PLACE`] is ready.
fn version_3_writes() -> Vec<Write> {
    let settle = |settlement| on_queue(QueueOp::Settle { place: PLACE.encode().into(), settlement });
    let job = Enqueue { key: KEY.into(), ..Enqueue::default() };
    let exclusive = Schedule { id: ID.into(), recurrence: six_fields().into(), exclusive: true, ..Schedule::default() };
    let (from, place) = (NAME.into(), PLACE.encode().into());
    vec![
        on_queue(QueueOp::Refresh),
        on_queue(QueueOp::RetryDead { options: Bytes::new(), from, place }),
        on_queue(QueueOp::Enqueue(job.clone())),
        on_queue(QueueOp::Claim(1)),
        settle(Settlement::Postpone(Due::At(0))),
        on_queue(QueueOp::Claim(1)),
        settle(Settlement::LeaseTo(5, bytes("holder"))),
        on_queue(QueueOp::Enqueue(Enqueue { id: ID.into(), replace: true, successor: true, ..job })),
        settle(Settlement::Skip { delay_ms: 0, limit_ms: 5, reason: bytes("why") }),
        on_queue(QueueOp::RunSchedule(ID.into())),
        on_queue(QueueOp::Schedule(exclusive)),
    ]
}

/// The details of a job with an ordering key and a successor.
fn details() -> Vec<u8> {
    let key = [&[KEY.len() as u8, 0, 0, 0], KEY].concat();
    [&[2][..], &key, &[0; 4 + 8 + 8 + 4 + 4], &[1; 1 + 8 + 8], &key].concat()
}

/// Clients can write anything to the keys that the engine interprets. If that made the store fail, it would fail on
/// every member, and again after each restart.
#[test]
fn fuzz_options_positions_and_schedules_in_a_store() {
    let stored_schedule = [&[2][..], &[0; 16], &[NAME.len() as u8, 0, 0, 0, 17, 0, 0, 0], &every_second(), &[0; 4]];
    let mut samples = vec![
        b"\x01{:attempts 2, :retry-ms 10, :limit-count 3, :limit-bytes 900, :dead \"206400\"}".to_vec(),
        b"\x01{:keep-ms 100, :keep-count 1, :keep-bytes 90, :limit-heft 3}".to_vec(),
        b"\x01{:at [99999999 0], :seen {:count 1, :bytes 70N, :weight 2}, :limit-count 1}".to_vec(),
        [&[4, 1, 0, 0, 0x80][..], &[0; 24], b"job"].concat(),
        stored_schedule.concat(),
        every_second(),
        every_minute(),
        six_fields(),
        details(),
        [&[2][..], &[0; 8], &PLACE.encode()].concat(),
        [&[5, 0, 0, 0, 0, NAME.len() as u8, 0, 0, 0], NAME, b"\x05\0\0\0\x10\x80\x10\x80\0\0\0\0\0job"].concat(),
        b"\x01{:retry-max-ms 5, :retry-jitter-percent 50, :concurrency 2, :paused false}".to_vec(),
    ];
    samples.extend(version_3_writes().into_iter().map(encoded));
    samples.extend(version_2_writes().into_iter().step_by(2).map(encoded));
    let words = [" 18446744073709551615 ", " 18446744073709551616 ", " 0 ", " -1 ", " nil ", "é", "\""];
    let (queue, log, directory) = (Queue(NAME), Log(NAME), tempfile::tempdir().unwrap());
    let (job, entry) = (queue.job(State::Ready, &PLACE.encode()), [log.prefix(), PLACE.encode()].concat());
    let mut keys = vec![queue.options(), queue.schedule(ID), job, log.options(), log.reader(ID), entry];
    keys.extend([queue.details(ID), [&queue.successors(), ID, &[0]].concat()]);
    keys.extend([vec![0], PLACE.encode()].map(|end| [queue.ordered(KEY), end].concat()));
    let (mut machine, _reader) = KvMachine::open(&directory.path().join("state")).unwrap();
    let mut index = 1;
    // The store's own caches and history grow, too.
    let allowed = Allowance { fixed: 256 << 20, per_byte: 256 };
    fuzz("queues and logs", &samples, &words, allowed, |input| {
        let overwrite = |key: Vec<u8>| Write::PutKeeping { key: key.into(), value: input.clone().into(), life: None };
        let tick = ExpiryOp::Tick { term: 1, elapsed_ms: 1_000 }.encode().to_vec();
        let mut bodies = vec![encoded(schedule(every_second())), encoded(schedule(input.clone()))];
        bodies.extend(keys.iter().cloned().map(overwrite).map(encoded));
        bodies.extend([tick.clone(), input]);
        // Commands of version 3 switch on other rules for those of version 2.
        if bodies.last().is_some_and(|input| input.len() % 3 > 0) {
            bodies.extend(version_3_writes().into_iter().map(encoded));
        }
        bodies.extend(version_2_writes().into_iter().map(encoded));
        bodies.extend([tick, encoded(on_queue(QueueOp::Delete)), encoded(on_log(LogOp::Delete))]);
        let commit = |body: Vec<u8>| {
            index += 1;
            let id = CommandId { node: 7, incarnation: 1, sequence: index };
            let stamp_ms = (index % 3 > 0).then_some(index * 700);
            let cluster_version = 4 + u16::from(index % 5 > 0);
            Committed {
                id,
                local: false,
                index,
                term: 1,
                time_ms: index * 1_000,
                stamp_ms,
                cluster_version,
                seed: 0,
                body: body.into(),
            }
        };
        let commands: Vec<_> = bodies.into_iter().map(commit).collect();
        let Applied::Now(outcomes) = machine.apply(&commands, &[]).unwrap() else { panic!("not applied") };
        assert!(outcomes.iter().rev().take(2).all(Result::is_ok), "deleting failed: {outcomes:?}");
    });
}
