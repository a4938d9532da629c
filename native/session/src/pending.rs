//! What this node has accepted and not yet answered: the submission window.
//!
//! Sequence numbers are consecutive, so the window is a ring from `base` (the oldest unanswered, which is also the
//! low-water mark that commands carry) on, as in TCP: `next_send` runs ahead of it and is set back when a leader is
//! lost, and replicas drop what they then see twice. Every accepted submission leaves the window exactly once,
//! with its answer: applied, timed out, or closed.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::OnceLock;
use std::time::Duration;
use std::{iter, mem, ptr};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quorate_base::cluster_version::BASELINE;
use quorate_base::command::{BatchBuilder, CommandId};
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{ENTRY_BYTES_MAX, IN_FLIGHT_BYTES_MAX, IN_FLIGHT_MAX};
use quorate_base::machine::Outcome;
use quorate_base::pipelined::{PIPELINED_MEMBERS_VERSION, Pipelined};
use quorate_base::runtime::coarse;
use tokio::sync::Notify;
use tokio::time::Instant;

pub use self::needs::Needs;
use self::no_space::NoSpace;
pub use self::reply::{Due, Fate, Reply, later};
use self::routed::Routing;
pub use self::routed::{Origin, Routed};

/// Slots between the oldest unanswered submission and the newest; answered ones in between count too.
const SPAN_MAX: usize = 4 * IN_FLIGHT_MAX;

/// Slots that are freed each time the window is locked.
const FREED_AT_ONCE: usize = 64;

/// Index of a command whose result a snapshot hides; user-visible indexes begin at 1.
const INDEX_UNKNOWN: u64 = 0;

struct Slot {
    body: Bytes,
    needs: Needs,
    deadline: Instant,
    reply: Reply,
    sent_at: Option<Instant>,
    origin: Option<Origin>,
}

struct Window {
    base: u64,
    slots: VecDeque<Option<Slot>>,
    next_send: u64,
    count: usize,
    bytes: usize,
    earliest: Option<Instant>,
    closed: bool,
    /// There are unsent submissions, and the proposer was not woken for them.
    untold: bool,
    /// What the cluster is known to have.
    reached: Needs,
    /// `(sequence, index)` of what took effect, at `sequence % SPAN_MAX`; grows on demand.
    applied: Vec<(u64, u64)>,
    /// Handed to a hosted machine: `(index, sequence)`, ascending.
    handed: VecDeque<(u64, u64)>,
    /// The last index that the host has applied.
    acknowledged: u64,
    routing: Routing,
    no_space: Option<NoSpace>,
}

/// The submission window of one node. Shared by callers, the proposer and the applying thread; locks are short.
pub struct Pending {
    identity: OnceLock<(u64, u64)>,
    /// The bits that turn a sequence number into a ticket.
    tickets: u64,
    window: Mutex<Window>,
    /// Wakes the proposer.
    pub wake: Notify,
}

thread_local! {
    /// The window for which this thread gathers, see [`Pending::begin_gathering`]. Only ever compared.
    static GATHERING: Cell<*const Pending> = const { Cell::new(ptr::null()) };
}

/// Ends [`Pending::gather`].
struct Gathering<'a>(&'a Pending);

impl Drop for Gathering<'_> {
    fn drop(&mut self) {
        self.0.end_gathering();
    }
}

impl Default for Pending {
    fn default() -> Pending {
        let window = Window {
            base: 1,
            slots: VecDeque::new(),
            next_send: 1,
            count: 0,
            bytes: 0,
            earliest: None,
            closed: false,
            untold: false,
            reached: Needs::NOTHING,
            applied: Vec::new(),
            handed: VecDeque::new(),
            acknowledged: 0,
            routing: Routing::default(),
            no_space: None,
        };
        Pending { identity: OnceLock::new(), tickets: 0, window: Mutex::new(window), wake: Notify::new() }
    }
}

impl Pending {
    /// The window for a partition, whose answers have the bits of `tickets` in their tickets.
    pub fn with_tickets(tickets: u64) -> Pending {
        Pending { tickets, ..Pending::default() }
    }

    fn ticket(&self, sequence: u64, slot: &Slot) -> u64 {
        slot.origin.map(|origin| origin.ticket).filter(|ticket| *ticket != 0).unwrap_or(self.tickets | sequence)
    }

    fn due(&self, sequence: u64, slot: Slot, outcome: Outcome) -> Due {
        (self.ticket(sequence, &slot), slot.reply, outcome)
    }

