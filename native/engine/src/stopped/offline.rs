//! Inspects the data directory of a stopped node without changing it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use quorate_base::datadir::{self, NodeIdentity, unfinished};
use quorate_base::error::{Code, Failure};
use quorate_base::machine::StateMachine;
use quorate_base::meter::{Counter, Meter};
use quorate_base::runtime::platform;
use quorate_raft::consensus::log::OfflineLog;
use quorate_raft::consensus::log::shared_wal;
use quorate_raft::raft_types::LogId;
use quorate_raft::snapshot::{self, Older};
use quorate_store::kv::{self, KvMachine};

use crate::node::apply::bookkeeping::Books;
use crate::node::bootstrap::forming;

const GROUP: &str = "group-0";
const COPY_BYTES: usize = 1 << 20;

/// The result for one part of a data directory.
#[derive(Clone, Debug)]
pub struct Part {
    /// Which part.
    pub name: String,
    /// What was found, in one sentence; or what is wrong, where, and what to do.
    pub found: Result<String, Failure>,
}

/// A locked data directory: no node can open it while this exists.
pub struct Offline {
    dir: PathBuf,
    /// Held, never read.
    _locks: Vec<File>,
    meter: Meter,
}

/// What is needed to check whether the parts fit together.
#[derive(Default)]
struct Seen {
    identity: Option<NodeIdentity>,
    forming: bool,
    log: Option<OfflineLog>,
    /// The last entry in the newest intact snapshot.
    snapshot: Option<LogId>,
    /// The last entry that the key-value store has applied.
    applied: Option<LogId>,
}

impl Offline {
    /// Locks the directory at `dir`. Creates no file. Fails with `Locked` when a node has it, with `Invalid` when it
    /// is not a data directory, and with `Io`.
    pub fn open(dir: &Path) -> Result<Offline, Failure> {
        if !["node", "forming", "recovery", "restoring", GROUP].iter().any(|name| dir.join(name).exists()) {
            return Err(Failure::invalid(format!("{} is not the data directory of a node.", dir.display())));
        }
        let mut locks = Vec::new();
        for place in [dir.to_path_buf(), dir.join(GROUP).join("log")] {
            locks.extend(datadir::hold(&place)?);
        }
        Ok(Offline { dir: dir.to_path_buf(), _locks: locks, meter: Meter::default() })
    }

    /// Reports the progress of [`Offline::verify`] on `meter`.
    pub fn metered(self, meter: &Meter) -> Offline {
        Offline { meter: meter.clone(), ..self }
    }

    /// The node's identity. Fails with `Corrupt` and with `Io`.
    pub fn identity(&self) -> Result<Option<NodeIdentity>, Failure> {
        Ok(datadir::stored_in(&self.dir)?.map(|(identity, _)| identity))
    }

    /// The log; see [`OfflineLog::read`].
    pub fn log(&self) -> Result<OfflineLog, Failure> {
        let dir =
            self.dir.canonicalize().map_err(|error| Failure::io(format!("Finding {}", self.dir.display()), &error))?;
        if let Some(node) = dir.parent().filter(|above| above.join(GROUP).exists()) {
            shared_wal::check_complete(node, &dir)?;
        }
        OfflineLog::read(&self.dir.join(GROUP).join("log"), 0)
    }

    /// Whether this is a part of a store with partitions. Fails with `Corrupt` and with `Io`.
    pub fn is_partitioned(&self) -> Result<bool, Failure> {
        Ok(datadir::stored_in(&self.dir)?
            .is_some_and(|(_, noted)| noted.machine.as_deref() == Some(quorate_session::partitions::MACHINE)))
    }

    /// The headers of its snapshots and marks, oldest first. Fails with `Io`.
    pub fn snapshots(&self) -> Result<Vec<Older>, Failure> {
        let dir = self.dir.join(GROUP).join("snapshots");
        if dir.exists() { snapshot::all_heads(&dir) } else { Ok(Vec::new()) }
    }

    /// Whether the node has a key-value store.
    pub fn has_store(&self) -> bool {
        // An unreadable directory counts, so that checking it reports the error.
        !matches!(kv::storage_of(&self.dir.join(GROUP).join("state")), Ok(None))
    }

    /// Checks everything. The key-value store is checked on a copy in the empty directory `scratch`, because opening
    /// it changes it. Blocks while it reads the whole directory.
    pub fn verify(&self, scratch: &Path) -> Vec<Part> {
        let mut seen = Seen::default();
        let mut parts = vec![
            Part { name: "node".into(), found: self.check_identity(&mut seen) },
            Part { name: "forming".into(), found: self.check_forming(&mut seen) },
            Part { name: "lives".into(), found: self.check_lives() },
            Part { name: "log".into(), found: self.check_log(&mut seen) },
        ];
        self.check_snapshots(&mut seen, &mut parts);
        parts.push(Part { name: "state".into(), found: self.check_state(scratch, &mut seen) });
        if let Some(log) = &seen.log {
            parts.push(Part { name: "together".into(), found: check_shared_wal(log, &seen) });
        }
        self.check_groups(scratch, &mut parts);
        parts
    }

