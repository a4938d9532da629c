//! Delivering jobs to sessions, and counting their attempts.

use std::collections::HashSet;

use bytes::Bytes;
use quorate_base::limits::ENTRY_BYTES_MAX;
use quorate_base::planted::{self, Defect};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::attempts::{self, Attempts};
use super::details::Details;
use super::entries::Header;
use super::isolation::{Allowed, HeldSuspects, Neighbours};
use super::jobs::End;
use super::layout::{Queue, State};
use super::options::QueueOptions;
use super::{catalog, dead_letters, flow, isolation, jobs};
use crate::kv::commands::expiry;
use crate::kv::commands::step::{Abort, Step};
use crate::kv::op::{Due, Lifetime, Settlement, Written, check_key};

const CRASHED: &[u8] = b"\x01\"The job's process exited or lost its session during the last attempt.\"";
const EXHAUSTED: &[u8] = b"\x01\"The job was not finished in any of its attempts.\"";

/// The result of a settlement.
pub enum Settled {
    NotHeld = -1,
    Done = 0,
    Pending = 1,
    DeadLettered = 2,
}

/// What to do with a suspect.
enum Admission {
    Deliver,
    Skip,
    Reserve,
}

/// A claim in progress.
struct Claim<'a> {
    queue: Queue<'a>,
    attempts: Attempts,
    /// The session runs a job of another queue in isolation.
    isolating: bool,
    /// Caches [`isolation::held_suspects`].
    held_suspects: Option<HeldSuspects>,
    /// Caches [`isolation::neighbours`].
    neighbours: Option<Neighbours>,
    jobs: Vec<(Bytes, Bytes)>,
    /// Jobs that were left at the head of the queue.
    skipped: usize,
    /// A job was dead-lettered since the ready ones were listed, so one that waited for it may have joined them.
    is_stale: bool,
}

pub fn claim(step: &mut Step, queue: Queue, max: usize) -> Result<Written, Abort> {
    let ready = queue.jobs(State::Ready);
    if step.overlay.first_keys(&ready, 1)?.is_empty() {
        return Ok(Written::Claimed { jobs: Vec::new(), again: false });
    }
    let options = QueueOptions::read(step, queue)?;
    let capacity = flow::capacity(step, queue, &options)?;
    if capacity == 0 {
        return Ok(Written::Claimed { jobs: Vec::new(), again: false });
    }
    let allowed = isolation::allowed(step, queue)?;
    if allowed == Allowed::Nothing {
        return Ok(Written::Claimed { jobs: Vec::new(), again: true });
    }
    let attempts = options.attempts;
    let isolating = allowed == Allowed::NoSuspects;
    let mut claim = Claim {
        queue,
        attempts,
        isolating,
        held_suspects: None,
        neighbours: None,
        jobs: Vec::new(),
        skipped: 0,
        is_stale: false,
    };
    let again = claim.fill(step, &ready, max.min(capacity))?;
    Ok(Written::Claimed { jobs: claim.jobs, again })
}

