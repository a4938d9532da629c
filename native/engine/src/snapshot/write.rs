//! Writes snapshots to disk: the node's own, and those received from other nodes.

use std::io::{self, Write};
use std::path::PathBuf;

use super::dir::SnapshotDir;
use super::temporary::Temporary;
use super::{OpenSnapshot, format};
use crate::base::error::Failure;
use crate::base::limits::SNAPSHOT_CHUNK_BYTES;
use crate::base::meter::Meter;
use crate::raft_types::SnapshotMeta;

impl SnapshotDir {
    /// Begins a snapshot of the state at the user-visible `index`, with the bookkeeping `notes`. Fails with `Io`.
    pub fn create(
        &self,
        meta: &SnapshotMeta,
        index: u64,
        notes: &[(Vec<u8>, Vec<u8>)],
    ) -> Result<SnapshotWriter, Failure> {
        SnapshotWriter::new(self.clone(), self.temporary("taken")?, meta, index, notes)
    }

    /// Begins to receive a snapshot from another node. Deletes earlier ones that were received but never adopted, if
    /// nobody has them open. Fails with `Io`.
    pub fn receive(&self) -> Result<IncomingSnapshot, Failure> {
        self.remove_unwanted();
        Ok(IncomingSnapshot::new(self.clone(), self.temporary("received")?))
    }
}

/// Writes a snapshot's payload. If dropped before [`SnapshotWriter::finish`], it leaves nothing behind.
pub struct SnapshotWriter {
    dir: SnapshotDir,
    temporary: Temporary,
    chunk: Vec<u8>,
    chunks: u64,
    total: u64,
}

impl SnapshotWriter {
    fn new(
        dir: SnapshotDir,
        mut temporary: Temporary,
        meta: &SnapshotMeta,
        index: u64,
        notes: &[(Vec<u8>, Vec<u8>)],
    ) -> Result<SnapshotWriter, Failure> {
        temporary.write(&format::encode_header(meta, index, notes)?)?;
        let chunk = Vec::with_capacity(SNAPSHOT_CHUNK_BYTES);
        Ok(SnapshotWriter { dir, temporary, chunk, chunks: 0, total: 0 })
    }

    /// Makes the snapshot durable and current. If a newer one came meanwhile, this one is only readable through the
    /// return value. Fails with `Io`; then the previous snapshot is still the current one.
    pub fn finish(mut self) -> Result<OpenSnapshot, Failure> {
        self.put_end()?;
        let snapshot = format::open(self.temporary.sync()?)?;
        let snapshot = self.dir.install(snapshot)?;
        self.temporary.keep();
        Ok(snapshot)
    }

    /// Completes the file and returns its path; it is neither durable nor current. The caller deletes it, or else the node's next start.
    /// Fails with `Io`.
    pub fn finish_apart(mut self) -> Result<PathBuf, Failure> {
        self.put_end()?;
        let path = self.temporary.path().to_owned();
        self.temporary.keep();
        Ok(path)
    }

    fn put_end(&mut self) -> Result<(), Failure> {
        self.put_chunk()?;
        self.temporary.write(&format::encode_end(self.chunks, self.total))
    }

    fn put_chunk(&mut self) -> Result<(), Failure> {
        if self.chunk.is_empty() {
            return Ok(());
        }
        self.temporary.write(&format::encode_chunk(self.chunks, &self.chunk))?;
        self.chunks += 1;
        self.total += self.chunk.len() as u64;
        self.chunk.clear();
        Ok(())
    }
}

impl Write for SnapshotWriter {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.chunk.len() == SNAPSHOT_CHUNK_BYTES {
            self.put_chunk()?;
        }
        let len = data.len().min(SNAPSHOT_CHUNK_BYTES - self.chunk.len());
        self.chunk.extend_from_slice(&data[..len]);
        Ok(len)
    }

    /// Does nothing: only [`SnapshotWriter::finish`] makes data durable.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Receives a snapshot file from another node. If dropped before [`IncomingSnapshot::finish`], it leaves nothing
/// behind.
pub struct IncomingSnapshot {
    dir: SnapshotDir,
    temporary: Temporary,
}

impl IncomingSnapshot {
    fn new(dir: SnapshotDir, temporary: Temporary) -> IncomingSnapshot {
        IncomingSnapshot { dir, temporary }
    }

    /// Adds `data`, the next bytes of the file. Fails with `Io`.
    pub fn write_chunk(&mut self, data: &[u8]) -> Result<(), Failure> {
        self.temporary.write(data)
    }

    /// Checks every checksum and makes the file durable. It is not yet the current snapshot: see
    /// [`SnapshotDir::adopt`]. Fails with `Corrupt`, `Refused` (a newer format) or `Io`; then the file is deleted.
    pub fn finish(self) -> Result<OpenSnapshot, Failure> {
        let file = self.temporary.sync()?;
        format::verify(&file, &Meter::default())?;
        let snapshot = format::open(file)?;
        self.dir.received(&snapshot.file);
        self.temporary.keep();
        Ok(snapshot)
    }
}
