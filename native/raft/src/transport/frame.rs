//! Frames, the messages on a connection.
//!
//! ```text
//! frame := length u32 (of what follows) · kind u8 · group u16 · body
//! ```

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use futures_util::StreamExt;
use quorate_base::codec::Reader;
use quorate_base::error::{Code, Failure};
use quorate_base::memory;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::time::{Duration, Instant, timeout_at};
use tokio_util::codec::{FramedRead, LengthDelimitedCodec};
use tokio_util::io::poll_write_buf;

use super::segments::Segments;
use super::wire::{ReadHalf, WriteHalf};

/// The group of the node itself, in its frames.
pub(super) const OWN: u16 = 0;
/// The number in the frames of all groups that have a name, which HELLO says. Releases that do not know them refuse the number;
/// otherwise a group's member would take their node for one of its own.
pub(super) const NAMED: u16 = u16::MAX;

/// Kinds of frames.
pub mod kind {
    pub const HELLO: u8 = 1;
    pub const WELCOME: u8 = 2;
    pub const REFUSED: u8 = 3;
    pub const REQUEST: u8 = 4;
    pub const ANSWER: u8 = 5;
    pub const PING: u8 = 6;
    pub const PONG: u8 = 7;
    pub const APPEND: u8 = 8;
    pub const SNAPSHOT_HEAD: u8 = 9;
    pub const SNAPSHOT_CHUNK: u8 = 10;
    pub const SNAPSHOT_END: u8 = 11;
    pub const SNAPSHOT_BUSY: u8 = 12;
    pub const SNAPSHOT_ANSWER: u8 = 13;
    pub const RELAY: u8 = 14;
}

/// A write that makes no progress for this long ends its connection.
pub(super) const WRITE_STALL: Duration = Duration::from_secs(10);
/// Maximum number of bytes per read from the socket.
const READ_BYTES: usize = 64 << 10;
const HEADER_BYTES: usize = 3;

/// TLS records (RFC 8446, 5.1) begin with one of these types and this major version. As the start of a frame this
/// would be a length beyond every limit of the handshake.
const TLS_RECORDS_FROM: u8 = 20;
const TLS_RECORDS_TO: u8 = 23;
const TLS_MAJOR: u8 = 3;

/// A received frame; its body shares the read buffer.
#[derive(Debug)]
pub struct Frame {
    pub kind: u8,
    pub body: Bytes,
}

/// Records when data arrived.
struct Heard {
    half: ReadHalf,
    at: Instant,
}

impl AsyncRead for Heard {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = out.filled().len();
        let polled = Pin::new(&mut self.half).poll_read(context, out);
        if out.filled().len() > before {
            self.at = Instant::now();
        }
        polled
    }
}

/// Reads frames of one group. `next` may be dropped at any time without losing bytes.
pub struct FrameReader {
    frames: FramedRead<Heard, LengthDelimitedCodec>,
    group: Option<u16>,
    remote: String,
}

impl FrameReader {
    /// Reads from `half` frames of any group, each of at most `max` bytes. `remote` names the peer in errors.
    pub fn new(half: ReadHalf, max: usize, remote: String) -> FrameReader {
        let codec = LengthDelimitedCodec::builder().little_endian().max_frame_length(max).new_codec();
        let heard = Heard { half, at: Instant::now() };
        FrameReader { frames: FramedRead::with_capacity(heard, codec, READ_BYTES), group: None, remote }
    }

    /// When data last arrived, even if only part of a frame.
    pub fn heard_at(&self) -> Instant {
        self.frames.get_ref().at
    }

    /// From now on, accepts only frames of `group`, of at most `max` bytes.
    pub fn admit(&mut self, group: u16, max: usize) {
        self.group = Some(group);
        self.frames.decoder_mut().set_max_frame_length(max);
    }

    /// Bytes that have arrived and are not part of a returned frame.
    pub fn buffered(&self) -> &[u8] {
        self.frames.read_buffer()
    }

    /// The rest of the connection, as bytes.
    pub(super) fn into_half(self) -> ReadHalf {
        let buffered = io::Cursor::new(self.buffered().to_vec());
        Box::new(AsyncReadExt::chain(buffered, self.frames.into_inner().half))
    }

