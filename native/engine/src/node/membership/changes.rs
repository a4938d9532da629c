//! Changes of the membership: asked for anywhere ([`super::change`]), carried out by the leader, one at a time.
//!
//! A newcomer is a learner until it has caught up, then it gets its vote. A node that lost its disk comes back under a new
//! raft id and takes the place of its former self in one change, so a vote is never cast twice under one id.

use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, Fatal, ForwardReason, RaftError};
use quorate_base::error::{Code, Failure};
use quorate_base::limits::MEMBERS_MAX;
use quorate_raft::raft_types::{Member, MemberKind, Membership, TypeConfig};
use tokio::time::Instant;

use super::waits::{add_learner, bounded, catch_up, commit};
use super::{misnamed, replica_registry};
use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::leadership::succession::{self, Reason};
use crate::node::machine::newcomers;
use crate::node::membership::calls::{EndSession, MarkLearner, SendInvite};
use crate::node::membership::change_requests::{late, majority_lost, unfinished};
use crate::node::partition_service;
use crate::node::peers::Target;
use crate::node::peers::calls::Introduce;
use crate::node::peers::messages::{About, Change, Invite, Stage};
use crate::node::writes::keepalive;

/// How long a member is given to introduce itself.
const ABOUT_TIMEOUT: Duration = Duration::from_millis(500);
/// How often, and for how long, a change is retried while the leader has no lease.
const LEASE_RETRY: Duration = Duration::from_millis(10);
const LEASE_TIMEOUT: Duration = Duration::from_secs(1);

type Changes = Vec<ChangeMembers<u64, Member>>;

/// Carries out `change` on the leader. Fails with `NotLeader` and as [`super::change`]. A change that was begun is
/// finished even when the caller stops waiting: half-way, the cluster needs two majorities.
pub async fn change_here(core: &Arc<Core>, change: Change, deadline: Instant) -> Result<(), Failure> {
    let raft = core.raft()?;
    // Before the lock, so that an unreachable read replica delays no other change.
    replica_registry::check(core, &change).await?;
    let turn = tokio::time::timeout_at(deadline, core.changing.clone().lock_owned()).await;
    let turn = turn.map_err(|_| {
        Failure::new(
            Code::Unavailable,
            "Another membership change is in progress; this one was not started. Try again later.",
        )
    })?;
    let owner = core.clone();
    let work = tokio::spawn(async move {
        let _one_at_a_time = turn;
        carry_out(&owner, &raft, change).await
    });
    tokio::select! {
        biased;
        done = work => {
            done.unwrap_or_else(|ended| Err(Failure::internal(format!("The membership change ended early: {ended}"))))
        }
        loss = majority_lost(core) => Err(unfinished(&loss)),
        () = tokio::time::sleep_until(deadline) => Err(late()),
    }
}

async fn carry_out(core: &Arc<Core>, raft: &RaftNode, change: Change) -> Result<(), Failure> {
    match change {
        Change::Add { name, address, voter } => {
            let address = core.config.reach(&name, &address).to_string();
            add(core, raft, Member::new(name, address), voter).await
        }
        Change::JoinReplica { id, member, if_member, .. } => {
            replica_registry::admit(core, raft, id, member, if_member).await
        }
        Change::EvictReplica { id } => replica_registry::evict(core, raft, id).await,
        Change::Join { id, member } if is_non_voting(&membership(raft), id, &member.name) => {
            join(core, raft, id, member, false).await
        }
        Change::Join { id, member }
            if membership(raft).get_node(&id).is_some() && as_learner(core, &member, false).await? =>
        {
            Ok(())
        }
        Change::Join { id, member } => {
            misnamed::check(core, &membership(raft), id, &member).await?;
            join(core, raft, id, member, true).await
        }
        Change::Replace { member, former } => {
            let id = identify(core, &member).await?;
            join_replacing(core, raft, id, member, true, Some(former)).await
        }
        Change::Readdress { id, member } => readdress(raft, id, member).await,
        Change::Remove { name } => remove(core, raft, &name).await,
        Change::Transfer { name } => transfer(core, raft, &name).await,
    }
}

