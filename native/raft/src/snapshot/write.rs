//! Writes snapshots to disk: the node's own, and those received from other nodes.

use std::io::{self, Write};
use std::path::PathBuf;

use quorate_base::error::Failure;
use quorate_base::limits::SNAPSHOT_CHUNK_BYTES;
use quorate_base::meter::Meter;
use quorate_base::runtime::pipe::PipeWriter;

use super::dir::SnapshotDir;
use super::temporary::Temporary;
use super::{OpenSnapshot, format};
use crate::raft_types::SnapshotMeta;

impl SnapshotDir {
    /// Begins a snapshot of the state at the user-visible `index`, with the bookkeeping `notes`. Fails with `Io`.
    pub fn create(
        &self,
        meta: &SnapshotMeta,
        index: u64,
        notes: &[(Vec<u8>, Vec<u8>)],
    ) -> Result<SnapshotWriter, Failure> {
        SnapshotWriter::new(Target::File(self.clone(), self.temporary("taken")?), meta, index, notes)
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
    target: Target,
    chunk: Vec<u8>,
    chunks: u64,
    total: u64,
}

enum Target {
    File(SnapshotDir, Temporary),
    Pipe(PipeWriter),
}

impl Target {
    fn write(&mut self, data: &[u8]) -> Result<(), Failure> {
        match self {
            Target::File(dir, temporary) => {
                // A snapshot of less than a chunk is always tried.
                if data.len() >= SNAPSHOT_CHUNK_BYTES {
                    dir.check_room(data.len() as u64, "Writing the next part of a snapshot")?;
                }
                temporary.write(data)
            }
            Target::Pipe(pipe) => pipe.write_all(data).map_err(|error| Failure::io("Sending a backup", &error)),
        }
    }
}

impl SnapshotWriter {
    /// As [`SnapshotDir::create`], but the bytes of the file go to `pipe`. Complete it with
    /// [`SnapshotWriter::finish_apart`].
    pub fn piped(
        pipe: PipeWriter,
        meta: &SnapshotMeta,
        index: u64,
        notes: &[(Vec<u8>, Vec<u8>)],
    ) -> Result<SnapshotWriter, Failure> {
        SnapshotWriter::new(Target::Pipe(pipe), meta, index, notes)
    }

    fn new(
        mut target: Target,
        meta: &SnapshotMeta,
        index: u64,
        notes: &[(Vec<u8>, Vec<u8>)],
    ) -> Result<SnapshotWriter, Failure> {
        target.write(&format::encode_header(meta, index, notes)?)?;
        let chunk = Vec::with_capacity(SNAPSHOT_CHUNK_BYTES);
        Ok(SnapshotWriter { target, chunk, chunks: 0, total: 0 })
    }

    /// Makes the snapshot durable and current. If a newer one came meanwhile, this one is only readable through the
    /// return value. Fails with `Io`; then the previous snapshot is still the current one.
    pub fn finish(mut self) -> Result<OpenSnapshot, Failure> {
        self.put_end()?;
        let Target::File(dir, temporary) = self.target else {
            return Err(Failure::internal("A piped snapshot has no file."));
        };
        let snapshot = dir.install(format::open(temporary.sync()?)?)?;
        temporary.keep();
        Ok(snapshot)
    }

    /// Completes the file and returns its path; it is neither durable nor current. The caller deletes it, or else the node's next start.
    /// The path is empty if it was piped. Fails with `Io`.
    pub fn finish_apart(mut self) -> Result<PathBuf, Failure> {
        self.put_end()?;
        let Target::File(_, temporary) = self.target else { return Ok(PathBuf::new()) };
        let path = temporary.path().to_owned();
        temporary.keep();
        Ok(path)
    }

    fn put_end(&mut self) -> Result<(), Failure> {
        self.put_chunk()?;
        self.target.write(&format::encode_end(self.chunks, self.total))
    }

    fn put_chunk(&mut self) -> Result<(), Failure> {
        if self.chunk.is_empty() {
            return Ok(());
        }
        self.target.write(&format::encode_chunk(self.chunks, &self.chunk))?;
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
        if data.len() >= SNAPSHOT_CHUNK_BYTES {
            self.dir.check_room_to_receive(data.len() as u64)?;
        }
        // A small part may use the last free bytes, so its lack of room shows only now.
        self.temporary
            .write(data)
            .or_else(|failure| self.dir.check_room_to_receive(data.len() as u64).and(Err(failure)))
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
