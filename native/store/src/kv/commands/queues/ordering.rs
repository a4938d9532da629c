//! Order per key. Of the jobs with one key, only the earliest, its *head*, is ready, delayed or held. The others are
//! blocked, so claims never have to skip them.
//!
//! A job that becomes the head moves to the back of the queue. Keys therefore take turns, however many jobs one has.
//!
//! ```text
//! head := 2 u8 · the revision at which it arrived u64 · place
//! ```

use bytes::Bytes;
use quorate_base::error::Failure;
use quorate_base::planted::{self, Defect};

use super::details::Details;
use super::entries::{BYTE_ARRAY, Header};
use super::jobs;
use super::layout::{self, END, ESCAPE, Place, Queue, State};
use crate::kv::commands::step::{Abort, Step};
use crate::kv::op::Due;
use crate::kv::record::{DATA, key_in};

/// The jobs of a queue with one ordering key.
#[derive(Clone, Copy)]
pub struct Ordered<'a> {
    pub queue: Queue<'a>,
    pub key: &'a Bytes,
}

impl Ordered<'_> {
    /// Stores a new job as the head, or blocks it.
    pub fn add(self, step: &mut Step, place: Place, value: &[u8], due: Due) -> Result<(), Abort> {
        let encoded = place.encode();
        Details::update(step, self.queue, &encoded, |details| details.key = self.key.clone())?;
        if self.head(step)?.is_none() || planted::is(Defect::KeyRunsTwice) {
            self.set_head(step, place.revision, &encoded)?;
            return jobs::store(step, self.queue, &encoded, value, due);
        }
        let (header, payload) = Header::split(value);
        step.put(&self.queue.job(State::Blocked, &encoded), &header.waiting(step.command.time_ms, due).join(payload))?;
        step.put(&self.entry(&encoded), &[BYTE_ARRAY])?;
        Ok(())
    }

    /// Follows the removal of the job that was in `state` at `place`.
    pub fn remove(self, step: &mut Step, state: State, place: &[u8]) -> Result<(), Abort> {
        if state == State::Blocked {
            return Ok(self.forget(step, state, place)?);
        }
        let Some((arrived, _)) = self.head(step)?.filter(|(_, head)| head == place) else { return Ok(()) };
        // Starting at the former head avoids the tombstones of all jobs before it.
        let [from, to] = [&layout::integer(arrived)[..], &[ESCAPE]].map(|end| key_in(DATA, &self.entry(end)));
        while let Some(entry) =
            step.overlay.keys(&from, &to, 1)?.pop().filter(|_| !planted::is(Defect::KeyStaysBlocked))
        {
            step.delete(&entry[1..])?;
            if self.unblock(step, &entry[1 + self.entry(b"").len()..])? {
                return Ok(());
            }
        }
        Ok(self.forget(step, state, place)?)
    }

    /// [`Ordered::remove`] for a job that no other can follow.
    pub fn forget(self, step: &mut Step, state: State, place: &[u8]) -> Result<(), Failure> {
        step.delete(&self.entry(if state == State::Blocked { place } else { &[END] })).map(drop)
    }

    /// Makes the blocked job at `place` the head. Returns false if it is missing.
    fn unblock(self, step: &mut Step, place: &[u8]) -> Result<bool, Abort> {
        let blocked = self.queue.job(State::Blocked, place);
        let (Some(value), Some(first)) = (step.value(&blocked)?, Place::parse(place)) else { return Ok(false) };
        step.budget.spend(value.len());
        step.delete(&blocked)?;
        let identity = first.identity();
        let moved = match planted::is(Defect::BusyKeyStaysInFront) {
            false => Place { revision: step.command.index, position: step.extra_position() as u64, id: &identity },
            true => first,
        };
        jobs::index_id(step, self.queue, Place { id: first.id, ..moved })?;
        self.set_head(step, first.revision, &moved.encode())?;
        let (header, payload) = Header::split(&value);
        let (header, due) = header.done_waiting();
        jobs::store(step, self.queue, &moved.encode(), &header.join(payload), due)?;
        Ok(true)
    }

    /// The revision at which the head arrived, and its place.
    pub fn head(self, step: &mut Step) -> Result<Option<(u64, Vec<u8>)>, Failure> {
        Ok(step.value(&self.entry(&[END]))?.and_then(|value| {
            let (arrived, place) = value.strip_prefix(&[BYTE_ARRAY])?.split_first_chunk()?;
            Some((u64::from_le_bytes(*arrived), place.to_vec()))
        }))
    }

    fn set_head(self, step: &mut Step, arrived: u64, place: &[u8]) -> Result<(), Failure> {
        step.put(&self.entry(&[END]), &[&[BYTE_ARRAY][..], &arrived.to_le_bytes(), place].concat()).map(drop)
    }

    fn entry(self, rest: &[u8]) -> Vec<u8> {
        [&self.queue.ordered(self.key)[..], rest].concat()
    }
}