/// Adds, promotes or demotes a server at an operator's request.
async fn add(core: &Arc<Core>, raft: &RaftNode, member: Member, voter: bool) -> Result<(), Failure> {
    let id = identify(core, &member).await?;
    if voter && replica_registry::probe(core, &member).await?.is_some() {
        let message = format!(
            "{:?} is a read replica and cannot vote. Restart it without :read-replica? (READ_REPLICA) first.",
            member.name
        );
        return Err(Failure::new(Code::Membership, message));
    }
    join(core, raft, id, member.clone(), voter).await?;
    if voter { Ok(()) } else { as_learner(core, &member, true).await.map(drop) }
}

/// Whether a server that asks to join is meant to have no vote, or replaces a member that was.
fn is_non_voting(present: &Membership, id: u64, name: &str) -> bool {
    match present.get_node(&id) {
        Some(known) => known.kind != MemberKind::Regular,
        None => present.nodes().any(|(_, known)| known.name == name && known.kind != MemberKind::Regular),
    }
}

/// The kind to record for a member.
pub(super) fn kind_for(voter: bool) -> MemberKind {
    if voter { MemberKind::Regular } else { MemberKind::Learner }
}

pub(super) fn set_kind(id: u64, member: &Member, kind: MemberKind) -> ChangeMembers<u64, Member> {
    ChangeMembers::SetNodes([(id, Member { kind, ..member.clone() })].into())
}

/// Fails with `Unavailable` until the last change is committed in full.
pub(super) fn check_settled(raft: &RaftNode) -> Result<(), Failure> {
    let metrics = raft.server_metrics().borrow_watched().clone();
    if metrics.membership_config == metrics.committed_membership_config && !is_half_way(raft) {
        return Ok(());
    }
    Err(Failure::new(Code::Unavailable, "Another membership change is in progress. Try again later."))
}

pub(super) fn is_half_way(raft: &RaftNode) -> bool {
    membership(raft).get_joint_config().len() > 1
}

pub(super) fn membership(raft: &RaftNode) -> Membership {
    raft.server_metrics().borrow_watched().membership_config.membership().clone()
}

fn by_name(membership: &Membership, name: &str) -> Option<(u64, Member)> {
    membership.nodes().find(|(_, member)| member.name == name).map(|(id, member)| (*id, member.clone()))
}

pub(super) async fn about(core: &Core, address: &str) -> Result<About, Failure> {
    about_within(core, address, ABOUT_TIMEOUT).await
}

async fn about_within(core: &Core, address: &str, timeout: Duration) -> Result<About, Failure> {
    core.network.ask::<Introduce>(Target::at(address), (), timeout).await
}

/// The timeout of a probe that must not mistake a slow server for a dead one.
pub(super) fn probe_timeout(core: &Core) -> Duration {
    core.call_timeout().clamp(Duration::from_secs(2), Duration::from_secs(10))
}

/// Whether `member` was added without a vote by this or a former leader; `added`: it is told that it was.
pub(super) async fn as_learner(core: &Core, member: &Member, added: bool) -> Result<bool, Failure> {
    let address = core.config.reach(&member.name, &member.address);
    core.network.ask::<MarkLearner>(Target::at(address), added, probe_timeout(core)).await
}

/// The raft id of a server that is to be added; an empty one is invited first.
async fn identify(core: &Arc<Core>, member: &Member) -> Result<u64, Failure> {
    let present = about_within(core, &member.address, probe_timeout(core)).await.map_err(|failure| {
        // A refusal is an answer; asking again would not change it.
        let code = if failure.code == Code::Refused { Code::Refused } else { Code::Unavailable };
        let message = format!("The server {:?} does not answer at {}: {failure}", member.name, member.address);
        Failure::new(code, message)
    })?;
    if present.name != member.name {
        let message = format!("The server at {} is named {:?}, not {:?}.", member.address, present.name, member.name);
        return Err(Failure::new(Code::Membership, message));
    }
    let cluster = core.identity.read().cluster.ok_or_else(|| core.not_ready())?;
    match present.stage {
        Stage::Empty => {
            let invite = Invite { cluster, name: member.name.clone() };
            core.network.ask::<SendInvite>(Target::at(&member.address), invite, probe_timeout(core)).await
        }
        _ if present.cluster == Some(cluster) => Ok(present.node),
        _ => {
            let message = format!(
                "The server {:?} belongs to another cluster. To add it here, move its data directory aside first.",
                member.name
            );
            Err(Failure::new(Code::Refused, message))
        }
    }
}

