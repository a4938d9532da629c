//! A small request must not cost a lot: every command whose outcome or effects can exceed its size runs 10,000 times at
//! once under a memory budget, and again when a restart replays it.
//!
//! Each replica used to hold all outcomes and effects of up to 32,768 commands at once, so a few thousand reads of a
//! large value got every server killed, again at each restart.

use std::cell::Cell;
use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_engine::kv::layout::{Queue, State};
use quorate_engine::kv::op::{
    Condition, Due, Enqueue, JobRef, LogOp, QueueOp, Schedule, Settlement, Txn, TxnOutcome, Write, Written,
};
use quorate_engine::machine::Outcome;
use quorate_engine::node::Reply;
use quorate_engine::session::Consistency;
use quorate_engine::{Code, Storage};
use tokio::sync::mpsc;

use crate::clients::support::{LONG, accept_clients};
use crate::memory::{has_budget, peak_mib};
use crate::support::fleet::{Fleet, simulate};
use crate::support::store::{command, outcome};

const COMMANDS: usize = 10_000;
/// A copy for each command takes 625 MiB.
const VALUE_BYTES: usize = 64 << 10;
/// So many distinct values take 156 MiB.
const BACKLOG: usize = 2_500;
/// Removing so many at once takes about as much.
const SMALL_KEYS: usize = 400_000;
/// One command removes so many of them.
const RANGE_KEYS: usize = 4_000;
/// By how much the process's peak may exceed that of preparing the store.
const GROWTH_MIB_MAX: u64 = 100;
/// A client in the same process has its own copies of a response.
const CLIENT_MIB: u64 = 50;

const MAIL: Queue = Queue(b"\x20mail\0");

/// Declares [`Row`], and a test for each. `prepare` fills the store, and returns the commands that are to be repeated.
macro_rules! rows {
    ($($row:ident: $prepare:ident,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq)]
        enum Row { $($row,)* }

        mod within_the_budget {
            $(#[test]
            fn $prepare() {
                if super::has_budget(concat!("costly_commands::within_the_budget::", stringify!($prepare))) {
                    super::check(super::Row::$row, super::$prepare);
                }
            })*
        }
    };
}

rows! {
    FailedGuard: failed_guards,
    Get: gets,
    DeleteRange: range_deletes,
    Take: takes,
    Replace: replacements,
    Claim: claims,
    Settle: settlements,
    Cancel: cancellations,
    Reschedule: reschedules,
    ReleaseExcept: releases,
    Purge: purges,
    DeleteQueue: queue_deletes,
    RunSchedule: runs_of_a_schedule,
    RetryDead: retries_of_dead_letters,
    Refresh: refreshes,
    DeleteLog: log_deletes,
}

/// The row that covers `write`; none if its outcome and its effects are about as large as itself. There is no wildcard,
/// so that a new command does not compile without an answer.
fn row_of(write: &Write) -> Option<Row> {
    match write {
        Write::Get { .. } => Some(Row::Get),
        Write::DeleteRange { .. } => Some(Row::DeleteRange),
        Write::Take { .. } => Some(Row::Take),
        Write::Queue { op, .. } => match op {
            QueueOp::Enqueue(job) => job.replace.then_some(Row::Replace),
            QueueOp::Claim(_) => Some(Row::Claim),
            QueueOp::Settle { .. } => Some(Row::Settle),
            QueueOp::Cancel(_) => Some(Row::Cancel),
            QueueOp::Reschedule(..) => Some(Row::Reschedule),
            QueueOp::ReleaseExcept(_) => Some(Row::ReleaseExcept),
            QueueOp::Purge => Some(Row::Purge),
            QueueOp::Delete => Some(Row::DeleteQueue),
            QueueOp::RunSchedule(_) => Some(Row::RunSchedule),
            QueueOp::RetryDead { .. } => Some(Row::RetryDead),
            QueueOp::Refresh => Some(Row::Refresh),
            QueueOp::Schedule(_) => None,
        },
        Write::Log { op, .. } => match op {
            LogOp::Delete => Some(Row::DeleteLog),
            // An append trims two entries on average, and a refresh leaves that to the ticks.
            LogOp::Append { .. } | LogOp::Refresh { .. } => None,
        },
        // These read any amount, and release it as they go: `memory::deleting_large_values_...`.
        Write::Delete { .. } | Write::Declare { .. } => None,
        Write::Put { .. }
        | Write::PutFor { .. }
        | Write::PutKeeping { .. }
        | Write::PutAside { .. }
        | Write::Append(_)
        | Write::Add { .. }
        | Write::AddFor { .. }
        | Write::Undeclare { .. } => None,
    }
}