    /// Each named group has a data directory of its own; its name stands before its parts.
    fn check_groups(&self, scratch: &Path, parts: &mut Vec<Part>) {
        let groups = match datadir::groups_in(&self.dir) {
            Ok(groups) => groups,
            Err(failure) => return parts.push(Part { name: "groups".into(), found: Err(failure) }),
        };
        for group in groups {
            match Offline::open(&datadir::group_dir(&self.dir, &group)) {
                Ok(offline) => {
                    let found = offline.metered(&self.meter).verify(&scratch.join(&group)).into_iter();
                    parts.extend(found.map(|part| Part { name: format!("{group}/{}", part.name), ..part }));
                }
                Err(failure) => parts.push(Part { name: group, found: Err(failure) }),
            }
        }
    }

    fn check_identity(&self, seen: &mut Seen) -> Result<String, Failure> {
        unfinished::check_recovery(&self.dir)?;
        // A partition can be recovered as empty.
        if !self.is_partition_dir() {
            unfinished::check_restore(&self.dir, || snapshot::exists_in(&self.dir.join(GROUP).join("snapshots")))?;
        }
        let Some((identity, noted)) = datadir::stored_in(&self.dir)? else {
            return Ok("not in a cluster yet".into());
        };
        let NodeIdentity { node, name, incarnation, cluster } = &identity;
        let cluster: String = cluster.iter().map(|byte| format!("{byte:02x}")).collect();
        let machine = noted.machine.map_or(String::new(), |machine| format!(", of a {machine}"));
        let closed = if noted.closed { ", shut down cleanly" } else { "" };
        let found = format!("\"{name}\", id {node:x}, cluster {cluster}, started {incarnation} times{machine}{closed}");
        seen.identity = Some(identity);
        Ok(found)
    }

    fn is_partition_dir(&self) -> bool {
        let group = self.dir.file_name().and_then(|name| name.to_str()?.strip_prefix("group-"));
        group.is_some_and(|name| name.starts_with(quorate_session::partitions::GROUP_PREFIX))
    }

    fn check_forming(&self, seen: &mut Seen) -> Result<String, Failure> {
        let Some(stored) = datadir::forming_in(&self.dir)? else { return Ok("over".into()) };
        seen.forming = true;
        Ok(match forming::founders_stored(&stored)? {
            0 => "waiting to join a cluster".into(),
            servers => format!("forming a cluster of {servers} servers"),
        })
    }

    fn check_lives(&self) -> Result<String, Failure> {
        let incarnations = datadir::incarnations_in(&self.dir)?;
        let met = incarnations.iter().map(|(_, life)| format!("\"{}\" (start {})", life.name, life.incarnation));
        let met = met.collect::<Vec<_>>().join(", ");
        Ok(if met.is_empty() { "met no other member".into() } else { format!("met {met}") })
    }

    fn check_log(&self, seen: &mut Seen) -> Result<String, Failure> {
        if !self.dir.join(GROUP).join("log").exists() {
            return match &seen.identity {
                Some(_) if !seen.forming => Err(lost_log(&self.dir)),
                _ => Ok("none yet".into()),
            };
        }
        let _phase = self.meter.begin("log", 0);
        let log = self.log()?;
        let commands = log.check_entries()?;
        if seen.identity.is_some() && !seen.forming && log.vote().is_none() && log.last().is_none() {
            return Err(lost_log(&self.dir));
        }
        let (files, bytes, batches) = log.extent();
        let (first, end) = log.range();
        let entries = if first == end { "no entries".into() } else { format!("entries {first} to {}", end - 1) };
        let place = log.end().map_or(String::new(), |(path, end)| {
            format!(", ending in {} at offset {end}", path.file_name().unwrap_or_default().to_string_lossy())
        });
        let vote = log.vote().map_or("no vote".into(), |vote| format!("vote of term {}", vote.leader_id.term));
        seen.log = Some(log);
        Ok(format!(
            "{entries} with {commands} commands, {vote}; {files} files, {bytes} bytes, {batches} batches{place}"
        ))
    }

