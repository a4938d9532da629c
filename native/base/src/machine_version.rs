//! The log entry that raises the effective version of an application's state machine.
//!
//! ```text
//! command := from u32 · to u32 · migrate u8 · code?      alone in its batch, under a reserved id
//! code    := migrates u8 · (initial_state u64)?          from cluster version 5
//! ```

use bytes::{BufMut, Bytes};
use serde::{Deserialize, Serialize};

use crate::codec::Reader;
use crate::command::{Batch, Command, CommandId};
use crate::machine::VersionChange;

/// The key of a barrier that also returns the effective version. A state machine's barriers have no other use for keys.
pub const BARRIER_KEY: &[u8] = b"\0machine-version";

/// No member has the Raft id 0, and the control commands of partitions have the sequence number 0.
const ID: CommandId = CommandId { node: 0, incarnation: 0, sequence: 1 };

/// The bytes of a [`VersionChange`].
const CHANGE_BYTES: usize = 9;

/// What a change of version depends on in the application's code. Sent to other servers, so the order is fixed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CodeTraits {
    /// Whether it has a function that migrates the state.
    pub migrates: bool,
    /// The digest of its initial state, if that has one.
    pub initial_state: Option<u64>,
}

impl CodeTraits {
    /// Those that `batch`, which logs a change of version, has recorded. Old entries demand nothing of the code.
    pub fn of_batch(batch: &Batch) -> CodeTraits {
        let Some(command) = only_command(batch) else { return CodeTraits::default() };
        let mut reader = Reader::new(command.body.slice(CHANGE_BYTES.min(command.body.len())..));
        CodeTraits { migrates: reader.u8() == Ok(1), initial_state: reader.u64().ok() }
    }
}

fn only_command(batch: &Batch) -> Option<Command> {
    let commands = batch.decode_header().ok()?.commands;
    let mut only = None;
    if commands.count() == 1 {
        commands.for_each(|command| only = Some(command)).ok()?;
    }
    only
}

impl VersionChange {
    /// The batch that logs this change at `time_ms`, and the `code` that makes it.
    pub fn to_batch(self, time_ms: u64, code: Option<CodeTraits>) -> Batch {
        let mut body = Vec::new();
        self.encode(&mut body);
        if let Some(code) = code {
            body.put_u8(code.migrates.into());
            body.extend(code.initial_state.into_iter().flat_map(u64::to_le_bytes));
        }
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
        VersionChange::of_command(&only_command(batch)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_reserved_id_marks_a_change() -> Result<(), crate::error::Failure> {
        let change = VersionChange { from: 2, to: 5, migrate: true };
        let code = CodeTraits { migrates: true, initial_state: Some(9) };
        assert_eq!(CodeTraits::of_batch(&change.to_batch(7, None)), CodeTraits::default());
        let batch = change.to_batch(7, Some(code));
        assert_eq!(CodeTraits::of_batch(&batch), code);
        assert_eq!(VersionChange::of_batch(&batch), Some(change));
        let command = Command { id: CommandId { node: 3, ..ID }, ..batch.decode()?.commands.remove(0) };
        assert_eq!(VersionChange::of_batch(&Batch::encode(7, 0, &[command])), None);
        Ok(())
    }
}