    /// Sets the node and incarnation of the commands; before that, [`Pending::take`] returns none. Only the first call counts.
    pub fn identify(&self, node: u64, incarnation: u64) {
        let _ = self.identity.set((node, incarnation));
        self.wake.notify_one();
    }

    /// Node id and incarnation, once known.
    pub fn identity(&self) -> Option<(u64, u64)> {
        self.identity.get().copied()
    }

    /// Accepts a command or refuses it (`TooLarge`, `Overloaded`, `Closed`), at once. It is sent once the cluster
    /// has the baseline and what it `needs`. Returns its sequence number.
    pub fn submit(&self, body: Bytes, needs: Needs, timeout: Duration, reply: Reply) -> Result<u64, Failure> {
        check_size(&body)?;
        let deadline = coarse::deadline(timeout);
        self.accept(body.len(), iter::once(Slot { body, needs, deadline, reply, sent_at: None, origin: None }))
    }

    /// As [`Pending::submit`], and waits for the outcome.
    pub async fn call(&self, body: Bytes, needs: Needs, timeout: Duration) -> Outcome {
        later(|reply| self.submit(body, needs, timeout, reply)).await
    }

    /// As [`Pending::submit`] for all of `commands` or none. The observer gets their outcomes. Returns the sequence
    /// number of the first.
    pub fn submit_all(&self, commands: Vec<(Bytes, Duration)>, needs: Needs) -> Result<u64, Failure> {
        commands.iter().try_for_each(|(body, _)| check_size(body))?;
        let now = coarse::deadline(Duration::ZERO);
        let slot = |(body, timeout)| Slot {
            body,
            needs,
            deadline: now + timeout,
            reply: Reply::Observer,
            sent_at: None,
            origin: None,
        };
        self.accept(commands.iter().map(|(body, _)| body.len()).sum(), commands.into_iter().map(slot))
    }

    /// Adds `slots`, whose bodies have `bytes` together.
    fn accept(&self, bytes: usize, slots: impl ExactSizeIterator<Item = Slot>) -> Result<u64, Failure> {
        let window = self.window.lock();
        window.check_room(slots.len(), bytes)?;
        Ok(self.push(window, bytes, slots))
    }

    fn push(&self, mut window: MutexGuard<Window>, bytes: usize, slots: impl ExactSizeIterator<Item = Slot>) -> u64 {
        window.count += slots.len();
        window.bytes += bytes;
        let first = window.base + window.slots.len() as u64;
        window.untold |= window.next_send.max(window.base) == first && slots.len() > 0;
        for slot in slots {
            window.earliest = Some(window.earliest.map_or(slot.deadline, |earliest| earliest.min(slot.deadline)));
            window.slots.push_back(Some(slot));
        }
        window.check_invariants();
        let wake = !ptr::eq(GATHERING.get(), self) && mem::take(&mut window.untold);
        drop(window);
        if wake {
            self.wake.notify_one();
        }
        first
    }

    /// Whether there is room for half as many commands and bytes as an empty window takes.
    pub fn is_half_free(&self) -> bool {
        self.window.lock().has_room(IN_FLIGHT_MAX / 2, IN_FLIGHT_BYTES_MAX / 2)
    }

    /// The cluster meets these `needs` from now on: sends the commands that waited for them.
    pub fn reach(&self, needs: Needs) {
        let mut window = self.window.lock();
        let before = window.reached;
        if before.covers(needs) {
            return;
        }
        window.reached = before.and(needs);
        let held = window.enumerate().find(|(_, slot)| !before.covers(slot.needs)).map(|(sequence, _)| sequence);
        window.next_send = window.next_send.min(held.unwrap_or(u64::MAX));
        drop(window);
        self.wake.notify_one();
    }

    /// Runs `answers`, which calls many callbacks. The commands that these submit are sent together after the last callback:
    /// otherwise the first would be a batch of its own, and all others would wait for its sync.
    pub fn gather(&self, answers: impl FnOnce()) {
        self.begin_gathering();
        let _gathering = Gathering(self);
        answers();
    }

    /// Holds back what this thread submits until it ends gathering, another thread submits, or [`Pending::tell`] is called.
    pub fn begin_gathering(&self) {
        GATHERING.set(self);
    }

    /// See [`Pending::begin_gathering`]. Does no harm when it was not begun.
    pub fn end_gathering(&self) {
        GATHERING.set(ptr::null());
        self.tell();
    }

