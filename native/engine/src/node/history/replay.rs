//! Rebuilds a former state: installs the last snapshot before it in a temporary store, and replays the log.

use std::io::{self, Read};

use quorate_base::error::{Code, Failure};
use quorate_base::meter::Meter;
use quorate_base::runtime::chance::wall_ms;
use quorate_raft::snapshot::{OpenSnapshot, Scratch};
use quorate_store::kv::ScratchStore;

use crate::node::apply::bookkeeping::Books;
use crate::node::apply::history::{Source, commands_of};
use crate::node::core::{Core, OldestState};
use crate::node::history::log::{Base, RetainedLog, shown, time_of};
use crate::node::history::retention::spare_bytes;
use crate::node::history::times::Search;

/// Names a former state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum At {
    /// The state after the command with this revision.
    Revision(u64),
    /// The state before the first entry with a later time, in ms since 1970. It is refused if a clock went back, so
    /// that several states had that time.
    Time(u64),
}

/// Fails when the work should stop.
pub type Check<'a> = &'a dyn Fn() -> Result<(), Failure>;

/// The history in which a state lies.
pub struct Replay {
    at: At,
    log: RetainedLog,
    bases: Vec<(Base, Option<OpenSnapshot>)>,
}

impl Replay {
    /// Checks that this server can rebuild the state `at`. Fails with `Invalid` if none can, with `Compacted`,
    /// `Unavailable`, `Corrupt` and `Io`.
    pub fn prepare(core: &Core, at: At) -> Result<Replay, Failure> {
        if !core.is_store() {
            return Err(Failure::invalid("Only a key-value store has keys to export."));
        }
        let newest = core.applier.progress.borrow().index;
        let log = RetainedLog::of(core)?;
        if core.is_partitioned() || core.config.partitions.is_some() {
            return Err(Failure::invalid(
                "A partitioned store has no single log, so it cannot show its keys as they were. Read them from a \
                 backup instead, with quorate export --from BACKUP.",
            ));
        }
        let me = core.identity.read().node;
        if core.applier.divergence.diverged().iter().any(|one| one.certain && one.node == me) {
            let message = "This server's state differs from the majority's. Try another server.";
            return Err(Failure::new(Code::Unavailable, message));
        }
        let bases = log.bases()?;
        check_range(at, log.state_of(&bases[0].0)?, newest)?;
        if spare_bytes(core) == 0 {
            return Err(no_room());
        }
        Ok(Replay { at, log, bases })
    }

    /// Builds the state in `scratch`, and returns it with its revision. Fails as `check` does, with `Invalid` if its
    /// time is ambiguous, and with `Compacted`, `Corrupt`, `Io`, `Closed`.
    pub fn run(self, core: &Core, scratch: &Scratch, meter: &Meter, check: Check) -> Result<Rebuilt, Failure> {
        let (end, revision) = match self.at {
            At::Revision(revision) => (self.log.ends(), revision),
            At::Time(time_ms) => (self.first_later(time_ms, meter, check)?, u64::MAX),
        };
        let Replay { log, bases, .. } = self;
        let found = bases.into_iter().rfind(|(base, _)| base.next <= end && base.revision <= revision);
        let (base, snapshot) = found.ok_or_else(lagging)?;
        scratch.needs_log_from(base.next);
        if spare_bytes(core) < base.bytes {
            return Err(no_room());
        }
        let mut store = ScratchStore::create(&scratch.path().join("store"))?;
        let mut books = Books::default();
        if let Some(snapshot) = snapshot {
            books = Books::from_notes(&snapshot.notes)?;
            let counter = meter.begin("snapshot", base.bytes);
            let mut payload = Checked { stream: counter.wrap(snapshot.payload()?), check, stopped: None };
            store.install(base.revision, &mut payload).map_err(|failure| payload.stopped.unwrap_or(failure))?;
        }
        let counter = meter.begin("replay", end - base.next);
        log.read(base.next, end, &mut |entry| {
            check()?;
            counter.add(1);
            let mut commands = commands_of(entry, &mut books)?;
            commands.retain(|command| command.index <= revision);
            store.apply(&commands)?;
            Ok(books.applied.index < revision)
        })?;
        scratch.needs_log_from(u64::MAX);
        Ok(Rebuilt { store, revision: books.applied.index.min(revision) })
    }

