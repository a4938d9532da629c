//! A node with the key-value store as a process: requests on stdin, answers on stdout, the engine's log on stderr.
//!
//! ```text
//! request := id operation argument*            one line; words have no spaces
//! answer  := id "ok" result | id "fail" code message
//! first   := "0 up" | "0 refused" code message      the engine's start returned
//! event   := "0 leader" term name                    (name "-": none)
//! ```
//!
//! | operation | result |
//! |---|---|
//! | `put key value` | nothing |
//! | `cas key expected value` (expected `-`: absent) | `1`, or `0` and what was there (`-`: nothing) |
//! | `lock name owner`: joins the lock's queue until this process ends | a token, or `-` if others are ahead |
//! | `put-while name owner token key value` | `1`, or `0` if the lock is lost |
//! | `unlock name owner` | nothing |
//! | `txn step*`: atomically; `key` reads, `key=number` adds | the value after each step, or `-` |
//! | `split key`; `settled`: fails while a partition is splitting, moving, short of replicas or unhealthy | nothing |
//! | `voter`: fails unless the node votes, and the member that it replaces is gone | nothing |
//! | `problem` | the current problem, or nothing |
//! | `get key`, `lease key`, `local key` | `value`, or `-` |
//! | `scan prefix after` (after `-`: from the start), linearizable; `peek prefix after`: this node's own state | `1` when there is more, else `0`; then `key=value` words |
//! | `status`, `snapshot`, `compact`, `transfer name` | the status map; nothing |
//!
//! With `--slow-us=N` applying a command takes N microseconds longer, and reads are not possible. With `--group=NAME` the requests go to this
//! group beside the node. With `--partitions=N` the store has so many, each but the last for two clients of the ledger.
//!
//! `crash-node connect` runs a client instead of a node, with the same reads and writes.
//!
//! The process exits when stdin closes, and is killed when the thread that started it ends.

use std::io::{self, BufRead, Write};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use bytes::Bytes;
use clap::Parser;
use quorate_engine::client::Client;
use quorate_engine::config::{ClientConfig, ClientPort};
use quorate_engine::coordination::LOCKS;
use quorate_engine::kv::op::{self, Condition, GetAnswer, Guard, Read, ScanAnswer, Txn, TxnOutcome, Written};
use quorate_engine::kv::{KvMachine, StoreOptions};
use quorate_engine::machine::{Applied, Committed, Frozen, Note, Notes, Outcome, StateMachine};
use quorate_engine::node::{LeaderEvent, Machine, Node, Observer, Reply, Status};
use quorate_engine::partitions::{Layout, PartitionStatus, SplitOptions};
use quorate_engine::session::Consistency;
use quorate_engine::{Code, Failure, NodeConfig, Storage};

use crate::handle::Handle;
use crate::locks::{self, Locks};

/// Timeout of an operation.
pub const PATIENCE: Duration = Duration::from_secs(4);
/// Exit status of a process whose node refused to start.
pub const REFUSED: u8 = 3;
/// Most answers that wait to be printed; far more than a driver has operations in flight.
const ANSWERS_MAX: usize = 65_536;
/// Most entries in the answer to a scan.
const SCAN_ENTRIES: u32 = 500;
/// Replicas of each partition; also the default of a first split.
const REPLICAS: usize = 3;

/// A node for the crash tests, controlled through stdin.
#[derive(Parser)]
#[command(name = "crash-node")]
struct Options {
    #[arg(long, required = true, value_delimiter = ',', value_parser = server)]
    servers: Vec<(String, String)>,
    #[arg(long)]
    name: String,
    #[arg(long)]
    dir: String,
    #[arg(long)]
    listen: String,
    #[arg(long)]
    group: String,
    #[arg(long)]
    heartbeat: u64,
    #[arg(long)]
    election: u64,
    #[arg(long)]
    snapshot: u64,
    #[arg(long)]
    keep: u64,
    #[arg(long)]
    log_bytes: u64,
    #[arg(long)]
    partitions: u64,
    #[arg(long)]
    slow_us: u64,
    #[arg(long, value_parser = crate::cluster::engine_named)]
    storage: Storage,
    #[arg(long, default_value = "")]
    client_listen: String,
}