pub(super) async fn join(
    core: &Arc<Core>,
    raft: &RaftNode,
    id: u64,
    member: Member,
    voter: bool,
) -> Result<(), Failure> {
    join_replacing(core, raft, id, member, voter, None).await
}

/// The member `replaced` leaves in the change that gives the newcomer its vote.
async fn join_replacing(
    core: &Arc<Core>,
    raft: &RaftNode,
    id: u64,
    member: Member,
    voter: bool,
    replaced: Option<u64>,
) -> Result<(), Failure> {
    replica_registry::free_address(core, raft, &member).await?;
    let present = membership(raft);
    // A new leader may not have applied the cluster version yet, but a recorded kind proves it.
    let inherits = !voter && is_non_voting(&present, id, &member.name);
    let kind = if inherits { MemberKind::Learner } else { kind_for(voter) };
    // There are several if a server lost its disk again while it was catching up.
    let namesakes = || present.nodes().filter(|(other, known)| **other != id && known.name == member.name);
    for (former, known) in namesakes() {
        if answers_as(core, known).await == Some(*former) {
            let message = format!(
                "The name {:?} belongs to a running server at {}; choose another name.",
                member.name, known.address
            );
            return Err(Failure::new(Code::Membership, message));
        }
    }
    if let Some((_, other)) =
        present.nodes().find(|(_, other)| other.address == member.address && other.name != member.name)
    {
        let message = format!("The address {} already belongs to the server {:?}.", member.address, other.name);
        return Err(Failure::new(Code::Membership, message));
    }
    let who = format!("{} ({id:x})", member.name);
    if present.get_node(&id).is_none() {
        if present.nodes().count() >= MEMBERS_MAX {
            return Err(Failure::new(Code::Membership, format!("A cluster has at most {MEMBERS_MAX} members.")));
        }
        partition_service::check_newcomer(core, &member.name, core.config.reach(&member.name, &member.address)).await?;
        newcomers::admit(core, raft, id, &member).await.inspect_err(|failure| log_unfinished(core, &who, failure))?;
        add_learner(raft, id, Member { kind, ..member.clone() }).await?.map_err(refused)?;
        tracing::info!("Adding {who} at {} to the cluster.", member.address);
    }
    let outdated = present.get_node(&id).filter(|known| match known.kind {
        MemberKind::Regular => kind != MemberKind::Regular,
        MemberKind::Learner | MemberKind::ReadReplica { .. } => voter,
    });
    let changes = Vec::from_iter(outdated.map(|known| set_kind(id, known, kind)));
    if present.voter_ids().any(|present| present == id) {
        // A newcomer stops asking once it is told yes, so its vote must be committed.
        return if voter { check_settled(raft) } else { take_vote(raft, id, changes).await };
    }
    let ready = async {
        catch_up(core, raft, id, &member).await?;
        if voter { newcomers::await_loaded(core, id, &member).await } else { Ok(()) }
    };
    let finish = async {
        tokio::select! {
            biased;
            ready = ready => ready?,
            failure = superseded(core, id, &member) => return Err(failure),
        }
        promote(raft, id, voter, namesakes().map(|(former, _)| *former).chain(replaced).collect(), changes).await
    };
    finish.await.inspect_err(|failure| log_unfinished(core, &who, failure))?;
    let role = if voter { "voter" } else { "learner" };
    tracing::info!("{}{who} has caught up and is a {role}.", core.config.of_group());
    Ok(())
}

/// The server that asked may be gone, or still be retrying, so the answer alone could reach nobody.
fn log_unfinished(core: &Core, who: &str, failure: &Failure) {
    let group = core.config.of_group();
    if let Some(line) = core.problems.said.line("join", format!("{who} has not finished joining: {failure}")) {
        match failure.code {
            // The request is retried.
            Code::NotLeader | Code::Unavailable => tracing::info!("{group}{line}"),
            _ => tracing::warn!("{group}{line}"),
        }
    }
}

/// The raft id of the server at the address of `member`, if one answers.
pub(super) async fn answers_as(core: &Core, member: &Member) -> Option<u64> {
    about(core, core.config.reach(&member.name, &member.address)).await.ok().map(|about| about.node)
}