impl Claim<'_> {
    /// Claims up to `max` jobs. Returns whether it fell short although there may be ready jobs.
    fn fill(&mut self, step: &mut Step, ready: &[u8], max: usize) -> Result<bool, Abort> {
        loop {
            // Doubling keeps the work linear in the number of skipped jobs.
            let wanted = (max - self.jobs.len()).min(step.budget.removals) + 2 * self.skipped + 1;
            let keys = step.overlay.first_keys(ready, wanted)?;
            for key in keys.iter().skip(self.skipped) {
                if self.jobs.len() == max {
                    return Ok(false);
                }
                if step.budget.is_spent() || !self.consider(step, &key[1 + ready.len()..])? {
                    return Ok(true);
                }
            }
            if !std::mem::take(&mut self.is_stale) && keys.len() < wanted {
                return Ok(self.skipped > 0);
            }
        }
    }

    /// Whether a suspect may run beside what the session holds.
    fn admit_suspect(&mut self, step: &mut Step, isolate: bool) -> Result<Admission, Abort> {
        let held = self.held_suspects.map_or_else(|| isolation::held_suspects(step, self.queue, self.attempts), Ok)?;
        self.held_suspects = Some(held);
        if self.isolating || held == HeldSuspects::Isolated || (isolate && held == HeldSuspects::Sharing) {
            return Ok(Admission::Skip);
        }
        if !isolate {
            self.held_suspects = Some(HeldSuspects::Sharing);
            self.neighbours = Some(Neighbours::Suspects);
            return Ok(Admission::Deliver);
        }
        let neighbours = self.neighbours.map_or_else(|| isolation::neighbours(step), Ok)?;
        self.neighbours = Some(neighbours);
        Ok(match neighbours {
            Neighbours::None => Admission::Deliver,
            Neighbours::Ordinary if isolation::is_reserved_by_another(step, self.queue)? => Admission::Skip,
            Neighbours::Ordinary => Admission::Reserve,
            Neighbours::Suspects => Admission::Skip,
        })
    }

    /// Delivers, skips or dead-letters the ready job at `place`. Returns whether the claim may continue.
    fn consider(&mut self, step: &mut Step, place: &[u8]) -> Result<bool, Abort> {
        let ready = self.queue.job(State::Ready, place);
        let Some(value) = step.value(&ready)? else { return Ok(false) };
        step.budget.spend(value.len());
        let (header, payload) = Header::split(&value);
        let attempt = header.taken + 1;
        let suspect = header.unsettled;
        let allowance = self.attempts.after(step, self.queue, place, header.taken, suspect)?;
        if !allowance.covers(attempt) && !planted::is(Defect::ExhaustedJobClaimed) {
            dead_letters::add(step, self.queue, State::Ready, place, if suspect { CRASHED } else { EXHAUSTED })?;
            self.is_stale = catalog::is_extended(step, self.queue)?;
            return Ok(true);
        }
        let isolate = allowance.needs_isolation(attempt, suspect);
        match if suspect || isolate { self.admit_suspect(step, isolate)? } else { Admission::Deliver } {
            Admission::Deliver => {}
            Admission::Skip => {
                self.skipped += 1;
                return Ok(true);
            }
            Admission::Reserve => return isolation::reserve(step, self.queue, &ready).map(|()| false),
        }
        // The first job is exempt from the size budget.
        if value.len() > step.budget.found_bytes && step.budget.found_bytes < ENTRY_BYTES_MAX {
            return Ok(false);
        }
        if suspect {
            allowance.record_crash(step, self.queue, place, header.taken)?;
        }
        let held = self.queue.job(State::Held, place);
        step.budget.found_bytes = step.budget.found_bytes.saturating_sub(held.len() + value.len());
        let header = header.claimed_at(step.command.time_ms);
        let header = if step.is_stamped() { header.claimed_by(step.command.id.node) } else { header };
        let value = Header { taken: attempt, unsettled: true, suspect, ..header }.join(payload);
        if !planted::is(Defect::TakenStaysReady) {
            step.delete(&ready)?;
        }
        step.put_aside(&held, &value, Lifetime::Session, &ready)?;
        if isolate {
            isolation::begin(step, &held)?;
        }
        self.jobs.push((held.into(), value.into()));
        Ok(!isolate)
    }
}

