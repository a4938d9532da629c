//! What an operator does to a cluster.

use super::Who;

/// The servers that a procedure stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Servers {
    /// One server.
    One(Who),
    /// At least two, but not all.
    Several,
    /// The whole cluster.
    All,
}

/// The data on which stopped servers start again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Data {
    /// Their own directories.
    Original,
    /// Copies taken after a clean shutdown.
    Clean,
    /// Copies, at least one of them taken after a kill.
    Killed,
    /// Clean copies, but one server gets a copy from before its last run.
    Stale,
}

/// How stopped servers are started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Starts {
    /// Selects the permutation: `0..n!` are all orders of `n` servers.
    pub order: u64,
    /// The longest time between two starts, in ms.
    pub apart_ms: u64,
    /// How long the last server pauses just as the others act on its answers, in ms.
    pub pause_ms: u64,
}

impl Starts {
    /// `hosts` in the order of their starts.
    pub fn arrange(&self, hosts: &[usize]) -> Vec<usize> {
        let mut left = hosts.to_vec();
        let mut order = self.order;
        let next = |count: u64| {
            let host = left.remove((order % count) as usize);
            order /= count;
            host
        };
        (1..=hosts.len() as u64).rev().map(next).collect()
    }
}

/// How a read replica drops out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// It shuts down.
    Closed,
    /// Its process is killed.
    Killed,
    /// It loses its disk.
    Wiped,
    /// It is cut off from the network.
    Isolated,
}

impl Outage {
    /// All of them.
    pub const ALL: [Outage; 4] = [Outage::Closed, Outage::Killed, Outage::Wiped, Outage::Isolated];
}

/// A procedure from the manual, or a common mistake and its repair.
#[allow(missing_docs)] // the variants document their fields
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Procedure {
    /// Stops `servers` and starts them on `data`; with `readdress`, at new addresses.
    Relocate { servers: Servers, data: Data, readdress: bool, starts: Starts },
    /// A spare host joins, then `who` is removed. If `dead`, it has failed permanently before.
    Replace { who: Who, dead: bool },
    /// Removes `who` permanently.
    Retire { who: Who },
    /// All spare hosts join as read replicas. One has an `outage` of `ms`; in the end all are killed.
    ReadReplicas { outage: Outage, ms: u64 },
    /// Takes a backup.
    Backup,
    /// All disks are lost. The last backup is restored on one server, and by mistake on `extra` more.
    Restore { extra: usize, starts: Starts },
    /// All disks but that of `who` are lost, and `recover --force` runs on it.
    Recover { who: Who, starts: Starts },
    /// For a while `who` runs on the data of another cluster: the last backup, or else that of a run on its own.
    Stray { who: Who },
    /// `who` is shut down or killed, and runs for a while with code that is older than the effective machine version.
    RollBack { who: Who, kill: bool },
    /// The reducer's state on `who` is corrupted. It is rebuilt `ms` after that has been noticed.
    Diverge { who: Who, ms: u64 },
}

impl Procedure {
    /// Its name in the summary.
    pub fn name(&self) -> &'static str {
        match self {
            Procedure::Relocate { data: Data::Original, readdress: false, .. } => "operator: restart",
            Procedure::Relocate { data: Data::Original, .. } => "operator: new addresses",
            Procedure::Relocate { data: Data::Clean, readdress: false, .. } => "operator: clean copies",
            Procedure::Relocate { data: Data::Clean, .. } => "operator: clean copies at new addresses",
            Procedure::Relocate { data: Data::Killed, .. } => "operator: copies after a kill",
            Procedure::Relocate { data: Data::Stale, .. } => "operator: stale copy",
            Procedure::Replace { .. } => "operator: replace",
            Procedure::Retire { .. } => "operator: remove",
            Procedure::ReadReplicas { .. } => "operator: read replicas",
            Procedure::Backup => "operator: backup",
            Procedure::Restore { extra: 0, .. } => "operator: restore",
            Procedure::Restore { .. } => "operator: restore on several servers",
            Procedure::Recover { .. } => "operator: recover",
            Procedure::Stray { .. } => "operator: stray server",
            Procedure::RollBack { .. } => "operator: late rollback",
            Procedure::Diverge { .. } => "operator: rebuild",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_start_order_has_a_number() {
        let orders = (0..24).map(|order| Starts { order, apart_ms: 0, pause_ms: 0 }.arrange(&[0, 2, 3, 5]));
        assert_eq!(orders.collect::<BTreeSet<_>>().len(), 24);
    }
}
