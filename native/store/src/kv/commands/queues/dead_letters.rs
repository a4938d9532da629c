//! Moves jobs to their dead-letter queue. A letter is built from the job's bytes, so the job need not be decodable.
//!
//! ```text
//! letter := 5 u8 · attempts u32 · queue name bytes · place bytes · reason bytes · the job's value
//! ```

use bytes::{BufMut, Bytes};
use quorate_base::codec::{Reader, put_bytes};
use quorate_base::limits::LETTER_BYTES_MAX;
use quorate_base::planted::{self, Defect};

use super::details::Details;
use super::entries::Header;
use super::jobs::End;
use super::layout::{self, ESCAPE, Place, Queue, State};
use super::options::QueueOptions;
use super::{catalog, jobs, schedules};
use crate::kv::commands::step::{Abort, Step};
use crate::kv::op::{Due, Enqueue};

const LETTER: u8 = 5;
const REASON_OMITTED: &[u8] = b"\x01\"The reason was too large to be stored with the job.\"";

/// Dead-letters the job at `place`. No limit applies, because there is nowhere else for the job to go.
pub fn add(step: &mut Step, queue: Queue, state: State, place: &[u8], reason: &[u8]) -> Result<(), Abort> {
    let Some(value) = step.value(&queue.job(state, place))? else { return Ok(()) };
    let (header, job) = Header::split(&value);
    let former_key = Details::read(step, queue, place)?.key;
    let is_extended = catalog::is_extended(step, queue)?;
    let unmoved = Place::parse(place).filter(|_| is_extended).map_or(place.to_vec(), |place| place.unmoved().encode());
    let letter = |reason: &[u8]| {
        let mut out = vec![LETTER];
        out.put_u32_le(header.taken);
        [queue.0, &unmoved, reason].iter().for_each(|field| put_bytes(&mut out, field));
        out.put_slice(job);
        Some(out).filter(|out| out.len() <= LETTER_BYTES_MAX)
    };
    // A job that is too large to be wrapped is itself a letter.
    let letter = letter(reason).or_else(|| letter(REASON_OMITTED)).unwrap_or_else(|| job.to_vec());

    let name = QueueOptions::read(step, queue)?.dead.unwrap_or_else(|| queue.dead_name());
    let dead = Queue(&name);
    // If there are too many queues, the letter is stored without declaring its queue.
    if let Err(Abort::Failed(failure)) = catalog::create(step, &dead.prefix(), &dead.options(), b"") {
        return Err(failure.into());
    }
    catalog::count_failure(step, queue)?;
    jobs::remove(step, queue, state, place, End::Finished)?;
    if planted::is(Defect::DeadLetterDropped) {
        return Ok(());
    }
    // A claim can dead-letter several ready jobs in one write.
    let position = if state == State::Held { step.position } else { step.extra_position() };
    let place = Place { revision: step.command.index, position: position as u64, id: b"" }.encode();
    step.put(&dead.job(State::Ready, &place), &Header::default().due(Due::Now, step.command.time_ms).join(&letter))?;
    Details::update(step, dead, &place, |details| details.former_key = former_key)?;
    Ok(())
}

/// See [`QueueOp::RetryDead`](crate::kv::op::QueueOp::RetryDead). The job joins the back of its ordering key.
pub fn retry(step: &mut Step, queue: Queue, options: &Bytes, dead: Queue, place: &[u8]) -> Result<bool, Abort> {
    layout::check_length(dead.0, b"").map_err(Abort::Refused)?;
    for state in [State::Ready, State::Later] {
        let Some(value) = step.value(&dead.job(state, place))? else { continue };
        step.budget.spend(value.len());
        let Some((id, value)) = open(Header::split(&value).1, queue) else { return Ok(false) };
        if !id.is_empty() && step.value(&queue.id(&id))?.is_some() {
            return Ok(false);
        }
        if step.has_safe_defaults() && schedules::excludes(step, queue, &id)? {
            return Ok(false);
        }
        let key = Details::read(step, dead, place)?.former_key;
        jobs::remove(step, dead, state, place, End::Cancelled)?;
        jobs::enqueue(step, queue, &Enqueue { options: options.clone(), id, key, value, ..Enqueue::default() })?;
        return Ok(true);
    }
    Ok(false)
}

/// The id and the value of the job in `letter`, if that is a letter from `queue`.
fn open(letter: &[u8], queue: Queue) -> Option<(Bytes, Bytes)> {
    let mut reader = Reader::new(Bytes::copy_from_slice(letter.strip_prefix(&[LETTER])?));
    let _attempts = reader.u32().ok()?;
    let origin = reader.bytes().ok()?;
    let place = reader.bytes().ok()?;
    let _reason = reader.bytes().ok()?;
    let id = Bytes::copy_from_slice(Place::parse(&place)?.id);
    // A client can enqueue a letter of its own. An escape would turn the id into one of another queue.
    (origin == queue.0 && !id.starts_with(&[ESCAPE])).then_some((id, reader.take(reader.remaining()).ok()?))
}
