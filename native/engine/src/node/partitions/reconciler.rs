//! Runs on a partition's leader and reconciles its membership with the map. It is stateless, so a new leader can take
//! over at any point.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, timeout};

use super::calls;
use crate::base::error::Failure;
use crate::node::core::Core;
use crate::node::report::partitions::reports;
use crate::node::state::links::{Links, Report};
use crate::node::state::messages::Change;
use crate::node::tasks::partition_service::{self, READY_ENTRIES};
use crate::node::tasks::{membership, zones};
use crate::partitions::group_name;
use crate::partitions::map::{Control, Partition, Users, user};
use crate::raft_types::{Member, StoredMembership};
use crate::runtime::aligned;

/// How long to wait for a membership change before rereading the map. The change itself continues.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

enum Step {
    Tell(Control),
    Change(Change),
}

/// Where the leader's log ended during the last election timeout. Under load, a distant follower is always a round
/// trip's worth of entries behind, so its lag must be measured in time.
#[derive(Default)]
struct RecentEnds(VecDeque<(Instant, u64)>);

impl RecentEnds {
    /// Records the current end, and returns the oldest.
    fn sample(&mut self, replica: &Core) -> Option<u64> {
        let end = replica.raft().ok()?.data_metrics().borrow_watched().last_log?.index;
        // Two polls, with slack for late timers.
        self.0.retain(|(at, _)| at.elapsed() < replica.partition_poll_interval() * 5 / 2);
        self.0.push_back((Instant::now(), end));
        self.0.front().map(|(_, end)| *end)
    }
}

/// Reconciles partition `number` whenever this server leads it, until dropped.
pub async fn run(core: &Arc<Core>, links: &Links, number: u16) {
    let (name, mut ends) = (group_name(number), RecentEnds::default());
    loop {
        aligned::tick(core.partition_poll_interval()).await;
        let Some(replica) = core.groups.get(&name).filter(|replica| replica.leads()) else { continue };
        let Some(end) = ends.sample(&replica) else { continue };
        if let Err(failure) = reconcile(core, links, number, &replica, end).await {
            tracing::debug!("Partition {number} does not match the partition map yet: {failure}");
        }
    }
}

async fn reconcile(core: &Arc<Core>, links: &Links, number: u16, replica: &Arc<Core>, end: u64) -> Result<(), Failure> {
    admit_users(core, replica).await?;
    let due = || Group::of(core, links, number, replica, end)?.next(number);
    if due().is_none() {
        return Ok(());
    }
    // Servers delete replicas based on this report, so first the map and then the membership must be confirmed.
    calls::confirmed_map(core).await?;
    calls::catch_up(replica).await?;
    match due().filter(|_| replica.changing.try_lock().is_ok()) {
        Some(Step::Tell(control)) => calls::control(core, control).await.map(drop),
        Some(Step::Change(change)) => membership::change_here(replica, change, Instant::now() + CHANGE_TIMEOUT).await,
        None => Ok(()),
    }
}

/// Lets the members of the cluster submit to the partition, and no others.
async fn admit_users(core: &Core, replica: &Core) -> Result<(), Failure> {
    let users = {
        let members = &core.applier.handed.lock().1;
        let epoch = members.log_id().map_or(0, |log_id| log_id.index + 1);
        Users { epoch, ids: members.nodes().map(|(id, _)| user(*id)).collect() }
    };
    if users.epoch <= replica.applier.placed.borrow().users.epoch {
        return Ok(());
    }
    let written = timeout(core.call_timeout(), partition_service::write(replica, &Control::Users(users))).await;
    written.map_err(|_| Failure::not_leader())?
}

/// The group of a partition, as its leader sees it.
struct Group<'a> {
    core: &'a Core,
    cluster: [u8; 16],
    wanted: Partition,
    members: StoredMembership,
    reports: BTreeMap<String, Report>,
    /// The members that have nearly caught up.
    caught_up: Vec<u64>,
}

