//! What is known of a job besides its value. Most jobs have no details.
//!
//! They have a key of their own, because clients of 0.4.0 read the job's, and its revision is its consumer's token.
//!
//! ```text
//! details := 2 u8 · key bytes · error bytes · failed_ms u64 · skip_until u64 · holder bytes · former key bytes
//!            · (0 u8 | 1 u8 · revision u64 · position u64 · key bytes)                    the successor
//!            · [crashes u32 · the attempt of the last one u32]                            from cluster version 5
//! ```

use bytes::{BufMut, Bytes};
use quorate_base::codec::{Reader, put_bytes};
use quorate_base::error::Failure;

use super::catalog;
use super::entries::BYTE_ARRAY;
use super::layout::{self, Place, Queue};
use crate::kv::commands::step::Step;

/// Details do not count towards a queue's limit, so what a consumer can store in them is bounded.
const TEXT_BYTES_MAX: usize = 32 << 10;
const OMITTED: &[u8] = b"\x01\"This was too large to be stored with the job.\"";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Details {
    /// The ordering key, or empty.
    pub key: Bytes,
    /// The encoded reason of the last failure, and its time in epoch milliseconds.
    pub error: Bytes,
    pub failed_ms: u64,
    /// Until when consumers may skip the job; 0 if none has.
    pub skip_until: u64,
    /// The encoded name of the last holder of a lease.
    pub holder: Bytes,
    /// For a dead letter, the ordering key of its job.
    pub former_key: Bytes,
    pub successor: Option<Arrival>,
    pub crashes: Crashes,
}

/// The attempts of a job that ended with their consumer's session. Only a queue without `:attempts` counts them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Crashes {
    pub count: u32,
    pub last_attempt: u32,
}

/// When a successor arrived, and with which ordering key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrival {
    pub revision: u64,
    pub position: u64,
    pub key: Bytes,
}

impl Details {
    /// The default if the job at `place` has none, or they were overwritten.
    pub fn read(step: &mut Step, queue: Queue, place: &[u8]) -> Result<Details, Failure> {
        let is_extended = catalog::is_extended(step, queue)?;
        let Some(place) = Place::parse(place).filter(|_| is_extended) else { return Ok(Details::default()) };
        let stored = step.value(&queue.details(&place.identity()))?;
        let has_crashes = step.has_safe_defaults();
        let details = stored.and_then(|value| Details::decode(value.strip_prefix(&[BYTE_ARRAY])?, has_crashes).ok());
        // Ordering keys become part of the store's keys, whose length is limited.
        let fits = |key: &Bytes| layout::check_job_length(queue.0, place.unmoved().id, key).is_ok();
        let is_valid = |details: &Details| fits(&details.key) && details.successor.iter().all(|next| fits(&next.key));
        Ok(details.filter(is_valid).unwrap_or_default())
    }

    /// Changes the details of the job at `place`, and returns the former ones. Only what cluster version 3 has added
    /// may give a job details, since that [extends](catalog::extend) its queue.
    pub fn update(
        step: &mut Step,
        queue: Queue,
        place: &[u8],
        change: impl FnOnce(&mut Details),
    ) -> Result<Details, Failure> {
        let before = Details::read(step, queue, place)?;
        let mut after = before.clone();
        change(&mut after);
        if let Some(place) = Place::parse(place).filter(|_| after != before) {
            let key = queue.details(&place.identity());
            if after == Details::default() {
                step.delete(&key)?;
            } else if catalog::extend(step, queue)? {
                step.put(&key, &after.encode())?;
            }
        }
        Ok(before)
    }

    /// Removes the details of the job at `place`, and returns them.
    pub fn take(step: &mut Step, queue: Queue, place: &[u8]) -> Result<Details, Failure> {
        Details::update(step, queue, place, |details| *details = Details::default())
    }

    pub fn note_failure(&mut self, reason: &Bytes, epoch_ms: u64) {
        (self.error, self.failed_ms) = (bounded(reason), epoch_ms);
    }

    pub fn note_holder(&mut self, holder: &Bytes) {
        self.holder = bounded(holder);
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = vec![BYTE_ARRAY];
        [&self.key, &self.error].iter().for_each(|field| put_bytes(&mut out, field));
        [self.failed_ms, self.skip_until].iter().for_each(|time| out.put_u64_le(*time));
        [&self.holder, &self.former_key].iter().for_each(|field| put_bytes(&mut out, field));
        out.put_u8(self.successor.is_some().into());
        if let Some(Arrival { revision, position, key }) = &self.successor {
            [*revision, *position].iter().for_each(|number| out.put_u64_le(*number));
            put_bytes(&mut out, key);
        }
        if self.crashes != Crashes::default() {
            [self.crashes.count, self.crashes.last_attempt].iter().for_each(|number| out.put_u32_le(*number));
        }
        out
    }

    /// Below cluster version 5, whatever follows the successor is ignored.
    fn decode(fields: &[u8], has_crashes: bool) -> Result<Details, Failure> {
        let mut reader = Reader::new(Bytes::copy_from_slice(fields));
        let key = reader.bytes()?;
        let error = reader.bytes()?;
        let failed_ms = reader.u64()?;
        let skip_until = reader.u64()?;
        let holder = reader.bytes()?;
        let former_key = reader.bytes()?;
        let successor = match reader.u8()? {
            0 => None,
            _ => Some(Arrival { revision: reader.u64()?, position: reader.u64()?, key: reader.bytes()? }),
        };
        let crashes = match has_crashes && reader.remaining() > 0 {
            true => Crashes { count: reader.u32()?, last_attempt: reader.u32()? },
            false => Crashes::default(),
        };
        Ok(Details { key, error, failed_ms, skip_until, holder, former_key, successor, crashes })
    }
}

fn bounded(text: &Bytes) -> Bytes {
    if text.len() <= TEXT_BYTES_MAX { text.clone() } else { Bytes::from_static(OMITTED) }
}