/// A client for the crash tests, controlled through stdin.
#[derive(Parser)]
#[command(name = "crash-node connect")]
struct ClientOptions {
    #[arg(long, required = true, value_delimiter = ',')]
    servers: Vec<String>,
    #[arg(long)]
    name: String,
    #[arg(long)]
    group: String,
}

/// Runs the process until stdin ends.
pub fn main() -> ExitCode {
    // Otherwise a paused process would outlive its driver for ever.
    let kill = Some(rustix::process::Signal::KILL);
    if let Err(error) = rustix::process::set_parent_process_death_signal(kill) {
        eprintln!("Cannot make this process end with its parent: {error}");
        return ExitCode::FAILURE;
    }
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(false).init();
    let (say, lines) = sync_channel(ANSWERS_MAX);
    let printer = std::thread::spawn(move || print(&lines));
    let served = if std::env::args().nth(1).as_deref() == Some("connect") {
        connect(ClientOptions::parse_from(std::env::args().skip(1)), &say)
    } else {
        let (config, slow) = configure(Options::parse());
        serve(config, slow, &say)
    };
    let ended = match served {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            tell(&say, format!("0 refused {:?} {}", failure.code, one_line(&failure.message)));
            ExitCode::from(REFUSED)
        }
    };
    drop(say);
    // Waits for the printer at most a second: if the node hangs, its observer keeps a sender, and the printer never ends.
    for _ in 0..100 {
        if printer.is_finished() {
            break;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    ended
}

fn configure(options: Options) -> (NodeConfig, Duration) {
    let servers = options.servers.into_iter().collect();
    let mut config = NodeConfig::new(options.name, servers, options.dir);
    config.listen = Some(options.listen);
    config.storage = Some(options.storage);
    config.heartbeat_ms = options.heartbeat;
    config.election_timeout_ms = options.election;
    config.snapshot_commands = options.snapshot;
    config.log_keep_entries = options.keep;
    config.log_bytes = options.log_bytes;
    let partitions = options.partitions;
    let split_keys = (1..partitions).map(|at| format!("{}{:03}", crate::ledger::PREFIX, at * 2).into_bytes()).collect();
    config.partitions =
        (partitions > 0).then_some(Layout { replicas: REPLICAS, split_keys, everywhere: vec![LOCKS.into()] });
    config.group = Some(options.group).filter(|group| !group.is_empty());
    config.clients = Some(options.client_listen).filter(|listen| !listen.is_empty()).map(ClientPort::new);
    (config, Duration::from_micros(options.slow_us))
}

fn server(text: &str) -> Result<(String, String), &'static str> {
    let (name, address) = text.split_once('@').ok_or("expected NAME@ADDRESS")?;
    Ok((name.into(), address.into()))
}

fn serve(config: NodeConfig, slow: Duration, say: &SyncSender<String>) -> Result<(), Failure> {
    let machine = if slow.is_zero() {
        Machine::KeyValue
    } else {
        let options = StoreOptions { storage: config.storage, ..StoreOptions::default() };
        let (machine, _) = KvMachine::open_with(&config.data_dir.join("group-0/state"), options)?;
        Machine::Own(Box::new(Slow { machine, each: slow }))
    };
    let printer = Arc::new(Printer(say.clone()));
    let (_beside, node) = match config.group.clone() {
        None => (None, Node::start_with(config, machine, printer)?),
        Some(_) => {
            let node = Node::start(NodeConfig { group: None, ..config.clone() }, Arc::new(Unheard))?;
            let group = node.start_group(NodeConfig { clients: None, ..config }, printer)?;
            (Some(node), group)
        }
    };
    handle_requests(Handle::Member(node), say)
}

