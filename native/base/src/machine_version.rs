//! The log entry that raises the effective version of an application's state machine.
//!
//! ```text
//! command := from u32 · to u32 · migrate u8      alone in its batch, under a reserved id
//! ```

use bytes::{BufMut, Bytes};

use crate::codec::Reader;
use crate::command::{Batch, Command, CommandId};
use crate::machine::VersionChange;

/// The key of a barrier that also returns the effective version. A state machine's barriers have no other use for keys.
pub const BARRIER_KEY: &[u8] = b"\0machine-version";

/// No member has the Raft id 0, and the control commands of partitions have the sequence number 0.
const ID: CommandId = CommandId { node: 0, incarnation: 0, sequence: 1 };

impl VersionChange {
    /// The batch that logs this change at `time_ms`.
    pub fn to_batch(self, time_ms: u64) -> Batch {
        let mut body = Vec::new();
        self.encode(&mut body);
        Batch::encode(time_ms, 0, &[Command { id: ID, low_water: 0, body: Bytes::from(body) }])
    }

    /// Appends the fields, as the log and the host's records have them.
    pub fn encode(self, out: &mut Vec<u8>) {
        out.put_u32_le(self.from);
        out.put_u32_le(self.to);
        out.put_u8(self.migrate.into());
    }

    /// The change that `command` logs, if it is one.
    pub fn of_command(command: &Command) -> Option<VersionChange> {
        if command.id != ID {
            return None;
        }
        let mut reader = Reader::new(command.body.clone());
        Some(VersionChange { from: reader.u32().ok()?, to: reader.u32().ok()?, migrate: reader.u8().ok()? == 1 })
    }

    /// The change that `batch` logs, if it is one.
    pub fn of_batch(batch: &Batch) -> Option<VersionChange> {
        let commands = batch.decode_header().ok()?.commands;
        let mut change = None;
        if commands.count() == 1 {
            commands.for_each(|command| change = VersionChange::of_command(&command)).ok()?;
        }
        change
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_reserved_id_marks_a_change() -> Result<(), crate::error::Failure> {
        let change = VersionChange { from: 2, to: 5, migrate: true };
        let batch = change.to_batch(7);
        assert_eq!(VersionChange::of_batch(&batch), Some(change));
        let command = Command { id: CommandId { node: 3, ..ID }, ..batch.decode()?.commands.remove(0) };
        assert_eq!(VersionChange::of_batch(&Batch::encode(7, 0, &[command])), None);
        Ok(())
    }
}
