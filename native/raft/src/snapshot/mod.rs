//! Snapshots as files, written atomically and with checksums: written, fsynced, renamed, the directory fsynced.
//!
//! A snapshot is a file `INDEX-TERM.snap` (of the last log entry that it covers) in a separate directory. It is
//! written as a `.tmp` file, which a rename makes the current snapshot; then older ones are reduced to marks. So a crash
//! at any moment leaves the old snapshot or the new one. Nodes send each other the file unchanged.

mod dir;
mod format;
mod scratch;
mod temporary;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod write;

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_base::error::Failure;
use quorate_base::runtime::platform::FileExt;

use crate::raft_types::SnapshotMeta;

pub use dir::{Checked, Older, SnapshotDir, all_heads, check_all, exists_in, open_head, open_metered, open_whole};
pub use format::Payload;
pub use scratch::Scratch;
pub use write::{IncomingSnapshot, SnapshotWriter};

/// A complete, verified snapshot file. The open handle stays readable when a newer snapshot replaces the file.
#[derive(Clone, Debug)]
pub struct SnapshotFile {
    /// The path of the file.
    pub path: PathBuf,
    /// Open for reading; use positioned reads, the handle is shared.
    pub file: Arc<File>,
    /// The length in bytes.
    pub len: u64,
}

impl SnapshotFile {
    /// Reads from `offset` (in bytes) into `out` and returns the number of bytes: fewer than requested only at the
    /// end of the file. Fails with `Io`.
    pub fn read_at(&self, offset: u64, out: &mut [u8]) -> Result<usize, Failure> {
        let mut done = 0;
        while done < out.len() {
            match self.file.read_at(&mut out[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(read) => done += read,
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(error) => {
                    return Err(Failure::io(format!("Reading {} at {offset}", self.path.display()), &error));
                }
            }
        }
        Ok(done)
    }
}

/// A snapshot whose header has been read.
#[derive(Clone, Debug)]
pub struct OpenSnapshot {
    /// What it covers.
    pub meta: SnapshotMeta,
    /// The user-visible index of its state.
    pub index: u64,
    /// The engine's bookkeeping that belongs to the state.
    pub notes: Vec<(Vec<u8>, Vec<u8>)>,
    /// The file.
    pub file: SnapshotFile,
}

impl OpenSnapshot {
    /// Index of the first log entry that it does not cover.
    pub fn next_log_index(&self) -> u64 {
        self.meta.last_log_id.map_or(0, |log_id| log_id.index + 1)
    }

    /// The state, as the machine wrote it. Reading fails at the first damage, with a [`Failure`] of code `Corrupt`
    /// inside the `io::Error`; data of a damaged chunk is never returned. Fails with `Corrupt` or `Io`.
    pub fn payload(&self) -> Result<Payload, Failure> {
        format::payload(&self.file)
    }
}
