//! Commands, and the batches in which Raft entries carry them.
//!
//! A batch contains the commands that were queued while its predecessor was being proposed (natural batching, as in
//! Aeron Cluster); without load, a single one. It is encoded once, and the same shared bytes go to the log, to every
//! follower and to the state machine.
//!
//! ```text
//! batch := time_ms u64 (highest bit set) · seed u64 · commands u32 · run* · [stamp_ms u64]
//! run   := node u64 · incarnation u64 · sequence u64 · low_water u64 · commands u32 · (body: u32 length, bytes)*
//! ```
//!
//! A run consists of commands of one incarnation with consecutive sequence numbers, of which only the first is
//! written, and one low-water mark. Most batches are one run. Every node copies, sends and syncs each byte, so ids
//! are not repeated for each command. Releases up to 0.2.0 did repeat them and left the highest bit of the time
//! clear; their logs are still read.
//!
//! A batch without commands raises the cluster version (`node::membership::cluster_version`), which is stored in bits
//! 48 to 61 of the time. Releases without levels see a batch that does nothing.
//!
//! From cluster version 3 on, the leader of a store ends each batch with its monotonic time, and sets bit 62.

use std::fmt;

use bytes::{BufMut, Bytes};
use serde::{Deserialize, Serialize};

use crate::codec::{Reader, put_bytes};
use crate::error::{Code, Failure};
use crate::limits::BATCH_COMMANDS_MAX;

/// Identifies one submission for ever: the node that accepted it, the node's incarnation, and a sequence number. The
/// id is stored in the log, so every replica recognises a repetition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CommandId {
    /// Raft id of the node that took the submission.
    pub node: u64,
    /// Number of the node's start: grows with every start, kept in its data directory.
    pub incarnation: u64,
    /// Counts the node's submissions in this incarnation, from 1.
    pub sequence: u64,
}

/// Incarnations from this one on belong to clients' registrations.
pub const CLIENT_INCARNATIONS: u64 = 1 << 62;

/// Sequence numbers from this one on mark session renewals, which are idempotent and so take no part in deduplication.
pub const UNNUMBERED: u64 = 1 << 63;
/// The cluster version from which they do.
pub const UNNUMBERED_VERSION: u16 = 3;

impl CommandId {
    /// Whether a client submitted the command. `node` is then the client's id.
    pub fn is_client(&self) -> bool {
        self.incarnation >= CLIENT_INCARNATIONS
    }
}

impl fmt::Display for CommandId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}.{}.{}", self.node, self.incarnation, self.sequence)
    }
}

/// One command as it is sent and logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// Its identity, see [`CommandId`].
    pub id: CommandId,
    /// The lowest sequence number of the same incarnation whose outcome its node still waits for. Everything below is
    /// settled, so replicas may forget it and discard late repetitions.
    pub low_water: u64,
    /// The caller's own bytes; consensus never reads them.
    pub body: Bytes,
}

/// A batch of commands in its encoded form. Cloning shares the bytes.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch(pub Bytes);

/// A decoded batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decoded<Commands = Vec<Command>> {
    /// Wall-clock time of the leader when it made the batch, in milliseconds since 1970.
    pub time_ms: u64,
    /// The leader's monotonic time, if it has stamped the batch. Only differences within a term have a meaning.
    pub stamp_ms: Option<u64>,
    /// The cluster version from here on, unless it is already higher; 0 in batches of commands.
    pub cluster_version: u16,
    /// A random number that the leader drew for the batch: machines can use randomness and still be equal on all
    /// nodes.
    pub seed: u64,
    /// The commands in log order.
    pub commands: Commands,
}

const BATCH_HEADER_BYTES: usize = 8 + 8 + 4;
const RUN_HEADER_BYTES: usize = 8 * 4 + 4;
const BODY_HEADER_BYTES: usize = 4;
/// Flag in the time of a batch: its commands are in runs.
const IN_RUNS: u64 = 1 << 63;
/// Flag in the time of a batch: it ends with a stamp.
const STAMPED: u64 = 1 << 62;
const STAMP_BYTES: usize = 8;
/// Position of the cluster version in the time of a batch, below [`STAMPED`]. Milliseconds will need these bits in some 9,000
/// years.
const CLUSTER_VERSION_AT: u32 = 48;

/// What the commands of a run share.
#[derive(Debug)]
struct Run {
    first: CommandId,
    low_water: u64,
    count: u32,
}

