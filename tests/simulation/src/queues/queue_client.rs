//! A producer, consumer and administrator of one queue.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes};
use quorate_engine::kv::layout::{Queue, State, integer};
use quorate_engine::kv::op::{
    Condition, Due, Enqueue, Guard, JobRef, QueueOp, Schedule, Settlement, Txn, TxnOutcome, Write, Written,
};
use quorate_linear::rng::Rng;

use super::random_options;

const OPTIONS: [(&str, u64, u64); 3] = [(":attempts", 1, 4), (":retry-ms", 0, 400), (":limit-count", 2, 20)];
/// Few ids, so that they collide.
const IDS: u64 = 6;
/// The id of the queue's only schedule.
pub const SCHEDULE: &[u8] = b"\x20nightly\0";

pub struct QueueClient {
    queue: Queue<'static>,
    /// The fencing tokens of the jobs that it believes it holds, by their places.
    held: BTreeMap<Bytes, u64>,
    /// A claim had an unknown result.
    unsure: bool,
}

impl QueueClient {
    pub fn new(name: &'static [u8]) -> QueueClient {
        QueueClient { queue: Queue(name), held: BTreeMap::new(), unsure: false }
    }

    /// The next command. `value` is unique, and `wall_ms` is the client's own clock.
    pub fn request(&self, rng: &mut Rng, value: Bytes, wall_ms: u64) -> Txn {
        let on = |op| Write::Queue { name: self.queue.0.into(), op };
        let options = random_options(rng, &OPTIONS);
        let id = if rng.chance(50) { integer(rng.below(IDS)).into() } else { Bytes::new() };
        let due = match rng.below(8) {
            0 => Due::After(rng.below(1_000)),
            1 => Due::At(wall_ms - 500 + rng.below(2_500)),
            _ => Due::Now,
        };
        let job = Enqueue {
            options: options.clone(),
            id: id.clone(),
            replace: rng.chance(30),
            due,
            value: value.clone(),
            ..Enqueue::default()
        };
        let enqueue = on(QueueOp::Enqueue(job));
        let held = self.held.iter().nth(rng.below(4) as usize);
        let job = JobRef { id, place: held.map(|(place, _)| place.clone()).unwrap_or_default() };
        let mut guards = Vec::new();
        let writes = match rng.below(200) {
            0 => vec![on(QueueOp::Delete)],
            1 => vec![on(QueueOp::Purge)],
            2 => vec![Write::Delete { key: self.queue.schedule(SCHEDULE).into() }],
            3..7 => vec![on(QueueOp::Schedule(Schedule {
                exclusive: false,
                options,
                id: SCHEDULE.into(),
                recurrence: recurrence(rng),
                value,
            }))],
            7..12 => vec![
                Write::Put { key: self.queue.options().into(), value: options },
                Write::Declare { prefix: self.queue.prefix().into() },
            ],
            12..18 => vec![on(QueueOp::Cancel(job))],
            18..26 => vec![on(QueueOp::Reschedule(job, due))],
            26..28 => vec![on(QueueOp::ReleaseExcept(vec![job.place]))],
            28..36 => vec![enqueue.clone(), enqueue],
            36..70 => vec![enqueue],
            _ if self.unsure => vec![on(QueueOp::ReleaseExcept(self.held.keys().cloned().collect()))],
            _ if let Some((place, token)) = held => {
                let key = self.queue.job(State::Held, place).into();
                guards.push(Guard { key, condition: Condition::ModRevision(*token) });
                let settle = on(QueueOp::Settle { place: place.clone(), settlement: settlement(rng) });
                if rng.chance(20) { vec![settle, enqueue] } else { vec![settle] }
            }
            _ => vec![on(QueueOp::Claim(rng.range(1, 4) as u32))],
        };
        Txn { guards, writes, else_writes: Vec::new() }
    }

    /// Handles the outcome of `txn`, which may be unknown.
    pub fn learn(&mut self, txn: &Txn, outcome: Option<TxnOutcome>) {
        let Some(Write::Queue { op, .. }) = txn.writes.first() else { return };
        let Some(TxnOutcome { revision, failed, results }) = outcome else {
            self.unsure |= matches!(op, QueueOp::Claim(_));
            return;
        };
        match (op, results.first()) {
            (_, Some(Written::Claimed { jobs, .. })) => {
                let start = self.queue.jobs(State::Held).len();
                self.held.extend(jobs.iter().map(|(key, _)| (key.slice(start..), revision)));
            }
            (QueueOp::ReleaseExcept(_), _) => self.unsure = false,
            // Half of the leases are left to expire.
            (QueueOp::Settle { place, settlement: Settlement::Lease(ms) }, _) if failed.is_none() && ms % 2 == 1 => {
                self.held.insert(place.clone(), revision);
            }
            // If the queue was full instead, the job is still held.
            (QueueOp::Settle { place, .. }, _) if failed.is_none_or(|failed| failed.index == 0) => {
                self.held.remove(place);
            }
            _ => {}
        }
    }
}

fn settlement(rng: &mut Rng) -> Settlement {
    match rng.below(20) {
        0 => Settlement::Dead("hopeless".into()),
        1..3 => Settlement::Release,
        3..6 => Settlement::Lease(rng.below(500)),
        6..12 => Settlement::Retry { delay_ms: rng.chance(70).then(|| 200 * rng.below(2)), reason: "failed".into() },
        _ => Settlement::Done,
    }
}

/// Ticks at the multiples of an interval, or every minute by a cron expression.
fn recurrence(rng: &mut Rng) -> Bytes {
    let mut out = Vec::new();
    if rng.chance(85) {
        out.put_u8(1);
        out.put_u64_le(500 * rng.range(2, 5));
        out.put_u64_le(0);
    } else {
        out.put_u8(2);
        // Every minute, hour, day, month and weekday; then UTC, without transitions or a description.
        out.put_bytes(0xff, 8 + 4 + 4 + 2 + 1);
        out.put_bytes(0, 1 + 4 + 2 + 4);
    }
    out.into()
}

/// The interval of a [`recurrence`], in ms.
pub fn interval_ms(recurrence: &[u8]) -> u64 {
    recurrence.strip_prefix(&[1]).and_then(|rest| rest.first_chunk()).map_or(60_000, |ms| u64::from_le_bytes(*ms))
}