    /// Sends what is held back, if anything: a callback that submits and then waits must not wait for ever.
    pub fn tell(&self) {
        let untold = mem::take(&mut self.window.lock().untold);
        if untold {
            self.wake.notify_one();
        }
    }

    /// Writes the next unsent commands to `batch`, at most `count` of them and, but for the first, `bytes` of bodies. Returns the
    /// sequence number of the first; `None` when there is none to send.
    pub fn take(&self, count: usize, bytes: usize, now: Instant, batch: &mut BatchBuilder) -> Option<u64> {
        self.take_marked(count, bytes, now, batch, |window, _| window.base)
    }

    /// [`Pending::take`] for a member, which may have other batches in flight: these commands take effect only after
    /// those. A client marks its batches itself.
    pub fn take_in_order(&self, count: usize, bytes: usize, now: Instant, batch: &mut BatchBuilder) -> Option<u64> {
        self.take_marked(count, bytes, now, batch, |window, from| {
            let after =
                window.last_sent_before(from).filter(|_| window.reached.cluster_version >= PIPELINED_MEMBERS_VERSION);
            after.map_or(window.base, |after| Pipelined { after, low_water: window.base }.encode())
        })
    }

    /// `mark` gives the `low_water` of the commands from a sequence number on.
    fn take_marked(
        &self,
        count: usize,
        bytes: usize,
        now: Instant,
        batch: &mut BatchBuilder,
        mark: fn(&Window, u64) -> u64,
    ) -> Option<u64> {
        let (node, incarnation) = self.identity()?;
        let mut window = self.window.lock();
        if window.reached.cluster_version < BASELINE {
            return None;
        }
        let from = window.next_send.max(window.base);
        let fit = window.fitting(from, count, bytes);
        let low_water = if fit.commands > 0 { mark(&window, from) } else { window.base };
        window.next_send = fit.end;
        window.untold = false;
        window.check_invariants();
        batch.reserve(fit.commands, fit.bytes);
        let mut first = None;
        let reached = window.reached;
        for sequence in from..fit.end {
            if let Some(slot) = window.slot(sequence).filter(|slot| reached.covers(slot.needs)) {
                slot.sent_at = Some(now);
                batch.push(&CommandId { node, incarnation, sequence }, low_water, &slot.body);
                first.get_or_insert(sequence);
            }
        }
        first
    }

    /// True when something waits to be sent.
    #[cfg(test)]
    pub fn has_unsent(&self) -> bool {
        let window = self.window.lock();
        window.next_send.max(window.base) < window.base + window.slots.len() as u64
    }

    /// The size of the next command to be sent, if there is one.
    pub fn next_unsent_bytes(&self) -> Option<usize> {
        let window = self.window.lock();
        let unsent = window.slots.iter().skip(window.next_send.saturating_sub(window.base) as usize);
        unsent.flatten().next().map(|slot| slot.body.len())
    }

    /// Sends `sequence` and everything after it again.
    pub fn rewind(&self, sequence: u64) {
        let mut window = self.window.lock();
        window.next_send = window.next_send.min(sequence);
        drop(window);
        self.wake.notify_one();
    }

    /// Sends everything unanswered again, when the oldest was sent longer than `age` ago. True when it did.
    pub fn rewind_stale(&self, now: Instant, age: Duration) -> bool {
        let mut window = self.window.lock();
        let sent = window.slots.iter().flatten().find_map(|slot| slot.sent_at);
        let stale = sent.is_some_and(|at| now.duration_since(at) >= age);
        if stale {
            window.next_send = window.base;
            drop(window);
            self.wake.notify_one();
        }
        stale
    }

    /// Removes the commands of `outcomes` (sequence, index, outcome) and returns their answers. Commands that timed out before
    /// get none, but their fate is noted.
    pub fn resolve(&self, outcomes: impl Iterator<Item = (u64, u64, Outcome)>) -> Vec<Due> {
        let mut window = self.window.lock();
        let mut due = Vec::with_capacity(window.count.min(outcomes.size_hint().1.unwrap_or(0)));
        for (sequence, index, outcome) in outcomes {
            if let Err(failure @ Failure { code: Code::Moved | Code::Busy, .. }) = outcome {
                due.extend(self.refuse(&mut window, sequence, failure));
                continue;
            }
            if !window.note_room(sequence, &outcome) {
                window.note_applied(sequence, index);
            }
            if let Some(slot) = window.remove(sequence) {
                due.push(self.due(sequence, slot, outcome));
            }
        }
        due
    }