fn covers(txn: &Txn, row: Row) -> bool {
    txn.writes.iter().any(|write| row_of(write) == Some(row)) || (row == Row::FailedGuard && !txn.guards.is_empty())
}

fn check(row: Row, prepare: impl AsyncFnOnce(&Fleet) -> Vec<Txn>) {
    simulate(async {
        // sled's index of so many keys is outside the budget, and it takes several times as long to delete them.
        let has_many_keys = matches!(row, Row::DeleteRange | Row::Purge | Row::DeleteQueue | Row::DeleteLog);
        let mut fleet = Fleet::new("a", move |config| {
            config.storage = Some(if has_many_keys { Storage::Fjall } else { Storage::Sled });
            (config.log_bytes, config.snapshot_commands) = (32 << 20, u64::MAX);
            accept_clients(config);
        });
        fleet.start_voters().await;
        let txns = prepare(&fleet).await;
        assert!(txns.iter().any(|txn| covers(txn, row)), "{row:?} has no command of its kind");
        fleet.a().snapshot(LONG).await.unwrap();
        let mut limit = peak_mib() + GROWTH_MIB_MAX;

        // The addition shows that each command has had its effect, whatever has become of its result.
        let counted = |txn: &Txn| {
            let add = Txn::add("n", 1).writes;
            let writes = [txn.writes.clone(), add.clone()].concat();
            command(&Txn { guards: txn.guards.clone(), writes, else_writes: add })
        };
        let bodies = Vec::from_iter(txns.iter().cycle().take(COMMANDS).map(counted));
        assert_eq!(submit(&fleet, &bodies).await, BTreeMap::from([(None, COMMANDS)]), "a caller that keeps up");
        assert!(peak_mib() <= limit, "{} MiB instead of {limit}", peak_mib());
        let mut expected = COMMANDS;
        if matches!(row, Row::FailedGuard | Row::Get) {
            limit += CLIENT_MIB;
            submit_as_client(&fleet, &bodies).await;
            assert!(peak_mib() <= limit, "{} MiB instead of {limit} for a client", peak_mib());
            expected += COMMANDS;
        }

        fleet.kill("a").await;
        std::fs::remove_dir_all(fleet.dir("a").join("group-0/state")).unwrap();
        fleet.start_each("a").await;
        fleet.a().barrier(Consistency::Linearizable, LONG * 10).await.unwrap();
        assert_eq!(fleet.get("n").await, Some(format!("\u{1}{expected}")));
        assert!(peak_mib() <= limit, "{} MiB instead of {limit} after a restart", peak_mib());
        fleet.close("a").await;
    });
}

fn error_of(answer: Outcome) -> Option<u8> {
    answer.and_then(TxnOutcome::decode).err().map(|failure| failure.code as u8)
}

/// Submits all `bodies` at once, and counts their errors.
async fn submit(fleet: &Fleet, bodies: &[Bytes]) -> BTreeMap<Option<u8>, usize> {
    let (sender, mut errors) = mpsc::unbounded_channel();
    for body in bodies {
        let sender = sender.clone();
        let reply = Reply::Call(Box::new(move |answer| sender.send(error_of(answer)).unwrap()));
        fleet.a().submit(body.clone(), LONG * 10, reply).unwrap();
    }
    let mut counts = BTreeMap::new();
    for _ in bodies {
        *counts.entry(errors.recv().await.unwrap()).or_default() += 1;
    }
    counts
}

/// A replica keeps only some results for a client's retries.
async fn submit_as_client(fleet: &Fleet, bodies: &[Bytes]) {
    let client = fleet.connect(&["a"]).await;
    let answered = Cell::new(0);
    let write = async |body: &Bytes| match client.write(body.clone(), LONG * 10).await {
        Ok(answer) => answered.set(answered.get() + usize::from(answer.len() > VALUE_BYTES)),
        Err(failure) => assert!(matches!(failure.code, Code::NoResult | Code::Overloaded), "{failure}"),
    };
    join_all(bodies.iter().map(write)).await;
    assert!((100..COMMANDS).contains(&answered.get()), "{} results", answered.get());
}

fn value() -> Bytes {
    vec![7; VALUE_BYTES].into()
}

fn txn(writes: impl IntoIterator<Item = Write>) -> Txn {
    Txn { writes: writes.into_iter().collect(), ..Txn::default() }
}

