//! A cluster of processes of this program, one for each node. They get questions on stdin, answer on stdout, and end when the
//! cluster is dropped.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_engine::{Code, Failure};

use crate::ask::{Answer, Question};
use crate::disk;
use crate::options::{MachineName, Tuning};
use crate::ports::Port;
use crate::process::Process;
use crate::threads::{self, Taken};
use crate::usage::{self, Usage};

/// Names of the three nodes in most measurements. The first leads and drives the load.
pub const NAMES: [&str; 3] = ["a", "b", "c"];
/// The names for clusters of any size.
pub const ALL: [&str; 9] = ["a", "b", "c", "d", "e", "f", "g", "h", "i"];

/// The system calls that a node made, by name.
pub type Counted = (&'static str, Vec<(String, u64)>);

/// Processor time of a node's threads, by name.
pub type OfProcess = (&'static str, BTreeMap<String, Taken>);

/// Time limit for starting, electing a leader, and answering [`Question::Facts`].
const PATIENCE: Duration = Duration::from_secs(40);
/// How much longer than planned a load may take: for the last commands, and on a busy machine.
pub const SLACK: Duration = Duration::from_secs(60);

/// What kind of cluster.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// The state machine.
    pub machine: MachineName,
    /// Count the syncs of each process with strace.
    pub strace: bool,
    /// What differs from the defaults of a node.
    pub tuning: Tuning,
    /// The node whose state machine runs in a host that never acknowledges.
    pub stuck: Option<&'static str>,
    /// Another build of this program, to run the nodes.
    pub program: Option<PathBuf>,
}

impl Plan {
    /// The state machine of the node `name`.
    pub fn machine_of(&self, name: &str) -> MachineName {
        if self.stuck == Some(name) { MachineName::Stuck } else { self.machine }
    }
}

/// The running processes.
pub struct Cluster {
    plan: Plan,
    dir: PathBuf,
    ports: BTreeMap<&'static str, Port>,
    running: Vec<Process>,
}

impl Cluster {
    /// Starts a process for each of `names`, with its data in a directory of that name in `dir`, and waits until each is a
    /// voter. Fails with `Io`, `Timeout`, or a node's own failure.
    pub fn start(plan: Plan, dir: &Path, names: &[&'static str]) -> Result<Cluster, Failure> {
        let ports = ALL.into_iter().zip(Port::reserve(ALL.len())?).collect();
        let mut cluster = Cluster { plan, dir: dir.to_path_buf(), ports, running: Vec::new() };
        for name in names {
            cluster.spawn(name, names)?;
        }
        for name in names {
            cluster.member(name)?.started(PATIENCE)?;
        }
        cluster.all_vote()?;
        Ok(cluster)
    }

    /// Starts the process `name` among the servers `among` (again), and returns at once. Fails with `Io`.
    pub fn spawn(&mut self, name: &'static str, among: &[&'static str]) -> Result<(), Failure> {
        let servers = among.iter().filter_map(|name| Some(format!("{name}={}", self.ports.get(name)?.address)));
        let servers = servers.collect::<Vec<_>>().join(",");
        self.running.push(Process::spawn(name, &servers, &self.plan, &self.dir)?);
        Ok(())
    }

    /// Starts the process `name` and waits until it has applied everything committed before. Returns how long that took, with
    /// the start of the process. Fails as [`Cluster::ask`].
    pub fn time_to_ready(
        &mut self,
        name: &'static str,
        among: &[&'static str],
        patience: Duration,
    ) -> Result<Duration, Failure> {
        let began = Instant::now();
        self.spawn(name, among)?;
        self.ready(name, patience)?;
        Ok(began.elapsed())
    }

    /// Waits until the process `name`, started by [`Cluster::spawn`], is ready.
    pub fn ready(&mut self, name: &str, patience: Duration) -> Result<Answer, Failure> {
        self.member(name)?.started(patience)?;
        self.ask(name, Question::Ready, patience)
    }

    /// Waits until each process is a voter.
    pub fn all_vote(&mut self) -> Result<(), Failure> {
        let all = self.running.len().to_string();
        self.wait("all nodes to be voters", |facts| facts.text("voters") == all).map(drop)
    }

    /// Shuts the process `name` down. Fails with `Internal` if it exits with an error.
    pub fn close(&mut self, name: &str) -> Result<(), Failure> {
        self.take(name)?.end()
    }

    /// Ends the process `name` by SIGKILL, and waits until it is gone. Fails with `Io`.
    pub fn kill(&mut self, name: &str) -> Result<(), Failure> {
        self.take(name)?.kill()
    }

    fn take(&mut self, name: &str) -> Result<Process, Failure> {
        let at = self.running.iter().position(|one| one.name == name);
        at.map(|at| self.running.remove(at)).ok_or_else(|| absent(name))
    }

    fn member(&mut self, name: &str) -> Result<&mut Process, Failure> {
        self.running.iter_mut().find(|one| one.name == name).ok_or_else(|| absent(name))
    }

    /// Asks the process `name` and waits for its answer. Fails with `Timeout`, `Io`, or the node's own failure.
    pub fn ask(&mut self, name: &str, question: Question, patience: Duration) -> Result<Answer, Failure> {
        self.begin(name, question)?;
        self.finish(name, patience)
    }

    /// Asks the process `name`; [`Cluster::finish`] waits for the answer. Fails with `Io`.
    pub fn begin(&mut self, name: &str, question: Question) -> Result<(), Failure> {
        self.member(name)?.ask(question)
    }

    /// Waits for the answer of the process `name`.
    pub fn finish(&mut self, name: &str, patience: Duration) -> Result<Answer, Failure> {
        self.member(name)?.answer(patience)
    }

    /// Makes the first process the leader, and returns the facts of all.
    pub fn lead(&mut self) -> Result<Vec<Answer>, Failure> {
        self.ask(NAMES[0], Question::Lead, PATIENCE)?;
        self.wait("agreement on the leader", |facts| facts.text("leader") == NAMES[0])
    }

    /// Waits until all have applied the same number of commands, and returns their facts.
    pub fn settle(&mut self) -> Result<Vec<Answer>, Failure> {
        let index: u64 = self.ask(NAMES[0], Question::Facts, PATIENCE)?.number("index")?;
        self.wait("the same index on all", move |facts| facts.number::<u64>("index") == Ok(index))
    }

    fn wait(&mut self, what: &str, holds: impl Fn(&Answer) -> bool) -> Result<Vec<Answer>, Failure> {
        let limit = Instant::now() + PATIENCE;
        loop {
            let mut facts = Vec::new();
            for member in &mut self.running {
                member.ask(Question::Facts)?;
                facts.push(member.answer(PATIENCE)?);
            }
            if facts.iter().all(&holds) {
                return Ok(facts);
            }
            if Instant::now() > limit {
                return Err(Failure::new(Code::Timeout, format!("Gave up waiting for {what} after {PATIENCE:?}.")));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Sends the process `name` a signal, `STOP` or `CONT`. Fails with `Io`, `Internal`.
    pub fn signal(&mut self, name: &str, signal: &str) -> Result<(), Failure> {
        self.member(name)?.signal(signal)
    }

    /// Resident memory of each process, in bytes, by name; 0 where there is no /proc.
    pub fn memory(&self) -> Vec<u64> {
        self.running.iter().map(Process::resident).collect()
    }

    /// The names of the running processes, in the order of their starts.
    pub fn names(&self) -> Vec<&'static str> {
        self.running.iter().map(|one| one.name).collect()
    }

    /// Processor time of each process's threads so far; empty where there is no /proc.
    pub fn threads(&self) -> Vec<OfProcess> {
        self.running.iter().map(|one| (one.name, threads::of(one.pid()))).collect()
    }

    /// What each process has consumed so far. Fails with `Io`.
    pub fn usage(&self) -> Result<Vec<Usage>, Failure> {
        self.running.iter().map(|one| usage::of(one.pid())).collect()
    }

    /// Size of each process's data on the disk, in bytes.
    pub fn disk(&self) -> Vec<u64> {
        self.running.iter().map(|one| disk::taken(&self.dir.join(one.name))).collect()
    }

    /// Prints the process ids, for `perf record -p`.
    pub fn introduce(&self) {
        self.running.iter().for_each(|one| eprintln!("{} is process {}.", one.name, one.pid()));
    }

    /// Ends the processes. With strace, returns the calls of each. Fails with `Internal` if one exits with an error.
    pub fn end(mut self) -> Result<Vec<Counted>, Failure> {
        let mut members = std::mem::take(&mut self.running);
        // Closes all inputs first, so that the nodes shut down in parallel.
        members.iter_mut().for_each(Process::release);
        let mut counted = Vec::new();
        for member in members {
            let (name, table) = (member.name, member.table());
            member.end()?;
            counted.extend(table.calls().map(|calls| (name, calls)));
        }
        Ok(counted)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.running.iter_mut().for_each(Process::release);
    }
}

fn absent(name: &str) -> Failure {
    Failure::invalid(format!("The process {name} is not running."))
}
