//! The ring of slots behind [`Pending`](super::Pending): its limits, batches and invariants.

use quorate_base::error::{Code, Failure};
use quorate_base::limits::{IN_FLIGHT_BYTES_MAX, IN_FLIGHT_MAX};

use super::{INDEX_UNKNOWN, SPAN_MAX, Slot, Window};

/// The commands for one batch.
pub(super) struct Fit {
    /// The sequence number after their range.
    pub end: u64,
    pub commands: usize,
    /// Of their bodies.
    pub bytes: usize,
}

impl Window {
    pub(super) fn has_room(&self, count: usize, bytes: usize) -> bool {
        self.count + count <= IN_FLIGHT_MAX
            && self.bytes + bytes <= IN_FLIGHT_BYTES_MAX
            && self.slots.len() + count <= SPAN_MAX
    }

    pub(super) fn check_room(&self, count: usize, bytes: usize) -> Result<(), Failure> {
        if self.closed {
            return Err(Failure::closed());
        }
        if !self.has_room(count, bytes) {
            let message = format!(
                "Too many requests in flight ({}, {} bytes). Wait for some to finish, then retry.",
                self.count, self.bytes
            );
            return Err(Failure::new(Code::Overloaded, message));
        }
        Ok(())
    }

    pub(super) fn slot(&mut self, sequence: u64) -> Option<&mut Slot> {
        let offset = sequence.checked_sub(self.base)? as usize;
        self.slots.get_mut(offset)?.as_mut()
    }

    /// How many commands from `from` on fit into a batch of `count` commands and `bytes` of bodies.
    pub(super) fn fitting(&self, from: u64, count: usize, bytes: usize) -> Fit {
        let mut end = from;
        let mut taken = 0;
        let mut size = 0;
        for slot in self.slots.range((from - self.base) as usize..) {
            if let Some(slot) = slot.as_ref().filter(|slot| self.reached.covers(slot.needs)) {
                if taken == count || (taken > 0 && size + slot.body.len() > bytes) {
                    break;
                }
                taken += 1;
                size += slot.body.len();
            }
            end += 1;
        }
        Fit { end, commands: taken, bytes: size }
    }

    /// The last unanswered command before `sequence` that was sent.
    pub(super) fn last_sent_before(&self, sequence: u64) -> Option<u64> {
        let mut earlier = self.slots.range(..(sequence - self.base) as usize);
        let offset = earlier.rposition(|slot| slot.as_ref().is_some_and(|slot| slot.sent_at.is_some()))?;
        Some(self.base + offset as u64)
    }

    pub(super) fn enumerate(&self) -> impl Iterator<Item = (u64, &Slot)> {
        let base = self.base;
        self.slots.iter().enumerate().filter_map(move |(offset, slot)| Some((base + offset as u64, slot.as_ref()?)))
    }

    pub(super) fn remove(&mut self, sequence: u64) -> Option<Slot> {
        let offset = sequence.checked_sub(self.base)? as usize;
        let slot = self.slots.get_mut(offset)?.take()?;
        if slot.origin.is_some() {
            self.routing.removed();
        }
        self.count -= 1;
        self.bytes -= slot.body.len();
        while let Some(None) = self.slots.front() {
            self.slots.pop_front();
            self.base += 1;
        }
        self.check_invariants();
        Some(slot)
    }

    pub(super) fn check_invariants(&self) {
        debug_assert!(self.slots.front().is_none_or(Option::is_some), "`base` is the oldest unanswered command");
        debug_assert!(self.closed || self.next_send <= self.base + self.slots.len() as u64, "only commands are sent");
        debug_assert!(self.count <= self.slots.len() && self.routing.in_flight() <= self.count);
        debug_assert_eq!(self.count == 0, self.slots.is_empty(), "every command leaves exactly once");
        debug_assert!(self.count > 0 || self.bytes == 0);
    }

    pub(super) fn note_applied(&mut self, sequence: u64, index: u64) {
        debug_assert!(
            index == INDEX_UNKNOWN
                || self.applied_index(sequence).is_none_or(|was| [INDEX_UNKNOWN, index].contains(&was)),
            "a command takes effect at most once"
        );
        let at = sequence as usize % SPAN_MAX;
        if self.applied.len() <= at {
            let len = (at + 1).next_power_of_two().min(SPAN_MAX);
            self.applied.resize(len, (0, 0));
        }
        self.applied[at] = (sequence, index);
    }

    pub(super) fn applied_index(&self, sequence: u64) -> Option<u64> {
        let (stored, index) = self.applied.get(sequence as usize % SPAN_MAX)?;
        (*stored == sequence).then_some(*index)
    }
}
