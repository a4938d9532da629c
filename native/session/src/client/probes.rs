//! Finds out which partitions the gateway cannot reach, or serves slowly. The gateway itself vouches only for reaching
//! the root group.
//!
//! A slow request proves nothing, since it may be waiting for a transaction, and neither does a quiet watch. Both lead
//! to a probe: a read that needs no rights and returns no data. A partition can answer reads and still commit nothing,
//! so one whose writes keep failing counts as slow.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_base::command::CLIENT_INCARNATIONS;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::PARTITIONS_MAX;
use quorate_base::machine::Outcome;
use quorate_store::kv::op::Read;
use tokio::time::Instant;

use crate::config::MachineKind;
use crate::partitions::{ROOT_GROUP, Routes};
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
/// A probe that takes this long is slow, and is followed by another.
const SLOW_PROBE: Duration = Duration::from_millis(500);
/// A partition is slow when all its probes have been slow for this long.
const SLOW_FOR: Duration = Duration::from_millis(1_500);
/// A slow partition is no longer probed when no request has had to wait for it for this long.
const SLOW_NEEDED_FOR: Duration = Duration::from_secs(10);

/// The probe of `partition` by the client with the id `node`. Its id is the partition's number, far below any ticket.
pub fn probe(routes: &Routes, machine: MachineKind, node: u64, partition: u16) -> Option<Query> {
    let barrier = machine == MachineKind::Hosted;
    let mut body = Bytes::new();
    if !barrier {
        // Preferably a key that nobody uses, because a read waits for the transactions on its key.
        let pieces = routes.between(&[], None).iter();
        let mut keys = pieces.flat_map(|piece| [[&piece.from[..], &[0]].concat(), piece.from.clone()]);
        let key = keys.find(|key| routes.owner(key) == partition)?;
        body = Read::Session { key: key.into(), node, incarnation: CLIENT_INCARNATIONS }.encode().into();
    }
    let consistency = Consistency::Linearizable as u8;
    let timeout_ms = PROBE_TIMEOUT.as_millis() as u32;
    Some(Query { id: partition.into(), consistency, timeout_ms, barrier, body })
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
    /// A request has failed or was slow since the last heartbeat.
    suspected: bool,
    due: bool,
    /// When the probe in flight was sent.
    sent: Option<Instant>,
    /// If the last probes were slow: when the first of them was sent, and how long the last one took.
    slow: Option<(Instant, Duration)>,
    /// Why the last probe failed.
    failure: Option<Failure>,
    /// Since when its writes have been failing, once that has lasted.
    unwritable: Option<Instant>,
}

impl Partition {
    /// How long a probe or a write takes, if the partition is slow but not unreachable.
    fn latency(&self) -> Option<Duration> {
        let write_latency = self.unwritable.map(|since| since.elapsed());
        self.probe_latency().max(write_latency).filter(|_| self.failure.is_none())
    }

    fn probe_latency(&self) -> Option<Duration> {
        let (since, last) = self.slow.or(self.sent.map(|sent| (sent, Duration::ZERO)))?;
        (since.elapsed() >= SLOW_FOR).then(|| self.sent.map_or(last, |sent| last.max(sent.elapsed())))
    }
}

/// What is known about the partitions on the current connection. Sets of partitions are bit sets.
#[derive(Default)]
pub struct Probes(BTreeMap<u16, Partition>);

fn within(time: Option<Instant>, limit: Duration) -> bool {
    time.is_some_and(|time| time.elapsed() < limit)
}

/// The members of `set`.
pub fn numbers(set: u128) -> impl Iterator<Item = u16> {
    (0..=PARTITIONS_MAX as u16).filter(move |number| set & (1 << number) != 0)
}

impl Probes {
    /// A request to these partitions has failed, or was slow.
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

    /// A partition's writes have been failing `since` that time; `None` when that is over.
    pub fn set_unwritable(&mut self, number: u16, since: Option<Instant>) {
        self.0.entry(number).or_default().unwritable = since;
    }

    /// The partitions whose writes keep failing.
    pub fn unwritable(&self) -> u128 {
        self.0.iter().filter(|(_, partition)| partition.unwritable.is_some()).map(|(number, _)| 1u128 << number).sum()
    }

    /// Whether a partition has answered recently. If not, a probe is due.
    pub fn confirm(&mut self, number: u16) -> bool {
        let partition = self.0.entry(number).or_default();
        let recent = within(partition.alive, RECENT);
        if !recent {
            (partition.needed, partition.due) = (Some(Instant::now()), partition.sent.is_none());
        }
        recent
    }

    /// Decides which probes are due, given the partitions with `slow` requests and those that are `watched`.
    pub fn heartbeat(&mut self, slow: u128, watched: u128) {
        self.suspect(slow);
        for number in numbers(watched).filter(|number| *number != ROOT_GROUP) {
            let partition = self.0.entry(number).or_default();
            partition.suspected |= !within(partition.alive, QUIET);
        }
        for partition in self.0.values_mut() {
            if partition.suspected {
                partition.needed = Some(Instant::now());
            } else if !within(partition.needed, NEEDED_FOR) {
                partition.failure = None;
            }
            partition.due |= partition.sent.is_none() && (partition.suspected || partition.failure.is_some());
            partition.suspected = false;
        }
    }

    /// The probes to send now, at most one in flight for each partition.
    pub fn take(&mut self, probe: impl Fn(u16) -> Option<Query>) -> Vec<Query> {
        let due = self.0.iter_mut().filter(|(_, partition)| partition.due);
        due.filter_map(|(number, partition)| {
            let query = probe(*number);
            (partition.due, partition.sent) = (false, query.as_ref().map(|_| Instant::now()));
            query
        })
        .collect()
    }

    /// Takes the answer to a probe; `None` if the gateway had no room for it.
    pub fn answered(&mut self, id: u64, outcome: Option<Outcome>) {
        let Some(partition) = self.0.get_mut(&(id as u16)) else { return };
        let slow = partition.sent.take().filter(|sent| sent.elapsed() >= SLOW_PROBE);
        match outcome {
            Some(Err(failure)) if failure.code == Code::Unavailable => {
                partition.failure = (id != u64::from(ROOT_GROUP)).then_some(failure);
            }
            Some(_) => (partition.alive, partition.failure) = (Some(Instant::now()), None),
            None => {}
        }
        let slow = slow.filter(|_| partition.failure.is_none() && within(partition.needed, SLOW_NEEDED_FOR));
        partition.slow = slow.map(|sent| (partition.slow.map_or(sent, |(since, _)| since), sent.elapsed()));
        partition.due |= partition.slow.is_some();
    }

    /// The partitions that the gateway serves slowly.
    pub fn slow(&self) -> u128 {
        self.0.iter().filter(|(_, partition)| partition.latency().is_some()).map(|(number, _)| 1u128 << number).sum()
    }

    /// How long a probe or a write of the slowest one takes.
    pub fn latency(&self) -> Duration {
        self.0.values().filter_map(Partition::latency).max().unwrap_or_default()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_partition_that_answers_its_probes_is_slow_while_its_writes_fail() {
        let mut probes = Probes::default();
        let since = Instant::now();
        tokio::time::sleep(Duration::from_secs(4)).await;
        probes.set_unwritable(2, Some(since));
        probes.answered(2, Some(Ok(Bytes::new())));
        assert_eq!((probes.slow(), probes.unwritable(), probes.unreachable()), (1 << 2, 1 << 2, 0));
        assert_eq!(probes.latency(), Duration::from_secs(4));
        probes.set_unwritable(2, None);
        assert_eq!((probes.slow(), probes.unwritable()), (0, 0));
    }
}
