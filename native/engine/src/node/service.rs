//! What this node answers to others: introductions, forwarded commands, read indexes, membership changes. Consensus
//! messages go on to [`quorate_raft::consensus::network`].

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt, TryFutureExt};
use futures_util::stream::{self, BoxStream, StreamExt};
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use quorate_base::cluster_version::BASELINE;
use quorate_base::command::Batch;
use quorate_base::error::{Code, Failure};
use quorate_base::machine::Outcome;
use quorate_raft::consensus::network::{APPEND, TRANSFER, is_consensus_call};
use quorate_raft::transport::relay::Onward;
use quorate_raft::transport::{Identity, Peer, PeerValidator, ProcessInfo, Service};
use quorate_session::partitions::ROOT_GROUP;
use quorate_session::partitions::map::CONTROL_NODE;
use tokio::time::Instant;

use crate::node::backup::last_backup;
use crate::node::backup::last_backup::AnnounceBackup;
use crate::node::backup::parts::{self, ListGroups};
use crate::node::bootstrap::forming::{SendAccept, SendPrepare};
use crate::node::bootstrap::returning::evidence::Recall;
use crate::node::bootstrap::{forming, startup};
use crate::node::connectivity::congestion::ReportCongestion;
use crate::node::connectivity::{congestion, relays};
use crate::node::core::{Core, Running};
use crate::node::leadership::fitness::AskFitness;
use crate::node::leadership::trial::RecentDelay;
use crate::node::leadership::unresponsive::IsUnresponsive;
use crate::node::leadership::{fitness, trial};
use crate::node::machine;
use crate::node::machine::asking::AskHost;
use crate::node::machine::{AskMachine, asking};
use crate::node::membership;
use crate::node::membership::calls::{EndSession, MarkLearner, ProbeReadReplica, SendInvite};
use crate::node::monitoring::snapshot_transfers;
use crate::node::monitoring::state::problems::Problem;
use crate::node::partition_service;
use crate::node::partition_service::AskPartitions;
use crate::node::peers::calls::{
    ChangeMembership, ClientAddress, Forward, Introduce, Join, LogIndex, MemberReport, ReadIndex, ReadIndexRequest,
    ReportStatus, RunTrial,
};
use crate::node::peers::messages::{About, Change, Facts, Invite, Recalled, Stage};
use crate::node::peers::{Call, Kind, Raw};
use crate::node::reads;
use crate::node::repair::digest_exchange::ExchangeDigests;
use crate::node::repair::rebuild::GiveState;
use crate::node::repair::{digest_exchange, rebuild};
use crate::node::space::headroom_check::FreeSpace;
use crate::node::space::reclaiming::members::AskUsage;
use crate::node::space::{headroom_check, reclaiming};
use crate::node::topology::clocks::ReadClock;
use crate::node::topology::peer_validation::IncarnationValidator;
use crate::node::topology::zones::ExchangeZones;
use crate::node::topology::{clocks, machine_check, zones};
use crate::node::writes::renewals::{Renew, Renewal};
use crate::node::writes::{keepalive, renewals};

/// How long an append stream stays open while the consensus core does not run: the leader opens the next one as soon as it
/// ends.
const NOT_RUNNING_PAUSE: Duration = Duration::from_millis(250);
/// How long a change that another node asked for may take here.
const CHANGE_PATIENCE: Duration = Duration::from_secs(60);

/// Answers other nodes. Holds the core weakly: the transport's tasks must not keep a closed node alive.
pub struct NodeService {
    core: Weak<Core>,
    /// Answers [`ReportStatus`]. Injected, because `report` depends on this module.
    report: fn(&Core) -> MemberReport,
}

impl NodeService {
    /// For the node behind `core`.
    pub fn new(core: Weak<Core>, report: fn(&Core) -> MemberReport) -> NodeService {
        NodeService { core, report }
    }

    fn core(&self) -> Result<Arc<Core>, Failure> {
        self.core.upgrade().ok_or_else(Failure::closed)
    }

    fn running(&self) -> Result<Running, Failure> {
        let core = self.core()?;
        core.running.read().clone().ok_or_else(|| core.not_ready())
    }

    /// [`NodeService::running`], unless what it stores would not survive a restart.
    fn storing(&self) -> Result<Running, Failure> {
        self.core()?.problems.of(Problem::LogDeleted).map_or_else(|| self.running(), Err)
    }
}