fn on_mail(op: QueueOp) -> Write {
    Write::Queue { name: MAIL.0.into(), op }
}

fn only(op: QueueOp) -> Vec<Txn> {
    vec![txn([on_mail(op)])]
}

fn id(number: usize) -> Bytes {
    format!("\x20{number}\0").into()
}

fn job(number: usize, value: Bytes) -> Enqueue {
    Enqueue { id: id(number), value, ..Enqueue::default() }
}

fn named(number: usize) -> JobRef {
    JobRef { id: id(number), ..JobRef::default() }
}

/// Makes `count` writes, so many `at_once` in a transaction.
async fn fill(fleet: &Fleet, count: usize, at_once: usize, write: impl Fn(usize) -> Write) {
    for first in (0..count).step_by(at_once) {
        assert!(fleet.write(txn((first..count.min(first + at_once)).map(&write))).await.succeeded());
    }
}

async fn enqueue_large(fleet: &Fleet, count: usize) {
    fill(fleet, count, 10, |number| on_mail(QueueOp::Enqueue(job(number, value())))).await;
}

/// The name of one of many queues or logs.
fn name(number: usize) -> Bytes {
    format!("\x20{number:05}\0").into()
}

/// Fills many queues, and returns `op` for each. A job with an id is two keys.
async fn on_full_queues(fleet: &Fleet, op: QueueOp) -> Vec<Txn> {
    const JOBS: usize = RANGE_KEYS / 2;
    let enqueue = |number| Write::Queue { name: name(number / JOBS), op: QueueOp::Enqueue(job(number, "job".into())) };
    fill(fleet, SMALL_KEYS / 2, JOBS, enqueue).await;
    (0..COMMANDS).map(|number| txn([Write::Queue { name: name(number), op: op.clone() }])).collect()
}

/// The places of the next `most` jobs of `queue`.
async fn claim(fleet: &Fleet, queue: Queue<'_>, most: u32) -> Vec<Bytes> {
    let claim = Write::Queue { name: Bytes::copy_from_slice(queue.0), op: QueueOp::Claim(most) };
    let Written::Claimed { jobs, .. } = fleet.write(txn([claim])).await.results.remove(0) else { panic!("no claim") };
    jobs.iter().map(|(key, _)| Bytes::copy_from_slice(&key[queue.jobs(State::Held).len()..])).collect()
}

async fn set_options(fleet: &Fleet, options: &str) {
    let put = Write::Put { key: MAIL.options().into(), value: format!("\u{1}{options}").into() };
    fleet.write(txn([put, Write::Declare { prefix: MAIL.prefix().into() }, on_mail(QueueOp::Refresh)])).await;
}

async fn failed_guards(fleet: &Fleet) -> Vec<Txn> {
    fleet.write(Txn::put("large", value())).await;
    vec![Txn::put_if("large", Condition::Absent, "small")]
}

async fn gets(fleet: &Fleet) -> Vec<Txn> {
    fleet.write(Txn::put("large", value())).await;
    let get = txn([Write::Get { key: "large".into() }]);
    let [Written::Found(Some(found))] = &outcome(fleet.a().write(command(&get), LONG).await).results[..] else {
        panic!("not found")
    };
    assert_eq!(found.value, value());
    vec![get]
}

async fn range_deletes(fleet: &Fleet) -> Vec<Txn> {
    let key = |number: usize| Bytes::from(format!("key/{number:09}"));
    fill(fleet, SMALL_KEYS, RANGE_KEYS, |number| Write::Put { key: key(number), value: "small".into() }).await;
    let range =
        |number| Write::DeleteRange { from: key(number * RANGE_KEYS), to: key((number + 1) * RANGE_KEYS), limit: 0 };
    (0..COMMANDS).map(|number| txn([range(number)])).collect()
}

async fn takes(fleet: &Fleet) -> Vec<Txn> {
    fill(fleet, BACKLOG, 10, |number| Write::Put { key: format!("ready/{number}").into(), value: value() }).await;
    vec![Txn::take("ready/", "taken/", 1)]
}

