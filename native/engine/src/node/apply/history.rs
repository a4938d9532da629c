//! The commands that took effect, in the order of their index, read back from the log.
//!
//! The log contains duplicates and does not record command indexes, so reading replays the bookkeeping from a snapshot
//! header. Each page ends with the bookkeeping for the next one, so the server keeps no state between pages.
//!
//! ```text
//! request := from u64 (0: the oldest) · to u64 (inclusive) · state (u32 length, bytes; empty in the first request)
//! page    := state (the same; empty when there is no more) · commands u32 · command* · [version u32 *]
//! command := index u64 · term u64 · time_ms u64 · seed u64 · node u64 · incarnation u64 · sequence u64 ·
//!            body (u32 length, bytes)
//! ```
//!
//! The effective machine version of each command follows them all, unless it is 0 throughout the page.

use std::fs::File;
use std::io;
use std::path::Path;

use bytes::{BufMut, Bytes};
use quorate_base::codec::{Reader, put_bytes};
use quorate_base::command::Decoded;
use quorate_base::dedup::Verdict;
use quorate_base::error::{Code, Failure};
use quorate_base::machine::Committed;
use quorate_raft::raft_types::{Entry, Payload};
use quorate_raft::snapshot::Older;

use crate::node::apply::bookkeeping::Books;

/// A page ends with the first log entry that brings it to this size.
const PAGE_BYTES: usize = 1 << 20;
/// How many log entries are read at once.
const ENTRIES: u64 = 256;

/// Where the log is read from.
pub trait Source {
    /// Index of the first log entry; 0 if nothing was purged.
    fn begins(&self) -> u64;
    /// One past the last committed log entry.
    fn ends(&self) -> u64;
    /// The log entries `first..end`, or the first of them. Fails with `Corrupt`, `Io`, `Closed`.
    fn entries(&self, first: u64, end: u64) -> Result<Vec<Entry>, Failure>;
    /// Snapshots and marks, oldest first. Fails with `Io`.
    fn older(&self) -> Result<Vec<Older>, Failure>;
}

/// The page that `request` asks for. Blocks while it reads the log. Fails with `Compacted` when the log does not have
/// the command `from` any more, and as `source` does.
pub fn page(source: &dyn Source, request: Bytes) -> Result<Vec<u8>, Failure> {
    let mut reader = Reader::new(request);
    let from = reader.u64()?;
    let to = reader.u64()?;
    let state = reader.bytes()?;
    reader.end()?;
    let books = if state.is_empty() { beginning(source, from)? } else { from_state(&state)? };
    let mut page = Page { books, from, to, commands: Vec::new(), versions: Vec::new() };
    page.fill(source)?;
    page.encode()
}

/// Writes the newest state up to an index to a file. The request is `index u64 · path in UTF-8`; the answer the index
/// of that state as `u64` and, unless it is 0, its machine version as `u32`; or nothing when there is no such state.
/// Fails with `Corrupt`, `Io`.
pub fn state_before(source: &dyn Source, request: Bytes) -> Result<Vec<u8>, Failure> {
    let mut reader = Reader::new(request);
    let index = reader.u64()?;
    let path = reader.take(reader.remaining())?;
    let path = Path::new(std::str::from_utf8(&path).map_err(|_| Failure::invalid("The path is not UTF-8."))?);
    let latest = source.older()?.into_iter().rfind(|older| older.whole && older.head.index <= index);
    let Some(Older { head, .. }) = latest else { return Ok(Vec::new()) };
    let failed = |error: io::Error| Failure::io(format!("Writing {}", path.display()), &error);
    io::copy(&mut head.payload()?, &mut File::create(path).map_err(failed)?).map_err(failed)?;
    let mut answer = head.index.to_le_bytes().to_vec();
    let version = Books::from_notes(&head.notes)?.machine_version();
    if version > 0 {
        answer.put_u32_le(version);
    }
    Ok(answer)
}

