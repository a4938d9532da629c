//! Measures replication over slow links and elections over lossy ones. All figures are in simulated time.

use std::collections::VecDeque;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_engine::kv::op::Txn;
use quorate_engine::machine::Outcome;
use quorate_engine::node::Node;

use crate::driver::Run;
use crate::network::{Bandwidth, Weather};
use crate::plan::Plan;
use crate::{panics, runner, store};

/// The time limit of each phase of a transfer.
const LIMIT: Duration = Duration::from_secs(90);

/// How the data reaches a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// It is written while one follower has the slow link.
    Live,
    /// That follower was down, and catches up from the log.
    Log,
    /// That follower was down, and needs a snapshot.
    Snapshot,
    /// It is written on the leader while all links are slow.
    AllSlow,
    /// It is written on a follower while all links are slow, so it crosses two of them.
    Forwarded,
}

/// Writes to a key-value store of three nodes with the default timeouts.
#[derive(Clone, Copy, Debug)]
pub struct Transfer {
    /// See [`Scenario`].
    pub scenario: Scenario,
    /// Whether the nodes use the host transport.
    pub datagrams: bool,
    /// The slow links, in each direction.
    pub bandwidth: Bandwidth,
    /// The one-way delay of all links, in ms.
    pub delay_ms: u64,
    /// The number of values.
    pub values: usize,
    /// The size of each.
    pub value_bytes: usize,
}

/// The result of a [`Transfer`].
#[derive(Clone, Copy, Debug)]
pub struct Measured {
    /// The size of the commands over the time until all nodes had applied them, as a share of the link's speed.
    pub speed: f64,
    /// The bytes that the leader sent to one follower, as a multiple of the size of the commands.
    pub sent: f64,
    /// Elections during the transfer.
    pub elections: u64,
}

impl Transfer {
    /// Runs it. Fails if it does not finish, if an invariant is violated, and as the file system does.
    pub fn measure(&self, name: &str) -> io::Result<Measured> {
        let plan = Plan {
            datagrams: self.datagrams,
            store: Some(store::Shape { session_ms: 60_000, owners: 0, think_ms: 0, lost: 0 }),
            heartbeat_ms: 100,
            election_ms: 500,
            snapshot_commands: 1_000_000,
            log_bytes: 16 << 20,
            tick_ms: 2,
            weather: Weather { delay_ms: self.delay_ms, ..Weather::CALM },
            ..Plan::calm(1)
        };
        let root = runner::base().join(name);
        fs::create_dir_all(&root)?;
        panics::watch();
        let measured = self.run(&plan, &root);
        panics::stop();
        fs::remove_dir_all(&root)?;
        measured
    }

    fn run(&self, plan: &Plan, root: &Path) -> io::Result<Measured> {
        let mut run = Run::new(plan, root)?;
        let measured = self.carry_out(&mut run);
        for host in &mut run.hosts {
            host.kill(&run.network, false);
        }
        measured
    }

    fn carry_out(&self, run: &mut Run<'_>) -> io::Result<Measured> {
        until(run, "bootstrap", |run| run.now > 1_000 && run.all_vote().is_ok() && run.agenda.leader().is_some())?;
        let leader = run.agenda.leader().unwrap_or(0);
        let follower = (leader + 1) % 3;
        let commands = self.commands(run)?;
        let bytes = commands.iter().map(Bytes::len).sum::<usize>() as f64;
        let was_down = matches!(self.scenario, Scenario::Log | Scenario::Snapshot);
        if was_down {
            run.close(follower);
            write(run, leader, &commands)?;
        }
        if self.scenario == Scenario::Snapshot {
            call(run, leader, |node| vec![node.snapshot(LIMIT)])?;
            until(run, "purge", |run| run.hosts[leader].with(|life| life.node.inspect().purged).flatten().is_some())?;
        }
        let all = matches!(self.scenario, Scenario::AllSlow | Scenario::Forwarded);
        for (from, to) in (0..3).flat_map(|from| (0..3).map(move |to| (from, to))) {
            if all || from == follower || to == follower {
                run.network.limit(from, to, Some(self.bandwidth));
            }
        }
        let elections = |run: &Run<'_>| run.shared.lock().judge.leaders.count();
        let before = (run.now, run.network.offered(leader, follower), elections(run), run.shared.lock().installed);
        match self.scenario {
            Scenario::Log | Scenario::Snapshot => run.start(follower)?,
            Scenario::Live | Scenario::AllSlow => write(run, leader, &commands)?,
            Scenario::Forwarded => write(run, follower, &commands)?,
        }
        let last = run.shared.lock().judge.same.last();
        until(run, "catch-up", |run| run.hosts.iter().all(|host| host.with(|life| life.state.index()) >= Some(last)))?;
        if (run.shared.lock().installed > before.3) != (self.scenario == Scenario::Snapshot) {
            return Err(io::Error::other("the follower did not catch up in the intended way"));
        }
        Ok(Measured {
            speed: bytes * 1_000.0 / (run.now - before.0) as f64 / self.bandwidth.bytes_per_second as f64,
            sent: (run.network.offered(leader, follower) - before.1) as f64 / bytes,
            elections: elections(run) - before.2,
        })
    }

