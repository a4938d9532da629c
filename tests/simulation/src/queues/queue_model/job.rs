//! What the model knows about one job.

use std::collections::BTreeSet;

use bytes::{Buf, Bytes};
use quorate_engine::kv::SessionId;
use quorate_engine::kv::layout::State;
use quorate_engine::kv::op::{Due, Enqueue};

use crate::queues::observation::Observation;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Ready,
    /// Until this time of the replicated clock.
    Delayed(u64),
    /// Until this time of the wall clock.
    DueAt(u64),
    Held(SessionId),
    /// Until this time of the replicated clock.
    Leased(u64),
    /// Behind an earlier job with its key, and then until it is due.
    Blocked(Due),
}

impl Status {
    pub fn of(due: Due, seen: &Observation) -> Status {
        match due {
            Due::After(ms @ 1..) => Status::Delayed(seen.start_ms + ms),
            Due::At(wall_ms) if wall_ms > seen.wall_ms => Status::DueAt(wall_ms),
            _ => Status::Ready,
        }
    }

    pub fn state(self) -> State {
        match self {
            Status::Ready => State::Ready,
            Status::Delayed(_) | Status::DueAt(_) => State::Later,
            Status::Held(_) | Status::Leased(_) => State::Held,
            Status::Blocked(_) => State::Blocked,
        }
    }

    /// What cancelling or rescheduling the job returns.
    pub fn number(self) -> u64 {
        if self.state() == State::Blocked { State::Later as u64 } else { self.state() as u64 }
    }
}

/// The delay of a job that waits for another runs meanwhile, by the wall clock.
pub fn while_waiting(due: Due, seen: &Observation) -> Due {
    match due {
        Due::After(ms @ 1..) => Due::At(seen.wall_ms + ms),
        Due::At(wall_ms) if wall_ms > seen.wall_ms => due,
        _ => Due::Now,
    }
}

#[derive(Clone, Debug)]
pub struct Job {
    pub id: Bytes,
    pub key: Bytes,
    pub value: Bytes,
    pub status: Status,
    pub attempts: u64,
    /// Its last attempt has ended with its holder's session.
    pub has_crashed: bool,
    /// It is held, and the attempt before did.
    pub is_suspect: bool,
    /// The attempts that ended so, as far as a claim has recorded them.
    pub crashes: BTreeSet<u64>,
    /// Until when it may be skipped, by the wall clock.
    pub skip_until: Option<u64>,
    /// Its last error and its last named holder, or empty.
    pub error: Bytes,
    pub holder: Bytes,
    pub successor: Option<Successor>,
    /// The rule that has last decided its state, and is broken if the store disagrees.
    pub rule: &'static str,
}

impl Job {
    pub fn new(new: &Enqueue) -> Job {
        Job {
            id: new.id.clone(),
            key: new.key.clone(),
            value: new.value.clone(),
            status: Status::Ready,
            attempts: 0,
            has_crashed: false,
            is_suspect: false,
            crashes: BTreeSet::new(),
            skip_until: None,
            error: Bytes::new(),
            holder: Bytes::new(),
            successor: None,
            rule: "no job is lost",
        }
    }
}

#[derive(Clone, Debug)]
pub struct Successor {
    /// The place that its write would have given it.
    pub arrival: Bytes,
    pub job: Enqueue,
}

/// The attempts in a job's header or in a dead letter.
pub fn attempts_in(value: &[u8]) -> u64 {
    u64::from((&value[1..]).get_u32_le() & 0x3fff_ffff)
}

/// The wall-clock time at which a job is due, according to its header.
pub fn due_in(value: &[u8]) -> u64 {
    (&value[5..]).get_u64_le()
}