/// Enters `entry` into `books`, and returns those of its commands that took effect. Fails with `Corrupt`.
pub fn commands_of(entry: Entry, books: &mut Books) -> Result<Vec<Committed>, Failure> {
    books.applied.log_id = Some(entry.log_id);
    let Decoded { time_ms, stamp_ms, cluster_version, seed, commands } = match entry.payload {
        Payload::Blank => return Ok(Vec::new()),
        Payload::Membership(membership) => {
            books.enter_membership(entry.log_id, membership);
            return Ok(Vec::new());
        }
        Payload::Normal(batch) => batch.decode()?,
    };
    books.raise(cluster_version)?;
    let cluster_version = books.cluster_version();
    let term = entry.log_id.leader_id.term;
    let mut new = Vec::with_capacity(commands.len());
    for command in commands {
        if books.admit(&command) == Verdict::New {
            let id = command.id;
            let index = books.applied.index;
            let body = command.body;
            new.push(Committed { id, local: false, index, term, time_ms, stamp_ms, cluster_version, seed, body });
        }
    }
    Ok(new)
}

/// The newest bookkeeping before the command `from` with which the log can be read on; the oldest for 0.
fn beginning(source: &dyn Source, from: u64) -> Result<Books, Failure> {
    let begins = source.begins();
    let mut points = if begins == 0 { vec![Books::default()] } else { Vec::new() };
    for older in source.older()?.iter().filter(|older| older.head.next_log_index() >= begins) {
        points.push(Books::from_notes(&older.head.notes)?);
    }
    let usable = points.partition_point(|books| books.applied.index < from).max((from == 0).into());
    if usable > 0 && usable <= points.len() {
        return Ok(points.swap_remove(usable - 1));
    }
    let oldest = points.first().map_or(source.begins(), |books| books.applied.index) + 1;
    let message =
        format!("This server has no commands before index {oldest} any more. To keep more of them, set :keep-history.");
    Err(Failure::new(Code::Compacted, message))
}

fn from_state(state: &[u8]) -> Result<Books, Failure> {
    let notes: Vec<(Vec<u8>, Vec<u8>)> = postcard::from_bytes(state)
        .map_err(|error| Failure::invalid(format!("The state of the history cannot be read: {error}")))?;
    Books::from_notes(&notes)
}

struct Page {
    books: Books,
    from: u64,
    to: u64,
    commands: Vec<u8>,
    /// The machine version of each command.
    versions: Vec<u32>,
}

impl Page {
    fn fill(&mut self, source: &dyn Source) -> Result<(), Failure> {
        let ends = source.ends();
        loop {
            let next = self.books.applied.log_id.map_or(0, |log_id| log_id.index + 1);
            if next >= ends || self.books.applied.index >= self.to {
                self.to = 0;
                return Ok(());
            }
            let entries =
                if next < source.begins() { Vec::new() } else { source.entries(next, ends.min(next + ENTRIES))? };
            if entries.first().map(|entry| entry.log_id.index) != Some(next) {
                let message = "The log was purged while its history was being read. Retry, or set :keep-history.";
                return Err(Failure::new(Code::Compacted, message));
            }
            for entry in entries {
                self.enter(entry)?;
                if self.commands.len() >= PAGE_BYTES {
                    return Ok(());
                }
            }
        }
    }

    fn enter(&mut self, entry: Entry) -> Result<(), Failure> {
        let wanted = self.from..=self.to;
        for command in commands_of(entry, &mut self.books)?.iter().filter(|one| wanted.contains(&one.index)) {
            let Committed { index, term, time_ms, seed, id, .. } = *command;
            [index, term, time_ms, seed, id.node, id.incarnation, id.sequence]
                .into_iter()
                .for_each(|number| self.commands.put_u64_le(number));
            put_bytes(&mut self.commands, &command.body);
            self.versions.push(self.books.machine_version());
        }
        Ok(())
    }

    fn encode(self) -> Result<Vec<u8>, Failure> {
        let mut out = Vec::with_capacity(self.commands.len() + 1024);
        let state = if self.to == 0 { Vec::new() } else { state_of(&self.books)? };
        put_bytes(&mut out, &state);
        out.put_u32_le(self.versions.len() as u32);
        out.extend_from_slice(&self.commands);
        if self.versions.iter().any(|version| *version > 0) {
            self.versions.iter().for_each(|version| out.put_u32_le(*version));
        }
        Ok(out)
    }
}

fn state_of(books: &Books) -> Result<Vec<u8>, Failure> {
    postcard::to_stdvec(&books.to_notes()?)
        .map_err(|error| Failure::internal(format!("The state of the history cannot be encoded: {error}")))
}
