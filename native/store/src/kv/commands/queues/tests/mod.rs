//! The rules of queues and logs, through the machine's commands.

mod defaults;
mod failures;
mod flow;
mod isolation;
mod jobs;
mod logs;
mod ordering;
mod random;
mod schedules;
mod successors;
mod versions;

use bytes::Bytes;
use quorate_base::limits::KEY_BYTES_MAX;

use super::entries::Header;
use super::layout::{Log, Queue, State};
use crate::kv::commands::expiry::tests::{Store, store};
use crate::kv::op::{
    Due, Enqueue, ExpiryOp, JobRef, LogOp, QueueOp, Schedule, Settlement, Txn, TxnOutcome, Write, Written,
};
use crate::kv::record::{DATA, EXPIRY, STATE_END};
use crate::kv::tests::support::scan_all;

const MAIL: Queue = Queue(b"\x20mail\0");
const EVENTS: Log = Log(b"\x20events\0");

fn on_queue(queue: Queue, op: QueueOp) -> Write {
    Write::Queue { name: Bytes::copy_from_slice(queue.0), op }
}

fn on_log(op: LogOp) -> Write {
    Write::Log { name: EVENTS.0.into(), op }
}

fn edn(key: Vec<u8>, text: &str) -> Write {
    Write::Put { key: key.into(), value: format!("\u{1}{text}").into() }
}

/// A job whose id is its value.
fn job(name: &str) -> Enqueue {
    Enqueue { id: format!("\x20{name}\0").into(), value: name.to_owned().into(), ..Enqueue::default() }
}

fn with_key(key: &str, job: Enqueue) -> Enqueue {
    Enqueue { key: format!("\x20{key}\0").into(), ..job }
}

fn retry(delay_ms: Option<u64>) -> Settlement {
    Settlement::Retry { delay_ms, reason: "because".into() }
}

fn named(name: &str) -> JobRef {
    JobRef { id: job(name).id, ..JobRef::default() }
}

/// A store of cluster version 3.
fn stamped() -> (tempfile::TempDir, Store) {
    let (dir, mut store) = store();
    (store.stamp_ms, store.time_ms) = (Some(0), 1_000_000);
    (dir, store)
}

fn enqueue(job: Enqueue) -> Write {
    on_queue(MAIL, QueueOp::Enqueue(job))
}

fn payload(value: &[u8]) -> String {
    String::from_utf8_lossy(Header::split(value).1).into_owned()
}

#[derive(Debug)]
struct Held {
    place: Bytes,
    attempt: u32,
    name: String,
}

impl Held {
    fn settle(&self, settlement: Settlement) -> Write {
        on_queue(MAIL, QueueOp::Settle { place: self.place.clone(), settlement })
    }
}

impl Store {
    fn writes(&mut self, writes: impl IntoIterator<Item = Write>) -> TxnOutcome {
        self.txn(&Txn { writes: writes.into_iter().collect(), ..Txn::default() })
    }

    fn write(&mut self, write: Write) -> Written {
        self.writes([write]).results.remove(0)
    }

    fn claim(&mut self, max: u32) -> Vec<Held> {
        let Written::Claimed { jobs, .. } = self.write(on_queue(MAIL, QueueOp::Claim(max))) else { panic!() };
        let held = |(key, value): (Bytes, Bytes)| Held {
            place: key.slice(MAIL.jobs(State::Held).len()..),
            attempt: Header::split(&value).0.taken,
            name: payload(&value),
        };
        jobs.into_iter().map(held).collect()
    }

    /// The number that `op` returns.
    fn ask(&mut self, op: QueueOp) -> i64 {
        let Written::Number(number) = self.write(on_queue(MAIL, op)) else { panic!() };
        number
    }

    fn offer(&mut self, job: Enqueue) -> i64 {
        self.ask(QueueOp::Enqueue(job))
    }