    /// Replaces the sequence numbers in `items` by their tickets, and drops the items of commands that were answered.
    pub fn by_ticket<T>(&self, items: BTreeMap<u64, T>) -> BTreeMap<u64, T> {
        if items.is_empty() {
            return items;
        }
        let mut window = self.window.lock();
        items
            .into_iter()
            .filter_map(|(sequence, item)| Some((self.ticket(sequence, window.slot(sequence)?), item)))
            .collect()
    }

    /// Removes `sequences`, which are answered with `failure`; those answered before are skipped.
    pub fn discard(&self, sequences: impl Iterator<Item = u64>, failure: &Failure) -> Vec<Due> {
        let mut window = self.window.lock();
        let slots =
            sequences.filter_map(|sequence| Some(self.due(sequence, window.remove(sequence)?, Err(failure.clone()))));
        slots.collect()
    }

    /// A snapshot replaced commands. Removes those that it contains (`took_effect`), which are answered with `failure`. The
    /// fate of commands below `low` that were answered before becomes unknown.
    pub fn skip(&self, low: u64, took_effect: impl Fn(u64) -> bool, failure: &Failure) -> Vec<Due> {
        let mut due = Vec::new();
        let mut window = self.window.lock();
        let end = window.base + window.slots.len() as u64;
        for sequence in end.saturating_sub(SPAN_MAX as u64).max(1)..end {
            let held = took_effect(sequence);
            if (held || sequence < low) && window.applied_index(sequence).is_none() {
                window.note_applied(sequence, INDEX_UNKNOWN);
            }
            if held && let Some(slot) = window.remove(sequence) {
                due.push(self.due(sequence, slot, Err(failure.clone())));
            }
        }
        due
    }

    /// No command from this sequence number on has been sent.
    pub fn unsent_from(&self) -> u64 {
        let window = self.window.lock();
        window.enumerate().filter(|(_, slot)| slot.sent_at.is_some()).last().map_or(window.base, |(last, _)| last + 1)
    }

    /// Removes commands that were never sent, which are answered with `failure`. Commands that were sent once are not sent
    /// again, but stay, since they may still take effect.
    pub fn refuse_unsent(&self, failure: &Failure) -> Vec<Due> {
        let mut due = Vec::new();
        let mut window = self.window.lock();
        let from = window.next_send.max(window.base);
        let end = window.base + window.slots.len() as u64;
        window.next_send = end;
        for sequence in from..end {
            if window.slot(sequence).is_some_and(|slot| slot.sent_at.is_none())
                && let Some(slot) = window.remove(sequence)
            {
                due.push(self.due(sequence, slot, Err(failure.clone())));
            }
        }
        due
    }

    /// As [`Pending::refuse_unsent`], but also for the commands that were passed over because of their [`Needs`].
    pub fn refuse_all_unsent(&self, failure: &Failure) -> Vec<Due> {
        let unsent = |(sequence, slot): (u64, &Slot)| slot.sent_at.is_none().then_some(sequence);
        let sequences: Vec<u64> = self.window.lock().enumerate().filter_map(unsent).collect();
        self.discard(sequences.into_iter(), failure)
    }

    /// Removes the commands that were sent at least once, which are answered with `failure`.
    pub fn abandon_sent(&self, failure: &Failure) -> Vec<Due> {
        let sent = |(sequence, slot): (u64, &Slot)| slot.sent_at.map(|_| sequence);
        let sequences: Vec<u64> = self.window.lock().enumerate().filter_map(sent).collect();
        self.discard(sequences.into_iter(), failure)
    }

    /// Notes that commands went to a hosted machine, which answers when it applies `index`, or has done so already.
    pub fn hand_over(&self, handed: impl Iterator<Item = (u64, u64)>) {
        let mut window = self.window.lock();
        for (sequence, index) in handed {
            window.note_applied(sequence, index);
            if index <= window.acknowledged {
                window.remove(sequence);
            } else {
                debug_assert!(window.handed.back().is_none_or(|(last, _)| *last < index), "indexes ascend");
                window.handed.push_back((index, sequence));
            }
        }
    }