impl Run {
    /// Whether a command continues this run.
    fn continues(&self, id: &CommandId, low_water: u64) -> bool {
        let sequence = self.first.sequence + u64::from(self.count);
        *id == CommandId { sequence, ..self.first } && low_water == self.low_water
    }

    fn encode(&self, mut out: &mut [u8]) {
        out.put_u64_le(self.first.node);
        out.put_u64_le(self.first.incarnation);
        out.put_u64_le(self.first.sequence);
        out.put_u64_le(self.low_water);
        out.put_u32_le(self.count);
    }

    fn decode(reader: &mut Reader) -> Result<Run, Failure> {
        let first = CommandId { node: reader.u64()?, incarnation: reader.u64()?, sequence: reader.u64()? };
        let run = Run { first, low_water: reader.u64()?, count: reader.u32()? };
        if first.sequence.checked_add(u64::from(run.count)).is_none() {
            return Err(Failure::new(Code::Corrupt, "The sequence number is too large."));
        }
        Ok(run)
    }

    fn command(&self, offset: u32, reader: &mut Reader) -> Result<Command, Failure> {
        let id = CommandId { sequence: self.first.sequence + u64::from(offset), ..self.first };
        Ok(Command { id, low_water: self.low_water, body: reader.bytes()? })
    }
}

/// Builds a batch: commands are written directly to their final place, without an intermediate copy.
#[derive(Debug, Default)]
pub struct BatchBuilder {
    encoded: Vec<u8>,
    count: u32,
    body_bytes: usize,
    /// The current run, and its offset.
    run: Option<(Run, usize)>,
}

impl BatchBuilder {
    /// Reserves room for `count` more commands with bodies of `body_bytes` bytes in total.
    pub fn reserve(&mut self, count: usize, body_bytes: usize) {
        let header = if self.encoded.is_empty() { BATCH_HEADER_BYTES } else { 0 };
        self.encoded.reserve_exact(header + RUN_HEADER_BYTES + count * BODY_HEADER_BYTES + body_bytes + STAMP_BYTES);
    }

    /// Adds a command.
    pub fn push(&mut self, id: &CommandId, low_water: u64, body: &[u8]) {
        if self.encoded.is_empty() {
            self.encoded.put_bytes(0, BATCH_HEADER_BYTES);
        }
        match &mut self.run {
            Some((run, _)) if run.continues(id, low_water) => run.count += 1,
            _ => {
                self.end_run();
                self.run = Some((Run { first: *id, low_water, count: 1 }, self.encoded.len()));
                self.encoded.put_bytes(0, RUN_HEADER_BYTES);
            }
        }
        put_bytes(&mut self.encoded, body);
        self.count += 1;
        self.body_bytes += body.len();
    }

    fn end_run(&mut self) {
        if let Some((run, at)) = self.run.take() {
            run.encode(&mut self.encoded[at..at + RUN_HEADER_BYTES]);
        }
    }

    /// Number of commands.
    pub fn len(&self) -> usize {
        self.count as usize
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Total size of the bodies in bytes.
    pub fn body_bytes(&self) -> usize {
        self.body_bytes
    }

    /// The batch, with the leader's `time_ms` and `seed`.
    pub fn finish(mut self, time_ms: u64, seed: u64) -> Batch {
        self.end_run();
        self.encoded.resize(self.encoded.len().max(BATCH_HEADER_BYTES), 0);
        let mut header = &mut self.encoded[..BATCH_HEADER_BYTES];
        header.put_u64_le(time_ms | IN_RUNS);
        header.put_u64_le(seed);
        header.put_u32_le(self.count);
        Batch(Bytes::from(self.encoded))
    }

    /// [`BatchBuilder::finish`] with the leader's monotonic time.
    pub fn finish_stamped(mut self, time_ms: u64, seed: u64, stamp_ms: u64) -> Batch {
        self.encoded.resize(self.encoded.len().max(BATCH_HEADER_BYTES), 0);
        self.encoded.put_u64_le(stamp_ms);
        self.finish(time_ms | STAMPED, seed)
    }
}

/// The id before each body, as releases up to 0.2.0 wrote it.
fn single(reader: &mut Reader) -> Result<Run, Failure> {
    let first = CommandId { node: reader.u64()?, incarnation: reader.u64()?, sequence: reader.u64()? };
    Ok(Run { first, low_water: reader.u64()?, count: 1 })
}

impl Batch {
    /// The batch that raises the cluster to `cluster_version`, below 2^14, at `time_ms`.
    pub fn raise(time_ms: u64, cluster_version: u16) -> Batch {
        BatchBuilder::default().finish(time_ms | u64::from(cluster_version) << CLUSTER_VERSION_AT, 0)
    }

