//! The window's interface to the router. A routed command that is refused with `Moved` or `Busy` is not answered, but
//! kept for the router to resubmit.

use std::sync::Arc;
use std::time::Duration;
use std::{iter, mem};

use bytes::Bytes;
use quorate_base::error::{Code, Failure};
use quorate_base::runtime::coarse;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{Due, INDEX_UNKNOWN, Needs, Pending, Reply, Slot, Window, check_size};

/// The request behind a routed command.
#[derive(Clone, Copy)]
pub struct Origin {
    /// Its position in the sender's submission order, across all partitions.
    pub order: u64,
    /// The ticket that its caller has; 0 until it is accepted.
    pub ticket: u64,
    /// How often it has been refused.
    pub refusals: u8,
}

/// A command on its way between the router and a window.
pub struct Routed {
    pub origin: Origin,
    pub body: Bytes,
    pub deadline: Instant,
    pub reply: Reply,
}

/// A window's routed commands.
#[derive(Default)]
pub(super) struct Routing {
    in_flight: usize,
    refused: Vec<(Routed, Code)>,
    /// Wakes the router.
    wake: Option<Arc<Notify>>,
    /// The router waits for `in_flight` to reach 0.
    draining: bool,
}

impl Routing {
    fn notify(&self) {
        self.wake.iter().for_each(|wake| wake.notify_one());
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight
    }

    pub(super) fn removed(&mut self) {
        self.in_flight -= 1;
        if self.in_flight == 0 && mem::take(&mut self.draining) {
            self.notify();
        }
    }

    pub(super) fn close(&mut self) -> Vec<Due> {
        let refused = mem::take(self).refused.into_iter();
        refused.map(|(command, _)| (command.origin.ticket, command.reply, Err(Failure::closed()))).collect()
    }
}

impl Pending {
    /// As [`Pending::submit`], but returns the command's ticket in this window, or the command itself on failure.
    pub fn submit_routed(&self, command: Routed, needs: Needs, wake: &Arc<Notify>) -> Result<u64, (Failure, Routed)> {
        let mut window = self.window.lock();
        let bytes = command.body.len();
        if let Err(failure) = check_size(&command.body).and_then(|()| window.check_room(1, bytes)) {
            return Err((failure, command));
        }
        window.routing.in_flight += 1;
        window.routing.wake.get_or_insert_with(|| wake.clone());
        let Routed { origin, body, deadline, reply } = command;
        let slot = Slot { body, needs, deadline, reply, sent_at: None, origin: Some(origin) };
        Ok(self.tickets | self.push(window, bytes, iter::once(slot)))
    }

    /// Accepts a small command that completes earlier work, even if the window is full. A closed window drops it.
    pub fn submit_follow_up(&self, body: Bytes, timeout: Duration, reply: Reply) {
        let window = self.window.lock();
        let deadline = coarse::deadline(timeout);
        if !window.closed {
            let slot = Slot { body, needs: Needs::NOTHING, deadline, reply, sent_at: None, origin: None };
            self.push(window, slot.body.len(), iter::once(slot));
        }
    }

    /// Removes the refused commands.
    pub fn take_refused(&self) -> Vec<(Routed, Code)> {
        mem::take(&mut self.window.lock().routing.refused)
    }

    /// Whether every routed command has been answered or taken back. If not, the router is woken when that changes.
    pub fn is_drained(&self) -> bool {
        let routing = &mut self.window.lock().routing;
        routing.draining = routing.in_flight > 0;
        routing.in_flight == 0 && routing.refused.is_empty()
    }

    /// Whether a request before `order` is here.
    pub fn has_routed_before(&self, order: u64) -> bool {
        let window = self.window.lock();
        let refused = window.routing.refused.iter().map(|(command, _)| command.origin);
        window.enumerate().filter_map(|(_, slot)| slot.origin).chain(refused).any(|origin| origin.order < order)
    }

    /// Handles `Moved` or `Busy`. Returns the answer of a command that is not routed.
    pub(super) fn refuse(&self, window: &mut Window, sequence: u64, failure: Failure) -> Option<Due> {
        let slot = window.remove(sequence)?;
        let Some(origin) = slot.origin else { return Some(self.due(sequence, slot, Err(failure))) };
        // It may yet take effect under another sequence number.
        window.note_applied(sequence, INDEX_UNKNOWN);
        let origin = Origin { ticket: self.ticket(sequence, &slot), ..origin };
        let command = Routed { origin, body: slot.body, deadline: slot.deadline, reply: slot.reply };
        window.routing.refused.push((command, failure.code));
        window.routing.notify();
        None
    }
}