    /// The sender, for log lines.
    pub(super) fn remote(&self) -> &str {
        &self.remote
    }

    /// The next frame with its group; `None` when the peer ended the connection between two frames. Fails with
    /// `Refused` on a malformed or too large frame, with `Unavailable` when the connection breaks.
    pub async fn next_of_any_group(&mut self) -> Result<Option<(u16, Frame)>, Failure> {
        let body = match self.frames.next().await {
            None => return Ok(None),
            Some(Ok(body)) => body.freeze(),
            Some(Err(error)) => return Err(self.broken(&error)),
        };
        if memory::is_too_large_to_keep(body.len()) {
            // The rest of the buffer would keep all of it allocated for as long as the connection lasts.
            let mut rest = BytesMut::with_capacity(READ_BYTES);
            rest.extend_from_slice(self.buffered());
            *self.frames.read_buffer_mut() = rest;
        }
        if body.len() < HEADER_BYTES {
            return Err(Failure::new(Code::Refused, format!("{} sent a frame without a header.", self.remote)));
        }
        let mut reader = Reader::new(body);
        let (kind, group) = (reader.u8()?, reader.u16()?);
        let body = reader.take(reader.remaining())?;
        Ok(Some((group, Frame { kind, body })))
    }

    /// The next frame, which must be of the admitted group; otherwise like [`FrameReader::next_of_any_group`].
    pub(super) async fn next(&mut self) -> Result<Option<Frame>, Failure> {
        match self.next_of_any_group().await? {
            None => Ok(None),
            Some((group, frame)) if Some(group) == self.group => Ok(Some(frame)),
            Some((group, _)) => {
                Err(Failure::new(Code::Refused, format!("{} sent a frame of group {group}.", self.remote)))
            }
        }
    }

    fn broken(&self, error: &std::io::Error) -> Failure {
        if let Some(Failure { code, message }) = failure_in(error) {
            return Failure::new(*code, format!("The connection to {} failed: {message}", self.remote));
        }
        if let [TLS_RECORDS_FROM..=TLS_RECORDS_TO, TLS_MAJOR, ..] = self.frames.read_buffer()[..] {
            let message =
                format!("{} speaks TLS, and this node does not. Set :tls on all servers or on none.", self.remote);
            return Failure::new(Code::Refused, message);
        }
        if error.kind() == std::io::ErrorKind::InvalidData {
            let max = self.frames.decoder().max_frame_length();
            return Failure::new(Code::Refused, format!("{} sent a frame of more than {max} bytes.", self.remote));
        }
        Failure::new(Code::Unavailable, format!("The connection to {} broke: {error}.", self.remote))
    }
}

/// Queues frames and writes them out.
pub struct FrameSink {
    writer: WriteHalf,
    queue: Segments,
    unflushed: bool,
    group: u16,
    max: usize,
    remote: String,
    progress: Instant,
}

impl FrameSink {
    /// Writes to `half` frames of `group`, each of at most `max` bytes. `remote` names the peer in errors.
    pub fn new(half: WriteHalf, group: u16, max: usize, remote: String) -> FrameSink {
        FrameSink {
            writer: half,
            queue: Segments::default(),
            unflushed: false,
            group,
            max,
            remote,
            progress: Instant::now(),
        }
    }

    /// From now on, sends frames of `group`, of at most `max` bytes.
    pub fn admit(&mut self, group: u16, max: usize) {
        (self.group, self.max) = (group, max);
    }

    /// Queues a frame with the concatenated `parts` as its body. Large parts are shared, not copied. Fails with
    /// `TooLarge`, without queuing anything.
    pub fn push(&mut self, kind: u8, parts: &[Bytes]) -> Result<(), Failure> {
        let len = HEADER_BYTES + parts.iter().map(Bytes::len).sum::<usize>();
        if len > self.max {
            let message =
                format!("A message of {len} bytes for {} exceeds the limit of {} bytes.", self.remote, self.max);
            return Err(Failure::new(Code::TooLarge, message));
        }
        if !self.unflushed {
            self.progress = Instant::now();
        }
        self.queue.put(&(len as u32).to_le_bytes());
        self.queue.put(&[kind]);
        self.queue.put(&self.group.to_le_bytes());
        parts.iter().for_each(|part| self.queue.put_shared(part));
        self.unflushed = true;
        Ok(())
    }

