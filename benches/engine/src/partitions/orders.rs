//! The requests that the partition benchmarks send to a node's process.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_engine::Failure;
use quorate_engine::kv::op::Txn;
use quorate_engine::node::Node;
use quorate_engine::partitions::PartitionStatus;
use serde::{Deserialize, Serialize};

use super::{keys, splitting};
use crate::ask::Answer;
use crate::load;
use crate::node::{measured, runtime};

/// Timeout of a move; the driver times out sooner.
const PATIENCE: Duration = Duration::from_secs(24 * 3_600);

/// A request from the driver. Keep the forms that `idle` and `puts` send, since older builds must understand them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// Return a [`Place`] for each partition.
    Places,
    /// Return the node's metrics.
    Metrics,
    /// Preload these partitions concurrently.
    Fill { partitions: Vec<u16>, from: u64, to: u64 },
    /// Return the number of intact preloaded keys in the partition.
    ReadBack(u16),
    /// Put in a closed loop, to the first partitions in turn.
    Puts { partitions: u16, writers: usize, bytes: usize, seconds: u64 },
    /// Run transactions of two puts in a closed loop, in partition 1 or 2, or `across` both.
    Pairs { across: bool, writers: usize, seconds: u64 },
    /// See [`splitting::split`].
    Split { range: u16, keys: u64 },
    /// See [`splitting::baseline`].
    NoSplit { seconds: u64, keys: u64 },
    /// Move these partitions at the same time; see [`Node::move_partition`].
    Move(Vec<(u16, Vec<String>)>),
}

/// A partition's placement; see [`PartitionStatus`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Place {
    pub servers: Vec<String>,
    leader: Option<String>,
    moving: Vec<String>,
    problems: Vec<(String, String)>,
}

impl Place {
    fn of(status: PartitionStatus) -> Place {
        let PartitionStatus { servers, leader, joining, leaving, problems, .. } = status;
        Place { servers, leader, moving: [joining, leaving].concat(), problems }
    }

    /// Whether it is fully replicated, healthy, not moving, and led by its first replica.
    pub fn rests(&self) -> bool {
        let calm = self.moving.is_empty() && self.problems.is_empty();
        calm && self.servers.len() == keys::REPLICAS && self.leader.as_ref() == self.servers.first()
    }
}

/// Executes `order`, propagating the node's errors.
pub fn answer(node: &Arc<Node>, order: Order) -> Result<Answer, Failure> {
    match order {
        Order::Places => Ok(Answer::of(node.partitions().into_iter().map(Place::of).collect::<Vec<_>>())),
        Order::Metrics => Ok(Answer::of(node.metrics())),
        Order::Fill { partitions, from, to } => at_once(partitions, |one| keys::fill(node, one, from, to)),
        Order::ReadBack(partition) => keys::intact(node, partition).map(Answer::of),
        Order::Puts { partitions, writers, bytes, seconds } => {
            let all = (1..=partitions).cycle().zip(0..load::KEYS as u64);
            let puts =
                all.map(|(partition, number)| Txn::put(keys::key(partition, number), vec![b'x'; bytes]).encode());
            let commands = puts.map(|put| put.map(Into::into)).collect::<Result<_, _>>()?;
            measured(load::run(node.clone(), commands, writers, Duration::from_secs(seconds))?)
        }
        Order::Pairs { across, writers, seconds } => {
            measured(load::run(node.clone(), pairs(across)?, writers, Duration::from_secs(seconds))?)
        }
        Order::Split { range, keys } => splitting::split(node, range, keys).map(Answer::of),
        Order::NoSplit { seconds, keys } => splitting::baseline(node, seconds, keys).map(Answer::of),
        Order::Move(moves) => at_once(moves, |(partition, servers)| {
            runtime()?.block_on(node.move_partition(partition, servers, PATIENCE)).map(drop)
        }),
    }
}

fn pairs(across: bool) -> Result<Vec<Bytes>, Failure> {
    let pair = |(number, (one, other))| {
        let mut txn = keys::put(keys::key(one, number));
        txn.writes.extend(keys::put(keys::key(if across { other } else { one }, number + 1)).writes);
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