    /// Encodes `commands` with the leader's `time_ms` and `seed`.
    pub fn encode(time_ms: u64, seed: u64, commands: &[Command]) -> Batch {
        let mut batch = BatchBuilder::default();
        batch.reserve(commands.len(), commands.iter().map(|command| command.body.len()).sum());
        commands.iter().for_each(|command| batch.push(&command.id, command.low_water, &command.body));
        batch.finish(time_ms, seed)
    }

    /// Decodes the batch; bodies share its memory. Fails with `Corrupt` on malformed input.
    pub fn decode(&self) -> Result<Decoded, Failure> {
        let Decoded { time_ms, stamp_ms, cluster_version, seed, commands: unread } = self.decode_header()?;
        let mut commands = Vec::with_capacity(unread.count());
        unread.for_each(|command| commands.push(command))?;
        Ok(Decoded { time_ms, stamp_ms, cluster_version, seed, commands })
    }

    /// Like [`Batch::decode`], for a caller that needs no list of the commands.
    pub fn decode_header(&self) -> Result<Decoded<Unread>, Failure> {
        let mut reader = Reader::new(self.0.clone());
        let (time_ms, seed, count) = (reader.u64()?, reader.u64()?, reader.u32()? as usize);
        let in_runs = time_ms & IN_RUNS != 0;
        // A command without a body takes four bytes here, but sixteen times as many in memory.
        if in_runs && count > BATCH_COMMANDS_MAX {
            let message = format!("The batch has {count} commands; at most {BATCH_COMMANDS_MAX} are allowed.");
            return Err(Failure::new(Code::Corrupt, message));
        }
        let mut stamp_ms = None;
        if time_ms & STAMPED != 0 {
            let runs = reader.take(reader.remaining().saturating_sub(STAMP_BYTES))?;
            stamp_ms = Some(reader.u64()?);
            reader = Reader::new(runs);
        }
        let (cluster_version, time_ms) =
            ((time_ms & !(IN_RUNS | STAMPED)) >> CLUSTER_VERSION_AT, time_ms & ((1 << CLUSTER_VERSION_AT) - 1));
        Ok(Decoded {
            time_ms,
            stamp_ms,
            cluster_version: cluster_version as u16,
            seed,
            commands: Unread { reader, count, in_runs },
        })
    }
}

/// The commands of a batch, still encoded.
pub struct Unread {
    reader: Reader,
    count: usize,
    in_runs: bool,
}

impl Unread {
    /// Their number, unless the batch is too short for so many.
    pub fn count(&self) -> usize {
        self.count.min(self.reader.remaining() / BODY_HEADER_BYTES)
    }

    /// Gives them to `take` in log order. Fails with `Corrupt` on malformed input, after those before it.
    pub fn for_each(self, mut take: impl FnMut(Command)) -> Result<(), Failure> {
        let Unread { mut reader, count: mut left, in_runs } = self;
        while left > 0 {
            let run = if in_runs { Run::decode(&mut reader)? } else { single(&mut reader)? };
            let too_many = || Failure::new(Code::Corrupt, "More commands than the batch header states.");
            left = left.checked_sub(run.count as usize).ok_or_else(too_many)?;
            for offset in 0..run.count {
                take(run.command(offset, &mut reader)?);
            }
        }
        reader.end()
    }
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Batch({} bytes)", self.0.len())
    }
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(sequence: u64, body: &'static [u8]) -> Command {
        Command { id: CommandId { node: 7, incarnation: 2, sequence }, low_water: 1, body: Bytes::from_static(body) }
    }

    #[test]
    fn a_batch_comes_back_as_it_went() {
        let commands = vec![command(1, b""), command(2, b"two"), command(3, &[0xff; 300])];
        let decoded = Batch::encode(11, 12, &commands).decode().unwrap();
        assert_eq!(
            decoded,
            Decoded { time_ms: 11, stamp_ms: None, cluster_version: 0, seed: 12, commands: commands.clone() }
        );
        let mut stamped = BatchBuilder::default();
        commands.iter().for_each(|command| stamped.push(&command.id, command.low_water, &command.body));
        assert_eq!(stamped.finish_stamped(11, 12, 13).decode().unwrap(), Decoded { stamp_ms: Some(13), ..decoded });
    }

