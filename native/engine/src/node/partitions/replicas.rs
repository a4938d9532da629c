//! Starts the replicas that the map assigns to this server, and deletes obsolete ones.
//!
//! A replica is an ordinary named group, so its Raft id is tied to its directory and never reused with another log.
//! Until the map records the group's id, its servers bootstrap one; afterwards an empty replica waits for the leader's
//! invitation. A replica of any other group, as a `recovery` leaves them, is set aside.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_base::cluster_id::ClusterId;
use quorate_base::datadir::{self, group_dir};
use quorate_base::error::{Code, Failure};
use quorate_base::machine::Outcome;
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::aligned;
use quorate_base::runtime::durable::blocking;
use quorate_session::config::NodeConfig;
use quorate_session::observer::{LeaderEvent, Observer};
use quorate_session::partitions::group_name;
use quorate_session::partitions::map::{Control, Partition};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use super::{calls, recovery};
use crate::node::closing;
use crate::node::core::Core;
use crate::node::launch::{self, Within};
use crate::node::machine_kind::Machine;
use crate::node::partition_service::Request;
use crate::node::partition_service::staging::{self, damage};
use crate::node::partitions::state::links::Links;

/// The longest that a stored replica waits for the root group after a restart.
const MAP_WAIT_MAX: Duration = Duration::from_secs(4);
/// How often to look for the files of interrupted recoveries.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// Replicas need no observer: they issue no tickets, and their leader is polled.
struct Unobserved;

impl Observer for Unobserved {
    fn completed(&self, _outcomes: Vec<(u64, Outcome)>) {}
    fn leader(&self, _event: &LeaderEvent) {}
}

/// Manages this server's replica of one partition.
struct ReplicaManager<'a> {
    core: &'a Arc<Core>,
    number: u16,
    name: String,
    /// False when there is certainly nothing on disk.
    may_exist: bool,
    /// The last group for which there is certainly no staged recovery.
    adopted: Option<ClusterId>,
}

/// Keeps this server's replica of partition `number` as the map says, until dropped.
pub async fn run(core: &Arc<Core>, links: &Links, number: u16) {
    let mut manager = ReplicaManager { core, number, name: group_name(number), may_exist: true, adopted: None };
    let mut placed = core.applier.placed.subscribe();
    manager.await_current_map().await;
    let mut swept = Instant::now();
    loop {
        drop(placed.borrow_and_update());
        match manager.poll().await {
            Ok(()) => drop(links.unstarted.lock().remove(&number)),
            Err(failure) if calls::is_retryable(&failure) => tracing::debug!("Partition {number} waits: {failure}"),
            Err(failure) => {
                if links.unstarted.lock().insert(number, failure.message.clone()).as_ref() != Some(&failure.message) {
                    tracing::error!("The replica of partition {number} on this server has a problem: {failure}");
                }
                sleep(core.call_timeout()).await;
            }
        }
        // In this task, so that it cannot overlap with an adoption.
        if swept.elapsed() >= SWEEP_INTERVAL && !core.is_closing() {
            if let Err(failure) = recovery::sweep(core, number, manager.adopted).await {
                tracing::warn!("Cannot remove the staged files of partition {number} yet: {failure}");
            }
            swept = Instant::now();
        }
        drop(tokio::time::timeout_at(aligned::next(core.partition_poll_interval() * 2), placed.changed()).await);
    }
}

