//! The driver's view of the partitioned store.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate_engine::Failure;

use super::operations::{Place, REPLICAS, prefix, value};
use crate::cluster::{Cluster, scan};
use crate::process::PATIENCE;

/// The polling interval. Listing the partitions more often would slow the nodes.
const POLL: Duration = Duration::from_millis(50);

/// The cluster, and how long to wait for it. Its functions fail after that time, or with a node's own failure.
pub struct Store {
    pub cluster: Cluster,
    pub partitions: u16,
    /// The time limit of each step.
    pub timeout: Duration,
    pub stop: Arc<AtomicBool>,
}

impl Store {
    /// The names of the running nodes.
    pub fn names(&self) -> Vec<&str> {
        self.cluster.running().into_iter().map(|at| self.cluster.members[at].name.as_str()).collect()
    }

    /// The position of the node `name`.
    pub fn position(&self, name: &str) -> Result<usize, Failure> {
        let found = self.cluster.members.iter().position(|member| member.name == name);
        found.ok_or_else(|| Failure::internal(format!("A partition is on the unknown server {name}.")))
    }

    /// The result of `request` on the node at `at`.
    pub fn call(&self, at: usize, request: &str) -> Result<String, Failure> {
        let answer = self.cluster.process(at)?.call(request, self.timeout).result();
        answer.map_err(|failure| Failure::internal(format!("{request:?} failed: {failure}")))
    }

    /// Polls until `poll` returns `Ok`. Its `Err` says what is still missing.
    pub fn wait<T>(&self, mut poll: impl FnMut() -> Result<Result<T, String>, Failure>) -> Result<T, Failure> {
        let began = Instant::now();
        loop {
            match poll()? {
                Ok(found) => return Ok(found),
                Err(what) if began.elapsed() > self.timeout || self.stop.load(Ordering::Relaxed) => {
                    return Err(Failure::internal(format!(
                        "Gave up after {:.0?} waiting for {what}.",
                        began.elapsed()
                    )));
                }
                Err(_) => std::thread::sleep(POLL),
            }
        }
    }

    /// Waits until all replicas are settled on running nodes, whose replica and leader counts differ by at most one,
    /// and each partition reports at least `keys` keys.
    pub fn balanced(&self, keys: u64) -> Result<Vec<Place>, Failure> {
        let even = |all: &[usize]| all.iter().all(|one| all.iter().all(|other| one.abs_diff(*other) <= 1));
        self.wait(|| {
            let places = self.call(self.cluster.running()[0], "places")?;
            let places: Vec<Place> = serde_json::from_str(&places).map_err(|why| Failure::internal(why.to_string()))?;
            let [replicas, leaders] = self.counts(&places);
            let whole = replicas.iter().sum::<usize>() == usize::from(self.partitions) * REPLICAS;
            Ok(match places.iter().find(|place| !place.is_settled() || place.keys < keys) {
                None if whole && even(&replicas) && even(&leaders) => Ok(places),
                unsettled => Err(format!("balance: {}; not settled: {unsettled:?}", self.spread(&places))),
            })
        })
    }

    /// How many replicas, and how many leaders, each running node has.
    fn counts(&self, places: &[Place]) -> [Vec<usize>; 2] {
        [Place::is_on, Place::is_led_by]
            .map(|has| self.names().iter().map(|name| places.iter().filter(|place| has(place, name)).count()).collect())
    }

    /// Those counts as text.
    pub fn spread(&self, places: &[Place]) -> String {
        let [replicas, leaders] = self.counts(places);
        format!("{} have {replicas:?} replicas and lead {leaders:?}", self.names().join(", "))
    }

    /// The keys of `kind` that have the right value in the replica of `partition` on the node `name`.
    pub fn intact(&self, name: &str, partition: u16, kind: &str) -> Result<BTreeSet<String>, Failure> {
        let process = self.cluster.process(self.position(name)?)?;
        let prefix = prefix(partition, kind);
        // A read barrier for the local scan.
        let barrier = || process.call(&format!("get {prefix}"), PATIENCE).result();
        self.wait(|| Ok(barrier().map_err(|why| format!("{name} to catch up on partition {partition}: {why}"))))?;
        let entries = scan(&process, "peek", &prefix)?.into_iter();
        Ok(entries.filter(|(key, found)| *found == value(key)).map(|(key, _)| key).collect())
    }
}