    /// The index of the first entry with a time after `time_ms`, or the end of the log. Times need not ascend, so it
    /// reads all entries.
    fn first_later(&self, time_ms: u64, meter: &Meter, check: Check) -> Result<u64, Failure> {
        let first = self.bases[0].0.next;
        let end = self.log.ends();
        let counter = meter.begin("search", end.saturating_sub(first));
        let mut search = Search::new(time_ms);
        self.log.read(first, end, &mut |entry| {
            check()?;
            counter.add(1);
            time_of(&entry)?.into_iter().for_each(|entry_ms| search.note(entry.log_id.index, entry_ms));
            Ok(true)
        })?;
        let places = search.finish(end, wall_ms());
        if let [only] = places[..] {
            return Ok(only);
        }
        let revisions = places.iter().map(|place| self.revision_before(*place, check));
        let mut revisions = revisions.collect::<Result<Vec<u64>, Failure>>()?;
        revisions.dedup();
        match revisions.len() {
            // The entries between the places have no commands.
            1 => Ok(places[0]),
            _ => Err(ambiguous(time_ms, &revisions)),
        }
    }

    /// The revision of the state before the log entry `index`.
    fn revision_before(&self, index: u64, check: Check) -> Result<u64, Failure> {
        let (base, snapshot) = self.bases.iter().rfind(|(base, _)| base.next <= index).ok_or_else(lagging)?;
        let mut books =
            snapshot.as_ref().map_or_else(|| Ok(Books::default()), |head| Books::from_notes(&head.notes))?;
        self.log.read(base.next, index, &mut |entry| {
            check()?;
            commands_of(entry, &mut books).map(|_| true)
        })?;
        Ok(books.applied.index)
    }
}

fn lagging() -> Failure {
    Failure::new(Code::Unavailable, "This server is installing a snapshot; try again.")
}

fn ambiguous(time_ms: u64, revisions: &[u64]) -> Failure {
    let revisions = Vec::from_iter(revisions.iter().map(u64::to_string)).join(" or ");
    Failure::invalid(format!(
        "{} is ambiguous, because a leader's clock was wrong: the store may have been at revision {revisions} then. \
         Name a revision instead of the time. The audit log has the revision of a delete; take the one before it.",
        shown(time_ms)
    ))
}

/// A former state.
pub struct Rebuilt {
    /// Its keys.
    pub store: ScratchStore,
    /// Its revision.
    pub revision: u64,
}

fn check_range(at: At, oldest: OldestState, newest: u64) -> Result<(), Failure> {
    let now_ms = wall_ms();
    let (asked, gone, future) = match at {
        At::Revision(revision) => (format!("Revision {revision}"), revision < oldest.revision, revision > newest),
        At::Time(time_ms) => (shown(time_ms), time_ms < oldest.time_ms, time_ms > now_ms),
    };
    let reach = format!("This server's history begins at revision {} ({})", oldest.revision, shown(oldest.time_ms));
    if future {
        let now = shown(now_ms);
        return Err(Failure::invalid(format!(
            "{asked} is in the future. {reach} and ends at revision {newest} ({now})."
        )));
    }
    if gone {
        let message = format!(
            "{asked} is too far back. {reach}. Try another server, or quorate export --from BACKUP. To keep more \
             history, set QUORATE_HISTORY_RETENTION_MS or :history-retention-ms."
        );
        return Err(Failure::new(Code::Compacted, message));
    }
    Ok(())
}

/// The failure of an export that would eat into the disk reserve.
pub fn no_room() -> Failure {
    let message = "This server's disk has no room for a temporary copy of the store, beyond its reserve. Try another \
                   server, or enlarge the volume.";
    Failure::new(Code::Unavailable, message)
}

/// A stream that ends when `check` fails.
struct Checked<'a, S> {
    stream: S,
    check: Check<'a>,
    stopped: Option<Failure>,
}

impl<S: Read> Read for Checked<'_, S> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        (self.check)().inspect_err(|failure| self.stopped = Some(failure.clone()))?;
        self.stream.read(out)
    }
}