/// Waits until another id answers in the place of the learner `id`, which will then never catch up.
async fn superseded(core: &Core, id: u64, member: &Member) -> Failure {
    loop {
        tokio::time::sleep(ABOUT_TIMEOUT).await;
        if answers_as(core, member).await.is_some_and(|other| other != id) {
            let message =
                format!("{:?} came back with other data while it was catching up; add it again.", member.name);
            return Failure::new(Code::Membership, message);
        }
    }
}

/// Makes a voter a learner, together with `changes`.
async fn take_vote(raft: &RaftNode, id: u64, mut changes: Changes) -> Result<(), Failure> {
    if raft.voter_ids().count() == 1 {
        return Err(Failure::new(Code::Membership, "The only voter of a cluster cannot become a learner."));
    }
    changes.push(ChangeMembers::RemoveVoters([id].into()));
    continue_change(raft, ChangeMembers::Batch(changes), true).await
}

/// Gives the learner `id` its vote (or leaves it one) and takes `former` out, in one change.
async fn promote(raft: &RaftNode, id: u64, voter: bool, former: Vec<u64>, mut changes: Changes) -> Result<(), Failure> {
    let present = membership(raft);
    if voter {
        changes.push(ChangeMembers::AddVoterIds([id].into()));
    }
    changes.extend(former.into_iter().map(|former| match present.voter_ids().any(|voter| voter == former) {
        true => ChangeMembers::RemoveVoters([former].into()),
        false => ChangeMembers::RemoveNodes([former].into()),
    }));
    if changes.is_empty() {
        return Ok(());
    }
    continue_change(raft, ChangeMembers::Batch(changes), false).await
}

/// Commits the next step of a change that has begun. openraft refuses it while the leader's lease has expired, which on
/// a slow network is most of the time. `step` is idempotent, so repeating it also leaves a joint configuration.
pub(super) async fn continue_change(
    raft: &RaftNode,
    step: ChangeMembers<u64, Member>,
    retain: bool,
) -> Result<(), Failure> {
    let deadline = Instant::now() + LEASE_TIMEOUT;
    loop {
        match commit(raft, step.clone(), retain).await? {
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))
                if forward.reason == ForwardReason::LeaseExpired && Instant::now() < deadline => {}
            outcome => return outcome.map_err(refused),
        }
        tokio::time::sleep(LEASE_RETRY).await;
    }
}

async fn readdress(raft: &RaftNode, id: u64, member: Member) -> Result<(), Failure> {
    let present = membership(raft);
    match present.get_node(&id) {
        Some(known) if known.name == member.name && known.address == member.address => Ok(()),
        Some(known) if known.name == member.name => {
            let change = set_kind(id, &member, known.kind);
            commit(raft, change, true).await?.map_err(refused)
        }
        _ => Err(Failure::new(Code::Membership, format!("There is no member {:?} with the id {id:x}.", member.name))),
    }
}

fn stopped(fatal: Fatal<TypeConfig>) -> Failure {
    Failure::new(Code::Unavailable, format!("The consensus core stopped: {fatal}."))
}

/// The refusal to remove a server that is no member. Other nodes recognise it by its words.
pub fn no_such_member(name: &str) -> Failure {
    Failure::new(Code::Membership, format!("There is no member {name:?}."))
}

async fn remove(core: &Core, raft: &RaftNode, name: &str) -> Result<(), Failure> {
    let present = membership(raft);
    let Some((id, member)) = by_name(&present, name) else {
        // A former leader's removal could still be undone.
        check_settled(raft)?;
        return Err(no_such_member(name));
    };
    if core.applier.placed.borrow().map.as_ref().is_some_and(|map| map.held_by(name) > 0) {
        let message = format!("{name:?} has partitions: remove it through a server that knows the store's split keys.");
        return Err(Failure::new(Code::Membership, message));
    }
    let voters: Vec<u64> = present.voter_ids().collect();
    let change = match voters.as_slice() {
        [only] if *only == id => {
            return Err(Failure::new(
                Code::Membership,
                format!("{name:?} is the only voter; the last one cannot be removed."),
            ));
        }
        voters if voters.contains(&id) => ChangeMembers::RemoveVoters([id].into()),
        _ => ChangeMembers::RemoveNodes([id].into()),
    };
    if id == *raft.node_id() {
        keepalive::leave(core).await;
    } else {
        // The session of one that does not answer ends by itself.
        let address = core.config.reach(&member.name, &member.address);
        drop(core.network.ask::<EndSession>(Target::at(address), (), ABOUT_TIMEOUT).await);
    }
    commit(raft, change, false).await?.map_err(refused)?;
    tracing::info!("Removed {name} ({id:x}) from the cluster.");
    Ok(())
}

