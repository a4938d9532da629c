//! Receives snapshots: from the network to the disk.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use quorate_base::error::Failure;
use quorate_base::runtime::durable::blocking;

use crate::raft_types::SnapshotMeta;
use crate::snapshot::SnapshotFile;

/// Where incoming snapshots are written. Its methods may block on the disk.
pub trait SnapshotSink: Send + Sync + 'static {
    /// Begins a new snapshot next to the existing ones. Fails with `Io`.
    fn begin(&self) -> Result<Box<dyn SnapshotReceiver>, Failure>;
}

/// A snapshot that is being received. Its methods may block on the disk; dropping it discards the data.
pub trait SnapshotReceiver: Send {
    /// Appends the next bytes of the file. Fails with `Io`.
    fn write_chunk(&mut self, chunk: &[u8]) -> Result<(), Failure>;

    /// Called after the last chunk: verifies the file, makes it durable, and returns its metadata and the file. Fails
    /// with `Io`, and with `Corrupt` when it is damaged or incomplete.
    fn finish(self: Box<Self>) -> Result<(SnapshotMeta, SnapshotFile), Failure>;
}

/// Writes `chunks` into `sink`, one after the other on threads that may block; the next chunk waits in the socket
/// meanwhile. Fails as either does; then nothing is left behind.
pub(super) async fn receive(
    sink: Arc<dyn SnapshotSink>,
    mut chunks: BoxStream<'static, Result<Bytes, Failure>>,
) -> Result<(SnapshotMeta, SnapshotFile), Failure> {
    let mut receiver = blocking(move || sink.begin()).await?;
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk?;
        receiver = blocking(move || receiver.write_chunk(&chunk).map(|()| receiver)).await?;
    }
    blocking(move || receiver.finish()).await
}