impl ReplicaManager<'_> {
    /// Servers that missed a recovery would revive the old group with their stored map, and acknowledge writes that are
    /// then discarded. The wait is bounded, because partitions must also start while the root group has no quorum.
    async fn await_current_map(&self) {
        let directory = group_dir(&self.core.config.data_dir, &self.name);
        if matches!(blocking(move || Ok(directory.exists())).await, Ok(false)) {
            return;
        }
        let confirmed = async {
            while !self.core.is_closing() && calls::catch_up(self.core).await.is_err() {
                sleep(calls::RETRY).await;
            }
        };
        if tokio::time::timeout(self.core.call_timeout().min(MAP_WAIT_MAX), confirmed).await.is_err() {
            tracing::debug!("Partition {} starts with a map that no quorum has confirmed.", self.number);
        }
    }

    async fn poll(&mut self) -> Result<(), Failure> {
        let core = self.core;
        // Until the node itself is recovered, its map describes the former cluster.
        let ready = !core.is_closing() && core.data.lock().recovery().is_none();
        let Some(map) = core.map().filter(|_| ready) else { return Ok(()) };
        let Some(partition) = map.partition(self.number) else { return Ok(()) };
        if partition.servers.is_empty() {
            return self.claim().await;
        }
        if !partition.is_held_by(&core.config.name) {
            return self.leave().await;
        }
        if planted::is(Defect::LeaverDeletedEarly) && !partition.is_on(&core.config.name) {
            return self.delete().await;
        }
        self.may_exist = true;
        self.adopt(partition).await?;
        let running = match core.groups.get(&self.name) {
            Some(replica) if is_rival(&replica, partition) => return self.dismiss(&replica).await,
            Some(replica) if is_late(&replica, partition) => return self.close().await,
            Some(replica) if self.has_old_addresses(&replica, partition) => return self.close().await,
            Some(replica) => damage(&replica).map_or(Ok(()), Err),
            None => self.start(partition).await,
        };
        match running {
            Err(failure) if failure.code == Code::Corrupt && self.is_replaceable(partition).await => {
                tracing::warn!(
                    "The replica of partition {} is damaged and will be rebuilt from its leader: \
                 {failure}",
                    self.number
                );
                self.retire(partition).await
            }
            other => other,
        }
    }

    /// Whether `replica` is still bootstrapping, with servers that have moved since it was started.
    fn has_old_addresses(&self, replica: &Core, partition: &Partition) -> bool {
        replica.cluster().is_none() && self.config(partition).is_ok_and(|now| now.servers != replica.config.servers)
    }

    /// In a cluster that was bootstrapped from a backup: tells the map if the partition was restored here.
    async fn claim(&self) -> Result<(), Failure> {
        let directory = group_dir(&self.core.config.data_dir, &self.name);
        let Some(cluster) = blocking(move || datadir::ordered_in(&directory)).await? else {
            return recovery::recreate_child(self.core, self.number).await;
        };
        let restored = Control::Restored { partition: self.number, server: self.core.config.name.clone(), cluster };
        calls::control(self.core, restored).await.map(drop)
    }

    /// Puts a recovery into effect that was staged here for the map's group.
    async fn adopt(&mut self, partition: &Partition) -> Result<(), Failure> {
        let Some(cluster) = partition.cluster.filter(|cluster| Some(*cluster) != self.adopted) else { return Ok(()) };
        let directories = staging::directories(self.core, self.number);
        let staged = directories.staged(cluster);
        if blocking(move || datadir::ordered_in(&staged)).await?.is_some() {
            self.close().await?;
            blocking(move || directories.adopt(cluster)).await?;
        }
        self.adopted = Some(cluster);
        Ok(())
    }

    /// Retires the replica of another group, unless it is this node's map that is out of date.
    async fn dismiss(&self, replica: &Core) -> Result<(), Failure> {
        let map = calls::confirmed_map(self.core).await?;
        match map.partition(self.number) {
            Some(partition) if partition.cluster == self.adopted && is_rival(replica, partition) => {
                self.retire(partition).await
            }
            _ => Ok(()),
        }
    }

    /// Deletes the replica. One of another group is set aside instead, as it may have the only copy of some writes.
    async fn retire(&self, partition: &Partition) -> Result<(), Failure> {
        self.close().await?;
        let directories = staging::directories(self.core, self.number);
        let current = partition.cluster;
        let set_aside = move || match directories.cluster() {
            Ok(Some(cluster)) if Some(cluster) != current => directories.set_aside(&directories.current()),
            Err(failure) if failure.code != Code::Corrupt => Err(failure),
            _ => Ok(()),
        };
        blocking(set_aside).await?;
        self.delete().await
    }

    async fn leave(&mut self) -> Result<(), Failure> {
        if !self.may_exist {
            return Ok(());
        }
        // After a restart this node may have an older map than it acted on before.
        let map = calls::confirmed_map(self.core).await?;
        let elsewhere = |one: &&Partition| !one.servers.is_empty() && !one.is_held_by(&self.core.config.name);
        if let Some(partition) = map.partition(self.number).filter(elsewhere) {
            self.retire(partition).await?;
            self.may_exist = false;
        }
        Ok(())
    }

    /// Whether the others have everything: one of them leads without this replica, which has been silent for a while.
    async fn is_replaceable(&self, partition: &Partition) -> bool {
        let core = self.core;
        let shared_wal = self.core.shared_wal.clone();
        sleep(core.call_timeout()).await;
        for server in partition.servers.iter().chain(&partition.leaving).filter(|server| **server != core.config.name) {
            if calls::call(core, server, Request::Leads(self.number), core.call_timeout()).await.is_ok() {
                // If the shared WAL is damaged, a new replica would not help.
                return blocking(move || shared_wal.ready()).await.is_ok();
            }
        }
        false
    }

    async fn start(&self, partition: &Partition) -> Result<(), Failure> {
        self.core.groups.check(&self.name)?;
        let config = self.config(partition)?;
        let node = self.core.clone();
        let open = move || launch::open(config, Machine::KeyValue, Arc::new(Unobserved), Within::Node(node));
        let (replica, applier, snapshots) = blocking(open).await?;
        self.core.groups.add(&self.name, &replica)?;
        launch::launch_group(&replica, applier, snapshots, &Handle::current())
    }

    fn config(&self, partition: &Partition) -> Result<NodeConfig, Failure> {
        let node = &self.core.config;
        let join_only = partition.cluster.is_some();
        let mut servers = BTreeMap::from([(node.name.clone(), node.address().to_owned())]);
        for founder in partition.servers.iter().filter(|founder| !join_only && **founder != node.name) {
            servers.insert(founder.clone(), calls::address(self.core, founder)?);
        }
        Ok(NodeConfig { servers, join_only, ..node.of_partition(self.number) })
    }

    async fn close(&self) -> Result<(), Failure> {
        let Some(replica) = self.core.groups.get(&self.name) else { return Ok(()) };
        if self.core.surroundings.is_some() {
            closing::close_inline(&replica).await;
        } else {
            let close = move || {
                closing::close(&replica);
                Ok(())
            };
            blocking(close).await?;
        }
        self.core.groups.check(&self.name)
    }

    async fn delete(&self) -> Result<(), Failure> {
        self.close().await?;
        let disk = self.core.shared_wal.disk();
        let directory = group_dir(&self.core.config.data_dir, &self.name);
        if blocking(move || datadir::delete(disk.as_ref(), &directory)).await? {
            tracing::info!("Deleted this server's replica of partition {}.", self.number);
        }
        Ok(())
    }
}

/// Whether it belongs to a group other than the map's: one that lost the bootstrap, or that a recovery replaced.
fn is_rival(replica: &Core, partition: &Partition) -> bool {
    let kept = planted::is(Defect::OldReplicaKept) && replica.applier.progress.borrow().index > 0;
    !kept && replica.cluster().zip(partition.cluster).is_some_and(|(its, right)| its != right)
}

/// Whether it is still trying to bootstrap a group that already exists.
fn is_late(replica: &Core, partition: &Partition) -> bool {
    !replica.config.join_only && partition.cluster.is_some() && replica.identity.read().cluster.is_none()
}
