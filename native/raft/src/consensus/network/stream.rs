//! The connection of one append stream. It is kept from one `stream_append` to the next, because openraft starts a
//! new one for every heartbeat.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{APPENDS_IN_FLIGHT_MAX, SEND_QUEUE_BYTES};
use quorate_base::runtime::panics::task_failure;
use tokio::task::JoinHandle;
use tokio::time::{Duration, Instant, sleep};

use super::codec::{Answer, Request, decode_answer, encode_request};
use crate::transport::{AppendReceiver, AppendSender, Peers};

/// The timeout grows with the size of the unanswered requests, as if they were transmitted at this speed.
const BYTES_PER_SECOND: usize = 512 << 10;
/// Each stall halves that speed for the next stream, down to 16 KiB/s. A socket's buffer hides the progress of a slow
/// link, and the same requests would otherwise time out for ever.
const STALLS_MAX: u32 = 5;
/// The time that a smaller request takes says little about the speed of the link.
const LARGE_BYTES: usize = 64 << 10;

fn transmission(bytes: usize) -> Duration {
    Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND as f64)
}

/// Opens a stream in its own task, so that a caller that stops waiting does not cancel the attempt. Dropping it does.
pub(super) struct Opening(JoinHandle<Result<(AppendSender, AppendReceiver), Failure>>);

impl Opening {
    /// The attempt begins after `pause`. openraft's own back-off covers neither streams that fail to open nor those
    /// that the peer closes at once; it would retry in a tight loop.
    pub(super) fn new(peers: &Peers, address: &str, target: u64, within: Duration, pause: Duration) -> Opening {
        let (peers, address) = (peers.clone(), address.to_owned());
        Opening(tokio::spawn(async move {
            sleep(pause).await;
            peers.open_append(&address, target, within).await
        }))
    }

    /// Waits for the stream. May be dropped and called again until it has returned. `stalls` is what
    /// [`Stream::stalls`] of the previous stream returned.
    pub(super) async fn done(&mut self, stalls: u32) -> Result<Stream, Failure> {
        let lost = |error| Failure::internal(format!("A connection attempt failed: {}.", task_failure(error)));
        let (sender, receiver) = (&mut self.0).await.map_err(lost)??;
        let (sent, scratch) = (VecDeque::new(), BytesMut::new());
        Ok(Stream {
            sender,
            receiver,
            sent,
            bytes: 0,
            stale: 0,
            since: Instant::now(),
            unwritten: 0,
            stalls,
            probe: None,
            useful: false,
            scratch,
        })
    }
}

impl Drop for Opening {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// An open append stream, with the requests that wait for their answers, oldest first.
pub(super) struct Stream {
    sender: AppendSender,
    receiver: AppendReceiver,
    /// Size in bytes of each unanswered request.
    sent: VecDeque<usize>,
    bytes: usize,
    /// How many of the oldest belong to previous callers.
    stale: usize,
    /// When the oldest request became the oldest, or was written out if that was later.
    since: Instant,
    /// Requests queued since the last complete flush.
    unwritten: usize,
    /// Streams that stalled before this one, unless the link has since proved fast enough.
    stalls: u32,
    /// When a request without entries was sent while none was pending: its answer gives the round-trip time.
    probe: Option<Instant>,
    /// Whether the peer has answered anything on it.
    pub(super) useful: bool,
    scratch: BytesMut,
}

impl Stream {
    /// Prepares for a new caller: outstanding answers for the previous one will be skipped. False when the stream is
    /// useless: closed, or without an answer for `patience`.
    pub(super) fn renew(&mut self, patience: Duration) -> bool {
        self.stale = self.sent.len();
        self.probe = None;
        while let Some(answer) = self.receiver.next().now_or_never() {
            match answer.and_then(|answer| self.answered(answer)) {
                Ok(None) => {}
                Ok(Some(_)) | Err(_) => return false,
            }
        }
        self.stalls_at(patience).is_none_or(|at| Instant::now() < at)
    }

    /// Unanswered requests of the current caller.
    pub(super) fn pending(&self) -> usize {
        self.sent.len() - self.stale
    }

    /// Whether another request may be queued.
    pub(super) fn room(&self) -> bool {
        self.sent.len() < APPENDS_IN_FLIGHT_MAX && self.sender.queued() < SEND_QUEUE_BYTES
    }

    /// When the peer counts as stalled if nothing happens; `None` while no answer is expected.
    pub(super) fn stalls_at(&self, patience: Duration) -> Option<Instant> {
        if self.sent.is_empty() {
            return None;
        }
        let since = if self.sender.unflushed() { self.since.max(self.sender.progress()) } else { self.since };
        Some(since + patience + transmission(self.bytes) * (1 << self.stalls))
    }

    /// The number of stalls that the next stream must allow for, if this one has stalled.
    pub(super) fn stalls(&self) -> u32 {
        (self.stalls + u32::from(self.bytes >= LARGE_BYTES)).min(STALLS_MAX)
    }

    /// Queues `request`.
    pub(super) fn push(&mut self, request: &Request) -> Result<(), Failure> {
        let parts = encode_request(request, &mut self.scratch)?;
        self.sender.push(&parts)?;
        if self.sent.is_empty() {
            self.since = Instant::now();
            self.probe = request.entries.is_empty().then_some(self.since);
        }
        let bytes = parts.iter().map(Bytes::len).sum();
        self.sent.push_back(bytes);
        self.bytes += bytes;
        self.unwritten += 1;
        Ok(())
    }

    /// Skip the answers to the newest request and to all before it.
    pub(super) fn disown(&mut self) {
        self.stale = self.sent.len();
    }

    /// Writes what is queued and waits for an answer. `None` when the answer was for a previous caller, or when
    /// something was written. May be dropped at any time.
    pub(super) async fn turn(&mut self) -> Result<Option<Answer>, Failure> {
        let frame = tokio::select! {
            biased;
            frame = self.receiver.next() => frame?,
            flushed = self.sender.flush(), if self.sender.unflushed() => {
                // Writing later requests proves nothing: the socket of a dead peer accepts them too.
                if std::mem::take(&mut self.unwritten) >= self.sent.len() {
                    self.since = Instant::now();
                }
                return flushed.map(|()| None);
            }
        };
        self.answered(frame)
    }

    fn answered(&mut self, frame: Option<Bytes>) -> Result<Option<Answer>, Failure> {
        let Some(frame) = frame else {
            return Err(Failure::new(Code::Unavailable, "The peer closed the append stream."));
        };
        let answer = decode_answer(frame)?;
        let Some(bytes) = self.sent.pop_front() else {
            return Err(Failure::new(Code::Refused, "The peer answered a request that was not sent."));
        };
        self.bytes -= bytes;
        if bytes >= LARGE_BYTES && self.since.elapsed() < transmission(bytes) {
            self.stalls = 0;
        }
        self.useful = true;
        self.since = Instant::now();
        if let Some(probe) = self.probe.take() {
            self.sender.round_trip(probe.elapsed());
        }
        if self.stale > 0 {
            self.stale -= 1;
            return Ok(None);
        }
        Ok(Some(answer))
    }

    /// Records in the statistics why the stream was abandoned.
    pub(super) fn failed(&self, failure: &Failure) {
        self.sender.failed(&failure.message);
    }
}
