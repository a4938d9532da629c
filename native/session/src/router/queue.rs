//! The requests that are not simply in a window, and what each of them waits for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_base::error::{Code, Failure};
use quorate_base::limits::{IN_FLIGHT_BYTES_MAX, IN_FLIGHT_MAX};
use quorate_base::planted::{self, Defect};
use quorate_store::kv::op::Txn;
use tokio::time::Instant;

use super::conflicts::{Access, Conflicts, accesses};
use super::coordinator::Coordinator;
use crate::pending::Routed;

/// Once the queue is full, a set of partitions may still have one part in so many of its limits.
const SHARES: usize = 16;

/// What a request waits for. Timers sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wait {
    /// The end of a backoff.
    Until(Instant),
    /// An earlier request for the same keys.
    Request(u64),
    /// The draining of a partition's window.
    Window(u16),
    /// Fewer transactions in progress on this set of partitions.
    Lane(u128),
    /// Newer routes.
    Routes,
    /// The answers to its coordinator's commands.
    Answers,
}

/// A queued request.
pub struct Request {
    pub command: Routed,
    pub txn: Txn,
    /// The current attempt, if it spans partitions.
    pub coordinator: Option<Box<Coordinator>>,
    /// How long the last aborted attempt took.
    pub last_attempt: Duration,
    /// The set of partitions whose limit of concurrent transactions it counts towards.
    pub lane: Option<u128>,
    /// The last reason for a retry, for the error at the deadline.
    pub setback: Option<(u16, Code)>,
}

struct Entry {
    accesses: Vec<Access>,
    deadline: Instant,
    bytes: usize,
    partitions: u128,
    wait: Option<Wait>,
}

/// The requests by their submission order. One that is taken keeps its place until it is removed.
#[derive(Default)]
pub struct Queue {
    requests: BTreeMap<u64, Request>,
    entries: BTreeMap<u64, Entry>,
    conflicts: Conflicts,
    ready: BTreeSet<u64>,
    waiting: BTreeSet<(Wait, u64)>,
    deadlines: BTreeSet<(Instant, u64)>,
    bytes: usize,
    /// The requests and their bytes, by the set of partitions that they were queued for.
    shares: BTreeMap<u128, (usize, usize)>,
}

impl Queue {
    pub fn first(&self) -> Option<u64> {
        self.entries.keys().next().copied()
    }

    /// The number of requests, and their bytes.
    pub fn size(&self) -> (usize, usize) {
        (self.entries.len(), self.bytes)
    }

    /// Whether every request waits for something. One that was taken and not put back would never be answered.
    pub fn is_idle(&self) -> bool {
        self.ready.is_empty() && self.requests.len() == self.entries.len() && self.waiting.len() == self.entries.len()
    }

    /// Fails with `Overloaded` when the queue is full. The requests for a dead partition can fill it, so it grows up to
    /// twice its size for those that wait for none of them, and whose `partitions` have little in it.
    pub fn check_room(&self, order: u64, txn: &Txn, partitions: u128) -> Result<(), Failure> {
        let fits = |count: usize, bytes: usize| count < IN_FLIGHT_MAX && bytes < IN_FLIGHT_BYTES_MAX;
        let is_bystander = || {
            let (count, bytes) = self.shares.get(&partitions).copied().unwrap_or_default();
            fits(count * SHARES, bytes * SHARES) && self.blocker(order, txn).is_none()
        };
        let (count, bytes) = self.size();
        if fits(count, bytes) || (fits(count / 2, bytes / 2) && is_bystander()) {
            return Ok(());
        }
        let message =
            format!("Too many requests in flight ({count}, {bytes} bytes). Wait for some to finish, then retry.");
        Err(Failure::new(Code::Overloaded, message))
    }

