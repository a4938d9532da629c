//! Receives snapshots into a [`SnapshotDir`].

use quorate_base::error::Failure;

use super::{SnapshotReceiver, SnapshotSink};
use crate::raft_types::SnapshotMeta;
use crate::snapshot::{IncomingSnapshot, SnapshotDir, SnapshotFile};

impl SnapshotSink for SnapshotDir {
    fn begin(&self) -> Result<Box<dyn SnapshotReceiver>, Failure> {
        Ok(Box::new(self.receive()?))
    }
}

impl SnapshotReceiver for IncomingSnapshot {
    fn write_chunk(&mut self, chunk: &[u8]) -> Result<(), Failure> {
        IncomingSnapshot::write_chunk(self, chunk)
    }

    fn finish(self: Box<Self>) -> Result<(SnapshotMeta, SnapshotFile), Failure> {
        let open = IncomingSnapshot::finish(*self)?;
        Ok((open.meta, open.file))
    }
}