    /// The connection, for other bytes than frames. Drops what has not been flushed.
    pub(super) fn into_half(self) -> WriteHalf {
        self.writer
    }

    /// Bytes queued and not yet handed to the operating system.
    pub(super) fn queued(&self) -> usize {
        self.queue.remaining()
    }

    /// Whether [`FrameSink::flush`] has something to do.
    pub fn unflushed(&self) -> bool {
        self.unflushed
    }

    /// When bytes were last sent, or, if none were queued then, when the first of the current ones was queued.
    pub(super) fn progress(&self) -> Instant {
        self.progress
    }

    /// Writes everything that is queued. May be dropped at any time and called again: no byte is lost or repeated.
    /// Fails with `Unavailable` when the connection breaks or makes no progress for [`WRITE_STALL`].
    pub async fn flush(&mut self) -> Result<(), Failure> {
        loop {
            match timeout_at(self.stalls_at(), poll_fn(|context| self.poll_flush(context))).await {
                Ok(flushed) => return flushed,
                Err(_) => self.check_stall()?,
            }
        }
    }

    /// One step of [`FrameSink::flush`], for callers that check [`FrameSink::stalls_at`] themselves.
    pub(super) fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        while self.queue.has_remaining() {
            match ready!(poll_write_buf(Pin::new(&mut self.writer), context, &mut self.queue)) {
                Ok(0) => return Poll::Ready(Err(self.broken("it accepts no more bytes"))),
                Ok(_) => self.progress = Instant::now(),
                Err(error) => return Poll::Ready(Err(self.broken(error))),
            }
        }
        let flushed = ready!(Pin::new(&mut self.writer).poll_flush(context));
        self.unflushed = flushed.is_err();
        Poll::Ready(flushed.map_err(|error| self.broken(error)))
    }

    /// When the connection counts as stalled if no byte is sent until then.
    pub(super) fn stalls_at(&self) -> Instant {
        self.progress + WRITE_STALL
    }

    /// Fails with `Unavailable` when that time has come.
    pub(super) fn check_stall(&self) -> Result<(), Failure> {
        if Instant::now() < self.stalls_at() {
            return Ok(());
        }
        Err(self.broken(format!("no byte was sent for {} s", WRITE_STALL.as_secs())))
    }

    fn broken(&self, reason: impl std::fmt::Display) -> Failure {
        Failure::new(Code::Unavailable, format!("The connection to {} broke: {reason}.", self.remote))
    }
}

/// The [`Failure`] inside an `io::Error`, if a wire wrapped one.
pub fn failure_in(error: &io::Error) -> Option<&Failure> {
    error.get_ref().and_then(|inner| inner.downcast_ref())
}

/// The result of a call as two parts of a frame: `status u8 (0, or a code) · the answer, or the message in UTF-8`.
pub(super) fn encode_outcome(outcome: Result<Bytes, Failure>) -> [Bytes; 2] {
    match outcome {
        Ok(answer) => [Bytes::from_static(&[0]), answer],
        Err(failure) => [Bytes::copy_from_slice(&[failure.code as u8]), Bytes::from(failure.message)],
    }
}

/// Reverses [`encode_outcome`]. Fails with the peer's failure, or with `Corrupt` on malformed data.
pub(super) fn decode_outcome(mut reader: Reader) -> Result<Bytes, Failure> {
    let status = reader.u8()?;
    let rest = reader.take(reader.remaining())?;
    if status == 0 {
        return Ok(rest);
    }
    Err(Failure::new(code(status), String::from_utf8_lossy(&rest).into_owned()))
}