impl Service for NodeService {
    fn identity(&self) -> Identity {
        self.core.upgrade().map_or_else(nobody, |core| identity(&core))
    }

    fn group(&self, name: &str) -> Option<Arc<dyn Service>> {
        let group = self.core.upgrade()?.groups.get(name)?;
        Some(Arc::new(NodeService::new(Arc::downgrade(&group), self.report)))
    }

    fn ended(&self) -> BoxFuture<'static, ()> {
        let Some(core) = self.core.upgrade() else { return Box::pin(std::future::ready(())) };
        if core.config.group.is_none() {
            // A node's connections end with its transport.
            return Box::pin(std::future::pending());
        }
        let mut released = core.shutdown.released.subscribe();
        Box::pin(async move { drop(released.wait_for(|released| *released).await) })
    }

    fn validator(&self) -> Arc<dyn PeerValidator> {
        Arc::new(IncarnationValidator(self.core.clone()))
    }

    fn relay(&self, from: Peer, address: String) -> BoxFuture<'static, Result<Onward, Failure>> {
        let core = self.core();
        Box::pin(async move { relays::serve(core?, from, address).await })
    }

    fn call(&self, from: Peer, kind: u8, body: Bytes) -> BoxFuture<'static, Result<Bytes, Failure>> {
        let running = if kind == APPEND { self.storing() } else { self.running() };
        let (core, report) = (self.core(), self.report);
        Box::pin(async move {
            if kind == APPEND && core.as_ref().is_ok_and(|core| core.health.ignores(from.node)) {
                return Err(Failure::new(Code::Unavailable, "A quorum gets no answers from this leader in time."));
            }
            if let (TRANSFER, Ok(core)) = (kind, &core) {
                // A successor needs the vote of a server that has just come back.
                core.network.reset_backoff();
            }
            if is_consensus_call(kind) {
                return running?.inbound.call(from, kind, body).await;
            }
            answer(core?, &from, Kind::try_from(kind)?, body, report).await
        })
    }

    fn append_stream(&self, from: Peer, input: BoxStream<'static, Bytes>) -> BoxStream<'static, Bytes> {
        match self.storing() {
            Ok(running) => {
                let (core, leader) = (self.core.clone(), from.node);
                let noted = input.take_while(move |_| {
                    let heeding = core.upgrade().filter(|core| !core.health.ignores(leader) && !core.is_log_deleted());
                    std::future::ready(heeding.inspect(|core| core.diagnostics.arrivals.note()).is_some())
                });
                running.inbound.append_stream(from, noted.boxed())
            }
            Err(_) => Box::pin(stream::once(tokio::time::sleep(NOT_RUNNING_PAUSE)).filter_map(|()| async { None })),
        }
    }

    fn snapshot(
        &self,
        from: Peer,
        head: Bytes,
        chunks: BoxStream<'static, Result<Bytes, Failure>>,
    ) -> BoxFuture<'static, Result<Bytes, Failure>> {
        if let Ok(core) = self.core()
            && let Some(expected) = rebuild::expected(&core, &head)
        {
            return Box::pin(rebuild::receive(core, expected, chunks));
        }
        let (running, sender) = (self.storing(), from.name.to_string());
        let installation = async move { running?.inbound.snapshot(from, head, chunks).await };
        Box::pin(snapshot_transfers::receive(self.core.clone(), sender, installation))
    }
}

/// How this node introduces itself.
pub fn identity(core: &Core) -> Identity {
    let known = core.identity.read().clone();
    Identity {
        cluster: known.cluster,
        group: core.config.group.clone(),
        node: known.node,
        name: core.config.name.clone(),
        address: core.config.address().to_string(),
        process: ProcessInfo {
            cluster_version: core.config.cluster_version,
            incarnation: known.incarnation,
            run: known.run,
        },
        machine: machine_check::own(core),
        required_version: core.applier.progress.borrow().cluster_version.max(BASELINE),
    }
}

/// The introduction of a node that is gone: no cluster, so nothing but introductions is served.
pub fn nobody() -> Identity {
    let (name, address, process) = (String::new(), String::new(), ProcessInfo::default());
    Identity { cluster: None, group: None, node: 0, name, address, process, machine: None, required_version: 0 }
}

