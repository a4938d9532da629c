//! The responses and watch events that wait for one client's socket, within a budget.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_session::protocol::Response;
use quorate_store::kv::op::Event;
use tokio::sync::Notify;

use super::budget::Share;
use super::users::Users;
use crate::node::reads::state::unread::Consumer;

/// What a queued event costs in addition to its bytes.
const EVENT_OVERHEAD: usize = 64;

#[derive(Default)]
struct Events {
    /// Each with its watch and the revision that follows it.
    queued: Vec<(u64, Bytes, u64)>,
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
    /// All outboxes that share the budget.
    all: Arc<Users<Outbox>>,
    pub wake: Notify,
}

impl Outbox {
    pub fn new(share: Share, all: &Arc<Users<Outbox>>) -> Arc<Outbox> {
        let state = State { share, responses: Vec::new(), response_bytes: 0, events: BTreeMap::new(), sending: 0 };
        all.add(Outbox { state: Mutex::new(state), all: all.clone(), wake: Notify::new() })
    }

    /// Queues a response without a payload. Their number is bounded by the requests in flight.
    pub fn push(&self, response: Response) {
        self.state.lock().responses.push(response);
        self.wake.notify_one();
    }

    /// Queues a response with a payload of `bytes`, unless that exceeds the budget.
    pub fn offer(&self, response: Response, bytes: usize) -> bool {
        let mut state = self.state.lock();
        if !state.share.try_take_fairly(bytes) {
            return false;
        }
        state.response_bytes += bytes;
        state.responses.push(response);
        drop(state);
        self.wake.notify_one();
        true
    }

    /// Queues an event. If the shared budget is used up, larger backlogs are dropped first. If there is still no room,
    /// the watch gets a compacted event in place of this and the following ones.
    pub fn event(&self, partition: u16, watch: u64, event: Bytes, next_revision: u64) {
        let bytes = event.len() + EVENT_OVERHEAD;
        loop {
            let mut state = self.state.lock();
            let State { share, events, .. } = &mut *state;
            let events = events.entry(partition).or_default();
            if !events.lost.contains_key(&watch) && share.try_take_spare(bytes) {
                events.bytes += bytes;
                events.queued.push((watch, event, next_revision));
                break;
            }
            // A client that is losing events already does not search again for each of them.
            let wanted = share.size_with(bytes).filter(|_| events.lost.is_empty());
            drop(state);
            let Some(larger) = wanted.and_then(|wanted| self.all.largest_above(wanted, Outbox::backlog)) else {
                self.state.lock().events.entry(partition).or_default().lost.insert(watch, next_revision);
                break;
            };
            larger.drop_backlog();
        }
        self.wake.notify_one();
    }

    /// The bytes of the events that can still be dropped.
    fn backlog(&self) -> usize {
        self.state.lock().events.values().map(|events| events.bytes).sum()
    }

    /// Replaces the queued events of each watch with a gap.
    fn drop_backlog(&self) {
        let mut state = self.state.lock();
        let State { share, events, .. } = &mut *state;
        for events in events.values_mut() {
            share.release(mem::take(&mut events.bytes));
            for (watch, _, next_revision) in mem::take(&mut events.queued) {
                let oldest = events.lost.entry(watch).or_default();
                *oldest = next_revision.max(*oldest);
            }
        }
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
        let Some(Events { queued, bytes, lost }) = state.events.remove(&partition) else { return Vec::new() };
        state.sending += bytes;
        let gaps = lost.into_iter().map(|(watch, oldest)| (watch, Bytes::from(Event::Compacted { oldest }.encode())));
        queued.into_iter().map(|(watch, event, _)| (watch, event)).chain(gaps).collect()
    }

    /// All that was taken has been written to the socket.
    pub fn sent(&self, consumer: &Consumer) {
        let mut state = self.state.lock();
        let bytes = mem::take(&mut state.sending);
        state.share.release(bytes);
        consumer.consumed(bytes, || state.responses.is_empty());
    }
}
