//! The sending side of one direction of a connection: splits the stream into datagrams and retransmits lost ones.
//!
//! A segment is lost if one that was sent later has arrived and reordering no longer explains that (as in RACK,
//! RFC 8985). A timeout proves less: the link may have become slow. So it retransmits only the oldest data, and each
//! further timeout sends half as much. The wait grows only linearly, since a late heartbeat costs an election.
//! Both count as a loss for the path: if the segments are too large for the host's queue, no later one ever arrives.
//! [`Path`] provides the timeouts and the congestion window.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use quorate_base::limits::{CARRIED_SEGMENTS_MAX, CARRIED_WINDOW_BYTES};
use tokio::time::Instant;

use super::datagram::{Ack, PAYLOAD_BYTES_MAX};
use super::path::{Departure, Path, SMALL_BYTES};

/// Backing off stops at this multiple of the timeout, and at this duration.
const BACKOFF_MAX: (u32, Duration) = (8, Duration::from_secs(1));

#[derive(Clone, Copy, PartialEq, Eq)]
enum Status {
    InFlight,
    /// Waits for room in the congestion window.
    Lost,
    /// The receiver has it, after a gap.
    Arrived,
}

#[derive(Clone)]
struct Segment {
    offset: u64,
    bytes: Bytes,
    last: bool,
    status: Status,
    first_sent: Instant,
    /// Its latest transmission, and the number of that among all of this stream.
    sent: Departure,
    number: u64,
    retransmitted: bool,
}

impl Segment {
    fn end(&self) -> u64 {
        self.offset + self.len() as u64
    }

    /// The end of the stream counts as one byte.
    fn len(&self) -> usize {
        self.bytes.len() + usize::from(self.last)
    }

    fn piece(&self) -> Piece {
        Piece { offset: self.offset, last: self.last, bytes: self.bytes.clone() }
    }
}

/// A piece of the stream for one datagram.
#[derive(Debug)]
pub(super) struct Piece {
    pub offset: u64,
    pub last: bool,
    pub bytes: Bytes,
}

/// Sends a stream. Buffers at most [`CARRIED_WINDOW_BYTES`] of unacknowledged data.
pub(super) struct Sending {
    /// Written but not sent yet; begins at `next`.
    unsent: BytesMut,
    next: u64,
    /// Up to here small pieces are sent too; beyond it, only full datagrams.
    flushed: u64,
    /// The stream ends after what is written.
    finishing: bool,
    last_sent: bool,
    /// Sent and not yet acknowledged without a gap.
    segments: VecDeque<Segment>,
    segment_bytes: usize,
    /// The bytes of those that are in flight; the path counts them too.
    flight: usize,
    /// When data was last acknowledged without a gap.
    progressed: Option<Instant>,
    /// The end of the receiver's window.
    right_edge: u64,
    transmissions: u64,
    /// The number of the latest transmission that has certainly arrived.
    newest_arrived: u64,
    /// When the retransmission timer was restarted, by an acknowledgement or a timeout.
    restarted: Option<Instant>,
    /// Timeouts since the last acknowledgement.
    timeouts: u32,
    path: Arc<Mutex<Path>>,
}

impl Drop for Sending {
    fn drop(&mut self) {
        self.abandon();
    }
}

impl Sending {
    /// For a receiver with room for `window` bytes, at the other end of `path`.
    pub(super) fn new(window: u32, path: Arc<Mutex<Path>>) -> Sending {
        Sending {
            unsent: BytesMut::new(),
            next: 0,
            flushed: 0,
            finishing: false,
            last_sent: false,
            segments: VecDeque::new(),
            segment_bytes: 0,
            flight: 0,
            progressed: None,
            right_edge: window.into(),
            transmissions: 0,
            newest_arrived: 0,
            restarted: None,
            timeouts: 0,
            path,
        }
    }

    /// The receiver has accepted the connection, with room for `window` bytes.
    pub(super) fn accepted(&mut self, window: u32) {
        self.right_edge = window.into();
    }

    /// The connection has ended: leaves its part of the congestion window to the others.
    pub(super) fn abandon(&mut self) {
        self.segments.clear();
        self.path.lock().set_flight(&mut self.flight, 0);
    }

    /// Accepts as much of `bytes` as there is room for; returns the number of bytes.
    pub(super) fn write(&mut self, bytes: &[u8]) -> usize {
        let taken = bytes.len().min(self.room());
        self.unsent.extend_from_slice(&bytes[..taken]);
        taken
    }

    /// Bytes that can be written now. Little is buffered beyond the congestion window, so that the progress of the
    /// writer, on which its timeouts depend, is that of the link.
    fn room(&self) -> usize {
        if self.finishing {
            return 0;
        }
        let unsent_max = self.path.lock().window().max(PAYLOAD_BYTES_MAX / 2);
        unsent_max.min(CARRIED_WINDOW_BYTES.saturating_sub(self.segment_bytes)).saturating_sub(self.unsent.len())
    }

