//! The requests that the partition benchmarks send to a node's process.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_engine::Failure;
use quorate_engine::kv::op::Txn;
use quorate_engine::node::Node;
use quorate_engine::partitions::PartitionStatus;
use serde::{Deserialize, Serialize};

use super::clients::Clients;
use super::keys::{self, LEDGER, LOADED};
use super::splitting;
use crate::ask::Answer;
use crate::load;
use crate::node::{measured, runtime};

/// Timeout of a move or a removal; the driver times out sooner.
const PATIENCE: Duration = Duration::from_secs(24 * 3_600);

/// A request from the driver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// Return a [`Place`] for each partition.
    Places,
    /// Return the node's metrics.
    Metrics,
    /// Preload these partitions concurrently.
    Fill { partitions: Vec<u16>, from: u64, to: u64 },
    /// Return the number of intact preloaded keys in the partition, and the intact unique keys.
    ReadBack(u16),
    /// Put in a closed loop, to the first partitions in turn.
    Puts { partitions: u16, writers: usize, bytes: usize, seconds: u64 },
    /// Run transactions of two puts in a closed loop, in partition 1 or 2, or `across` both.
    Pairs { across: bool, writers: usize, seconds: u64 },
    /// See [`splitting::split`].
    Split { range: u16, keys: u64 },
    /// See [`splitting::baseline`].
    NoSplit { seconds: u64, keys: u64 },
    /// See [`Clients::start`].
    StartClients { run: u32, partitions: u16 },
    /// See [`Clients::served`].
    Served,
    /// See [`Clients::stop`].
    StopClients,
    /// Move these partitions at the same time; see [`Node::move_partition`].
    Move(Vec<(u16, Vec<String>)>),
    /// Drain and remove a server.
    Remove(String),
}

/// A partition's placement; see [`PartitionStatus`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Place {
    pub number: u16,
    pub servers: Vec<String>,
    pub leader: Option<String>,
    pub keys: u64,
    moving: Vec<String>,
    problems: Vec<(String, String)>,
}

impl Place {
    fn of(status: PartitionStatus) -> Place {
        let PartitionStatus { number, servers, leader, keys, joining, leaving, problems, .. } = status;
        Place { number, servers, leader, keys, moving: [joining, leaving].concat(), problems }
    }

    /// Whether `name` has a replica.
    pub fn is_on(&self, name: &str) -> bool {
        self.servers.iter().any(|server| server == name)
    }

    /// Whether `name` leads it.
    pub fn is_led_by(&self, name: &str) -> bool {
        self.leader.as_deref() == Some(name)
    }

    /// Whether it is fully replicated, healthy, not moving, and led by its first replica.
    pub fn rests(&self) -> bool {
        let calm = self.moving.is_empty() && self.problems.is_empty();
        calm && self.servers.len() == keys::REPLICAS && self.is_led_by(&self.servers[0])
    }
}

/// Executes requests.
pub struct Orders {
    dir: PathBuf,
    clients: Option<Clients>,
}

impl Orders {
    /// Histories go into `dir`.
    pub fn new(dir: PathBuf) -> Orders {
        Orders { dir, clients: None }
    }

    /// Executes `order`, propagating the node's errors.
    pub fn answer(&mut self, node: &Arc<Node>, order: Order) -> Result<Answer, Failure> {
        match order {
            Order::Places => Ok(Answer::of(node.partitions().into_iter().map(Place::of).collect::<Vec<_>>())),
            Order::Metrics => Ok(Answer::of(node.metrics())),
            Order::Fill { partitions, from, to } => at_once(partitions, |one| keys::fill(node, one, from, to)),
            Order::ReadBack(partition) => {
                Ok(Answer::of((keys::intact(node, partition, LOADED)?.len(), keys::intact(node, partition, LEDGER)?)))
            }
            Order::Puts { partitions, writers, bytes, seconds } => {
                let all = (1..=partitions).cycle().zip(0..load::KEYS as u64);
                let puts = all.map(|(partition, number)| {
                    Txn::put(keys::key(partition, LOADED, number), vec![b'x'; bytes]).encode()
                });
                let commands = puts.map(|put| put.map(Into::into)).collect::<Result<_, _>>()?;
                measured(load::run(node.clone(), commands, writers, Duration::from_secs(seconds))?)
            }
            Order::Pairs { across, writers, seconds } => {
                measured(load::run(node.clone(), pairs(across)?, writers, Duration::from_secs(seconds))?)
            }
            Order::Split { range, keys } => splitting::split(node, range, keys).map(Answer::of),
            Order::NoSplit { seconds, keys } => splitting::baseline(node, seconds, keys).map(Answer::of),
            Order::StartClients { run, partitions } => {
                self.clients = Some(Clients::start(node, &self.dir, run, partitions)?);
                Ok(Answer::of(()))
            }
            Order::Served => Ok(Answer::of(self.clients.as_ref().map(Clients::served).unwrap_or_default())),
            Order::StopClients => self.clients.take().map_or(Ok(()), Clients::stop).map(Answer::of),
            Order::Move(moves) => at_once(moves, |(partition, servers)| {
                runtime()?.block_on(node.move_partition(partition, servers, PATIENCE)).map(drop)
            }),
            Order::Remove(name) => runtime()?.block_on(node.remove_member(&name, PATIENCE)).map(|_| Answer::of(())),
        }
    }
}

fn pairs(across: bool) -> Result<Vec<Bytes>, Failure> {
    let pair = |(number, (one, other))| {
        let mut txn = keys::put(keys::key(one, LOADED, number));
        txn.writes.extend(keys::put(keys::key(if across { other } else { one }, LOADED, number + 1)).writes);
        txn.encode().map(Bytes::from)
    };
    (0..load::KEYS as u64).step_by(2).zip([(1, 2), (2, 1)].into_iter().cycle()).map(pair).collect()
}

/// Processes each of `items` on its own thread.
fn at_once<T: Send>(items: Vec<T>, work: impl Fn(T) -> Result<(), Failure> + Sync) -> Result<Answer, Failure> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(|| work(item))).collect();
        threads.into_iter().try_for_each(|one| one.join().map_err(|_| Failure::internal("A thread panicked."))?)?;
        Ok(Answer::of(()))
    })
}