async fn transfer(core: &Arc<Core>, raft: &RaftNode, name: &str) -> Result<(), Failure> {
    let present = membership(raft);
    let target = by_name(&present, name).filter(|(id, _)| present.voter_ids().any(|voter| voter == *id));
    let Some((id, _)) = target else {
        return Err(Failure::new(Code::Membership, format!("There is no voter {name:?}.")));
    };
    if id == *raft.node_id() {
        return Ok(());
    }
    let next = bounded("A leadership transfer", succession::hand_over(core, raft, Reason::Requested, &[id])).await??;
    if next.leader_id() == Some(id) {
        return Ok(());
    }
    Err(Failure::new(Code::Membership, format!("The transfer to {name:?} failed: another server was elected leader.")))
}

/// openraft's refusal of a membership change in our terms.
fn refused(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Failure {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_)) => {
            Failure::not_leader()
        }
        // A former leader's; it will be finished, then this one has its turn.
        RaftError::APIError(ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(other))) => {
            Failure::new(Code::Unavailable, format!("Another membership change is in progress: {other}."))
        }
        RaftError::APIError(ClientWriteError::ChangeMembershipError(ChangeMembershipError::UncommittedLeaderLog(
            _,
        ))) => Failure::new(Code::Unavailable, "The new leader has not committed an entry yet. Try again."),
        RaftError::APIError(other) => {
            Failure::new(Code::Membership, format!("The membership change was refused: {other}."))
        }
        RaftError::Fatal(fatal) => stopped(fatal),
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::machine::Outcome;
    use quorate_fixtures::{eventually, free_address};

    use super::*;
    use crate::NodeConfig;
    use crate::node::leadership::state::view::Leader;
    use crate::node::{LeaderEvent, Node, Observer};

    struct Silent;

    impl Observer for Silent {
        fn completed(&self, _outcomes: Vec<(u64, Outcome)>) {}
        fn leader(&self, _event: &LeaderEvent) {}
    }

    fn start_three(root: &std::path::Path) -> ([(String, String); 3], [Node; 3]) {
        let servers = ["a", "b", "c"].map(|name| (name.to_string(), free_address()));
        let start = |name: &str| {
            let config = NodeConfig::new(name, servers.clone().into(), root.join(name));
            Node::start(config, Arc::new(Silent)).unwrap()
        };
        let nodes = ["a", "b", "c"].map(start);
        (servers, nodes)
    }

    #[test]
    fn a_change_that_was_left_half_way_is_finished() {
        let root = tempfile::tempdir().unwrap();
        let (_, nodes) = start_three(root.path());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let mut begun: Option<(RaftNode, Instant)> = None;
        eventually("the last step", || {
            let Some((raft, at)) = &begun else {
                begun = begin(&nodes, &runtime).map(|raft| (raft, Instant::now()));
                return false;
            };
            let done = !is_half_way(raft) && membership(raft).voter_ids().count() == 1;
            // The leader of that moment may have refused it, or lost its office.
            if !done && !is_half_way(raft) && at.elapsed() > Duration::from_secs(3) {
                begun = None;
            }
            done
        });
    }

    /// 0.3.0 could leave such a membership behind, which does not record whether the others are meant to be learners.
    #[test]
    fn a_cluster_with_one_voter_is_reported_and_the_advice_restores_the_votes() {
        let root = tempfile::tempdir().unwrap();
        let (servers, nodes) = start_three(root.path());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        eventually("three voters", || nodes.iter().all(|node| node.report().voters == 3));
        let mut only = String::new();
        eventually("the demotion", || {
            let Some(leader) = nodes.iter().find(|node| node.core().leads()) else { return false };
            let raft = leader.core().raft().unwrap();
            only = leader.core().config.name.clone();
            runtime.block_on(raft.change_membership([*raft.node_id()], true)).is_ok()
        });
        let (voter, others): (Vec<_>, Vec<_>) = nodes.into_iter().partition(|node| node.core().config.name == only);
        let problem = || voter[0].report().problem;
        eventually("the advice", || problem().is_some_and(|text| text.contains("move its data directory aside")));
        let replace = |node: Node| {
            let name = node.core().config.name.clone();
            drop(node);
            std::fs::remove_dir_all(root.path().join(&name)).unwrap();
            let config = NodeConfig::new(&name, servers.clone().into(), root.path().join(&name));
            Node::start(config, Arc::new(Silent)).unwrap()
        };
        let _replaced: Vec<Node> = others.into_iter().map(replace).collect();
        eventually("the votes", || voter[0].report().voters == 3 && problem().is_none());
    }

    /// The simulation's seed 33599 found it: the cluster waited for ever for an answer of that member before it raised its version.
    #[test]
    fn a_former_id_of_a_voter_does_not_stay_a_member() {
        let root = tempfile::tempdir().unwrap();
        let (servers, nodes) = start_three(root.path());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let leads = |node: &&Node| node.core().leadership.borrow().leader == Some(Leader::Me);
        for (former, (name, address)) in (90..).zip(&servers) {
            let member = Member::new(name.clone(), address.clone());
            let mut added = None;
            eventually("the addition", || {
                added = nodes.iter().find(leads).and_then(|node| node.core().raft().ok());
                let Some(raft) = &added else { return false };
                runtime.block_on(raft.add_learner(former, member.clone(), false)).is_ok()
            });
            let raft = added.unwrap();
            eventually("its removal", || membership(&raft).get_node(&former).is_none());
            assert_eq!(membership(&raft).voter_ids().count(), 3);
        }
    }

    /// The leader that added it may be gone when the server's own request to be let in arrives.
    #[test]
    fn a_learner_that_asks_another_leader_to_be_let_in_gets_no_vote() {
        let root = tempfile::tempdir().unwrap();
        let servers = ["a", "b"].map(|name| (name.to_string(), free_address()));
        let start = |name: &str, servers: &[(String, String)]| {
            let mut config = NodeConfig::new(name, servers.iter().cloned().collect(), root.path().join(name));
            config.join_only = name == "d";
            Node::start(config, Arc::new(Silent)).unwrap()
        };
        let nodes = ["a", "b"].map(|name| start(name, &servers));
        let newcomer = start("d", &[("d".into(), free_address())]);
        let address = newcomer.core().config.address().to_string();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let ask = |change: Change| {
            let deadline = Instant::now() + Duration::from_secs(30);
            runtime.block_on(crate::node::membership::change(nodes[0].core(), change, deadline)).unwrap();
        };
        eventually("a leader", || nodes[0].core().leadership.borrow().leader.is_some());
        ask(Change::Add { name: "d".into(), address: address.clone(), voter: false });
        let leads = |node: &&Node| node.core().leadership.borrow().leader == Some(Leader::Me);
        let heir = nodes.iter().find(|node| !leads(node)).unwrap();
        ask(Change::Transfer { name: heir.core().config.name.clone() });
        let id = newcomer.core().identity.read().node;
        ask(Change::Join { id, member: Member::new("d".into(), address) });
        let members = membership(&heir.core().raft().unwrap());
        assert!(members.get_node(&id).is_some());
        assert!(members.voter_ids().all(|voter| voter != id), "{members}");
    }

    /// Takes the others' votes away, and goes away after the first of the two steps: the second is never asked for. `None` when
    /// nobody is ready for it: before a leader has committed something in its term, it changes nothing.
    fn begin(nodes: &[Node], runtime: &tokio::runtime::Runtime) -> Option<RaftNode> {
        let leads = |node: &&Node| node.core().leadership.borrow().leader == Some(Leader::Me);
        let raft = nodes.iter().find(leads)?.core().raft().ok()?;
        let metrics = raft.server_metrics().borrow_watched().clone();
        if metrics.membership_config.log_id().is_none()
            || metrics.membership_config != metrics.committed_membership_config
        {
            return None;
        }
        let others = nodes.iter().map(|node| node.core().identity.read().node).filter(|id| id != raft.node_id());
        runtime.block_on(async {
            let mut change = Box::pin(raft.change_membership(ChangeMembers::RemoveVoters(others.collect()), false));
            assert!(futures_util::poll!(&mut change).is_pending());
        });
        Some(raft)
    }
}
