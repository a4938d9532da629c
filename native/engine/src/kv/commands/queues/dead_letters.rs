//! Moves jobs to their dead-letter queue. A letter is built from the job's bytes, so the job need not be decodable.
//!
//! ```text
//! letter := 5 u8 · attempts u32 · queue name bytes · place bytes · reason bytes · the job's value
//! ```

use bytes::BufMut;

use super::entries::Header;
use super::layout::{Place, Queue, State};
use super::options::QueueOptions;
use super::{catalog, jobs};
use crate::base::codec::put_bytes;
use crate::base::error::Failure;
use crate::base::limits::LETTER_BYTES_MAX;
use crate::base::planted::{self, Defect};
use crate::kv::commands::step::{Abort, Step};
use crate::kv::op::Due;

const LETTER: u8 = 5;
const REASON_OMITTED: &[u8] = b"\x01\"The reason was too large to be stored with the job.\"";

/// Dead-letters the job at `place`. No limit applies, because there is nowhere else for the job to go.
pub fn add(step: &mut Step, queue: Queue, state: State, place: &[u8], reason: &[u8]) -> Result<(), Failure> {
    let Some(value) = step.value(&queue.job(state, place))? else { return Ok(()) };
    let (header, job) = Header::split(&value);
    let letter = |reason: &[u8]| {
        let mut out = vec![LETTER];
        out.put_u32_le(header.taken);
        [queue.0, place, reason].iter().for_each(|field| put_bytes(&mut out, field));
        out.put_slice(job);
        Some(out).filter(|out| out.len() <= LETTER_BYTES_MAX)
    };
    // A job that is too large to be wrapped is itself a letter.
    let letter = letter(reason).or_else(|| letter(REASON_OMITTED)).unwrap_or_else(|| job.to_vec());

    let name = QueueOptions::read(step, queue)?.dead.unwrap_or_else(|| queue.dead_name());
    let dead = Queue(&name);
    // If there are too many queues, the letter is stored without declaring its queue.
    if let Err(Abort::Failed(failure)) = catalog::create(step, &dead.prefix(), &dead.options(), b"") {
        return Err(failure);
    }
    jobs::remove(step, queue, state, place)?;
    if planted::is(Defect::DeadLetterDropped) {
        return Ok(());
    }
    // A claim can dead-letter several ready jobs in one write.
    let position = if state == State::Held { step.position } else { step.extra_position() };
    let place = Place { revision: step.command.index, position: position as u64, id: b"" };
    step.put(
        &dead.job(State::Ready, &place.encode()),
        &Header::default().due(Due::Now, step.command.time_ms).join(&letter),
    )
    .map(drop)
}
