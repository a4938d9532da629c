//! The sender's side of append streams: frames in both directions, without interpreting them.

use bytes::Bytes;
use quorate_base::error::{Code, Failure};
use tokio::time::{Duration, Instant};

use super::frame::{Frame, FrameReader, FrameSink, kind};
use super::handshake::Purpose;
use super::peers::Peers;
use super::slot::OpenStream;

/// The sending half of an append stream.
pub struct AppendSender {
    sink: FrameSink,
    open: OpenStream,
}

/// The receiving half of an append stream.
pub struct AppendReceiver {
    reader: FrameReader,
}

impl Peers {
    /// Opens an append stream to node `to` at `address`, on a separate connection, `within` the timeout. Fails with
    /// `Unavailable`, `Timeout`, `Refused` (another cluster, another node, not a member yet), `Closed`.
    pub async fn open_append(
        &self,
        address: &str,
        to: u64,
        within: Duration,
    ) -> Result<(AppendSender, AppendReceiver), Failure> {
        let routed = self.route(to);
        let address = routed.as_deref().unwrap_or(address);
        let slot = self.slot(address)?;
        let me = self.identity();
        match self.dialer().connect(address, &me, Some(to), Purpose::Append, within).await {
            Ok((reader, sink, host)) => {
                slot.met(&host);
                Ok((AppendSender { sink, open: OpenStream::new(slot) }, AppendReceiver { reader }))
            }
            Err(failure) => {
                slot.failed(&failure.message);
                Err(failure)
            }
        }
    }
}

impl AppendSender {
    /// Queues a frame made of `parts`; large parts are shared, not copied. Fails with `TooLarge` and queues nothing.
    pub fn push(&mut self, parts: &[Bytes]) -> Result<(), Failure> {
        self.sink.push(kind::APPEND, parts)
    }

    /// Bytes queued and not yet handed to the operating system.
    pub fn queued(&self) -> usize {
        self.sink.queued()
    }

    /// Whether [`AppendSender::flush`] has something to do.
    pub fn unflushed(&self) -> bool {
        self.sink.unflushed()
    }

    /// When bytes were last sent, or, if none were queued then, when the first of the current ones was queued.
    pub fn progress(&self) -> Instant {
        self.sink.progress()
    }

    /// Sends what is queued. May be dropped at any time and called again. Fails with `Unavailable` when the
    /// connection breaks.
    pub async fn flush(&mut self) -> Result<(), Failure> {
        self.sink.flush().await
    }

    /// Adds a round trip measured on this stream to the statistics.
    pub fn round_trip(&self, sample: Duration) {
        self.open.slot().round_trip(sample);
    }

    /// Records in the statistics why this stream was abandoned.
    pub fn failed(&self, message: &str) {
        self.open.slot().failed(message);
    }
}

impl AppendReceiver {
    /// The next frame; `None` when the peer ended the stream. May be dropped without losing a frame. Fails with
    /// `Unavailable` when the connection breaks, with `Refused` on an unexpected frame.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        match self.reader.next().await? {
            None => Ok(None),
            Some(Frame { kind: kind::APPEND, body }) => Ok(Some(body)),
            Some(Frame { kind, .. }) => {
                let message = format!("{} sent an unexpected frame of kind {kind}.", self.reader.remote());
                Err(Failure::new(Code::Refused, message))
            }
        }
    }
}
