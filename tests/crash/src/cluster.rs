//! A cluster of one, three or five node processes, each with its directory and addresses.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_engine::{Failure, Storage};
pub use quorate_fixtures::holds_within as eventually;

use crate::process::{self, Answer, Process};

/// How long a node may take to open its directory.
pub const START_PATIENCE: Duration = Duration::from_secs(30);
/// How long a node that lost its disk may take to be a voter again.
pub const REJOIN: Duration = Duration::from_secs(60);
/// Interval between two checks of a condition.
const LOOK: Duration = Duration::from_millis(5);

/// Settings of the nodes.
#[derive(Clone, Debug)]
pub struct Tuning {
    /// Heartbeat and shortest election timeout, in milliseconds.
    pub times_ms: (u64, u64),
    /// Commands between snapshots.
    pub snapshot: u64,
    /// Log entries kept before a snapshot.
    pub keep: u64,
    /// Size of the log from which it reuses its files, in bytes.
    pub log_bytes: u64,
    /// Whether requests go to a named group beside each node.
    pub group: bool,
    /// Into how many partitions the keys of the ledger are divided; 0 for a store without any.
    pub partitions: u64,
}

impl Default for Tuning {
    /// Small: snapshots, purges and file changes several times a second.
    fn default() -> Tuning {
        Tuning { times_ms: (50, 250), snapshot: 300, keep: 4, log_bytes: 2 << 20, group: false, partitions: 0 }
    }
}

/// The storage engine called `name`. Fails with `Invalid`.
pub fn engine_named(name: &str) -> Result<Storage, Failure> {
    let found = Storage::ALL.into_iter().find(|storage| storage.to_string() == name);
    found.ok_or_else(|| Failure::invalid(format!("STORAGE must be sled or fjall, not {name:?}.")))
}

/// The engine that the variable `STORAGE` names; without it, the engines take turns. Fails with `Invalid`.
pub fn engine(turn: u64) -> Result<Storage, Failure> {
    match std::env::var("STORAGE").ok().filter(|name| !name.is_empty()) {
        Some(name) => engine_named(&name),
        None => Ok(Storage::ALL[turn as usize % Storage::ALL.len()]),
    }
}

/// A member of the cluster.
pub struct Member {
    /// Its name.
    pub name: String,
    /// The address that the other nodes use.
    pub address: String,
    /// The address on which it listens.
    pub listen: String,
    /// The address on which it listens for clients, if it does.
    pub client_listen: Option<String>,
    /// Its data directory.
    pub dir: PathBuf,
    /// The storage engine of its next start.
    pub storage: Storage,
    /// Its process, while it runs.
    pub process: Option<Arc<Process>>,
    /// Extra time to apply each command, in microseconds.
    pub slow_us: u64,
    /// Additional environment variables of its process.
    pub environment: Vec<(String, String)>,
}

/// The members, and how to start them.
pub struct Cluster {
    /// The members, by position.
    pub members: Vec<Member>,
    program: PathBuf,
    logs: PathBuf,
    tuning: Tuning,
}

impl Cluster {
    /// A cluster whose members have the `names` and the directories `dirs`. The processes write their logs to `logs`. Starts no
    /// process. Fails with `Io`.
    pub fn new(
        program: &Path,
        names: &[&str],
        dirs: &[PathBuf],
        logs: &Path,
        tuning: Tuning,
    ) -> Result<Cluster, Failure> {
        let listens = Vec::from_iter(names.iter().map(|_| quorate_fixtures::free_address()));
        let members = names.iter().zip(dirs).zip(listens).zip([engine(0)?, engine(1)?].into_iter().cycle());
        let members = members.map(|(((name, dir), listen), storage)| Member {
            name: name.to_string(),
            address: listen.clone(),
            listen,
            client_listen: None,
            dir: dir.clone(),
            storage,
            process: None,
            slow_us: 0,
            environment: Vec::new(),
        });
        Ok(Cluster { members: members.collect(), program: program.into(), logs: logs.into(), tuning })
    }

    /// Starts the process of the member at `at`; its node then opens its directory. Fails with `Io`.
    pub fn spawn(&mut self, at: usize) -> Result<Arc<Process>, Failure> {
        let log = self.log(at);
        let process = Process::start(&self.program, &self.arguments(at), &self.members[at].environment, &log)?;
        self.members[at].process = Some(process.clone());
        Ok(process)
    }

    /// Starts a client process that connects to `servers`. Fails with `Io`.
    pub fn spawn_client(&self, name: &str, servers: &[String]) -> Result<Arc<Process>, Failure> {
        let servers = format!("--servers={}", servers.join(","));
        let arguments = ["connect".into(), format!("--name={name}"), servers, self.group_argument()];
        Process::start(&self.program, &arguments, &[], &self.logs.join(format!("{name}.log")))
    }

    fn group_argument(&self) -> String {
        format!("--group={}", if self.tuning.group { "orders" } else { "" })
    }

    /// [`Cluster::spawn`] for each of `all`, then waits until every node has opened its directory. Fails with the
    /// first refusal.
    pub fn start(&mut self, all: &[usize]) -> Result<(), Failure> {
        let started: Vec<_> = all.iter().map(|at| self.spawn(*at)).collect::<Result<_, _>>()?;
        for (at, process) in all.iter().zip(started) {
            let name = &self.members[*at].name;
            process.started(START_PATIENCE).map_err(|failure| Failure::internal(format!("{name}: {failure}")))?;
        }
        Ok(())
    }