    /// Allows everything written so far to be sent, even as a small piece.
    pub(super) fn flush(&mut self) {
        self.flushed = self.next + self.unsent.len() as u64;
    }

    /// Ends the stream here.
    pub(super) fn finish(&mut self) {
        self.finishing = true;
        self.flush();
    }

    /// Whether nothing is unsent or unacknowledged.
    pub(super) fn is_done(&self) -> bool {
        self.unsent.is_empty() && self.segments.is_empty() && (!self.finishing || self.last_sent)
    }

    /// Whether the stream was ended and its end is acknowledged.
    pub(super) fn is_finished(&self) -> bool {
        self.finishing && self.is_done()
    }

    /// Since when data is in flight without any acknowledgement.
    pub(super) fn waiting_since(&self) -> Option<Instant> {
        self.segments.front().map(|segment| Some(segment.first_sent).max(self.progressed).unwrap_or(segment.first_sent))
    }

    /// Whether only the receiver's window blocks sending, so that it must be asked for room.
    pub(super) fn is_shut_out(&self) -> bool {
        if !self.segments.is_empty() {
            return false;
        }
        let path = self.path.lock();
        self.wants_to_send(path.segment_bytes(0)) && self.next_piece_len(&path).is_none()
    }

    /// Processes an acknowledgement. True when it acknowledges something new.
    pub(super) fn acknowledge(&mut self, ack: Ack, early: &[(u64, u64)], now: Instant) -> bool {
        if ack.next > self.next + u64::from(self.last_sent) {
            return false;
        }
        self.right_edge = self.right_edge.max(ack.next + u64::from(ack.window));
        let reach = early.iter().fold(ack.next, |reach, (_, end)| reach.max(*end));
        let mut path = self.path.lock();
        let mut newest: Option<Segment> = None;
        let mut flight = self.flight;
        for segment in self.segments.iter_mut().take_while(|segment| segment.end() <= reach) {
            let covers = |(begin, end): &(u64, u64)| *begin <= segment.offset && segment.end() <= *end;
            if segment.status == Status::Arrived || !(segment.end() <= ack.next || early.iter().any(covers)) {
                continue;
            }
            if std::mem::replace(&mut segment.status, Status::Arrived) == Status::InFlight {
                flight -= segment.len();
            }
            path.count_delivered(segment.len());
            if !segment.retransmitted {
                if segment.number < self.newest_arrived {
                    path.reordered(now);
                }
                self.newest_arrived = self.newest_arrived.max(segment.number);
            }
            if newest.as_ref().is_none_or(|newest| newest.number < segment.number) {
                newest = Some(segment.clone());
            }
        }
        path.set_flight(&mut self.flight, flight);
        // The others may have waited for this acknowledgement because their own were lost.
        if let Some(segment) = &newest {
            match segment.retransmitted {
                false => path.sample(segment.sent, segment.len(), now),
                true => path.sample_ambiguous(segment.first_sent, segment.len(), now),
            }
            (self.restarted, self.timeouts) = (Some(now), 0);
        }
        let mut freed = false;
        while let Some(first) = self.segments.front()
            && first.end() <= ack.next
        {
            self.segment_bytes -= first.bytes.len();
            self.segments.pop_front();
            (self.progressed, freed) = (Some(now), true);
        }
        freed || newest.is_some()
    }

    /// The pieces to send now: first lost ones, then new ones, within both windows.
    pub(super) fn pieces(&mut self, now: Instant) -> Vec<Piece> {
        let shared = self.path.clone();
        let path = &mut *shared.lock();
        let mut pieces = Vec::new();
        self.detect_losses(path, now);
        if self.timeout_at(path).is_some_and(|at| at <= now) {
            self.time_out(path, now, &mut pieces);
        }
        let mut index = 0;
        while let Some(segment) = self.segments.get(index) {
            if segment.status == Status::Lost {
                let len = segment.bytes.len().min(path.segment_bytes(self.flight));
                if !path.admits(self.flight, len) {
                    return pieces;
                }
                pieces.push(self.retransmit(index, len, path, now));
            }
            index += 1;
        }
        while let Some(len) = self.next_piece_len(path) {
            pieces.push(self.transmit(len, path, now));
        }
        pieces
    }

    fn detect_losses(&mut self, path: &mut Path, now: Instant) {
        let (wait, mut flight) = (path.reordering_timeout(), self.flight);
        for segment in &mut self.segments {
            if segment.status == Status::InFlight
                && segment.number < self.newest_arrived
                && segment.sent.at + wait <= now
            {
                segment.status = Status::Lost;
                flight -= segment.len();
                path.lost(segment.len(), now);
            }
        }
        path.set_flight(&mut self.flight, flight);
    }