async fn answer(core: Arc<Core>, from: &Peer, kind: Kind, body: Bytes, report: fn(&Core) -> MemberReport) -> Outcome {
    admit(&core, from, kind)?;
    let core = &core;
    match kind {
        Kind::About => Introduce::answer(body, |()| Ok(about(core))),
        Kind::Prepare => on_disk::<SendPrepare>(core, body, |core, request| forming::prepare(core, &request)).await,
        Kind::Accept => on_disk::<SendAccept>(core, body, |core, request| forming::accept(core, &request)).await,
        Kind::Invite => on_disk::<SendInvite>(core, body, |core, invite| accept_invitation(core, &invite)).await,
        // A newcomer does not know who leads; members ask the leader itself and look again when it is not.
        Kind::Join => Join::answer_async(body, |change| membership::change(core, change, change_deadline())).await,
        Kind::Change => ChangeMembership::answer_async(body, |change| change_as_leader(core, change)).await,
        Kind::Remembered => Recall::answer(body, |_unused| Ok(remembered(core))),
        Kind::AsLearner => MarkLearner::answer(body, |it| Ok(core.added_as_learner.fetch_or(it, Ordering::AcqRel))),
        Kind::ReadReplica => {
            ProbeReadReplica::answer(body, |()| Ok(core.config.read_replica.then(|| core.identity.read().node)))
        }
        Kind::Leave => EndSession::answer_async(body, |()| keepalive::leave(core).map(Ok)).await,
        Kind::Forward => Forward::answer_async(body, |Raw(batch)| take_forwarded(core, batch)).await,
        Kind::Renew => Renew::answer_async(body, |renewal| renew(core, renewal)).await,
        Kind::ReadIndex => ReadIndex::answer_async(body, |request| read_index(core, request)).await,
        Kind::Fitness => AskFitness::answer_async(body, |question| fitness::answer(core, from.node, question)).await,
        Kind::Trial => RunTrial::answer_async(body, |request| trial::answer(core, from.node, request)).await,
        Kind::Delay => RecentDelay::answer(body, |_padding| trial::recent_delay(core)),
        Kind::Unresponsive => IsUnresponsive::answer(body, |term| Ok(core.health.complains(term))),
        Kind::Congested => ReportCongestion::answer_async(body, |it| congestion::receive(core, from.node, it)).await,
        Kind::ClientAddress => ClientAddress::answer(body, |()| core.clients.advertised(&core.config)),
        Kind::MemberReport => ReportStatus::answer(body, |()| Ok(report(core))),
        Kind::Clock => ReadClock::answer(body, |()| Ok(clocks::answer())),
        Kind::Zone => ExchangeZones::answer(body, |zone| zones::answer(core, &from.name, zone)),
        Kind::Ask => AskHost::answer_async(body, |question| asking::receive(core, &from.name, question)).await,
        Kind::Machine => AskMachine::answer(body, |question| machine::answer(core, question).map(Raw)),
        Kind::FreeSpace => FreeSpace::answer_async(body, |()| headroom_check::answer(core)).await,
        Kind::Reclaiming => AskUsage::answer(body, |()| Ok(reclaiming::members::report(core))),
        Kind::LastBackup => AnnounceBackup::answer(body, |time_ms| last_backup::answer(core, time_ms)),
        Kind::Groups => ListGroups::answer(body, |()| Ok(parts::common_groups(core))),
        Kind::Digests => ExchangeDigests::answer(body, |digests| digest_exchange::hear(core, from.node, &digests)),
        Kind::GiveState => GiveState::answer_async(body, |wanted| rebuild::give(core, from.node, wanted)).await,
        Kind::Partitions => {
            AskPartitions::answer_async(body, |request| partition_service::answer(core, request).map_ok(Raw)).await
        }
    }
}

/// Fails if this node does not answer `kind` for `from` at present.
fn admit(core: &Core, from: &Peer, kind: Kind) -> Result<(), Failure> {
    match kind {
        Kind::Prepare | Kind::Accept | Kind::Join => machine_check::admit(core, from)?,
        Kind::Invite => machine_check::follow(core, from)?,
        _ => {}
    }
    match kind {
        Kind::ReadReplica if core.is_closing() => Err(Failure::new(Code::Unavailable, "The server is closing.")),
        // Two joining nodes must not wait for each other.
        Kind::Join if about(core).stage != Stage::Member => Err(Failure::new(
            Code::Unavailable,
            format!("{} is not a member of the cluster itself yet.", core.config.name),
        )),
        _ => Ok(()),
    }
}