    fn check_snapshots(&self, seen: &mut Seen, parts: &mut Vec<Part>) {
        let name = || "snapshot".to_string();
        let all = match snapshot::check_all(&self.dir.join(GROUP).join("snapshots"), &self.meter) {
            Ok(all) => all,
            Err(failure) => return parts.push(Part { name: name(), found: Err(failure) }),
        };
        if all.is_empty() {
            parts.push(Part { name: name(), found: Ok("none".into()) });
        }
        for (path, checked) in all {
            let found = checked.and_then(|open| {
                let books = Books::from_notes(&open.notes)?;
                seen.snapshot = seen.snapshot.max(open.meta.last_log_id);
                let file = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
                let sessions = books.sessions.iter().count();
                Ok(format!("{file}: index {}, {} bytes, {sessions} sessions", open.index, open.file.len))
            });
            let found = found.map_err(|failure| {
                with_way_out(
                    failure,
                    &path,
                    "On start, the node sets it aside and uses an older snapshot, its state, or another member's snapshot.",
                )
            });
            parts.push(Part { name: name(), found });
        }
    }

    fn check_state(&self, scratch: &Path, seen: &mut Seen) -> Result<String, Failure> {
        let state = self.dir.join(GROUP).join("state");
        if !self.has_store() {
            return Ok(if state.exists() { "kept by the application".into() } else { "none".into() });
        }
        let copy = scratch.join("state");
        let failed = |error| Failure::io(format!("Copying {} to {}", state.display(), copy.display()), &error);
        copy_dir(&state, &copy, &self.meter.begin("copy", datadir::bytes_in(&state)?)).map_err(failed)?;
        let way_out = "When the node finds the damage, it rebuilds the store from the snapshot and the log.";
        let books = self.check_store(&copy).map_err(|failure| match failure.code {
            Code::Corrupt => with_way_out(failure, &state, way_out),
            _ => failure,
        })?;
        seen.applied = books.applied.log_id;
        let upto = seen.applied.map_or("nothing".into(), |log_id| format!("entry {}", log_id.index));
        let behind =
            if seen.applied < seen.snapshot { "; behind the snapshot, which the node installs on start" } else { "" };
        Ok(format!("applied up to {upto}, index {}; matches its digest{behind}", books.applied.index))
    }

    fn check_store(&self, copy: &Path) -> Result<Books, Failure> {
        let opening = self.meter.begin("store", 0);
        let (mut machine, reader) = KvMachine::open(copy)?;
        drop(opening);
        if let Some(why) = machine.was_reset() {
            return Err(Failure::new(Code::Corrupt, why.split(" The store was set aside").next().unwrap_or_default()));
        }
        // Opening does not always read every record; a snapshot does.
        let counter = self.meter.begin("store", reader.usage().data_bytes);
        machine.freeze()?.write_to(&mut counter.wrap(io::sink()))?;
        Books::from_notes(&machine.load_notes()?)
    }
}

/// Adds the path, when the message does not have it, and what to do.
fn with_way_out(failure: Failure, path: &Path, way_out: &str) -> Failure {
    let named = failure.message.contains(&*path.to_string_lossy());
    let place = if named { String::new() } else { format!("{}: ", path.display()) };
    Failure::new(failure.code, format!("{place}{} {way_out}", failure.message))
}

fn lost_log(dir: &Path) -> Failure {
    let log = dir.join(GROUP).join("log");
    let what = format!(
        "{} is empty, but the node had a log. Move the data directory aside; the node then rejoins its cluster under a new \
         id and copies everything from the others.",
        log.display()
    );
    Failure::new(Code::Corrupt, what)
}

/// Every entry must be in the log, in a snapshot, or in the state.
fn check_shared_wal(log: &OfflineLog, seen: &Seen) -> Result<String, Failure> {
    let purged = log.purged();
    let index = |log_id: Option<LogId>| log_id.map_or("nothing".into(), |log_id| format!("entry {}", log_id.index));
    let reached = seen.snapshot.max(seen.applied);
    // Other nodes may have stored and committed entries before this one stored them.
    let ends = if log.last() < reached {
        format!(
            "; the log ends with {}, before {}, and will continue after the latter",
            index(log.last()),
            index(reached)
        )
    } else {
        String::new()
    };
    if purged <= seen.snapshot {
        return Ok(format!("purged up to {}, snapshot up to {}: no gap{ends}", index(purged), index(seen.snapshot)));
    }
    if purged <= reached {
        return Ok(format!(
            "purged up to {}, state up to {}: no gap; on start, the node takes a snapshot of the state{ends}",
            index(purged),
            index(reached)
        ));
    }
    let what = format!(
        "The log begins after {}, but the newest intact snapshot ends with {} and the state with {}: the entries between are \
         missing. Move the data directory aside; the node then rejoins its cluster and copies everything from the others.",
        index(purged),
        index(seen.snapshot),
        index(seen.applied)
    );
    Err(Failure::new(Code::Corrupt, what))
}

fn copy_dir(from: &Path, to: &Path, counter: &Counter) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&entry.path(), &target, counter)?;
        } else {
            let mut file = io::BufReader::with_capacity(COPY_BYTES, counter.wrap(File::open(entry.path())?));
            let mut copy = platform::create_private_file(&target)?;
            io::copy(&mut file, &mut copy)?;
        }
    }
    Ok(())
}