fn connect(options: ClientOptions, say: &SyncSender<String>) -> Result<(), Failure> {
    let mut config = ClientConfig::new(options.name, options.servers);
    config.group = Some(options.group).filter(|group| !group.is_empty());
    handle_requests(Handle::Client(Client::start(config, Arc::new(Printer(say.clone())))?), say)
}

fn handle_requests(node: Handle, say: &SyncSender<String>) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build();
    let runtime = runtime.map_err(|error| Failure::io("Starting a runtime", &error))?;
    let (locks, node) = (Arc::new(Locks::new(&node)), Arc::new(node));
    tell(say, "0 up".into());
    for line in std::io::stdin().lock().lines() {
        let Ok(line) = line else { break };
        let Some((id, request)) = line.split_once(' ') else { continue };
        let words: Vec<&str> = request.split(' ').collect();
        begin(&node, &locks, runtime.handle(), id.to_string(), &words, say.clone());
    }
    node.close();
    Ok(())
}

/// Starts an operation, whose answer is printed later.
fn begin(
    node: &Arc<Handle>,
    locks: &Arc<Locks>,
    runtime: &tokio::runtime::Handle,
    id: String,
    words: &[&str],
    say: SyncSender<String>,
) {
    match *words {
        ["put", key, value] => {
            write(node, Txn::put(key.to_string(), value.to_string()), say, id, |_| String::new());
        }
        ["cas", key, expected, value] => {
            let found = Bytes::from(expected.to_string());
            let expected = if expected == "-" { Condition::Absent } else { Condition::Value(found) };
            let txn = Txn::put_if(key.to_string(), expected, value.to_string());
            write(node, txn, say, id, |outcome| match outcome.failed {
                None => "1".into(),
                Some(failed) => format!("0 {}", failed.found.map_or("-".into(), |entry| text(&entry.value))),
            });
        }
        ["lock", name, owner] => {
            let (node, locks, key) = (node.clone(), locks.clone(), locks::key(name, owner));
            runtime.spawn(async move {
                let token = locks.try_lock(&node, key).await;
                answer(&say, &id, token.map(|token| token.map_or("-".into(), |token| token.to_string())));
            });
        }
        ["put-while", name, owner, token, key, value] => {
            let held = Condition::CreateRevision(token.parse().unwrap_or(0));
            let held = Guard { key: locks::key(name, owner), condition: held };
            let txn = Txn { guards: vec![held], ..Txn::put(key.to_string(), value.to_string()) };
            write(node, txn, say, id, |outcome| u8::from(outcome.succeeded()).to_string());
        }
        ["unlock", name, owner] => write(node, Txn::delete(locks::key(name, owner)), say, id, |_| String::new()),
        ["txn", ref steps @ ..] => match transaction(steps) {
            Ok(txn) => write(node, txn, say, id, values),
            Err(failure) => answer(&say, &id, Err(failure)),
        },
        ["status"] => answer(&say, &id, Ok(node.status())),
        ["problem"] => answer(&say, &id, node.member().map(|node| one_line(&problem(node.report())))),
        ["voter"] => answer(&say, &id, node.member().and_then(voter)),
        _ => {
            let work = slow(node.clone(), words.iter().map(|word| word.to_string()).collect());
            runtime.spawn(async move { answer(&say, &id, work.await) });
        }
    }
}

fn transaction(steps: &[&str]) -> Result<Txn, Failure> {
    let write = |step: &&str| match step.split_once('=') {
        None => Ok(op::Write::Get { key: step.to_string().into() }),
        Some((key, number)) => {
            let number = number.parse().map_err(|_| Failure::invalid(format!("{number:?} is not a number.")))?;
            Ok(op::Write::Add { key: key.to_string().into(), number })
        }
    };
    let writes = steps.iter().map(write).collect::<Result<_, Failure>>()?;
    Ok(Txn { guards: Vec::new(), writes, else_writes: Vec::new() })
}

