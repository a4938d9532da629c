//! The rules of queues and logs, through the machine's commands.

mod isolation;
mod jobs;
mod logs;
mod random;
mod schedules;

use bytes::Bytes;

use super::entries::Header;
use super::layout::{Log, Queue, State};
use crate::kv::commands::expiry::tests::{Store, store};
use crate::kv::op::{Enqueue, LogOp, QueueOp, Settlement, Txn, TxnOutcome, Upkeep, Write, Written};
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

    fn crash(&mut self) {
        self.run(1, 1, Upkeep::End.encode()).unwrap();
    }

    fn payloads(&self, prefix: &[u8]) -> Vec<String> {
        scan_all(&self.reader, prefix, 0).iter().map(|found| payload(&found.entry.value)).collect()
    }

    fn ready(&self) -> Vec<String> {
        self.payloads(&MAIL.jobs(State::Ready))
    }

    fn letters(&self) -> Vec<String> {
        self.payloads(&Queue(&MAIL.dead_name()).prefix())
    }

    /// Repeats a deletion until it is complete, and returns the number of commands.
    fn delete_all(&mut self, write: Write) -> usize {
        (1..100).find(|_| matches!(self.write(write.clone()), Written::Removed { more: false, .. })).unwrap()
    }

    /// Only sessions and the clocks remain, and no timer runs.
    fn assert_empty(&self) {
        let visible = self.reader.shared.visible.read();
        let view = visible.view().unwrap();
        let keys = view.range(&[DATA], &[STATE_END]).map(|item| item.unwrap().0);
        let left: Vec<_> = keys.filter(|key| !matches!(key[..], [EXPIRY, 3 | 4 | 9, ..])).collect();
        assert!(left.is_empty(), "{:?}", left.iter().map(|key| String::from_utf8_lossy(key)).collect::<Vec<_>>());
        assert!(!self.lives().timed);
    }
}
