//! The records of a session's two queues (documented in [`crate::session`]), and the queue that holds them.
//!
//! Every encoder appends one whole record to a buffer, so that a burst (the outcomes of one batch, say) is encoded
//! into one buffer and queued under one lock, with at most one wake-up.

mod queue;

use bytes::BufMut;
use quorate_base::machine::{Committed, Outcome, VersionChange};
use quorate_base::numbered::numbered;

pub use queue::RecordQueue;

numbered! {
    "type of event",
    /// The type of a record in [`crate::session::Queue::Events`].
    pub enum EventRecord {
        /// The answer to a submission.
        Completion = 1,
        /// A change of leadership.
        Leader = 2,
        /// A log line.
        Log = 3,
        /// An event of a watch.
        Watch = 4,
        /// The last record of the queue.
        Closed = 5,
        /// A datagram for the host to carry.
        Datagram = 6,
        /// A question from another host.
        Ask = 7,
        /// A new routing table.
        Routes = 8,
        /// A notice about a lock, ephemeral keys or watches.
        Notice = 9,
        /// The replica has diverged, is stuck or out of service, or has caught up.
        Problem = 10,
    }
}

numbered! {
    "type of apply record",
    /// The type of a record in [`crate::session::Queue::Apply`].
    pub enum ApplyRecord {
        /// A committed command.
        Entry = 1,
        /// A request to write a snapshot.
        Snapshot = 2,
        /// A request to install a snapshot.
        Install = 3,
        /// The last record of the queue.
        Closed = 4,
        /// A request for a digest of the state.
        Digest = 5,
        /// A change of the effective machine version.
        Version = 6,
        /// A request for a dry run of a migration.
        TryMigration = 7,
        /// A request to return to the initial state.
        Reset = 8,
        /// The cluster version of the commands that follow.
        ClusterVersion = 9,
    }
}

/// Bytes of the length in front of a record.
const PREFIX_BYTES: usize = 4;

/// Writes a record: its length (filled in afterwards), its type and what `fields` appends.
fn record(out: &mut Vec<u8>, kind: u8, fields: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.put_u32_le(0);
    out.put_u8(kind);
    fields(out);
    let length = (out.len() - start - PREFIX_BYTES) as u32;
    out[start..start + PREFIX_BYTES].copy_from_slice(&length.to_le_bytes());
}

/// Appends the COMPLETION of `ticket`: its result, or the code and message of its failure.
pub fn completion(out: &mut Vec<u8>, ticket: u64, outcome: &Outcome) {
    let (status, payload) = match outcome {
        Ok(result) => (0, &result[..]),
        Err(failure) => (failure.code as u8, failure.message.as_bytes()),
    };
    record(out, EventRecord::Completion as u8, |out| {
        out.put_u64_le(ticket);
        out.put_u8(status);
        out.put_slice(payload);
    });
}

/// Appends a LEADER event; `edn` is an EDN map.
pub fn leader(out: &mut Vec<u8>, edn: &str) {
    record(out, EventRecord::Leader as u8, |out| out.put_slice(edn.as_bytes()));
}

/// Appends a ROUTES event; `edn` is an EDN map.
pub fn routes(out: &mut Vec<u8>, edn: &str) {
    record(out, EventRecord::Routes as u8, |out| out.put_slice(edn.as_bytes()));
}

/// Appends a PROBLEM event; `edn` is an EDN map.
pub fn problem(out: &mut Vec<u8>, edn: &str) {
    record(out, EventRecord::Problem as u8, |out| out.put_slice(edn.as_bytes()));
}

/// Appends a NOTICE, whose bytes `encode` appends.
pub fn notice(out: &mut Vec<u8>, encode: impl FnOnce(&mut Vec<u8>)) {
    record(out, EventRecord::Notice as u8, encode);
}

/// Appends a LOG line of `level` (1 error … 5 trace). A target too long for a `u16` length is cut at a character
/// boundary.
pub fn log(out: &mut Vec<u8>, level: u8, target: &str, message: &str) {
    record(out, EventRecord::Log as u8, |out| {
        out.put_u8(level);
        short_text(out, target);
        out.put_slice(message.as_bytes());
    });
}

