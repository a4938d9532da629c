//! A producer, consumer and administrator of one queue.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes};
use quorate_engine::kv::layout::{Place, Queue, State, integer};
use quorate_engine::kv::op::{
    Condition, Due, Enqueue, Guard, JobRef, QueueOp, Schedule, Settlement, Txn, TxnOutcome, Write, Written,
};
use quorate_linear::rng::Rng;

use super::random_options;

const OPTIONS: [(&str, u64, u64); 6] = [
    (":attempts", 1, 4),
    (":retry-ms", 0, 400),
    (":limit-count", 2, 20),
    (":retry-max-ms", 0, 600),
    (":retry-jitter-percent", 0, 101),
    (":concurrency", 1, 12),
];
/// Ordering keys; the first is the busiest. It is a byte prefix of another: "k" and "k\0l".
const KEYS: [&[u8]; 3] = [b"\x20k\0", b"\x20k\0\xffl\0", b"\x20m\0"];
/// How many places of its jobs and of their dead letters a client remembers.
const REMEMBERED: usize = 4;
/// The first byte of a recurrence with six fields.
pub const SIX_FIELDS: u8 = 3;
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
    /// The places of the last jobs that it has enqueued without an id.
    enqueued: Vec<Bytes>,
    /// The places of the last dead letters that it has caused.
    letters: Vec<Bytes>,
}

impl QueueClient {
    pub fn new(name: &'static [u8]) -> QueueClient {
        QueueClient {
            queue: Queue(name),
            held: BTreeMap::new(),
            unsure: false,
            enqueued: Vec::new(),
            letters: Vec::new(),
        }
    }