    /// Reserves the place of a request, and returns it as if taken.
    pub fn add(&mut self, command: Routed, txn: Txn, partitions: u128) -> Request {
        let order = command.origin.order;
        let deadline = command.deadline;
        let bytes = command.body.len();
        debug_assert!(!self.entries.contains_key(&order), "a request is queued once");
        let accesses = accesses(&txn);
        self.conflicts.add(order, &accesses);
        self.deadlines.insert((deadline, order));
        self.bytes += bytes;
        let share = self.shares.entry(partitions).or_default();
        *share = (share.0 + 1, share.1 + bytes);
        self.entries.insert(order, Entry { accesses, deadline, bytes, partitions, wait: None });
        Request { command, txn, coordinator: None, last_attempt: Duration::ZERO, lane: None, setback: None }
    }

    /// Puts a taken request back. Without `wait`, it is ready.
    pub fn put(&mut self, request: Request, wait: Option<Wait>) {
        let order = request.command.origin.order;
        debug_assert!(self.entries.contains_key(&order) && !self.requests.contains_key(&order), "it was taken");
        debug_assert!(!matches!(wait, Some(Wait::Request(other)) if other >= order), "requests wait for earlier ones");
        self.requests.insert(order, request);
        self.entries.entry(order).and_modify(|entry| entry.wait = wait);
        match wait {
            Some(wait) => self.waiting.insert((wait, order)),
            None => self.ready.insert(order),
        };
    }

    pub fn take(&mut self, order: u64) -> Option<Request> {
        self.ready.remove(&order);
        if let Some(wait) = self.entries.get_mut(&order)?.wait.take() {
            self.waiting.remove(&(wait, order));
        }
        self.requests.remove(&order)
    }

    /// Takes the oldest request that is ready.
    pub fn take_ready(&mut self) -> Option<Request> {
        self.take(*self.ready.first()?)
    }

    /// Frees the place of a taken request.
    pub fn remove(&mut self, order: u64) {
        debug_assert!(!self.requests.contains_key(&order), "it was taken");
        let Some(entry) = self.entries.remove(&order) else { return };
        self.conflicts.remove(order, &entry.accesses);
        self.deadlines.remove(&(entry.deadline, order));
        self.bytes -= entry.bytes;
        if let Some((count @ 2.., bytes)) = self.shares.remove(&entry.partitions) {
            self.shares.insert(entry.partitions, (count - 1, bytes - entry.bytes));
        }
        self.wake(Wait::Request(order));
    }

    /// An earlier request that `txn`, with this `order`, must wait for.
    pub fn blocker(&self, order: u64, txn: &Txn) -> Option<u64> {
        if self.first()? >= order || planted::is(Defect::ResubmittedOutOfOrder) {
            return None;
        }
        match self.entries.get(&order) {
            Some(entry) => self.conflicts.blocker(order, &entry.accesses),
            None => self.conflicts.blocker(order, &accesses(txn)),
        }
    }

    pub fn wake(&mut self, wait: Wait) {
        while self.wake_oldest(wait) {}
    }

    /// False if no request waits for this.
    pub fn wake_oldest(&mut self, wait: Wait) -> bool {
        let Some(&(_, order)) = self.waiting.range((wait, 0)..=(wait, u64::MAX)).next() else { return false };
        self.ready.insert(order);
        self.waiting.remove(&(wait, order))
    }

    /// Wakes the requests whose backoff or deadline has passed.
    pub fn wake_timers(&mut self, now: Instant) {
        while let Some(end) = self.next_backoff().filter(|end| *end <= now) {
            self.wake(Wait::Until(end));
        }
        while self.deadlines.first().is_some_and(|(deadline, _)| *deadline <= now) {
            self.ready.extend(self.deadlines.pop_first().map(|(_, order)| order));
        }
    }

    pub fn next_timer(&self) -> Option<Instant> {
        self.next_backoff().into_iter().chain(self.deadlines.first().map(|(deadline, _)| *deadline)).min()
    }

    fn next_backoff(&self) -> Option<Instant> {
        if let (Wait::Until(end), _) = self.waiting.first()? { Some(*end) } else { None }
    }

    pub fn into_requests(self) -> impl Iterator<Item = Request> {
        self.requests.into_values()
    }
}
