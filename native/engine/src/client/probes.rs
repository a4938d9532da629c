//! Finds out which partitions the gateway cannot reach. The gateway itself vouches only for the root group.
//!
//! A slow read proves nothing, since it may be waiting for a transaction, and neither does a quiet watch. Both lead to
//! a probe: a read that needs no rights and returns no data.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::base::command::CLIENT_INCARNATIONS;
use crate::base::error::{Code, Failure};
use crate::base::limits::PARTITIONS_MAX;
use crate::base::machine::Outcome;
use crate::kv::op::Read;
use crate::partitions::Routes;
use crate::protocol::Query;
use crate::session::Consistency;

/// How long a gateway has to reach a partition.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// A watched partition is probed after this long without a sign of life.
const QUIET: Duration = Duration::from_secs(3);
/// A transaction relies on a sign of life from its decider for this long.
const RECENT: Duration = Duration::from_secs(2);
/// An unreachable partition is no longer probed when nothing has needed it for this long.
const NEEDED_FOR: Duration = Duration::from_secs(60);

/// The probe of `partition` by the client with the id `node`. Its id is the partition's number, far below any ticket.
pub fn probe(routes: &Routes, node: u64, partition: u16) -> Option<Query> {
    // Preferably a key that nobody uses, because a read waits for the transactions on its key.
    let mut keys =
        routes.between(&[], None).iter().flat_map(|piece| [[&piece.from[..], &[0]].concat(), piece.from.clone()]);
    let key = keys.find(|key| routes.owner(key) == partition)?;
    Some(Query {
        id: partition.into(),
        consistency: Consistency::Linearizable as u8,
        timeout_ms: PROBE_TIMEOUT.as_millis() as u32,
        barrier: false,
        body: Read::Session { key: key.into(), node, incarnation: CLIENT_INCARNATIONS }.encode().into(),
    })
}

/// Whether the query with this id is a probe.
pub fn is_probe(id: u64) -> bool {
    id <= PARTITIONS_MAX as u64
}

#[derive(Default)]
struct Partition {
    /// When it last answered.
    alive: Option<Instant>,
    /// When something was last found to be waiting for it.
    needed: Option<Instant>,
    /// The position of its watches.
    upto: u64,
    /// A read has failed since the last heartbeat.
    suspected: bool,
    due: bool,
    in_flight: bool,
    /// Why the last probe failed.
    failure: Option<Failure>,
}

/// What is known about the partitions on the current connection. Sets of partitions are bit sets.
#[derive(Default)]
pub struct Probes(BTreeMap<u16, Partition>);

fn within(time: Option<Instant>, limit: Duration) -> bool {
    time.is_some_and(|time| time.elapsed() < limit)
}

/// The members of `set`, except for the root group.
pub fn numbers(set: u128) -> impl Iterator<Item = u16> {
    (1..=PARTITIONS_MAX as u16).filter(move |number| set & (1 << number) != 0)
}

impl Probes {
    /// A read of these partitions has failed.
    pub fn suspect(&mut self, set: u128) {
        numbers(set).for_each(|number| self.0.entry(number).or_default().suspected = true);
    }

    /// The watches on a partition have all changes up to `upto`.
    pub fn watched(&mut self, number: u16, upto: u64) {
        let partition = self.0.entry(number).or_default();
        if upto > partition.upto {
            (partition.upto, partition.alive) = (upto, Some(Instant::now()));
        }
    }

    /// A partition has committed a write.
    pub fn written(&mut self, number: u16) {
        self.0.entry(number).or_default().alive = Some(Instant::now());
    }

    /// Whether a partition has answered recently. If not, a probe is due.
    pub fn confirm(&mut self, number: u16) -> bool {
        let partition = self.0.entry(number).or_default();
        let recent = within(partition.alive, RECENT);
        if !recent {
            (partition.needed, partition.due) = (Some(Instant::now()), !partition.in_flight);
        }
        recent
    }

    /// Decides which probes are due, given the partitions with `slow` reads and those that are `watched`.
    pub fn heartbeat(&mut self, slow: u128, watched: u128) {
        self.suspect(slow);
        for number in numbers(watched) {
            let partition = self.0.entry(number).or_default();
            partition.suspected |= !within(partition.alive, QUIET);
        }
        for partition in self.0.values_mut() {
            if partition.suspected {
                partition.needed = Some(Instant::now());
            } else if !within(partition.needed, NEEDED_FOR) {
                partition.failure = None;
            }
            partition.due |= !partition.in_flight && (partition.suspected || partition.failure.is_some());
            partition.suspected = false;
        }
    }

    /// The probes to send now, at most one in flight for each partition.
    pub fn take(&mut self, routes: &Routes, node: u64) -> Vec<Query> {
        let due = self.0.iter_mut().filter(|(_, partition)| partition.due);
        due.filter_map(|(number, partition)| {
            let query = probe(routes, node, *number);
            (partition.due, partition.in_flight) = (false, query.is_some());
            query
        })
        .collect()
    }

    /// Takes the answer to a probe; `None` if the gateway had no room for it.
    pub fn answered(&mut self, id: u64, outcome: Option<Outcome>) {
        let Some(partition) = self.0.get_mut(&(id as u16)) else { return };
        partition.in_flight = false;
        match outcome {
            Some(Err(failure)) if failure.code == Code::Unavailable => partition.failure = Some(failure),
            Some(_) => (partition.alive, partition.failure) = (Some(Instant::now()), None),
            None => {}
        }
    }

    /// The partitions whose last probe has failed.
    pub fn unreachable(&self) -> u128 {
        self.0.iter().filter(|(_, partition)| partition.failure.is_some()).map(|(number, _)| 1u128 << number).sum()
    }

    /// Describes the first of them.
    pub fn problem(&self) -> Option<String> {
        self.0.iter().find_map(|(number, partition)| {
            Some(format!("The gateway cannot reach partition {number}. {}", partition.failure.as_ref()?))
        })
    }
}