fn change_deadline() -> Instant {
    Instant::now() + CHANGE_PATIENCE
}

async fn change_as_leader(core: &Arc<Core>, change: Change) -> Result<(), Failure> {
    if !core.leads() {
        return Err(Failure::not_leader());
    }
    membership::change_here(core, change, change_deadline()).await
}

async fn renew(core: &Arc<Core>, renewal: Renewal) -> Result<u64, Failure> {
    let group = match renewal.partition {
        ROOT_GROUP => core.clone(),
        number => partition_service::leading(core, number)?,
    };
    renewals::commit(&group, renewal).await
}

async fn read_index(core: &Arc<Core>, request: ReadIndexRequest) -> Result<LogIndex, Failure> {
    // The map of a removed server is frozen, so its replica may lead a group that a recovery has replaced.
    let is_removed = core.parent.upgrade().is_some_and(|server| server.problems.has(Problem::TakenOut));
    if !core.leads() || (is_removed && core.config.is_partition()) {
        return Err(Failure::not_leader());
    }
    let policy = if request.by_lease { ReadPolicy::LeaseRead } else { ReadPolicy::ReadIndex };
    let index = reads::confirm(core, policy).await?;
    core.reads.awaited_commit.raise(index);
    Ok(LogIndex(index))
}

/// There are no facts until this node has read its log.
fn remembered(core: &Core) -> Recalled {
    let running = core.raft().ok().map(|raft| {
        let membership = raft.server_metrics().borrow_watched().membership_config.as_ref().clone();
        Facts { node: *raft.node_id(), copy: None, seen: core.memory.seen(), membership }
    });
    Recalled { unused: Default::default(), facts: running.or_else(|| core.memory.of_copy.lock().clone()) }
}

/// Answers a call whose handler blocks on the disk.
async fn on_disk<C: Call + 'static>(
    core: &Arc<Core>,
    body: Bytes,
    handler: fn(&Core, C::Request) -> Result<C::Response, Failure>,
) -> Outcome {
    let core = core.clone();
    quorate_base::runtime::durable::blocking(move || C::answer(body, |request| handler(&core, request))).await
}

async fn take_forwarded(core: &Arc<Core>, body: Bytes) -> Result<(), Failure> {
    if !core.leads() {
        return Err(Failure::not_leader());
    }
    let commands = Batch(body).decode()?.commands;
    if commands.iter().any(|command| command.id.node == CONTROL_NODE) {
        return Err(Failure::invalid("A control command cannot be forwarded."));
    }
    let proposed = core.forwarded.push(commands)?;
    core.pending.wake.notify_one();
    match proposed.await {
        Ok(outcome) => outcome,
        Err(_) => {
            Err(Failure::new(Code::Unavailable, "The leader lost its leadership before it committed the commands."))
        }
    }
}

/// What this node says about itself.
pub fn about(core: &Core) -> About {
    let known = core.identity.read().clone();
    let members: Vec<_> = match &*core.running.read() {
        Some(running) => {
            let metrics = running.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            // A removal may be undone until it is committed, so the server must not be told to give up its data.
            let members = metrics.committed_membership_config.nodes().chain(metrics.membership_config.nodes());
            BTreeMap::from_iter(members.map(|(id, member)| (*id, member.clone()))).into_iter().collect()
        }
        None => Vec::new(),
    };
    // A node on a copied directory reports its former cluster, so that empty nodes do not found another.
    let cluster = known.cluster.or_else(|| core.cluster());
    let stage = match (cluster, members.is_empty()) {
        (None, _) => Stage::Empty,
        (Some(_), true) => Stage::Joining,
        (Some(_), false) => Stage::Member,
    };
    About {
        name: core.config.name.clone(),
        node: known.node,
        cluster,
        stage,
        servers: core.config.servers.clone().into_iter().collect(),
        members,
    }
}

fn accept_invitation(core: &Core, invite: &Invite) -> Result<u64, Failure> {
    if invite.name != core.config.name {
        return Err(Failure::new(Code::Refused, format!("This server is named {:?}.", core.config.name)));
    }
    let known = core.identity.read().clone();
    match known.cluster {
        None => startup::adopt(core, invite.cluster)?,
        Some(cluster) if cluster == invite.cluster => {}
        Some(_) => return Err(Failure::new(Code::Refused, "This server belongs to another cluster.")),
    }
    Ok(core.identity.read().node)
}