    /// The values are random, so that nothing can compress them.
    fn commands(&self, run: &mut Run<'_>) -> io::Result<Vec<Bytes>> {
        let put = |number: usize| {
            let value: Vec<u8> = (0..self.value_bytes / 8).flat_map(|_| run.rng.next_u64().to_le_bytes()).collect();
            Ok(Txn::put(number.to_string(), value).encode()?.into())
        };
        (0..self.values).map(put).collect()
    }
}

fn until(run: &mut Run<'_>, what: &str, mut done: impl FnMut(&mut Run<'_>) -> bool) -> io::Result<()> {
    let deadline = run.now + LIMIT.as_millis() as u64;
    while !done(run) {
        run.tick(false)?;
        if let Some(violation) = run.shared.lock().judge.verdict() {
            return Err(io::Error::other(violation.to_string()));
        }
        if run.now > deadline {
            return Err(io::Error::other(format!("no {what} within {LIMIT:?}")));
        }
    }
    Ok(())
}

fn write(run: &mut Run<'_>, host: usize, commands: &[Bytes]) -> io::Result<()> {
    call(run, host, |node| commands.iter().map(|command| node.write(command.clone(), LIMIT)).collect())
}

/// Makes requests on `host`, and waits until all have succeeded.
fn call(
    run: &mut Run<'_>,
    host: usize,
    requests: impl FnOnce(&Node) -> Vec<BoxFuture<'static, Outcome>>,
) -> io::Result<()> {
    let requests = run.hosts[host].with(|life| requests(&life.node));
    let mut requests = VecDeque::from(requests.ok_or_else(|| io::Error::other("the node is down"))?);
    while let Some(mut request) = requests.pop_front() {
        let mut outcome = None;
        until(run, "response", |run| {
            outcome = run.hosts[host].with(|_| (&mut request).now_or_never()).flatten();
            outcome.is_some()
        })?;
        outcome.transpose()?;
    }
    Ok(())
}

/// Runs `seeds` clusters for 20 s each over the host transport, which loses `lost` percent of the datagrams,
/// duplicates a tenth and reorders them. The election timeout is only three heartbeats, to provoke elections.
/// Returns the number of elections after each cluster's first, and of acknowledged writes. Fails if an invariant is
/// violated, and as the file system does.
pub fn elections(lost: u64, seeds: u64) -> io::Result<(u64, u64)> {
    let mut elections = 0;
    let mut writes = 0;
    for seed in 1..=seeds {
        let plan = Plan {
            datagrams: true,
            election_ms: 150,
            duration_ms: 20_000,
            snapshot_commands: 1_000,
            clients: 2,
            think_ms: 400,
            tick_ms: 8,
            weather: Weather { delay_ms: 1, jitter_ms: 10, lost, doubled: 10 },
            ..Plan::calm(seed)
        };
        let report = runner::run_one(&plan, &runner::base(), &format!("lossy-{lost}"))?;
        if let Some(violation) = report.violation {
            return Err(io::Error::other(format!("{violation} in {plan}")));
        }
        elections += report.elections - 1;
        writes += report.counts.acknowledged;
    }
    Ok((elections, writes))
}