/// Appends a DATAGRAM for the named server.
pub fn datagram(out: &mut Vec<u8>, server: &str, datagram: &[u8]) {
    record(out, EventRecord::Datagram as u8, |out| {
        short_text(out, server);
        out.put_slice(datagram);
    });
}

/// Appends an ASK: a question of the host of server `from` to this host.
pub fn ask(out: &mut Vec<u8>, ticket: u64, from: &str, question: &[u8]) {
    record(out, EventRecord::Ask as u8, |out| {
        out.put_u64_le(ticket);
        short_text(out, from);
        out.put_slice(question);
    });
}

/// Appends `text` with a `u16` length; longer text is cut at a character boundary.
fn short_text(out: &mut Vec<u8>, text: &str) {
    let mut end = text.len().min(usize::from(u16::MAX));
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    out.put_u16_le(end as u16);
    out.put_slice(&text.as_bytes()[..end]);
}

/// Appends an event of the watch `watch`; `event` is encoded as described in [`quorate_store::kv::op`].
pub fn watch(out: &mut Vec<u8>, watch: u64, event: &[u8]) {
    record(out, EventRecord::Watch as u8, |out| {
        out.put_u64_le(watch);
        out.put_slice(event);
    });
}

/// Appends the CLOSED record of the events queue.
pub fn events_closed(out: &mut Vec<u8>) {
    record(out, EventRecord::Closed as u8, |_| {});
}

/// Appends the ENTRY record of a committed command.
pub fn entry(out: &mut Vec<u8>, command: &Committed) {
    // In an array, which needs no check of the capacity for each field.
    let mut head = [0; 7 * 8 + 1];
    let mut fields = &mut head[..];
    fields.put_u64_le(command.index);
    fields.put_u64_le(command.term);
    fields.put_u64_le(command.time_ms);
    fields.put_u64_le(command.seed);
    fields.put_u8(u8::from(command.local));
    fields.put_u64_le(command.id.node);
    fields.put_u64_le(command.id.incarnation);
    fields.put_u64_le(command.id.sequence);
    record(out, ApplyRecord::Entry as u8, |out| {
        out.put_slice(&head);
        out.put_slice(&command.body);
    });
}

/// Appends a SNAPSHOT request: the host must write its state as of `index` to the file `path`, then report `ticket`
/// as done.
pub fn snapshot(out: &mut Vec<u8>, ticket: u64, index: u64, path: &str) {
    transfer(out, ApplyRecord::Snapshot, ticket, index, path);
}

/// Appends an INSTALL request: the host must replace its state by the file `path`, then report `ticket` as done.
pub fn install(out: &mut Vec<u8>, ticket: u64, index: u64, path: &str) {
    transfer(out, ApplyRecord::Install, ticket, index, path);
}

fn transfer(out: &mut Vec<u8>, kind: ApplyRecord, ticket: u64, index: u64, path: &str) {
    record(out, kind as u8, |out| {
        out.put_u64_le(ticket);
        out.put_u64_le(index);
        out.put_slice(path.as_bytes());
    });
}

/// Appends a DIGEST request: the host must compute a digest of its state as of `index`.
pub fn digest(out: &mut Vec<u8>, index: u64) {
    record(out, ApplyRecord::Digest as u8, |out| out.put_u64_le(index));
}

/// Appends a VERSION or TRY_MIGRATION request, as `kind` says, for the state as of `index`.
pub fn version_change(out: &mut Vec<u8>, kind: ApplyRecord, ticket: u64, index: u64, change: VersionChange) {
    record(out, kind as u8, |out| {
        out.put_u64_le(ticket);
        out.put_u64_le(index);
        change.encode(out);
    });
}

/// Appends a RESET request.
pub fn reset(out: &mut Vec<u8>) {
    record(out, ApplyRecord::Reset as u8, |_| {});
}

/// Appends a CLUSTER_VERSION record.
pub fn cluster_version(out: &mut Vec<u8>, version: u16) {
    record(out, ApplyRecord::ClusterVersion as u8, |out| out.put_u64_le(version.into()));
}

