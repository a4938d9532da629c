//! The responses and watch events that wait for one client's socket, within a budget.

use std::collections::BTreeMap;
use std::mem;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::budget::Share;
use crate::kv::op::Event;
use crate::protocol::Response;

/// What a queued event costs in addition to its bytes.
const EVENT_OVERHEAD: usize = 64;

#[derive(Default)]
struct Events {
    queued: Vec<(u64, Bytes)>,
    bytes: usize,
    /// Watches whose events were dropped, each with the first revision after the gap.
    lost: BTreeMap<u64, u64>,
}

struct State {
    share: Share,
    responses: Vec<Response>,
    response_bytes: usize,
    /// By partition.
    events: BTreeMap<u16, Events>,
    /// Bytes that were taken, but are not written to the socket yet.
    sending: usize,
}

/// Filled by any thread, emptied by the connection's task.
pub struct Outbox {
    state: Mutex<State>,
    pub wake: Notify,
}

impl Outbox {
    pub fn new(share: Share) -> Outbox {
        let state = State { share, responses: Vec::new(), response_bytes: 0, events: BTreeMap::new(), sending: 0 };
        Outbox { state: Mutex::new(state), wake: Notify::new() }
    }

    /// Queues a response without a payload. Their number is bounded by the requests in flight.
    pub fn push(&self, response: Response) {
        self.state.lock().responses.push(response);
        self.wake.notify_one();
    }

    /// Queues a response with a payload of `bytes`, unless that exceeds the budget.
    pub fn offer(&self, response: Response, bytes: usize) -> bool {
        let mut state = self.state.lock();
        if !state.share.try_take(bytes) {
            return false;
        }
        state.response_bytes += bytes;
        state.responses.push(response);
        drop(state);
        self.wake.notify_one();
        true
    }

    /// Queues an event. Over budget, the watch gets a compacted event in place of this and the following ones.
    pub fn event(&self, partition: u16, watch: u64, event: Bytes, next_revision: u64) {
        let mut state = self.state.lock();
        let State { share, events, .. } = &mut *state;
        let (events, bytes) = (events.entry(partition).or_default(), event.len() + EVENT_OVERHEAD);
        if !events.lost.contains_key(&watch) && share.try_take_spare(bytes) {
            events.bytes += bytes;
            events.queued.push((watch, event));
        } else {
            events.lost.insert(watch, next_revision);
        }
        drop(state);
        self.wake.notify_one();
    }

    pub fn has_events(&self) -> bool {
        !self.state.lock().events.is_empty()
    }

    pub fn take_responses(&self) -> Vec<Response> {
        let mut state = self.state.lock();
        state.sending += mem::take(&mut state.response_bytes);
        mem::take(&mut state.responses)
    }

    /// Takes a partition's events. Call it between two transactions.
    pub fn take_events(&self, partition: u16) -> Vec<(u64, Bytes)> {
        let mut state = self.state.lock();
        let Some(Events { mut queued, bytes, lost }) = state.events.remove(&partition) else { return Vec::new() };
        state.sending += bytes;
        queued.extend(lost.into_iter().map(|(watch, oldest)| (watch, Event::Compacted { oldest }.encode().into())));
        queued
    }

    /// All that was taken has been written to the socket.
    pub fn sent(&self) {
        let mut state = self.state.lock();
        let bytes = mem::take(&mut state.sending);
        state.share.release(bytes);
    }
}