    /// The next command. `value` is unique, and `wall_ms` is the client's own clock.
    pub fn request(&self, rng: &mut Rng, value: Bytes, wall_ms: u64) -> Txn {
        let on = |op| Write::Queue { name: self.queue.0.into(), op };
        let options = options(rng);
        let id = if rng.chance(50) { integer(rng.below(IDS)).into() } else { Bytes::new() };
        let key = KEYS.get(rng.below(10).saturating_sub(3) as usize).copied().unwrap_or_default().into();
        let due = due(rng, wall_ms);
        let replace = rng.chance(50);
        let successor = rng.chance(50);
        let job =
            Enqueue { options: options.clone(), id: id.clone(), replace, due, value: value.clone(), key, successor };
        let held = self.held.iter().nth(rng.below(4) as usize);
        let held_id = held.and_then(|(place, _)| Place::parse(place)).map(|place| place.id);
        // Random ids seldom meet a held job, and those of a schedule are its own.
        let own_id = (0..IDS).map(integer).find(|id| held_id == Some(id)).map_or(id.clone(), Bytes::from);
        let follow = on(QueueOp::Enqueue(Enqueue { id: own_id, replace: true, successor: true, ..job.clone() }));
        let enqueue = on(QueueOp::Enqueue(job));
        let place = held.map(|(place, _)| place).or(rng.pick(&self.enqueued));
        let job = JobRef { id, place: place.cloned().unwrap_or_default() };
        let mut guards = Vec::new();
        let writes = match rng.below(240) {
            0 => vec![on(QueueOp::Delete)],
            1 => vec![on(QueueOp::Purge)],
            2 => vec![Write::Delete { key: self.queue.schedule(SCHEDULE).into() }],
            3..7 => vec![on(QueueOp::Schedule(Schedule {
                exclusive: rng.chance(50),
                options,
                id: SCHEDULE.into(),
                recurrence: recurrence(rng),
                value,
            }))],
            7..12 | 70..74 => {
                let put = Write::Put { key: self.queue.options().into(), value: options };
                // Clients of 0.4.0 do not refresh the queue.
                let refresh = rng.chance(80).then(|| on(QueueOp::Refresh));
                [put, Write::Declare { prefix: self.queue.prefix().into() }].into_iter().chain(refresh).collect()
            }
            12..18 => vec![on(QueueOp::Cancel(job))],
            18..26 => vec![on(QueueOp::Reschedule(job, due))],
            26..28 => vec![on(QueueOp::ReleaseExcept(vec![job.place]))],
            28..36 => vec![enqueue.clone(), enqueue],
            36..70 => vec![enqueue],
            74..77 => vec![on(QueueOp::RunSchedule(SCHEDULE.into()))],
            77..82 if !self.letters.is_empty() => {
                let place = rng.pick(&self.letters).cloned().unwrap_or_default();
                vec![on(QueueOp::RetryDead { options, from: self.queue.dead_name().into(), place })]
            }
            82..102 if held.is_some() => vec![follow],
            _ if self.unsure => vec![on(QueueOp::ReleaseExcept(self.held.keys().cloned().collect()))],
            _ => match held {
                Some((place, token)) => {
                    let key = self.queue.job(State::Held, place).into();
                    guards.push(Guard { key, condition: Condition::ModRevision(*token) });
                    let settle =
                        on(QueueOp::Settle { place: place.clone(), settlement: settlement(rng, value, wall_ms) });
                    if rng.chance(20) { vec![settle, enqueue] } else { vec![settle] }
                }
                None => vec![on(QueueOp::Claim(rng.range(1, 4) as u32))],
            },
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
        let place = || Place { revision, position: 0, id: b"" }.encode().into();
        match (op, results.first()) {
            (QueueOp::Enqueue(job), Some(_)) if job.id.is_empty() => remember(&mut self.enqueued, place()),
            (QueueOp::Settle { .. }, Some(Written::Number(2))) => remember(&mut self.letters, place()),
            _ => {}
        }
        match (op, results.first()) {
            (_, Some(Written::Claimed { jobs, .. })) => {
                let start = self.queue.jobs(State::Held).len();
                self.held.extend(jobs.iter().map(|(key, _)| (key.slice(start..), revision)));
            }
            (QueueOp::ReleaseExcept(_), _) => self.unsure = false,
            // Half of the leases are left to expire.
            (QueueOp::Settle { place, settlement: Settlement::Lease(ms) | Settlement::LeaseTo(ms, _) }, _)
                if failed.is_none() && ms % 2 == 1 =>
            {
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

fn remember(places: &mut Vec<Bytes>, place: Bytes) {
    places.insert(0, place);
    places.truncate(REMEMBERED);
}

fn options(rng: &mut Rng) -> Bytes {
    let options = random_options(rng, &OPTIONS);
    if rng.chance(10) { [&b"\x01{:paused true, "[..], &options[2..]].concat().into() } else { options }
}

fn due(rng: &mut Rng, wall_ms: u64) -> Due {
    match rng.below(8) {
        0 => Due::After(rng.below(1_000)),
        1 => Due::At(wall_ms - 500 + rng.below(2_500)),
        _ => Due::Now,
    }
}

/// `text` is unique.
fn settlement(rng: &mut Rng, text: Bytes, wall_ms: u64) -> Settlement {
    match rng.below(28) {
        0 => Settlement::Dead(text),
        1..3 => Settlement::Release,
        3..5 => Settlement::Lease(rng.below(500)),
        5..7 => Settlement::LeaseTo(rng.below(500), text),
        7..13 => Settlement::Retry { delay_ms: rng.chance(50).then(|| 200 * rng.below(2)), reason: text },
        13..15 => Settlement::Postpone(due(rng, wall_ms)),
        15..19 => Settlement::Skip { delay_ms: 100 * rng.below(2), limit_ms: 300 * rng.below(4), reason: text },
        _ => Settlement::Done,
    }
}

/// Ticks at the multiples of an interval, or by a cron expression.
fn recurrence(rng: &mut Rng) -> Bytes {
    let mut out = Vec::new();
    if rng.chance(70) {
        out.put_u8(1);
        out.put_u64_le(500 * rng.range(2, 5));
        out.put_u64_le(0);
    } else {
        let has_seconds = rng.chance(50);
        out.put_u8(if has_seconds { SIX_FIELDS } else { 2 });
        // Every minute, hour, day, month and weekday; then UTC, without transitions or a description.
        out.put_bytes(0xff, 8 + 4 + 4 + 2 + 1);
        out.put_bytes(0, 1 + 4 + 2 + 4);
        if has_seconds {
            // Every other second, and no special days.
            out.put_bytes(0x55, 8);
            out.put_bytes(0, 4 + 4 + 8 + 1);
        }
    }
    out.into()
}

/// The interval of a [`recurrence`], in ms.
pub fn interval_ms(recurrence: &[u8]) -> u64 {
    let cron_ms = if recurrence.starts_with(&[SIX_FIELDS]) { 2_000 } else { 60_000 };
    recurrence.strip_prefix(&[1]).and_then(|rest| rest.first_chunk()).map_or(cron_ms, |ms| u64::from_le_bytes(*ms))
}
