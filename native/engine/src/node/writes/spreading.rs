//! Spreads a batch over several log entries if its effects would take too much memory, since replicas apply an entry as
//! a whole.

use bytes::Bytes;
use quorate_base::command::{Batch, BatchBuilder};
use quorate_base::error::Failure;
use quorate_base::limits::ENTRY_FOOTPRINT_BYTES_MAX;

/// The commands of `batch` in order, in parts that stay within the limit or have a single command. Empty if the batch
/// itself does. Fails with `Corrupt` only if it is malformed.
pub fn parts(batch: &Batch, footprint: impl Fn(&Bytes) -> usize) -> Result<Vec<BatchBuilder>, Failure> {
    // The first command of each part but the first.
    let mut cuts = Vec::new();
    let mut position = 0;
    let mut sum = 0_usize;
    batch.decode_header()?.commands.for_each(|command| {
        let bytes = footprint(&command.body);
        if bytes > 0 && sum > 0 && sum.saturating_add(bytes) > ENTRY_FOOTPRINT_BYTES_MAX {
            cuts.push(position);
            sum = 0;
        }
        sum = sum.saturating_add(bytes);
        position += 1;
    })?;
    if cuts.is_empty() {
        return Ok(Vec::new());
    }
    let commands = batch.decode()?.commands;
    let starts = [0].into_iter().chain(cuts.iter().copied());
    let part = |(start, end): (usize, usize)| {
        let mut part = BatchBuilder::default();
        commands[start..end].iter().for_each(|command| part.push(&command.id, command.low_water, &command.body));
        part
    };
    Ok(starts.zip(cuts.iter().copied().chain([commands.len()])).map(part).collect())
}

#[cfg(test)]
mod tests {
    use quorate_base::command::{Command, CommandId};

    use super::*;

    /// Each digit is a command whose footprint is so many quarters of the limit.
    fn spread(digits: &str) -> Vec<String> {
        let command = |(digit, sequence)| Command {
            id: CommandId { node: 1, incarnation: 1, sequence },
            low_water: 1,
            body: vec![digit].into(),
        };
        let batch = Batch::encode(0, 0, &Vec::from_iter(digits.bytes().zip(1..).map(command)));
        let parts = parts(&batch, |body| usize::from(body[0] - b'0') * ENTRY_FOOTPRINT_BYTES_MAX / 4).unwrap();
        let digits = |part: BatchBuilder| {
            part.finish(0, 0).decode().unwrap().commands.iter().map(|command| char::from(command.body[0])).collect()
        };
        parts.into_iter().map(digits).collect()
    }

    #[test]
    fn only_commands_with_a_footprint_begin_a_new_entry() {
        assert!(spread("0220").is_empty() && spread("090").is_empty());
        assert_eq!(spread("02201309001"), ["0220", "130", "900", "1"]);
    }
}