    fn offer_all(&mut self, jobs: impl IntoIterator<Item = Enqueue>) {
        jobs.into_iter().for_each(|job| assert_eq!(self.offer(job), 0));
    }

    fn set_options(&mut self, options: &str) {
        let create = Write::Declare { prefix: MAIL.prefix().into() };
        self.writes([edn(MAIL.options(), options), create, on_queue(MAIL, QueueOp::Refresh)]);
    }

    /// Claims the next job, which must be `name`.
    #[track_caller]
    fn next(&mut self, name: &str) -> Held {
        let mut held = self.claim(1);
        assert!(matches!(&held[..], [job] if job.name == name), "{held:?} instead of {name}");
        held.remove(0)
    }

    #[track_caller]
    fn settle_next(&mut self, name: &str, settlement: Settlement) -> i64 {
        let place = self.next(name).place;
        self.ask(QueueOp::Settle { place, settlement })
    }

    /// Completes one job after the other while there are any, and returns them.
    fn work(&mut self) -> Vec<String> {
        let mut done = Vec::new();
        while let Some(job) = self.claim(1).pop() {
            self.write(job.settle(Settlement::Done));
            done.push(job.name);
        }
        done
    }

    /// The commands that retry each dead letter.
    fn retries(&self) -> Vec<QueueOp> {
        let from = Bytes::from(MAIL.dead_name());
        let ready = Queue(&from).jobs(State::Ready);
        let places = scan_all(&self.reader, &ready, 0).into_iter().map(|letter| letter.key.slice(ready.len()..));
        places.map(|place| QueueOp::RetryDead { options: Bytes::new(), from: from.clone(), place }).collect()
    }

    fn crash(&mut self) {
        self.run(1, 1, ExpiryOp::End.encode()).unwrap();
    }

    fn payloads(&self, prefix: &[u8]) -> Vec<String> {
        scan_all(&self.reader, prefix, 0).iter().map(|found| payload(&found.entry.value)).collect()
    }

    fn ready(&self) -> Vec<String> {
        self.names(State::Ready)
    }

    fn names(&self, state: State) -> Vec<String> {
        self.payloads(&MAIL.jobs(state))
    }

    fn letters(&self) -> Vec<String> {
        self.payloads(&Queue(&MAIL.dead_name()).prefix())
    }

    /// Repeats a deletion until it is complete, and returns the number of commands.
    fn delete_all(&mut self, write: Write) -> usize {
        (1..100).find(|_| matches!(self.write(write.clone()), Written::Removed { more: false, .. })).unwrap()
    }

    /// A snapshot with a longer key could not be read.
    fn assert_keys_fit(&self) {
        assert!(scan_all(&self.reader, b"", 0).iter().all(|found| found.key.len() <= KEY_BYTES_MAX));
    }

    /// No job or index entry remains, even before the queue and its dead letters are deleted.
    #[track_caller]
    fn assert_drained(&mut self) {
        assert_eq!([MAIL.prefix(), MAIL.ids()].map(|prefix| scan_all(&self.reader, &prefix, 0)), [[], []]);
        let dead = MAIL.dead_name();
        assert!(!self.letters().is_empty() || self.payloads(&Queue(&dead).ids()).is_empty());
        self.writes([MAIL, Queue(&dead)].map(|queue| on_queue(queue, QueueOp::Delete)));
        self.assert_empty();
    }

    /// Only sessions and the clocks remain, and no timer runs.
    fn assert_empty(&self) {
        let visible = self.reader.shared.visible.read();
        let view = visible.view().unwrap();
        let keys = view.range(&[DATA], &[STATE_END]).map(|item| item.unwrap().0);
        let left: Vec<_> = keys.filter(|key| !matches!(key[..], [EXPIRY, 3 | 4 | 9, ..])).collect();
        assert!(left.is_empty(), "{:?}", left.iter().map(|key| String::from_utf8_lossy(key)).collect::<Vec<_>>());
        assert!(!self.expiries().timed);
    }
}