/// Appends the CLOSED record of the apply queue.
pub fn apply_closed(out: &mut Vec<u8>) {
    record(out, ApplyRecord::Closed as u8, |_| {});
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_base::codec::Reader;
    use quorate_base::command::CommandId;
    use quorate_base::error::{Code, Failure};

    use super::*;

    #[test]
    fn each_record_is_read_back_field_by_field() {
        let mut out = Vec::new();
        completion(&mut out, 7, &Err(Failure::new(Code::Timeout, "späte")));
        log(&mut out, 2, "quorate::node", "line");
        entry(
            &mut out,
            &Committed {
                id: CommandId { node: 1, incarnation: 2, sequence: 3 },
                local: true,
                index: 4,
                term: 5,
                time_ms: 6,
                stamp_ms: None,
                cluster_version: 0,
                seed: 7,
                body: Bytes::from_static(b"body"),
            },
        );
        install(&mut out, 8, 9, "dir/file");
        digest(&mut out, 10);
        let mut reader = Reader::new(Bytes::from(out));

        let mut one = Reader::new(reader.bytes().unwrap());
        assert_eq!((one.u8().unwrap(), one.u64().unwrap(), one.u8().unwrap()), (1, 7, 5));
        assert_eq!(one.take(one.remaining()).unwrap(), "späte".as_bytes());

        let mut one = Reader::new(reader.bytes().unwrap());
        assert_eq!((one.u8().unwrap(), one.u8().unwrap()), (3, 2));
        let target = one.u16().unwrap() as usize;
        assert_eq!(one.take(target).unwrap(), "quorate::node");
        assert_eq!(one.take(one.remaining()).unwrap(), "line");

        let mut one = Reader::new(reader.bytes().unwrap());
        assert_eq!(one.u8().unwrap(), 1);
        assert_eq!([4, 5, 6, 7].map(|_| one.u64().unwrap()), [4, 5, 6, 7]);
        assert_eq!(one.u8().unwrap(), 1);
        assert_eq!([1, 2, 3].map(|_| one.u64().unwrap()), [1, 2, 3]);
        assert_eq!(one.take(one.remaining()).unwrap(), "body");

        let mut one = Reader::new(reader.bytes().unwrap());
        assert_eq!((one.u8().unwrap(), one.u64().unwrap(), one.u64().unwrap()), (3, 8, 9));
        assert_eq!(one.take(one.remaining()).unwrap(), "dir/file");

        let mut one = Reader::new(reader.bytes().unwrap());
        assert_eq!((one.u8().unwrap(), one.u64().unwrap(), one.remaining()), (5, 10, 0));
        reader.end().unwrap();
    }

    #[test]
    fn datagrams_and_questions_are_read_back_field_by_field() {
        let mut out = Vec::new();
        datagram(&mut out, "bö", b"raw");
        ask(&mut out, 9, "c", b"why?");
        let mut reader = Reader::new(Bytes::from(out));

        let mut one = Reader::new(reader.bytes().unwrap());
        assert_eq!((one.u8().unwrap(), one.u16().unwrap()), (6, 3));
        assert_eq!(one.take(3).unwrap(), "bö".as_bytes());
        assert_eq!(one.take(one.remaining()).unwrap(), "raw");

        let mut one = Reader::new(reader.bytes().unwrap());
        assert_eq!((one.u8().unwrap(), one.u64().unwrap(), one.u16().unwrap()), (7, 9, 1));
        assert_eq!(one.take(1).unwrap(), "c");
        assert_eq!(one.take(one.remaining()).unwrap(), "why?");
        reader.end().unwrap();
    }

    #[test]
    fn an_overlong_log_target_is_cut_between_characters() {
        let mut out = Vec::new();
        log(&mut out, 1, &"ä".repeat(40_000), "m");
        let mut reader = Reader::new(Bytes::from(out).slice(PREFIX_BYTES + 2..));
        let target = reader.u16().unwrap() as usize;
        assert_eq!(target, 65_534);
        assert_eq!(reader.remaining(), target + 1);
    }
}
