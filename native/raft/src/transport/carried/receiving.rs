//! The receiving side of one direction of a connection: restores the order of datagrams and acknowledges them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::{Buf, Bytes};
use quorate_base::limits::{CARRIED_SEGMENTS_MAX, CARRIED_WINDOW_BYTES};
use tokio::io::ReadBuf;
use tokio::time::Instant;

use super::datagram::{Ack, PAYLOAD_BYTES_MAX, RANGES_MAX};

/// How long an acknowledgement waits for data in the other direction that can carry it.
const ACK_DELAY: Duration = Duration::from_millis(5);
/// This many bytes are acknowledged immediately.
const ACK_BYTES: u64 = 2 * PAYLOAD_BYTES_MAX as u64;

/// The result of a read.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// Bytes.
    Bytes,
    /// The end of the stream.
    End,
    /// Nothing yet.
    Nothing,
}

/// Receives a stream. Buffers at most [`CARRIED_WINDOW_BYTES`] of unread data.
pub(super) struct Receiving {
    /// The next expected offset; the end of the stream counts as one byte.
    next: u64,
    /// The offset of the next read.
    read: u64,
    ready: VecDeque<Bytes>,
    /// Data received after a gap: bytes, and whether the stream ends after them.
    early: BTreeMap<u64, (Bytes, bool)>,
    ended: bool,
    /// Incoming data is discarded: the reader was dropped.
    discarding: bool,
    /// When an acknowledgement is due.
    ack_at: Option<Instant>,
    /// The acknowledged offset and the end of the window that were sent last.
    told: (u64, u64),
}

/// Initial window, before anything is received.
pub(super) const WINDOW_FIRST: u32 = CARRIED_WINDOW_BYTES as u32;

impl Receiving {
    /// Starts at the beginning, with [`WINDOW_FIRST`] announced to the sender.
    pub(super) fn new() -> Receiving {
        Receiving {
            next: 0,
            read: 0,
            ready: VecDeque::new(),
            early: BTreeMap::new(),
            ended: false,
            discarding: false,
            ack_at: None,
            told: (0, WINDOW_FIRST.into()),
        }
    }

    /// Processes a datagram of the stream. True when there is new data to read.
    pub(super) fn take(&mut self, offset: u64, last: bool, bytes: Bytes, now: Instant) -> bool {
        let end = offset + bytes.len() as u64 + u64::from(last);
        // Nothing new, or beyond the announced window: the sender needs an acknowledgement.
        if end <= self.next || end > self.right_edge() + 1 {
            self.ack_at = Some(now);
            return false;
        }
        if offset > self.next {
            self.keep_early(offset, last, bytes);
            self.ack_at = Some(now);
            return false;
        }
        let gap = !self.early.is_empty();
        self.append(offset, last, bytes);
        while let Some(first) = self.early.first_entry()
            && *first.key() <= self.next
        {
            let (offset, (bytes, last)) = first.remove_entry();
            self.append(offset, last, bytes);
        }
        let soon = if gap || self.ended || self.next - self.told.0 >= ACK_BYTES { now } else { now + ACK_DELAY };
        self.ack_at = Some(self.ack_at.map_or(soon, |at| at.min(soon)));
        true
    }

    /// A retransmission may be a part of the original. Only the larger of the two is kept.
    fn keep_early(&mut self, offset: u64, last: bool, bytes: Bytes) {
        let end_of = |offset: u64, bytes: &Bytes, last: bool| offset + bytes.len() as u64 + u64::from(last);
        let end = end_of(offset, &bytes, last);
        let before = self.early.range(..=offset).next_back();
        if before.is_some_and(|(begin, (bytes, last))| end_of(*begin, bytes, *last) >= end) {
            return;
        }
        while let Some((&begin, (bytes, last))) = self.early.range(offset..).next()
            && end_of(begin, bytes, *last) <= end
        {
            self.early.remove(&begin);
        }
        if self.early.len() < CARRIED_SEGMENTS_MAX {
            self.early.insert(offset, (bytes, last));
        }
    }

    fn append(&mut self, offset: u64, last: bool, mut bytes: Bytes) {
        let known = (self.next - offset).min(bytes.len() as u64 + u64::from(last));
        if self.ended || known == bytes.len() as u64 + u64::from(last) {
            return;
        }
        bytes.advance(known as usize);
        self.next += bytes.len() as u64 + u64::from(last);
        self.ended = last;
        if self.discarding {
            self.read += bytes.len() as u64;
        } else if !bytes.is_empty() {
            self.ready.push_back(bytes);
        }
    }

    /// Fills `out` with the next data.
    pub(super) fn read(&mut self, out: &mut ReadBuf<'_>) -> Found {
        let mut filled = 0;
        while out.remaining() > 0
            && let Some(first) = self.ready.front_mut()
        {
            let part = first.split_to(first.len().min(out.remaining()));
            out.put_slice(&part);
            filled += part.len();
            if first.is_empty() {
                self.ready.pop_front();
            }
        }
        self.read += filled as u64;
        match filled {
            0 if self.ended => Found::End,
            0 => Found::Nothing,
            _ => Found::Bytes,
        }
    }

    /// After a read: whether the sender should be told immediately that there is room again.
    pub(super) fn has_room_to_tell(&self) -> bool {
        !self.ended && self.right_edge() >= self.told.1 + CARRIED_WINDOW_BYTES as u64 / 2
    }

    /// The reader was dropped: acknowledge and discard incoming data.
    pub(super) fn discard(&mut self) {
        self.discarding = true;
        self.read += self.ready.drain(..).map(|bytes| bytes.len() as u64).sum::<u64>();
    }

    /// Whether the other side ended the stream and all of it has arrived.
    pub(super) fn is_ended(&self) -> bool {
        self.ended
    }

    /// Makes an acknowledgement due now.
    pub(super) fn ack_now(&mut self, now: Instant) {
        self.ack_at = Some(now);
    }

    /// When an acknowledgement is due.
    pub(super) fn ack_at(&self) -> Option<Instant> {
        self.ack_at
    }

    /// The current acknowledgement, which then counts as sent.
    pub(super) fn ack(&mut self) -> Ack {
        self.ack_at = None;
        self.told = (self.next, self.right_edge());
        Ack { next: self.next, window: self.right_edge().saturating_sub(self.next) as u32 }
    }

    /// The ranges received after a gap.
    pub(super) fn ranges(&self) -> Vec<(u64, u64)> {
        let mut ranges: Vec<(u64, u64)> = Vec::new();
        for (offset, (bytes, last)) in &self.early {
            let end = offset + bytes.len() as u64 + u64::from(*last);
            match ranges.last_mut() {
                Some(range) if range.1 == *offset => range.1 = end,
                _ => ranges.push((*offset, end)),
            }
        }
        ranges.truncate(RANGES_MAX);
        ranges
    }

    /// The end of the window.
    fn right_edge(&self) -> u64 {
        self.read + CARRIED_WINDOW_BYTES as u64
    }

    /// Number of buffered bytes that are not read yet.
    #[cfg(test)]
    pub(super) fn held(&self) -> usize {
        let early: usize = self.early.values().map(|(bytes, _)| bytes.len()).sum();
        self.ready.iter().map(Bytes::len).sum::<usize>() + early
    }
}
