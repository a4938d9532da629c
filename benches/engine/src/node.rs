//! A node's process. It answers questions on stdin and exits when stdin closes.

use std::io::{BufRead, Write};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

use quorate_engine::machine::Outcome;
use quorate_engine::node::{LeaderEvent, Machine, Node, Observer};
use quorate_engine::session::Consistency;
use quorate_engine::{Code, Failure, NodeConfig};
use tokio::runtime::Runtime;

use crate::ask::{Answer, Question};
use crate::latency::Latency;
use crate::load::{self, Outcomes};
use crate::machine::Counter;
use crate::options::{MachineName, NodeOptions};
use crate::outage;
use crate::partitions::orders;
use crate::reads;

/// Time limit for the node to become leader.
const LEAD_PATIENCE: Duration = Duration::from_secs(30);
/// Time limits for a node to be ready, for a single attempt, and the pause until the next one.
const READY_PATIENCE: Duration = Duration::from_secs(300);
const READY_ATTEMPT: Duration = Duration::from_secs(2);
const READY_LOOK: Duration = Duration::from_millis(1);
/// Time limit of a snapshot.
const SNAPSHOT_PATIENCE: Duration = Duration::from_secs(120);
/// Size of a command in the measurement of an outage, in bytes.
const OUTAGE_BYTES: usize = 128;
/// Time limit of one attempt to become leader.
const TRANSFER_PATIENCE: Duration = Duration::from_secs(3);
/// Time limit for closing the node after stdin has closed. Then the process exits anyway.
const CLOSE_PATIENCE: Duration = Duration::from_secs(10);
/// Most waiting questions. Normally there is one at a time.
const QUESTIONS_MAX: usize = 16;

/// Answers questions until stdin closes: the parent process has finished, or died. Fails as [`Node::start`], or with `Io`.
pub fn run(options: NodeOptions) -> Result<(), Failure> {
    let name = options.name.clone();
    let config = options.tuning.applied(NodeConfig::new(&name, options.servers, &options.dir));
    let machine = match options.machine {
        MachineName::Counter => Machine::Own(Box::new(Counter::default())),
        MachineName::Kv => Machine::KeyValue,
        // Nobody polls it.
        MachineName::Stuck => Machine::Hosted,
    };
    let node = Arc::new(Node::start_with(config, machine, Arc::new(Nobody))?);
    say(&Ok(Answer::default().with("pid", std::process::id())))?;
    for line in questions()? {
        say(&Question::read(&line).and_then(|question| answer(&node, &name, options.machine, question)))?;
    }
    node.close();
    Ok(())
}

/// Reads the lines of stdin on a separate thread, which sees the end of stdin during a measurement, too. Then it ends the process
/// if nothing else does.
fn questions() -> Result<Receiver<String>, Failure> {
    let (sender, receiver) = sync_channel(QUESTIONS_MAX);
    let read = move || {
        let lines = std::io::stdin().lock().lines().map_while(Result::ok);
        lines.map(|line| sender.send(line)).take_while(Result::is_ok).for_each(drop);
        drop(sender);
        std::thread::sleep(CLOSE_PATIENCE);
        // The reader of stderr may have gone, too, and then `eprintln` would panic.
        drop(writeln!(std::io::stderr(), "The node did not close in {CLOSE_PATIENCE:?}."));
        std::process::exit(1);
    };
    let thread = std::thread::Builder::new().name("questions".into()).spawn(read);
    thread.map(|_| receiver).map_err(|error| Failure::io("Starting a thread", &error))
}

fn answer(node: &Arc<Node>, name: &str, machine: MachineName, question: Question) -> Result<Answer, Failure> {
    match question {
        Question::Lead => lead(node, name),
        Question::Partitions(order) => orders::answer(node, order),
        Question::Facts => Ok(facts(node)),
        Question::Ready => ready(node),
        Question::Snapshot => {
            let index = runtime()?.block_on(node.snapshot(SNAPSHOT_PATIENCE))?;
            Ok(Answer::default().with("bytes", index.len()))
        }
        Question::Load(writers, seconds, bytes) => {
            let commands = load::commands(machine, bytes)?;
            measured(load::run(node.clone(), commands, writers, Duration::from_secs(seconds))?)
        }
        Question::Fill(from, count, bytes, writers) => {
            measured(load::fill(node.clone(), machine, (from, count), bytes, writers)?)
        }
        Question::Read(freshness, readers, seconds) => {
            measured(reads::run(node, freshness.0, readers, Duration::from_secs(seconds))?)
        }
        Question::Outage(seconds) => {
            let command = load::commands(machine, OUTAGE_BYTES)?.swap_remove(0);
            outage::run(node, command, Duration::from_secs(seconds))
        }
    }
}

/// The answer with the figures of a load.
pub fn measured(outcomes: Outcomes) -> Result<Answer, Failure> {
    let answer =
        Answer::default().with("ops", outcomes.latencies.len()).with("seconds", outcomes.elapsed.as_secs_f64());
    Ok(Latency::of(&outcomes.latencies).tell(answer))
}

/// A runtime for waiting for a single future.
pub fn runtime() -> Result<Runtime, Failure> {
    tokio::runtime::Builder::new_current_thread().build().map_err(|error| Failure::io("Starting a runtime", &error))
}

/// Waits until the node has applied everything that was committed before.
fn ready(node: &Node) -> Result<Answer, Failure> {
    let (runtime, limit) = (runtime()?, Instant::now() + READY_PATIENCE);
    loop {
        match runtime.block_on(node.barrier(Consistency::Linearizable, READY_ATTEMPT)) {
            Ok(index) => return Ok(Answer::default().with("index", index)),
            Err(failure) if Instant::now() > limit => return Err(failure),
            Err(_) => std::thread::sleep(READY_LOOK),
        }
    }
}

fn lead(node: &Node, name: &str) -> Result<Answer, Failure> {
    let runtime = runtime()?;
    let limit = Instant::now() + LEAD_PATIENCE;
    while node.leader().as_deref() != Some(name) {
        // An election can interrupt a transfer, which is then retried.
        let moved = runtime.block_on(node.transfer_leader(name, TRANSFER_PATIENCE));
        if let Err(failure) = moved
            && Instant::now() > limit
        {
            return Err(Failure::new(Code::Timeout, format!("{name} does not become leader: {failure}")));
        }
    }
    Ok(facts(node))
}

fn facts(node: &Node) -> Answer {
    let status = node.report();
    Answer::default()
        .with("leader", node.leader().as_deref().unwrap_or("-"))
        .with("index", node.index())
        .with("entries", status.log.and_then(|log| log.committed_index).unwrap_or(0))
        .with("snapshot", status.snapshot_index)
        .with("voters", status.members.iter().filter(|member| member.voter).count())
        .with("term", status.term)
        .with("syncs", status.fsync.map_or(0, |fsync| fsync.syncs))
}

fn say(answer: &Result<Answer, Failure>) -> Result<(), Failure> {
    let mut out = std::io::stdout().lock();
    let said = writeln!(out, "{}", Answer::line(answer)).and_then(|()| out.flush());
    said.map_err(|error| Failure::io("Answering", &error))
}

struct Nobody;

impl Observer for Nobody {
    fn completed(&self, _outcomes: Vec<(u64, Outcome)>) {}
    fn leader(&self, _event: &LeaderEvent) {}
}