/// The code with `number`. An unknown number comes from a newer peer and becomes `Internal`.
pub(super) fn code(number: u8) -> Code {
    Code::of(number).unwrap_or(Code::Internal)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    fn pair(max: usize) -> (FrameSink, FrameReader) {
        let (near, far) = tokio::io::duplex(64);
        let (_, writer) = tokio::io::split(near);
        let (reader, _) = tokio::io::split(far);
        let mut reader = FrameReader::new(Box::new(reader), max, "far".into());
        reader.admit(3, max);
        (FrameSink::new(Box::new(writer), 3, 1 << 20, "near".into()), reader)
    }

    #[tokio::test]
    async fn frames_arrive_whole_and_in_order_through_a_narrow_pipe() {
        let (mut sink, mut reader) = pair(1 << 20);
        let large = Bytes::from((0..50_000u32).flat_map(u32::to_le_bytes).collect::<Vec<u8>>());
        sink.push(kind::APPEND, &[Bytes::from_static(b"head"), large.clone()]).unwrap();
        sink.push(kind::PING, &[]).unwrap();
        let writing = tokio::spawn(async move { sink.flush().await });
        let first = reader.next().await.unwrap().unwrap();
        assert_eq!(first.kind, kind::APPEND);
        assert_eq!(&first.body[..4], b"head");
        assert_eq!(first.body.slice(4..), large);
        assert_eq!(reader.next().await.unwrap().unwrap().kind, kind::PING);
        writing.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_flush_that_is_given_up_halfway_neither_loses_nor_repeats_bytes() {
        let (mut sink, mut reader) = pair(1 << 20);
        let body = Bytes::from((0..20_000u32).flat_map(u32::to_le_bytes).collect::<Vec<u8>>());
        sink.push(kind::APPEND, std::slice::from_ref(&body)).unwrap();
        let read = tokio::spawn(async move { reader.next().await });
        while sink.unflushed() {
            let _ = timeout(Duration::from_micros(50), sink.flush()).await;
        }
        assert_eq!(read.await.unwrap().unwrap().unwrap().body, body);
    }

    #[tokio::test]
    async fn a_frame_over_the_readers_limit_is_refused_and_names_the_limit() {
        let (mut sink, mut reader) = pair(32);
        sink.push(kind::APPEND, &[Bytes::from_static(&[0; 40])]).unwrap();
        let writing = tokio::spawn(async move { sink.flush().await });
        let failure = reader.next().await.unwrap_err();
        assert_eq!(failure.code, Code::Refused);
        assert!(failure.message.contains("more than 32 bytes"), "{failure}");
        drop(reader);
        let _ = writing.await.unwrap();
    }

    #[tokio::test]
    async fn a_frame_over_the_senders_limit_is_not_sent() {
        let (mut sink, _reader) = pair(32);
        sink.admit(3, 16);
        let failure = sink.push(kind::APPEND, &[Bytes::from_static(&[0; 14])]).unwrap_err();
        assert_eq!(failure.code, Code::TooLarge);
        assert!(!sink.unflushed());
        sink.push(kind::APPEND, &[Bytes::from_static(&[0; 13])]).unwrap();
    }

    #[tokio::test]
    async fn a_frame_of_another_group_is_refused() {
        let (mut sink, mut reader) = pair(1 << 10);
        reader.admit(4, 1 << 10);
        sink.push(kind::PING, &[]).unwrap();
        sink.flush().await.unwrap();
        assert_eq!(reader.next().await.unwrap_err().code, Code::Refused);
    }

    #[test]
    fn outcomes_come_back_as_they_went() {
        for number in 1..=16u8 {
            assert_eq!(code(number) as u8, number);
            let failure = Failure::new(code(number), "why");
            let wire = encode_outcome(Err(failure.clone())).concat();
            assert_eq!(decode_outcome(Reader::new(wire.into())), Err(failure));
        }
        let wire = encode_outcome(Ok(Bytes::from_static(b"fine"))).concat();
        assert_eq!(decode_outcome(Reader::new(wire.into())), Ok(Bytes::from_static(b"fine")));
        assert_eq!(decode_outcome(Reader::new(Bytes::new())).unwrap_err().code, Code::Corrupt);
        assert_eq!(code(200), Code::Internal);
    }
}