    #[test]
    fn a_level_is_a_batch_that_does_nothing_to_release_31e8860() {
        let batch = Batch::raise(11, 7);
        assert_eq!(
            batch.decode().unwrap(),
            Decoded { time_ms: 11, stamp_ms: None, cluster_version: 7, seed: 0, commands: Vec::new() }
        );
        // What that release reads: a time that it has no use for, a seed, no command, and nothing after it.
        let mut reader = Reader::new(batch.0);
        assert_ne!(reader.u64().unwrap() & IN_RUNS, 0);
        assert_eq!((reader.u64().unwrap(), reader.u32().unwrap(), reader.remaining()), (0, 0, 0));
    }

    #[test]
    fn ids_that_follow_each_other_are_written_once_and_any_others_come_back_as_they_went() {
        let of = |node, sequence, low_water| Command {
            id: CommandId { node, incarnation: 2, sequence },
            low_water,
            body: Bytes::from_static(b"body"),
        };
        let row: Vec<Command> = (10..110).map(|sequence| of(7, sequence, 3)).collect();
        let batch = Batch::encode(11, 12, &row);
        assert_eq!(batch.0.len(), BATCH_HEADER_BYTES + RUN_HEADER_BYTES + 100 * (BODY_HEADER_BYTES + 4));
        assert_eq!(batch.decode().unwrap().commands, row);
        // Another node, a gap, another low-water mark, a repetition.
        let mixed = vec![of(7, 1, 1), of(7, 2, 1), of(8, 3, 1), of(8, 5, 1), of(8, 6, 2), of(8, 6, 2), of(7, 3, 1)];
        assert_eq!(Batch::encode(11, 12, &mixed).decode().unwrap().commands, mixed);
    }

    #[test]
    fn a_batch_of_release_0_2_0_is_read() {
        let commands = vec![command(1, b""), command(2, b"two"), command(9, &[0xff; 300])];
        let mut raw = Vec::new();
        raw.put_u64_le(11);
        raw.put_u64_le(12);
        raw.put_u32_le(commands.len() as u32);
        for Command { id, low_water, body } in &commands {
            [id.node, id.incarnation, id.sequence, *low_water].into_iter().for_each(|number| raw.put_u64_le(number));
            put_bytes(&mut raw, body);
        }
        assert_eq!(
            Batch(raw.into()).decode().unwrap(),
            Decoded { time_ms: 11, stamp_ms: None, cluster_version: 0, seed: 12, commands }
        );
    }

    #[test]
    fn runs_that_do_not_add_up_are_refused() {
        let whole = Batch::encode(1, 2, &[command(1, b"abc"), command(2, b"de")]).0;
        let with = |at: usize, bytes: &[u8]| {
            let mut raw = whole.to_vec();
            raw[at..at + bytes.len()].copy_from_slice(bytes);
            Batch(raw.into()).decode()
        };
        assert!(with(16, &1u32.to_le_bytes()).unwrap_err().message.contains("More commands"));
        assert!(with(16, &3u32.to_le_bytes()).is_err());
        assert!(with(BATCH_HEADER_BYTES + 16, &u64::MAX.to_le_bytes()).unwrap_err().message.contains("too large"));
    }

    #[test]
    fn a_batch_has_a_bounded_number_of_commands() {
        let commands = |count| (1..=count as u64).map(|sequence| command(sequence, b"")).collect::<Vec<_>>();
        assert!(Batch::encode(1, 2, &commands(BATCH_COMMANDS_MAX)).decode().is_ok());
        let refused = Batch::encode(1, 2, &commands(BATCH_COMMANDS_MAX + 1)).decode().unwrap_err();
        assert!(refused.message.contains("at most 4096"), "{refused}");
    }

    #[test]
    fn every_truncation_is_an_error_and_none_a_panic() {
        let whole = Batch::encode(1, 2, &[command(1, b"abc"), command(2, b"de")]);
        for len in 0..whole.0.len() {
            assert!(Batch(whole.0.slice(..len)).decode().is_err(), "cut at {len}");
        }
    }

    #[test]
    fn a_claimed_count_does_not_allocate() {
        for claimed in [BATCH_COMMANDS_MAX as u32, u32::MAX] {
            let mut raw = Batch::encode(1, 2, &[command(1, b"two")]).0.to_vec();
            raw[16..20].copy_from_slice(&claimed.to_le_bytes());
            let held = allocation_counter::measure(|| assert!(Batch(Bytes::from(raw)).decode().is_err()));
            assert!(held.bytes_max < 4_096, "{} bytes for {claimed} commands", held.bytes_max);
        }
    }
}
