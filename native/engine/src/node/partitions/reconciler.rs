//! Runs on a partition's leader and reconciles its membership with the map. A new leader can take over at any
//! point.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_base::error::Failure;
use quorate_base::runtime::aligned;
use quorate_raft::raft_types::{Member, StoredMembership};
use quorate_session::partitions::group_name;
use quorate_session::partitions::map::{Control, Partition, Users, user};
use tokio::time::{Instant, timeout};

use super::calls;
use super::failback::Failback;
use crate::node::core::Core;
use crate::node::leadership::succession::{self, Reason};
use crate::node::leadership::watchdog;
use crate::node::membership;
use crate::node::partition_service::{self, READY_ENTRIES};
use crate::node::partitions::state::links::{Links, Report};
use crate::node::peers::messages::Change;
use crate::node::report::partitions::reports;
use crate::node::topology::zones;

/// How long to wait for a membership change before rereading the map. The change itself continues.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

enum Step {
    Tell(Control),
    Change(Change),
    /// Transfer the leadership to one of these replicas, the most wanted first.
    HandOver(Reason, Vec<u64>),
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
    let name = group_name(number);
    let mut ends = RecentEnds::default();
    let mut failback = Failback::new(watchdog::period(core));
    loop {
        aligned::tick(core.partition_poll_interval()).await;
        let Some(replica) = core.groups.get(&name) else { continue };
        observe_leader(core, number, &replica, &mut failback);
        let Some(end) = replica.leads().then(|| ends.sample(&replica)).flatten() else { continue };
        if let Err(failure) = reconcile(core, links, number, &replica, end, &mut failback).await {
            tracing::debug!("Partition {number} does not match the partition map yet: {failure}");
        }
    }
}

fn observe_leader(core: &Core, number: u16, replica: &Core, failback: &mut Failback) {
    let map = core.map();
    let preferred = map.as_ref().and_then(|map| map.partition(number)?.servers.first());
    if let (Some(preferred), Some(leader)) = (preferred, replica.leadership.borrow().leader_name()) {
        failback.observe(preferred, leader, Instant::now());
    }
}

async fn reconcile(
    core: &Arc<Core>,
    links: &Links,
    number: u16,
    replica: &Arc<Core>,
    end: u64,
    failback: &mut Failback,
) -> Result<(), Failure> {
    admit_users(core, replica).await?;
    let mut due = || Group::of(core, links, number, replica, end)?.next(number, failback);
    if due().is_none() {
        return Ok(());
    }
    // Servers delete replicas based on this report, so first the map and then the membership must be confirmed.
    calls::confirmed_map(core).await?;
    calls::catch_up(replica).await?;
    match due().filter(|_| replica.changing.try_lock().is_ok()) {
        Some(Step::Tell(control)) => calls::control(core, control).await.map(drop),
        Some(Step::Change(change)) => membership::change_here(replica, change, Instant::now() + CHANGE_TIMEOUT).await,
        Some(Step::HandOver(reason, among)) => hand_over(replica, reason, &among, failback).await,
        None => Ok(()),
    }
}

async fn hand_over(replica: &Core, reason: Reason, among: &[u64], failback: &mut Failback) -> Result<(), Failure> {
    let raft = replica.raft()?;
    let successor = succession::choose(replica, &raft, reason, among).await;
    if reason == Reason::Rebalancing {
        match &successor {
            Ok(_) => failback.transferred(Instant::now()),
            Err(failure) if failback.refused(Instant::now()) => {
                let line = format!("The partition does not return to its preferred leader. {failure}");
                if let Some(line) = replica.problems.said.line("failback", line) {
                    tracing::warn!("{}{line}", replica.config.of_group());
                }
            }
            Err(_) => {}
        }
    }
    let transfer = succession::transfer(replica, &raft, reason, successor?);
    timeout(replica.call_timeout() * 2, transfer).await.map_err(|_| Failure::not_leader())?.map(drop)
}