    /// Retransmits the first overdue data, even if the congestion window is full.
    fn time_out(&mut self, path: &mut Path, now: Instant, pieces: &mut Vec<Piece>) {
        let mut budget = (path.segment_bytes(self.flight) >> self.timeouts.min(16)).max(SMALL_BYTES);
        let mut index = 0;
        while let Some(segment) = self.segments.get(index) {
            if segment.status == Status::InFlight && segment.sent.at + path.timeout(segment.sent) <= now {
                if segment.bytes.len() > budget && !pieces.is_empty() {
                    break;
                }
                let len = segment.bytes.len().min(budget);
                budget -= len;
                path.lost(segment.len(), now);
                pieces.push(self.retransmit(index, len, path, now));
            }
            index += 1;
        }
        (self.restarted, self.timeouts) = (Some(now), self.timeouts.saturating_add(1));
    }

    /// Sends the first `len` bytes of a segment again; the rest becomes a segment of its own.
    fn retransmit(&mut self, index: usize, len: usize, path: &mut Path, now: Instant) -> Piece {
        let segment = &mut self.segments[index];
        if len < segment.bytes.len() {
            let bytes = segment.bytes.split_off(len);
            let rest = Segment { offset: segment.offset + len as u64, bytes, ..segment.clone() };
            segment.last = false;
            self.segments.insert(index + 1, rest);
        }
        let segment = &mut self.segments[index];
        if std::mem::replace(&mut segment.status, Status::InFlight) == Status::Lost {
            let flight = self.flight + segment.len();
            path.set_flight(&mut self.flight, flight);
        }
        self.transmissions += 1;
        (segment.sent, segment.number, segment.retransmitted) = (path.departure(now), self.transmissions, true);
        segment.piece()
    }

    /// Sends the next `len` unsent bytes.
    fn transmit(&mut self, len: usize, path: &mut Path, now: Instant) -> Piece {
        let bytes = self.unsent.split_to(len).freeze();
        let last = self.finishing && self.unsent.is_empty();
        let flight = self.flight + len + usize::from(last);
        path.set_flight(&mut self.flight, flight);
        self.transmissions += 1;
        let segment = Segment {
            offset: self.next,
            bytes,
            last,
            status: Status::InFlight,
            first_sent: now,
            sent: path.departure(now),
            number: self.transmissions,
            retransmitted: false,
        };
        self.next += len as u64;
        self.last_sent |= last;
        self.segment_bytes += len;
        let piece = segment.piece();
        self.segments.push_back(segment);
        piece
    }

    /// Less than a `full` segment is sent when part of it was flushed; the end alone is always sent.
    fn wants_to_send(&self, full: usize) -> bool {
        match self.unsent.len() {
            0 => self.finishing && !self.last_sent,
            len => len >= full.min(PAYLOAD_BYTES_MAX / 2) || self.flushed > self.next,
        }
    }

    /// Length of the next new piece; `None` when nothing may be sent now. The end of the stream alone is a piece of
    /// length 0.
    fn next_piece_len(&self, path: &Path) -> Option<usize> {
        let full = path.segment_bytes(self.flight);
        if !self.wants_to_send(full) || self.segments.len() >= CARRIED_SEGMENTS_MAX {
            return None;
        }
        let whole = self.unsent.len().min(full);
        let len = self.right_edge.saturating_sub(self.next).min(whole as u64) as usize;
        // The end needs no room; a full piece is not split to use a few bytes of the receiver's window.
        let worthwhile = len == whole || len >= full / 2;
        (worthwhile && path.admits(self.flight, len)).then_some(len)
    }

    /// The segment in flight that was sent first.
    fn oldest(&self) -> Option<&Segment> {
        self.segments.iter().filter(|segment| segment.status == Status::InFlight).min_by_key(|segment| segment.number)
    }

    fn timeout_at(&self, path: &Path) -> Option<Instant> {
        let sent = self.oldest()?.sent;
        let (timeout, (factor_max, longest)) = (path.timeout(sent), BACKOFF_MAX);
        let backed_off = (timeout * self.timeouts.div_ceil(2).min(factor_max)).min(longest).max(timeout);
        Some(self.restarted.map_or(sent.at, |at| at.max(sent.at)) + backed_off)
    }

    /// When a retransmission may become due.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let path = self.path.lock();
        let overtaken = self.oldest().filter(|segment| segment.number < self.newest_arrived);
        let lost_at = overtaken.map(|segment| segment.sent.at + path.reordering_timeout());
        lost_at.into_iter().chain(self.timeout_at(&path)).min()
    }

    /// Number of buffered bytes that are not acknowledged yet.
    #[cfg(test)]
    pub(super) fn held(&self) -> usize {
        self.unsent.len() + self.segment_bytes
    }
}