    /// The host has applied up to `index`: its answers are out, the slots are free.
    pub fn acknowledge(&self, index: u64) {
        let mut freed = Vec::with_capacity(FREED_AT_ONCE);
        loop {
            let mut window = self.window.lock();
            window.acknowledged = window.acknowledged.max(index);
            while freed.len() < FREED_AT_ONCE && window.handed.front().is_some_and(|(handed, _)| *handed <= index) {
                if let Some((_, sequence)) = window.handed.pop_front() {
                    freed.extend(window.remove(sequence));
                }
            }
            drop(window);
            // Free the memory without the lock, so that others can submit.
            if freed.is_empty() {
                return;
            }
            freed.clear();
        }
    }

    /// Removes commands past their deadline, with `Unavailable` if they were never sent, else with `Timeout`. `missing` gives the
    /// reason why the cluster lacks what a command needs, if it does; it runs while the window is locked.
    pub fn expire(&self, now: Instant, missing: impl Fn(Needs) -> Option<Failure>) -> Vec<Due> {
        let mut window = self.window.lock();
        if window.earliest.is_none_or(|earliest| earliest > now) {
            return Vec::new();
        }
        let (mut due, mut earliest) = (Vec::new(), None::<Instant>);
        let late: Vec<u64> = window
            .enumerate()
            .filter_map(|(sequence, slot)| {
                if slot.deadline <= now {
                    return Some(sequence);
                }
                earliest = Some(earliest.map_or(slot.deadline, |first| first.min(slot.deadline)));
                None
            })
            .collect();
        window.earliest = earliest;
        for sequence in late {
            if let Some(slot) = window.remove(sequence) {
                let is_sent = slot.sent_at.is_some();
                // The reason says that the command was not sent, and can return after it was.
                let reason = if is_sent { None } else { missing(slot.needs) };
                let failure = reason.unwrap_or_else(|| overdue(is_sent));
                due.push(self.due(sequence, slot, Err(failure)));
            }
        }
        due
    }

    /// Refuses new commands and removes the remaining ones, which are answered with `Closed`.
    pub fn close(&self) -> Vec<Due> {
        let mut window = self.window.lock();
        window.closed = true;
        let base = window.base;
        window.next_send = base;
        window.count = 0;
        window.bytes = 0;
        window.handed.clear();
        let refused = window.routing.close();
        let left = window.slots.drain(..).enumerate();
        left.filter_map(|(offset, slot)| slot.map(|slot| self.due(base + offset as u64, slot, Err(Failure::closed()))))
            .chain(refused)
            .collect()
    }

    /// What became of `sequence`; `cluster_low` is this node's low-water mark as the applied log knows it.
    pub fn outcome(&self, sequence: u64, cluster_low: u64) -> Fate {
        let mut window = self.window.lock();
        let end = window.base + window.slots.len() as u64;
        if sequence == 0 || sequence >= end {
            return Fate::Unknown;
        }
        match window.applied_index(sequence) {
            Some(INDEX_UNKNOWN) => return Fate::Unknown,
            Some(index) => return Fate::Applied(index),
            None => {}
        }
        if window.slot(sequence).is_some() {
            return Fate::Pending;
        }
        if sequence + SPAN_MAX as u64 <= end {
            return Fate::Unknown;
        }
        if sequence < cluster_low { Fate::Discarded } else { Fate::Pending }
    }

    /// Submissions without an answer, and their bytes.
    pub fn in_flight(&self) -> (usize, usize) {
        let window = self.window.lock();
        (window.count, window.bytes)
    }

    /// The sequence number of the next submission.
    pub fn next_sequence(&self) -> u64 {
        let window = self.window.lock();
        window.base + window.slots.len() as u64
    }

    /// Whether a command before `sequence` is unanswered.
    pub fn has_before(&self, sequence: u64) -> bool {
        let window = self.window.lock();
        window.slots.iter().take(sequence.saturating_sub(window.base) as usize).any(Option::is_some)
    }
}

/// Fails with `TooLarge` unless `body` may be a command.
pub fn check_size(body: &[u8]) -> Result<(), Failure> {
    if body.len() <= ENTRY_BYTES_MAX {
        return Ok(());
    }
    Err(Failure::new(Code::TooLarge, format!("The entry has {} bytes; the limit is {ENTRY_BYTES_MAX}.", body.len())))
}

fn overdue(sent: bool) -> Failure {
    if sent {
        return Failure::new(Code::Timeout, "Command timed out.");
    }
    Failure::new(Code::Unavailable, "No leader could take the command in time; it was not sent and has no effect.")
}

mod needs;
mod no_space;
mod reply;
mod routed;
#[cfg(test)]
mod tests;
mod window;
