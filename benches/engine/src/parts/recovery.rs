//! The part `recovery`: how long a node takes to return after a stop, to join, or to take over. The time runs from before the
//! start of its process until it answers a linearizable barrier, so it has applied everything that was committed before.

use std::time::{Duration, Instant};

use quorate_engine::Failure;

use super::{ENGINE, KIB, MIB};
use crate::ask::Question;
use crate::cluster::{Cluster, NAMES, Plan, SLACK};
use crate::disk;
use crate::options::{MachineName, Part, Tuning};
use crate::outage;
use crate::row::{Row, Sink};

/// Bytes of a command.
const BYTES: usize = 128;
/// Commands in flight while the data for a recovery is written.
const WRITERS: usize = 256;
/// Bytes of a value, and puts in flight, for a large state.
const LARGE_BYTES: usize = 16 * KIB;
const LARGE_WRITERS: usize = 64;
/// Time limits for filling and for recovering.
const PATIENCE: Duration = Duration::from_secs(300);
/// How long commands are written around the leader's death, and when it is killed.
const OUTAGE_SECONDS: u64 = 4;
const KILLED_AFTER: Duration = Duration::from_millis(800);

/// Keeps the whole log, so a node gets missing entries from the log.
const WHOLE_LOG: Tuning = Tuning { no_snapshots: true, log_bytes: Some(1 << 30), ..Tuning::NONE };
/// Keeps as little log as possible, so a node gets missing entries as a snapshot.
const SHORT_LOG: Tuning = Tuning { snapshot_commands: Some(10_000), log_keep_entries: Some(0), ..Tuning::NONE };

/// Measures every kind of recovery that is wanted. Fails when a node or a command fails, or is not ready in time.
pub fn run(part: &Part, sink: &mut Sink) -> Result<(), Failure> {
    let entries = part.of(100_000, 1_000_000, 1_000_000);
    let (counter, kv) = (MachineName::Counter, MachineName::Kv);
    restart(part, sink, "restart, log only", (counter, WHOLE_LOG), entries)?;
    restart(part, sink, "restart, snapshot", (counter, Tuning::NONE), entries)?;
    restart(part, sink, "restart, key-value store", (kv, Tuning::NONE), entries)?;
    let missed = part.of(12_000, 100_000, 100_000);
    lagging(part, sink, "follower that missed entries, by log", WHOLE_LOG, missed)?;
    lagging(part, sink, "follower that missed entries, by snapshot", SHORT_LOG, missed)?;
    newcomer(part, sink)?;
    leader_killed(part, sink)
}

/// Restarts a follower in a running cluster, then all three nodes at once.
fn restart(
    part: &Part,
    sink: &mut Sink,
    variant: &str,
    (machine, tuning): (MachineName, Tuning),
    entries: u64,
) -> Result<(), Failure> {
    if !part.wants(variant) {
        return Ok(());
    }
    let dir = disk::temporary(&part.dir)?;
    let mut cluster = Cluster::start(Plan { machine, tuning, ..Plan::default() }, dir.path(), &NAMES)?;
    fill(&mut cluster, (0, entries), BYTES, WRITERS)?;
    let facts = cluster.settle()?;
    let raft_entries: u64 = facts[0].number("entries")?;
    let row = |what: &str, round: usize, time: Duration| {
        let row = Row::new(ENGINE, &format!("{variant}, {what}")).bytes(BYTES).round(round);
        row.seconds(time.as_secs_f64()).more("commands", entries).more("raft_entries", raft_entries)
    };
    for round in part.rounds(3) {
        cluster.close(NAMES[2])?;
        let time = cluster.time_to_ready(NAMES[2], &NAMES, PATIENCE)?;
        sink.write(row("one of three", round, time))?;
        for name in NAMES {
            cluster.close(name)?;
        }
        let began = Instant::now();
        NAMES.iter().try_for_each(|name| cluster.spawn(name, &NAMES))?;
        cluster.ready(NAMES[0], PATIENCE)?;
        sink.write(row("all three", round, began.elapsed()))?;
        for name in &NAMES[1..] {
            cluster.ready(name, PATIENCE)?;
        }
    }
    cluster.end().map(drop)
}

