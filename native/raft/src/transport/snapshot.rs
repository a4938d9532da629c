//! Sends a snapshot: the file in chunks, as fast as the receiver accepts them.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_base::codec::Reader;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::SNAPSHOT_CHUNK_BYTES;
use quorate_base::runtime::durable::blocking;
use quorate_base::runtime::platform::FileExt;
use tokio::time::{Duration, timeout};

use super::frame::{Frame, FrameReader, FrameSink, decode_outcome, kind};
use super::handshake::Purpose;
use super::peers::Peers;
use super::slot::Slot;
use crate::snapshot::SnapshotFile;

impl Peers {
    /// Sends `file`, described by `head`, to node `to` at `address` and returns the receiver's answer.
    /// [`Peers::stats`] shows the progress. Fails with `Timeout` when a step (a chunk, or a sign of life while the
    /// receiver processes the file) takes longer than `stall`; with `Io` when the file cannot be read; with the
    /// failure of the receiver's service; and as [`Peers::open_append`] does. Dropping the future ends the
    /// connection, and the receiver discards the data.
    pub async fn send_snapshot(
        &self,
        address: &str,
        to: u64,
        head: Bytes,
        file: SnapshotFile,
        stall: Duration,
    ) -> Result<Bytes, Failure> {
        let routed = self.route(to);
        let address = routed.as_deref().unwrap_or(address);
        let slot = self.slot(address)?;
        let sending = async {
            let me = self.identity();
            let dialled = self.dialer().connect(address, &me, Some(to), Purpose::Snapshot, stall).await;
            let (reader, mut sink, host) = dialled?;
            slot.met(&host);
            // Only now, or failing attempts for a replaced member would hide the progress of its successor.
            let progress = Progress { slot: &slot, sent: 0, len: file.len };
            let len = Bytes::copy_from_slice(&file.len.to_le_bytes());
            sink.push(kind::SNAPSHOT_HEAD, &[len, head])?;
            let chunks = ReadAhead::new(file);
            Sending { address, reader, sink, chunks, stall, progress }.run().await
        };
        let answer = sending.await;
        if let Err(failure) = &answer {
            slot.failed(&failure.message);
        }
        answer
    }
}

/// Shows the progress in the statistics while it exists.
struct Progress<'a> {
    slot: &'a Slot,
    sent: u64,
    len: u64,
}

impl Progress<'_> {
    fn advance(&mut self, bytes: usize) {
        self.sent += bytes as u64;
        self.slot.snapshot_progress(Some((self.sent, self.len)));
    }
}

impl Drop for Progress<'_> {
    fn drop(&mut self) {
        self.slot.snapshot_progress(None);
    }
}

struct Sending<'a> {
    address: &'a str,
    reader: FrameReader,
    sink: FrameSink,
    chunks: ReadAhead,
    stall: Duration,
    progress: Progress<'a>,
}

impl Sending<'_> {
    /// The answer may come before the end: a receiver that cannot continue answers at once.
    async fn run(mut self) -> Result<Bytes, Failure> {
        self.progress.advance(0);
        while let Some(chunk) = self.chunks.next().await? {
            let bytes = chunk.len();
            self.sink.push(kind::SNAPSHOT_CHUNK, &[chunk])?;
            if let Some(early) = self.flush_or_answer().await? {
                return decode_outcome(early);
            }
            self.progress.advance(bytes);
        }
        self.sink.push(kind::SNAPSHOT_END, &[])?;
        if let Some(early) = self.flush_or_answer().await? {
            return decode_outcome(early);
        }
        loop {
            if let Some(answer) = self.received().await? {
                return decode_outcome(answer);
            }
        }
    }

    /// Signs of life do not extend this timeout: the receiver must accept the chunk.
    async fn flush_or_answer(&mut self) -> Result<Option<Reader>, Failure> {
        let step = async {
            loop {
                tokio::select! {
                    biased;
                    frame = self.reader.next() => if let Some(answer) = answer(frame?, &self.reader)? {
                        return Ok(Some(answer));
                    },
                    flushed = self.sink.flush() => return flushed.map(|()| None),
                }
            }
        };
        timeout(self.stall, step).await.unwrap_or_else(|_| Err(stalled(self.address, self.stall)))
    }

    async fn received(&mut self) -> Result<Option<Reader>, Failure> {
        match timeout(self.stall, self.reader.next()).await {
            Ok(frame) => answer(frame?, &self.reader),
            Err(_) => Err(stalled(self.address, self.stall)),
        }
    }
}

fn stalled(address: &str, stall: Duration) -> Failure {
    let message = format!("{address} accepted no snapshot data for {} ms.", stall.as_millis());
    Failure::new(Code::Timeout, message)
}

/// `None` for a sign of life.
fn answer(frame: Option<Frame>, reader: &FrameReader) -> Result<Option<Reader>, Failure> {
    match frame {
        Some(Frame { kind: kind::SNAPSHOT_BUSY, .. }) => Ok(None),
        Some(Frame { kind: kind::SNAPSHOT_ANSWER, body }) => Ok(Some(Reader::new(body))),
        Some(Frame { kind, .. }) => {
            let message = format!("{} sent an unexpected frame of kind {kind}.", reader.remote());
            Err(Failure::new(Code::Refused, message))
        }
        None => {
            let message = format!("{} closed the connection before it had the whole snapshot.", reader.remote());
            Err(Failure::new(Code::Unavailable, message))
        }
    }
}

/// Reads the file chunk by chunk on a thread that may block, always one chunk ahead of the socket.
struct ReadAhead {
    file: SnapshotFile,
    offset: u64,
    next: Option<BoxFuture<'static, Result<Bytes, Failure>>>,
}

impl ReadAhead {
    fn new(file: SnapshotFile) -> ReadAhead {
        let mut ahead = ReadAhead { file, offset: 0, next: None };
        ahead.begin();
        ahead
    }

    fn begin(&mut self) {
        if self.offset >= self.file.len {
            return;
        }
        let (file, offset) = (self.file.clone(), self.offset);
        self.offset += chunk_len(&self.file, offset) as u64;
        self.next = Some(blocking(move || read_chunk(&file, offset)));
    }

    async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        let Some(reading) = self.next.take() else { return Ok(None) };
        let chunk = reading.await?;
        self.begin();
        Ok(Some(chunk))
    }
}

fn chunk_len(file: &SnapshotFile, offset: u64) -> usize {
    SNAPSHOT_CHUNK_BYTES.min((file.len - offset) as usize)
}

fn read_chunk(file: &SnapshotFile, offset: u64) -> Result<Bytes, Failure> {
    let mut chunk = vec![0; chunk_len(file, offset)];
    match file.file.read_exact_at(&mut chunk, offset) {
        Ok(()) => Ok(Bytes::from(chunk)),
        Err(error) => Err(Failure::io(format!("Reading {} at {offset}", file.path.display()), &error)),
    }
}