/// Lets the members of the cluster submit to the partition, and no others.
async fn admit_users(core: &Core, replica: &Core) -> Result<(), Failure> {
    let users = {
        let members = core.applier.membership();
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
    members: Arc<StoredMembership>,
    reports: BTreeMap<String, Report>,
    /// The members that have nearly caught up.
    caught_up: Vec<u64>,
}

impl<'a> Group<'a> {
    /// `None` while its members change. Members have caught up if they are near the log index `end`.
    fn of(core: &'a Core, links: &Links, number: u16, replica: &Core, end: u64) -> Option<Group<'a>> {
        let raft = replica.raft().ok()?;
        let members = replica.applier.membership();
        let committed = raft.server_metrics().borrow_watched().membership_config.log_id() == members.log_id();
        if !committed || members.membership().get_joint_config().len() > 1 {
            return None;
        }
        let data = raft.data_metrics().borrow_watched().clone();
        let near =
            data.replication?.into_iter().filter(|(_, has)| has.is_some_and(|has| has.index + READY_ENTRIES >= end));
        let wanted = core.map()?.partition(number)?.clone();
        let cluster = replica.identity.read().cluster?;
        let caught_up = near.map(|(id, _)| id).collect();
        Some(Group { core, cluster, wanted, members, reports: reports(core, links, number), caught_up })
    }

    fn next(&self, partition: u16, failback: &mut Failback) -> Option<Step> {
        let me = &self.core.config.name;
        let preferred = self.wanted.servers.first()?;
        let fails_back = failback.is_due(preferred != me && self.is_ready(preferred), Instant::now());
        match self.wanted.cluster {
            None => return Some(Step::Tell(Control::Bootstrapped { partition, cluster: self.cluster })),
            Some(cluster) if cluster != self.cluster => return None,
            Some(_) => {}
        }
        if let Some(step) = self.wanted.servers.iter().find_map(|server| self.bring_in(server)) {
            return Some(step);
        }
        let ready: Vec<&String> = self.wanted.servers.iter().filter(|server| self.is_ready(server)).collect();
        let arrived = self.wanted.joining.iter().all(|server| ready.contains(&server));
        if !arrived || ready.len() * 2 <= self.wanted.servers.len() {
            return None;
        }
        if !self.wanted.is_on(me) {
            return self.leave();
        }
        if fails_back {
            return Some(Step::HandOver(Reason::Rebalancing, vec![self.reports.get(preferred)?.id]));
        }
        // Remove unhealthy members first: until then, the quorum may need the healthy ones.
        let leavers = self.members.nodes().filter(|(_, member)| !self.wanted.is_on(&member.name));
        if let Some((_, member)) = leavers.min_by_key(|(_, member)| self.is_ready(&member.name)) {
            return Some(Step::Change(Change::Remove { name: member.name.clone() }));
        }
        (!self.wanted.is_settled()).then_some(Step::Tell(Control::Settled { partition, changed: self.wanted.changed }))
    }

    /// The step that the replica on `server` needs: it is new, replaces a lost one, or has another address.
    fn bring_in(&self, server: &str) -> Option<Step> {
        let id = self.reports.get(server).map(|report| report.id).filter(|id| *id != 0)?;
        let name = server.to_owned();
        let address = calls::address(self.core, server).ok()?;
        match self.members.get_node(&id).filter(|_| self.votes(id)) {
            None => {
                self.replacement(server, &address).or(Some(Step::Change(Change::Add { name, address, voter: true })))
            }
            Some(known) if self.core.config.reach(server, &known.address) == address => None,
            Some(_) => Some(Step::Change(Change::Readdress { id, member: Member::new(name, address) })),
        }
    }

    /// The next step towards giving `server` the vote of a server that leaves its zone, if there is one. With both
    /// voting, even for a moment, that zone could hold half of the votes.
    fn replacement(&self, server: &str, address: &str) -> Option<Step> {
        let zones = zones::known(self.core);
        let zone = zones.get(server).filter(|_| self.wanted.joining.contains(server))?;
        let (former, leaver) = self.members.nodes().find(|(id, member)| {
            self.votes(**id) && !self.wanted.is_on(&member.name) && zones.get(&member.name) == Some(zone)
        })?;
        if leaver.name != self.core.config.name {
            let member = Member::new(server.into(), address.into());
            return Some(Step::Change(Change::Replace { member, former: *former }));
        }
        self.leave()
    }

    /// Hands over to one of the servers that stay, if any is ready.
    fn leave(&self) -> Option<Step> {
        let ready = self.wanted.servers.iter().filter(|server| self.is_ready(server));
        let among: Vec<u64> = ready.filter_map(|server| Some(self.reports.get(server)?.id)).collect();
        (!among.is_empty()).then_some(Step::HandOver(Reason::Moving, among))
    }

    fn votes(&self, id: u64) -> bool {
        self.members.voter_ids().any(|voter| voter == id)
    }

    fn is_ready(&self, server: &str) -> bool {
        let report = self.reports.get(server);
        report.is_some_and(|report| report.ready && self.votes(report.id) && self.caught_up.contains(&report.id))
    }
}