/// Kills a follower, writes entries, and starts it again.
fn lagging(part: &Part, sink: &mut Sink, variant: &str, tuning: Tuning, missed: u64) -> Result<(), Failure> {
    if !part.wants(variant) {
        return Ok(());
    }
    let dir = disk::temporary(&part.dir)?;
    let plan = Plan { machine: MachineName::Counter, tuning, ..Plan::default() };
    let mut cluster = Cluster::start(plan, dir.path(), &NAMES)?;
    for round in part.rounds(3) {
        cluster.lead()?;
        cluster.kill(NAMES[2])?;
        fill(&mut cluster, (0, missed), BYTES, WRITERS)?;
        let time = cluster.time_to_ready(NAMES[2], &NAMES, PATIENCE)?;
        let row = Row::new(ENGINE, variant).bytes(BYTES).round(round).seconds(time.as_secs_f64());
        sink.write(row.more("missed", missed))?;
    }
    cluster.end().map(drop)
}

/// Starts a new node, which must first get the state from another one.
fn newcomer(part: &Part, sink: &mut Sink) -> Result<(), Failure> {
    let variant = "new node, large state";
    if !part.wants(variant) {
        return Ok(());
    }
    let (dir, state) = (disk::temporary(&part.dir)?, part.of(8 * MIB, 1024 * MIB, 1024 * MIB));
    let plan = Plan { machine: MachineName::Kv, ..Plan::default() };
    // One node has the state. The others are not needed here.
    let mut cluster = Cluster::start(plan, dir.path(), &NAMES[..1])?;
    fill(&mut cluster, (0, state / LARGE_BYTES as u64), LARGE_BYTES, LARGE_WRITERS)?;
    let time = cluster.time_to_ready(NAMES[1], &NAMES[..2], PATIENCE)?;
    let row = Row::new(ENGINE, variant).bytes(LARGE_BYTES).round(1).seconds(time.as_secs_f64());
    let rate = state as f64 / MIB as f64 / time.as_secs_f64();
    sink.write(row.more("state_mib", state / MIB).more("mib_per_s", rate.round()))?;
    cluster.end().map(drop)
}

/// Kills the leader while another node writes. Measures the time from the kill to that node's next acknowledged write.
fn leader_killed(part: &Part, sink: &mut Sink) -> Result<(), Failure> {
    let variant = "leader killed, next write";
    if !part.wants(variant) {
        return Ok(());
    }
    let dir = disk::temporary(&part.dir)?;
    let mut cluster = Cluster::start(Plan::default(), dir.path(), &NAMES)?;
    for round in part.rounds(5) {
        cluster.lead()?;
        cluster.begin(NAMES[1], Question::Outage(OUTAGE_SECONDS))?;
        std::thread::sleep(KILLED_AFTER);
        let killed = outage::now_us();
        cluster.kill(NAMES[0])?;
        let killing = killed..outage::now_us();
        let times: Vec<u64> = cluster.finish(NAMES[1], Duration::from_secs(OUTAGE_SECONDS) + SLACK)?.value()?;
        let wait = outage::caused_by(killing, &times)
            .ok_or_else(|| Failure::internal("The writes ended before the leader was killed: nothing was measured."))?;
        let seconds_since = |time: u64| wait.end.saturating_sub(time) as f64 / 1e6;
        let row = Row::new(ENGINE, variant).bytes(BYTES).round(round).seconds(seconds_since(killed));
        sink.write(row.more("longest_gap_s", seconds_since(wait.start)))?;
        cluster.spawn(NAMES[0], &NAMES)?;
        cluster.ready(NAMES[0], PATIENCE)?;
    }
    cluster.end().map(drop)
}

/// Writes commands on the first process, which leads.
fn fill(cluster: &mut Cluster, range: (u64, u64), bytes: usize, writers: usize) -> Result<(), Failure> {
    cluster.ask(NAMES[0], Question::Lead, SLACK)?;
    cluster.ask(NAMES[0], Question::Fill(range.0, range.1, bytes, writers), PATIENCE).map(drop)
}