pub fn settle(step: &mut Step, queue: Queue, place: &[u8], settlement: &Settlement) -> Result<Settled, Abort> {
    let held = queue.job(State::Held, place);
    let Some(value) = step.value(&held)? else { return Ok(Settled::NotHeld) };
    step.budget.spend(value.len());
    let (header, payload) = Header::split(&value);
    if attempts::may_be_isolated(step, header) {
        isolation::end(step, &held)?;
    }
    let settled = Header { unsettled: false, suspect: false, ..header };
    let refunded = Header { taken: header.taken.saturating_sub(1), unsettled: header.suspect, ..settled };
    let now = step.command.time_ms;
    let (header, due) = match settlement {
        Settlement::Done => {
            catalog::count_completion(step, queue)?;
            jobs::remove(step, queue, State::Held, place, End::Finished)?;
            return Ok(Settled::Done);
        }
        Settlement::Dead(reason) => return dead_letter(step, queue, place, reason),
        Settlement::Lease(ms) | Settlement::LeaseTo(ms, _) => {
            let ready = queue.job(State::Ready, place);
            check_key(&ready).map_err(Abort::Refused)?;
            if let Settlement::LeaseTo(_, holder) = settlement {
                Details::update(step, queue, place, |details| details.note_holder(holder))?;
            }
            step.put_aside(&held, &settled.join(payload), Lifetime::Ttl(*ms), &ready)?;
            return Ok(Settled::Pending);
        }
        Settlement::Release => (refunded, Due::Now),
        Settlement::Postpone(due) if planted::is(Defect::PostponingUsesAttempt) => (settled.due(*due, now), *due),
        Settlement::Postpone(due) => (refunded.due(*due, now), *due),
        Settlement::Skip { delay_ms, limit_ms, reason } if may_skip(step, queue, place, *limit_ms, reason)? => {
            (refunded.due(Due::After(*delay_ms), now), Due::After(*delay_ms))
        }
        Settlement::Skip { reason, .. } | Settlement::Retry { reason, .. } => {
            let options = QueueOptions::read(step, queue)?;
            if !options.attempts.of_held(step, queue, place, header)?.covers(header.taken + 1) {
                return dead_letter(step, queue, place, reason);
            }
            catalog::count_failure(step, queue)?;
            if step.is_stamped() {
                Details::update(step, queue, place, |details| details.note_failure(reason, now))?;
            }
            let due = Due::After(match settlement {
                Settlement::Retry { delay_ms: Some(ms), .. } => *ms,
                // A batch has one seed, but its jobs must not come back together.
                _ => options.backoff_ms(header.taken, xxh3_64_with_seed(place, step.command.seed)),
            });
            (settled.due(due, now), due)
        }
    };
    step.delete(&held)?;
    jobs::store(step, queue, place, &header.join(payload), due)?;
    Ok(Settled::Pending)
}

/// Records why the job at `place` is skipped, and returns whether the deadline of its first skip is still ahead.
fn may_skip(step: &mut Step, queue: Queue, place: &[u8], limit_ms: u64, reason: &Bytes) -> Result<bool, Abort> {
    let now = step.command.time_ms;
    Details::update(step, queue, place, |details| {
        details.note_failure(reason, now);
        if details.skip_until == 0 || planted::is(Defect::SkippedForever) {
            details.skip_until = now.saturating_add(limit_ms).max(1);
        }
    })?;
    Ok(now < Details::read(step, queue, place)?.skip_until)
}

fn dead_letter(step: &mut Step, queue: Queue, place: &[u8], reason: &[u8]) -> Result<Settled, Abort> {
    dead_letters::add(step, queue, State::Held, place, reason)?;
    Ok(Settled::DeadLettered)
}

pub fn release_except(step: &mut Step, queue: Queue, places: &[Bytes]) -> Result<Written, Abort> {
    let held = queue.jobs(State::Held);
    let kept: HashSet<&[u8]> = places.iter().map(|place| &place[..]).collect();
    let owned = expiry::owned_keys(step.overlay, step.command, &held, kept.len() + step.budget.removals + 1)?;
    let mut count = 0;
    for place in owned.iter().map(|key| &key[held.len()..]).filter(|place| !kept.contains(place)) {
        if step.budget.is_spent() {
            return Ok(Written::Removed { count, more: true });
        }
        settle(step, queue, place, &Settlement::Release)?;
        count += 1;
    }
    Ok(Written::Removed { count, more: false })
}