fn values(outcome: TxnOutcome) -> String {
    let value = |result| match result {
        Written::Number(number) => number.to_string(),
        Written::Found(found) => found.map_or("-".into(), |entry| text(&entry.value)),
        other => format!("{other:?}"),
    };
    outcome.results.into_iter().map(value).collect::<Vec<_>>().join(" ")
}

fn write(node: &Handle, txn: Txn, say: SyncSender<String>, id: String, result: fn(TxnOutcome) -> String) {
    let (refused_to, refused_id) = (say.clone(), id.clone());
    let reply = Reply::Call(Box::new(move |outcome: Outcome| {
        answer(&say, &id, outcome.and_then(TxnOutcome::decode).map(result));
    }));
    let submitted = txn.encode().and_then(|body| node.submit(body.into(), PATIENCE, reply));
    if let Err(failure) = submitted {
        answer(&refused_to, &refused_id, Err(failure));
    }
}

async fn slow(node: Arc<Handle>, words: Vec<String>) -> Result<String, Failure> {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match words.as_slice() {
        ["get", key] => get(&node, Consistency::Linearizable, key).await,
        ["lease", key] => get(&node, Consistency::Lease, key).await,
        ["local", key] => get(&node, Consistency::Local, key).await,
        ["scan", prefix, after] => scan(&node, Consistency::Linearizable, prefix, after).await,
        ["peek", prefix, after] => scan(&node, Consistency::Local, prefix, after).await,
        ["split", key] => split(node.member()?, key).await,
        ["settled"] => settled(node.member()?),
        ["snapshot"] => node.member()?.snapshot(PATIENCE).await.map(|_| String::new()),
        ["compact"] => node.member()?.compact(PATIENCE).await.map(|_| String::new()),
        ["transfer", name] => node.member()?.transfer_leader(name, PATIENCE).await.map(|_| String::new()),
        other => crate::partitions::operations::perform(node.member()?, other).await,
    }
}

async fn split(node: &Node, key: &str) -> Result<String, Failure> {
    // As in the JVM, locks stay in the root group of a store that began undivided.
    let options = SplitOptions { force: true, everywhere: vec![LOCKS.into()], ..SplitOptions::default() };
    node.split(key.into(), options, PATIENCE).await.map(|_| String::new())
}

/// The first problem of a split, a partition or the node; empty if there is none.
fn problem(status: Status) -> String {
    let partitions = status.placement.into_iter().flat_map(|placement| placement.partitions);
    let mut problems = partitions.flat_map(|partition| partition.status.problems).map(|(_, problem)| problem);
    status.split.and_then(|split| split.problem).or(problems.next()).or(status.problem).unwrap_or_default()
}

fn voter(node: &Node) -> Result<String, Failure> {
    let status = node.report();
    let namesakes = status.members.iter().filter(|member| member.name == status.name);
    if is_voter(status.id, namesakes.map(|member| (member.id, member.voter))) {
        return Ok(String::new());
    }
    Err(Failure::new(Code::Unavailable, status.to_string()))
}

/// While the old member of its name exists, the change is unfinished, and both memberships need a quorum.
fn is_voter(id: u64, namesakes: impl IntoIterator<Item = (u64, bool)>) -> bool {
    namesakes.into_iter().eq([(id, true)])
}

/// Missing replicas are added one partition at a time, so a partition can lack one while none is joining.
fn is_settled(one: &PartitionStatus) -> bool {
    // A busy machine causes warnings about round trips, which say nothing about the replica.
    let healthy = one.problems.iter().all(|(_, problem)| problem.starts_with("The round trip to"));
    let placed = one.servers.len() == REPLICAS && one.joining.is_empty() && one.leaving.is_empty();
    one.leader.is_some() && placed && healthy
}

fn settled(node: &Node) -> Result<String, Failure> {
    let unsettled = node.partitions().into_iter().find(|one| !is_settled(one));
    match (unsettled, node.split_status()) {
        (None, None) => Ok(String::new()),
        found => Err(Failure::new(Code::Unavailable, format!("The partitions have not settled: {found:?}"))),
    }
}

