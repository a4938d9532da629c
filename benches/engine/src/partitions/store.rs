//! The driver's handle on a key-value cluster.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_engine::{Code, Failure};
use serde::de::DeserializeOwned;
use tempfile::TempDir;

use super::orders::{Order, Place};
use crate::ask::{Answer, Question};
use crate::cluster::{Cluster, Plan};
use crate::disk;
use crate::options::{CostOptions, MachineName, Tuning};

/// The partition count that denotes an unpartitioned store.
pub const UNPARTITIONED: u16 = 0;
/// The polling interval, and the interval between progress messages.
const LOOK: Duration = Duration::from_millis(50);
const PROGRESS: Duration = Duration::from_secs(10);

/// The processes and their data. Its functions fail with `Timeout`, `Io`, or a node's own failure.
pub struct Store {
    pub cluster: Cluster,
    /// After `cluster`, so that the processes end before it is removed.
    pub dir: TempDir,
    pub partitions: u16,
    /// Time limit of each step.
    pub patience: Duration,
}

impl Store {
    /// Starts the nodes `names`, which may run another `program`, and waits until they settle. The first is the leader.
    pub fn start(
        options: &CostOptions,
        program: Option<&Path>,
        names: &[&'static str],
        partitions: u16,
    ) -> Result<Store, Failure> {
        let tuning = Tuning { partitions: (partitions != UNPARTITIONED).then_some(partitions.into()), ..Tuning::NONE };
        let dir = disk::temporary(&options.part.dir)?;
        let plan = Plan { machine: MachineName::Kv, tuning, program: program.map(Into::into), ..Plan::default() };
        let cluster = Cluster::start(plan, dir.path(), names)?;
        let mut store = Store { cluster, dir, partitions, patience: Duration::from_secs(180 + options.seconds) };
        store.rest()?;
        store.cluster.lead()?;
        store.write_to_all(names[0])?;
        Ok(store)
    }

    /// The answer of the node `name` to `order`.
    pub fn answer(&mut self, name: &str, order: Order) -> Result<Answer, Failure> {
        self.cluster.ask(name, Question::Partitions(order), self.patience)
    }

    /// The value in that answer.
    pub fn ask<T: DeserializeOwned>(&mut self, name: &str, order: Order) -> Result<T, Failure> {
        self.answer(name, order)?.value()
    }

    /// Writes one key to each partition through `name`, all at the same time.
    pub fn write_to_all(&mut self, name: &str) -> Result<(), Failure> {
        self.ask(name, Order::Fill { partitions: (1..=self.partitions).collect(), from: 0, to: 1 })
    }

    /// The sum of the metrics of `name` whose lines begin with `start`.
    pub fn metric(&mut self, name: &str, start: &str) -> Result<f64, Failure> {
        let metrics: String = self.ask(name, Order::Metrics)?;
        let lines = metrics.lines().filter(|line| line.starts_with(start));
        Ok(lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum())
    }

    /// Polls until `missing` returns `None`, periodically printing what it returned.
    fn wait(&mut self, mut missing: impl FnMut(&mut Store) -> Result<Option<String>, Failure>) -> Result<(), Failure> {
        let began = Instant::now();
        let mut told = Instant::now();
        while let Some(what) = missing(self)? {
            if began.elapsed() > self.patience {
                return Err(Failure::new(
                    Code::Timeout,
                    format!("Timed out after {:?} waiting for {what}.", self.patience),
                ));
            }
            if told.elapsed() > PROGRESS {
                eprintln!("Waiting for {what}.");
                told = Instant::now();
            }
            std::thread::sleep(LOOK);
        }
        Ok(())
    }

    /// Waits until all partitions have settled.
    pub fn rest(&mut self) -> Result<Vec<Place>, Failure> {
        let first = self.cluster.names()[0];
        let mut places = Vec::<Place>::new();
        self.wait(|store| {
            places = store.ask(first, Order::Places)?;
            let unsettled = places.iter().find(|place| !place.rests());
            let done = places.len() == usize::from(store.partitions) && unsettled.is_none();
            Ok((!done).then(|| format!("{} partitions to settle, such as {unsettled:?}", store.partitions)))
        })?;
        Ok(places)
    }

    /// Restarts `name`. Returns the time until its own group and its `replicas` are open and know a leader.
    pub fn reopen(&mut self, name: &'static str, replicas: usize) -> Result<Duration, Failure> {
        let began = Instant::now();
        let among = [self.cluster.names(), vec![name]].concat();
        self.cluster.time_to_ready(name, &among, self.patience)?;
        self.wait(|store| {
            let open = store.metric(name, "quorate_quorum{group=")? as usize;
            Ok((open < replicas).then(|| format!("{name} to open {replicas} replicas; it has {open}")))
        })?;
        Ok(began.elapsed())
    }

    /// The directory of a replica on `name`.
    pub fn replica(&self, name: &str, partition: u16) -> PathBuf {
        self.dir.path().join(name).join(format!("group-partition-{partition}"))
    }
}