    /// Restarts the member at `at` on `storage`, unless it already uses that. Fails as [`Cluster::start`].
    pub fn switch(&mut self, at: usize, storage: Storage) -> Result<(), Failure> {
        if std::mem::replace(&mut self.members[at].storage, storage) == storage {
            return Ok(());
        }
        self.kill(at);
        self.start(&[at])
    }

    /// The file with the stderr of the member at `at`.
    pub fn log(&self, at: usize) -> PathBuf {
        self.logs.join(format!("{}.log", self.members[at].name))
    }

    /// `kill -9` of the member at `at`, if it runs.
    pub fn kill(&mut self, at: usize) {
        if let Some(process) = self.members[at].process.take() {
            process.kill();
        }
    }

    /// The running process at `at`. Fails with `Closed`.
    pub fn process(&self, at: usize) -> Result<Arc<Process>, Failure> {
        self.members[at].process.clone().ok_or_else(Failure::closed)
    }

    /// The shortest election timeout of the members.
    pub fn election_timeout(&self) -> Duration {
        Duration::from_millis(self.tuning.times_ms.1)
    }

    /// Positions of the running members.
    pub fn running(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|at| self.members[*at].process.is_some()).collect()
    }

    /// The position of the leader with the highest term that a running node knows.
    pub fn leader(&self) -> Option<usize> {
        let processes = self.members.iter().filter_map(|member| member.process.as_ref());
        let (_, name) = processes.filter_map(|process| process.said().led_by).max()?;
        self.members.iter().position(|member| member.name == name)
    }

    /// All entries whose keys begin with `prefix`, by a linearizable read on the member at `at`, which is repeated until it
    /// succeeds. Fails after `patience`, with the last failure and the node's status.
    pub fn entries(&self, at: usize, prefix: &str, patience: Duration) -> Result<Vec<(String, String)>, Failure> {
        let process = self.process(at)?;
        let limit = Instant::now() + patience;
        loop {
            match scan(&process, "scan", prefix) {
                Ok(entries) => return Ok(entries),
                Err(failure) if Instant::now() >= limit || process.said().ended => {
                    let name = &self.members[at].name;
                    let status = process.call("status", Duration::from_secs(1)).result();
                    let status = status.unwrap_or_else(|failure| failure.message);
                    return Err(Failure::internal(format!("{name} does not answer: {failure} Status: {status}")));
                }
                Err(_) => std::thread::sleep(LOOK),
            }
        }
    }

    fn arguments(&self, at: usize) -> Vec<String> {
        let member = &self.members[at];
        let servers: Vec<String> = self.members.iter().map(|one| format!("{}@{}", one.name, one.address)).collect();
        let Tuning { times_ms: (heartbeat, election), snapshot, keep, log_bytes, partitions, .. } = &self.tuning;
        vec![
            format!("--name={}", member.name),
            format!("--servers={}", servers.join(",")),
            format!("--dir={}", member.dir.display()),
            format!("--listen={}", member.listen),
            format!("--heartbeat={heartbeat}"),
            format!("--election={election}"),
            format!("--snapshot={snapshot}"),
            format!("--keep={keep}"),
            format!("--log-bytes={log_bytes}"),
            format!("--partitions={partitions}"),
            format!("--storage={}", member.storage),
            format!("--slow-us={}", member.slow_us),
            format!("--client-listen={}", member.client_listen.as_deref().unwrap_or_default()),
            self.group_argument(),
        ]
    }
}

/// All entries below `prefix`, read page by page with `operation` (`scan` or `peek`). Fails with the node's failure.
pub fn scan(process: &Process, operation: &str, prefix: &str) -> Result<Vec<(String, String)>, Failure> {
    let mut entries: Vec<(String, String)> = Vec::new();
    loop {
        let after = entries.last().map_or("-", |(key, _)| key.as_str());
        let page = process.call(&format!("{operation} {prefix} {after}"), process::PATIENCE).result()?;
        let mut words = page.split(' ');
        let more = words.next() == Some("1");
        let found = words.filter_map(|word| word.split_once('='));
        entries.extend(found.map(|(key, value)| (key.to_string(), value.to_string())));
        if !more {
            return Ok(entries);
        }
    }
}

/// Writes until the process acknowledges a write, which shows that there is a leader with a quorum. Fails after `patience`.
pub fn wait_for_writes(process: &Process, patience: Duration) -> Result<(), Failure> {
    let mut last = Answer::Unknown;
    let took = eventually(patience, || {
        last = process.call("put ready yes", process::PATIENCE);
        matches!(last, Answer::Ok(_)) || process.said().ended
    });
    match last {
        Answer::Ok(_) if took => Ok(()),
        other => Err(Failure::internal(format!("The cluster acknowledges no write: {other:?}"))),
    }
}

/// Waits until the node is a voter under its current id, and the member that it replaces is gone. Fails after `patience`, with
/// its status.
pub fn wait_for_vote(process: &Process, patience: Duration) -> Result<(), Failure> {
    let mut status = Answer::Unknown;
    let votes = eventually(patience, || {
        status = process.call("voter", process::PATIENCE);
        matches!(status, Answer::Ok(_))
    });
    if votes {
        Ok(())
    } else {
        Err(Failure::internal(format!("A node is still not a voter after {patience:?}: {status:?}")))
    }
}