impl<'a> Group<'a> {
    /// `None` while its members change. Members have caught up if they are near the log index `end`.
    fn of(core: &'a Core, links: &Links, number: u16, replica: &Core, end: u64) -> Option<Group<'a>> {
        let raft = replica.raft().ok()?;
        let members = replica.applier.handed.lock().1.clone();
        let committed = raft.server_metrics().borrow_watched().membership_config.log_id() == members.log_id();
        if !committed || members.membership().get_joint_config().len() > 1 {
            return None;
        }
        let data = raft.data_metrics().borrow_watched().clone();
        let near =
            data.replication?.into_iter().filter(|(_, has)| has.is_some_and(|has| has.index + READY_ENTRIES >= end));
        let (wanted, cluster) = (core.map()?.partition(number)?.clone(), replica.identity.read().cluster?);
        let caught_up = near.map(|(id, _)| id).collect();
        Some(Group { core, cluster, wanted, members, reports: reports(core, links, number), caught_up })
    }

    fn next(&self, partition: u16) -> Option<Step> {
        match self.wanted.cluster {
            None => return Some(Step::Tell(Control::Bootstrapped { partition, cluster: self.cluster })),
            Some(cluster) if cluster != self.cluster => return None,
            Some(_) => {}
        }
        if let Some(change) = self.wanted.servers.iter().find_map(|server| self.bring_in(server)) {
            return Some(Step::Change(change));
        }
        let ready: Vec<&String> = self.wanted.servers.iter().filter(|server| self.is_ready(server)).collect();
        let arrived = self.wanted.joining.iter().all(|server| ready.contains(&server));
        if !arrived || ready.len() * 2 <= self.wanted.servers.len() {
            return None;
        }
        let me = &self.core.config.name;
        let heir = *ready.first()?;
        if !self.wanted.is_on(me) || heir != me && Some(heir) == self.wanted.servers.first() {
            return Some(Step::Change(Change::Transfer { name: heir.clone() }));
        }
        // Remove unhealthy members first: until then, the quorum may need the healthy ones.
        let leavers = self.members.nodes().filter(|(_, member)| !self.wanted.is_on(&member.name));
        if let Some((_, member)) = leavers.min_by_key(|(_, member)| self.is_ready(&member.name)) {
            return Some(Step::Change(Change::Remove { name: member.name.clone() }));
        }
        (!self.wanted.is_settled()).then_some(Step::Tell(Control::Settled { partition, changed: self.wanted.changed }))
    }

    /// The change that the replica on `server` needs: it is new, replaces a lost one, or has another address.
    fn bring_in(&self, server: &str) -> Option<Change> {
        let id = self.reports.get(server).map(|report| report.id).filter(|id| *id != 0)?;
        let (name, address) = (server.to_owned(), calls::address(self.core, server).ok()?);
        match self.members.get_node(&id).filter(|_| self.votes(id)) {
            None => Some(self.replacement(server, &address).unwrap_or(Change::Add { name, address, voter: true })),
            Some(known) if self.core.config.reach(server, &known.address) == address => None,
            Some(_) => Some(Change::Readdress { id, member: Member::new(name, address) }),
        }
    }

    /// The next step towards giving `server` the vote of a server that leaves its zone, if there is one. With both
    /// voting, even for a moment, that zone could hold half of the votes.
    fn replacement(&self, server: &str, address: &str) -> Option<Change> {
        let zones = zones::known(self.core);
        let zone = zones.get(server).filter(|_| self.wanted.joining.contains(server))?;
        let (former, leaver) = self.members.nodes().find(|(id, member)| {
            self.votes(**id) && !self.wanted.is_on(&member.name) && zones.get(&member.name) == Some(zone)
        })?;
        if leaver.name != self.core.config.name {
            return Some(Change::Replace { member: Member::new(server.into(), address.into()), former: *former });
        }
        self.wanted.servers.iter().find(|heir| self.is_ready(heir)).map(|heir| Change::Transfer { name: heir.clone() })
    }

    fn votes(&self, id: u64) -> bool {
        self.members.voter_ids().any(|voter| voter == id)
    }

    fn is_ready(&self, server: &str) -> bool {
        let report = self.reports.get(server);
        report.is_some_and(|report| report.ready && self.votes(report.id) && self.caught_up.contains(&report.id))
    }
}
