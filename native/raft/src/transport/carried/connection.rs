//! One connection: two streams, with keep-alive pings.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::ReadBuf;
use tokio::time::Instant;

use super::datagram::{Ack, Packet};
use super::path::Path;
use super::receiving::{Found, Receiving, WINDOW_FIRST};
use super::sending::Sending;

/// Ping the peer when nothing arrived for this long, or to ask for room when it had none.
const PING_EVERY: Duration = Duration::from_secs(1);
const PROBE_EVERY: Duration = Duration::from_millis(200);
/// Interval between attempts to open a connection.
const OPEN_EVERY: Duration = Duration::from_millis(100);
/// A peer that sends or acknowledges nothing for this long is considered dead.
const SILENCE: Duration = Duration::from_secs(10);
/// How long a connection that this side has finished waits for the other side to finish.
const LINGER: Duration = Duration::from_secs(20);

/// Identifies a connection: the other server, and the number chosen by the side that opened it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub peer: String,
    pub number: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Requested; the peer has not answered.
    Opening,
    Open,
    /// Ended, for the reason in `State::failure`.
    Ended,
}

/// The state of a connection and its reactions to events. It has no clock and sends nothing by itself.
pub(super) struct State {
    phase: Phase,
    failure: Option<(io::ErrorKind, &'static str)>,
    sending: Sending,
    receiving: Receiving,
    heard: Instant,
    /// When the next OPEN or PING is sent.
    call_at: Instant,
    reading: bool,
    writing: bool,
    done_since: Option<Instant>,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl State {
    /// `window` is the peer's initial window; `None` while it has not answered.
    pub(super) fn new(window: Option<u32>, path: Arc<Mutex<Path>>, now: Instant) -> State {
        State {
            phase: if window.is_some() { Phase::Open } else { Phase::Opening },
            failure: None,
            sending: Sending::new(window.unwrap_or(0), path),
            receiving: Receiving::new(),
            heard: now,
            call_at: if window.is_some() { now + PING_EVERY } else { now },
            reading: true,
            writing: true,
            done_since: None,
            reader: None,
            writer: None,
        }
    }

    /// Processes a packet from the peer.
    pub(super) fn take(&mut self, packet: Packet, now: Instant) {
        if self.phase == Phase::Ended {
            return;
        }
        self.heard = now;
        match packet {
            Packet::Open { .. } => {}
            Packet::Accept { window } => self.opened(window, now),
            Packet::Reset => self.end(io::ErrorKind::ConnectionReset, "the other server does not know this connection"),
            // Anything else that arrives before ACCEPT will be sent again.
            _ if self.phase == Phase::Opening => {}
            Packet::Data { ack, offset, last, bytes } => {
                self.acknowledged(ack, &[], now);
                if self.receiving.take(offset, last, bytes, now) {
                    wake(&mut self.reader);
                }
            }
            Packet::Ack { ack, early } => self.acknowledged(ack, &early, now),
            Packet::Ping { ack } => {
                self.acknowledged(ack, &[], now);
                self.receiving.ack_now(now);
            }
        }
    }

    fn opened(&mut self, window: u32, now: Instant) {
        if self.phase == Phase::Opening {
            self.phase = Phase::Open;
            self.sending.accepted(window);
            self.call_at = now + PING_EVERY;
            wake(&mut self.writer);
        }
    }

    fn acknowledged(&mut self, ack: Ack, early: &[(u64, u64)], now: Instant) {
        if self.sending.acknowledge(ack, early, now) {
            wake(&mut self.writer);
        }
    }

    /// Ends the connection; readers and writers get the error `why`.
    pub(super) fn end(&mut self, kind: io::ErrorKind, why: &'static str) {
        if self.phase != Phase::Ended {
            self.phase = Phase::Ended;
            self.failure = Some((kind, why));
            self.sending.abandon();
            wake(&mut self.reader);
            wake(&mut self.writer);
        }
    }

    /// The packets to send now. May end the connection when the peer is silent.
    pub(super) fn packets(&mut self, now: Instant) -> Vec<Packet> {
        let mut packets = Vec::new();
        match self.phase {
            Phase::Ended => {}
            Phase::Opening => {
                if self.call_at <= now {
                    self.call_at = now + OPEN_EVERY;
                    packets.push(Packet::Open { window: WINDOW_FIRST });
                }
            }
            Phase::Open => {
                self.check_life(now);
                if self.phase == Phase::Open {
                    self.open_packets(&mut packets, now);
                    self.check_done(now);
                } else {
                    packets.push(Packet::Reset);
                }
            }
        }
        packets
    }

    fn open_packets(&mut self, packets: &mut Vec<Packet>, now: Instant) {
        for piece in self.sending.pieces(now) {
            // Only ACK reports data that arrived out of order.
            let ack_at = self.receiving.ack_at();
            let ack = self.receiving.ack();
            if !self.receiving.ranges().is_empty()
                && let Some(at) = ack_at
            {
                self.receiving.ack_now(at);
            }
            packets.push(Packet::Data { ack, offset: piece.offset, last: piece.last, bytes: piece.bytes });
        }
        if self.call_at <= now || (self.sending.is_shut_out() && self.call_at > now + PROBE_EVERY) {
            let due = self.call_at <= now;
            self.call_at = now + if self.sending.is_shut_out() { PROBE_EVERY } else { PING_EVERY };
            if due && (self.sending.is_shut_out() || now >= self.heard + PING_EVERY) {
                packets.push(Packet::Ping { ack: self.receiving.ack() });
            }
        }
        if self.receiving.ack_at().is_some_and(|at| at <= now) {
            let early = self.receiving.ranges();
            packets.push(Packet::Ack { ack: self.receiving.ack(), early });
        }
    }

    fn check_life(&mut self, now: Instant) {
        let unheard = now >= self.heard + SILENCE;
        let unacknowledged = self.sending.waiting_since().is_some_and(|since| now >= since + SILENCE);
        if unheard || unacknowledged {
            self.end(io::ErrorKind::TimedOut, "the other server does not respond");
        }
    }

    /// Ends the connection when both sides have finished, or this side has and the other does not respond.
    fn check_done(&mut self, now: Instant) {
        if self.reading || self.writing {
            return;
        }
        let since = *self.done_since.get_or_insert(now);
        if (self.sending.is_finished() && self.receiving.is_ended()) || now >= since + LINGER {
            self.end(io::ErrorKind::ConnectionAborted, "it was closed");
        }
    }

    /// Whether the peer still sends data that nobody will read, after it has acknowledged everything from this side.
    pub(super) fn is_unwanted(&self) -> bool {
        !self.reading && !self.writing && self.sending.is_finished() && !self.receiving.is_ended()
    }

    /// When [`State::packets`] must be called next.
    pub(super) fn deadline(&self) -> Option<Instant> {
        match self.phase {
            Phase::Ended => None,
            Phase::Opening => Some(self.call_at),
            Phase::Open => {
                let done = self.done_since.map(|since| since + LINGER);
                [self.sending.deadline(), self.receiving.ack_at(), done]
                    .into_iter()
                    .flatten()
                    .chain([self.call_at])
                    .min()
            }
        }
    }

    /// Whether the connection is over.
    pub(super) fn has_ended(&self) -> bool {
        self.phase == Phase::Ended
    }

    fn error(&self) -> io::Error {
        let (kind, why) = self.failure.unwrap_or((io::ErrorKind::NotConnected, "it is not open"));
        io::Error::new(kind, why)
    }

    pub(super) fn poll_open(&mut self, context: &Context<'_>) -> Poll<io::Result<()>> {
        match self.phase {
            Phase::Open => Poll::Ready(Ok(())),
            Phase::Ended => Poll::Ready(Err(self.error())),
            Phase::Opening => {
                self.writer = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }

    pub(super) fn poll_read(
        &mut self,
        context: &Context<'_>,
        out: &mut ReadBuf<'_>,
        now: Instant,
    ) -> Poll<io::Result<()>> {
        match self.receiving.read(out) {
            Found::Bytes => {
                if self.receiving.has_room_to_tell() {
                    self.receiving.ack_now(now);
                }
                Poll::Ready(Ok(()))
            }
            Found::End => Poll::Ready(Ok(())),
            Found::Nothing if self.phase == Phase::Ended => Poll::Ready(Err(self.error())),
            Found::Nothing => {
                self.reader = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }

    pub(super) fn poll_write(&mut self, context: &Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.phase == Phase::Ended {
            return Poll::Ready(Err(self.error()));
        }
        match self.sending.write(bytes) {
            0 if !bytes.is_empty() => {
                self.writer = Some(context.waker().clone());
                Poll::Pending
            }
            taken => Poll::Ready(Ok(taken)),
        }
    }

    /// Sends everything written so far.
    pub(super) fn flush(&mut self) {
        self.sending.flush();
    }

    /// Fails once the connection is over.
    pub(super) fn check(&self) -> io::Result<()> {
        if self.phase == Phase::Ended { Err(self.error()) } else { Ok(()) }
    }

    /// Ends the outgoing stream.
    pub(super) fn finish(&mut self) {
        self.sending.finish();
    }

    /// The writer was dropped.
    pub(super) fn drop_writer(&mut self) {
        self.writing = false;
        self.finish();
    }

    /// The reader was dropped.
    pub(super) fn drop_reader(&mut self) {
        self.reading = false;
        self.receiving.discard();
    }
}

#[cfg(test)]
impl State {
    /// Bytes buffered in each direction.
    pub(super) fn held(&self) -> (usize, usize) {
        (self.sending.held(), self.receiving.held())
    }
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

/// A connection, shared by the hub and its two halves.
pub(super) struct Connection {
    pub key: Key,
    /// Shared by all connections to this peer.
    pub path: Arc<Mutex<Path>>,
    state: Mutex<State>,
}

impl Connection {
    /// `window` is as for [`State::new`].
    pub(super) fn new(key: Key, window: Option<u32>, path: Arc<Mutex<Path>>) -> Connection {
        Connection { key, state: Mutex::new(State::new(window, path.clone(), Instant::now())), path }
    }

    pub(super) fn lock(&self) -> parking_lot::MutexGuard<'_, State> {
        self.state.lock()
    }
}