async fn get(node: &Handle, how: Consistency, key: &str) -> Result<String, Failure> {
    let read = Read::Get { key: Bytes::from(key.to_string()) }.encode();
    let found = GetAnswer::decode(node.read(how, read.into(), PATIENCE).await?)?.found;
    Ok(found.map_or("-".to_string(), |entry| text(&entry.value)))
}

async fn scan(node: &Handle, how: Consistency, prefix: &str, after: &str) -> Result<String, Failure> {
    let after = (after != "-").then(|| Bytes::from(after.to_string()));
    let prefix = Bytes::from(prefix.to_string());
    let read = Read::Scan { prefix, after, limit: SCAN_ENTRIES, keys_only: false }.encode();
    let answer = ScanAnswer::decode(node.read(how, read.into(), PATIENCE).await?)?;
    let mut line = u8::from(answer.more).to_string();
    for found in answer.entries {
        line.extend([" ", &text(&found.key), "=", &text(&found.entry.value)]);
    }
    Ok(line)
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn answer(say: &SyncSender<String>, id: &str, outcome: Result<String, Failure>) {
    tell(
        say,
        match outcome {
            Ok(result) => format!("{id} ok {result}"),
            Err(failure) => format!("{id} fail {:?} {}", failure.code, one_line(&failure.message)),
        },
    );
}

fn one_line(text: &str) -> String {
    text.replace('\n', " ")
}

/// Ignores a closed channel: without a printer nobody reads the answers.
fn tell(say: &SyncSender<String>, line: String) {
    drop(say.send(line));
}

fn print(lines: &Receiver<String>) {
    let mut out = std::io::stdout().lock();
    for line in lines {
        if writeln!(out, "{line}").and_then(|()| out.flush()).is_err() {
            return;
        }
    }
}

/// A store with artificial delay.
struct Slow {
    machine: KvMachine,
    each: Duration,
}

impl StateMachine for Slow {
    fn load_notes(&mut self) -> Result<Notes, Failure> {
        self.machine.load_notes()
    }

    fn apply(&mut self, commands: &[Committed], notes: &[Note]) -> Result<Applied, Failure> {
        std::thread::sleep(self.each * commands.len() as u32);
        self.machine.apply(commands, notes)
    }

    fn freeze(&mut self) -> Result<Box<dyn Frozen>, Failure> {
        self.machine.freeze()
    }

    fn install(&mut self, index: u64, payload: &mut dyn io::Read, notes: &[(Vec<u8>, Vec<u8>)]) -> Result<(), Failure> {
        self.machine.install(index, payload, notes)
    }

    fn checkpoint(&mut self) -> Result<(), Failure> {
        self.machine.checkpoint()
    }
}

/// Of a node whose requests go to the group beside it.
struct Unheard;

impl Observer for Unheard {
    fn completed(&self, _outcomes: Vec<(u64, Outcome)>) {}

    fn leader(&self, _event: &LeaderEvent) {}
}

struct Printer(SyncSender<String>);

impl Observer for Printer {
    fn completed(&self, _outcomes: Vec<(u64, Outcome)>) {}

    fn leader(&self, event: &LeaderEvent) {
        let name = event.new_leader.as_deref().unwrap_or("-");
        tell(&self.0, format!("0 leader {} {name}", event.term));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vote_counts_once_the_former_member_is_gone() {
        assert!(is_voter(2, [(2, true)]));
        for namesakes in [vec![(2, false)], vec![(1, true)], vec![(2, true), (1, true)], vec![]] {
            assert!(!is_voter(2, namesakes));
        }
    }

    #[test]
    fn a_partition_that_waits_for_a_replica_has_not_settled() {
        let on = |servers: &[&str]| PartitionStatus {
            servers: servers.iter().map(ToString::to_string).collect(),
            leader: Some("a".into()),
            ..PartitionStatus::default()
        };
        assert!(is_settled(&on(&["a", "b", "c"])));
        assert!(!is_settled(&on(&["a", "b"])));
    }
}