/// Replacing the first job of an ordering key moves the next one up.
async fn replacements(fleet: &Fleet) -> Vec<Txn> {
    let keyed = |number, value| Enqueue { key: id(number % BACKLOG), ..job(number, value) };
    fill(fleet, BACKLOG, 100, |number| on_mail(QueueOp::Enqueue(keyed(number, "first".into())))).await;
    fill(fleet, BACKLOG, 10, |number| on_mail(QueueOp::Enqueue(keyed(BACKLOG + number, value())))).await;
    let replace = |number| QueueOp::Enqueue(Enqueue { replace: true, ..keyed(number, "again".into()) });
    (0..BACKLOG).map(|number| txn([on_mail(replace(number))])).collect()
}

async fn claims(fleet: &Fleet) -> Vec<Txn> {
    enqueue_large(fleet, BACKLOG).await;
    only(QueueOp::Claim(1))
}

async fn settlements(fleet: &Fleet) -> Vec<Txn> {
    enqueue_large(fleet, 1).await;
    only(QueueOp::Settle { place: claim(fleet, MAIL, 1).await.remove(0), settlement: Settlement::Lease(3_600_000) })
}

/// Cancelling the first job of an ordering key moves the next one up.
async fn cancellations(fleet: &Fleet) -> Vec<Txn> {
    fill(fleet, BACKLOG, 10, |number| on_mail(QueueOp::Enqueue(Enqueue { key: id(0), ..job(number, value()) }))).await;
    (0..BACKLOG).map(|number| txn([on_mail(QueueOp::Cancel(named(number)))])).collect()
}

async fn reschedules(fleet: &Fleet) -> Vec<Txn> {
    enqueue_large(fleet, 1).await;
    only(QueueOp::Reschedule(named(0), Due::Now))
}

async fn releases(fleet: &Fleet) -> Vec<Txn> {
    enqueue_large(fleet, 1).await;
    [only(QueueOp::Claim(1)), only(QueueOp::ReleaseExcept(Vec::new()))].concat()
}

async fn purges(fleet: &Fleet) -> Vec<Txn> {
    on_full_queues(fleet, QueueOp::Purge).await
}

async fn queue_deletes(fleet: &Fleet) -> Vec<Txn> {
    on_full_queues(fleet, QueueOp::Delete).await
}

/// Each job is purged again, or the store itself would grow.
async fn runs_of_a_schedule(fleet: &Fleet) -> Vec<Txn> {
    let recurrence = [&[1][..], &u64::from(u32::MAX).to_le_bytes(), &0_u64.to_le_bytes()].concat().into();
    let schedule = Schedule { id: id(0), recurrence, value: value(), ..Schedule::default() };
    fleet.write(txn([on_mail(QueueOp::Schedule(schedule))])).await;
    [only(QueueOp::RunSchedule(id(0))), only(QueueOp::Purge)].concat()
}

async fn retries_of_dead_letters(fleet: &Fleet) -> Vec<Txn> {
    enqueue_large(fleet, BACKLOG).await;
    let from = Bytes::from(MAIL.dead_name());
    let settle = |name: Bytes, place, settlement| Write::Queue { name, op: QueueOp::Settle { place, settlement } };
    let mut retries = Vec::new();
    while retries.len() < BACKLOG {
        let jobs = claim(fleet, MAIL, 20).await.into_iter();
        fleet.write(txn(jobs.map(|place| settle(MAIL.0.into(), place, Settlement::Dead("\u{1}nil".into()))))).await;
        // Only a claim tells their places, and a delay keeps them from the next.
        let letters = claim(fleet, Queue(&from), 20).await;
        let later = |place: &Bytes| settle(from.clone(), place.clone(), Settlement::Postpone(Due::After(86_400_000)));
        fleet.write(txn(letters.iter().map(later))).await;
        assert!(!letters.is_empty());
        let retry = |place| txn([on_mail(QueueOp::RetryDead { options: Bytes::new(), from: from.clone(), place })]);
        retries.extend(letters.into_iter().map(retry));
    }
    retries
}

/// Each wakes the consumers by rewriting the last ready job.
async fn refreshes(fleet: &Fleet) -> Vec<Txn> {
    set_options(fleet, "{:concurrency 1}").await;
    enqueue_large(fleet, 1).await;
    only(QueueOp::Refresh)
}

async fn log_deletes(fleet: &Fleet) -> Vec<Txn> {
    let append = LogOp::Append { options: Bytes::new(), weight: 1, value: "small".into() };
    let fill_one = |number| Write::Log { name: name(number / RANGE_KEYS), op: append.clone() };
    fill(fleet, SMALL_KEYS, RANGE_KEYS, fill_one).await;
    (0..COMMANDS).map(|number| txn([Write::Log { name: name(number), op: LogOp::Delete }])).collect()
}
