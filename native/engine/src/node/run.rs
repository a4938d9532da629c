//! A node's main thread: a single-threaded tokio runtime with everything that votes, replicates and answers other nodes.
//! It never touches the host and never waits for a disk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use openraft::storage::{RaftLogReader, RaftLogStorage};
use quorate_base::datadir::WAY_OUT;
use quorate_base::error::{Code, Failure};
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::aligned;
use quorate_base::runtime::backoff::Backoff;
use quorate_base::runtime::durable::blocking;
use quorate_raft::consensus::log::LogStore;
use quorate_raft::consensus::network::{Network, RaftInbound};
use quorate_raft::raft_types::{LogId, Member, MemberKind, Membership};
use quorate_raft::snapshot::SnapshotDir;
use quorate_raft::transport::Transport;
use quorate_session::config::{NodeConfig, TransportKind};
use quorate_session::delivery;
use quorate_session::observer::Role;
use tokio::time::{Instant, timeout};

use crate::node::apply::adapter::MachineAdapter;
use crate::node::apply::conflict;
use crate::node::apply::raft_node::RaftNode;
use crate::node::backup::last_backup;
use crate::node::bootstrap::{forming, startup};
use crate::node::connectivity::{congestion, relays};
use crate::node::core::{Core, Running};
use crate::node::history::retention;
use crate::node::leadership::state::view::View;
use crate::node::leadership::{
    bottleneck, elections, heartbeats, replication_lag, step_down, succession, tracker, unresponsive, watchdog,
};
use crate::node::machine;
use crate::node::machine::out_of_service;
use crate::node::membership::departure::Departure;
use crate::node::membership::{self, cluster_version, read_replica, removal_check, replica_registry, single_voter};
use crate::node::monitoring::state::problems::Problem;
use crate::node::monitoring::{deleted_log, event_recorder, resources};
use crate::node::peers::calls::Join;
use crate::node::peers::messages::Change;
use crate::node::peers::{Target, ids};
use crate::node::reads;
use crate::node::reads::tokens;
use crate::node::repair::digest_exchange;
use crate::node::space::headroom_check;
use crate::node::space::reclaiming::{self, fetch, last_resort};
use crate::node::topology::{addresses, clocks, foreign, zones};
use crate::node::writes::{client_expiry, keepalive, proposer};

/// Beyond every deadline.
const FOREVER: Duration = Duration::from_secs(365 * 24 * 3600);
/// How often to check deadlines, and submissions that a host's thread gathers.
const DEADLINES: Duration = Duration::from_millis(10);
/// Before a consensus core that stopped by itself is started again; doubles, up to the longest, with each further time that it
/// did not last for [`LASTED`]: a node whose disk is full must not disturb the others by standing for election again and again.
const RESTART: Backoff = Backoff { first: Duration::from_secs(1), longest: Duration::from_secs(8) };
const LASTED: Duration = Duration::from_secs(30);
/// How long a node waits for the answer when it asks to join.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the consensus core and the log are each given to end.
const STOP_PATIENCE: Duration = Duration::from_millis(1_500);
/// How long a snapshot transfer may go without progress, as when the receiver verifies and syncs the file.
const SNAPSHOT_TIMEOUT_MS: u64 = 600_000;
/// Entries in one AppendEntries.
const APPEND_ENTRIES_MAX: u64 = 4_096;
/// Size of the queue between openraft's core and its state-machine worker, which never waits.
const MACHINE_CHANNEL: u64 = 65_536;

/// What the thread needs beside the core.
pub struct Parts {
    /// The listening side, for a node with an address.
    pub transport: Option<Transport>,
    /// The snapshot directory.
    pub snapshots: SnapshotDir,
}

/// Runs the node until it is closed.
pub async fn run(core: Arc<Core>, parts: Parts) {
    core.shutdown.runtime.get_or_init(tokio::runtime::Handle::current);
    let closed = core.shutdown.notifier.notified();
    if !core.is_closing() {
        // In a set, so that each is polled only when woken. None ends while all is well.
        let mut tasks = FuturesUnordered::from_iter([
            foreign::watch(&core).boxed(),
            resources::watch(&core).boxed(),
            deleted_log::watch(&core).boxed(),
            watchdog::run(&core).boxed(),
            out_of_service::report(&core).boxed(),
            machine::initial_state::run(&core).boxed(),
            machine::stalls::run(&core).boxed(),
            machine::visibility::announce(&core).boxed(),
            relays::run(&core).boxed(),
            congestion::run(&core).boxed(),
            watch_deadlines(core.clone()).boxed(),
            reads::run(core.clone()).boxed(),
            tokens::run(&core).boxed(),
            zones::run(&core).boxed(),
            clocks::run(&core).boxed(),
            last_backup::run(&core).boxed(),
            retention::run(&core).boxed(),
            reclaiming::run(&core).boxed(),
            carry(&core).boxed(),
        ]);
        tokio::select! {
            biased;
            () = closed => {}
            () = live(core.clone(), &parts) => {}
            _ = tasks.next() => {}
        }
    }
    let departure = Departure::of(&core);
    stop(&core).await;
    if let Some(departure) = departure {
        tokio::select! {
            biased;
            () = departure.run(&core) => {}
            () = carry(&core) => {}
        }
    }
    if let Some(transport) = &parts.transport {
        transport.close().await;
    }
    if let Some(carried) = &core.network.carried {
        carried.close();
    }
    core.network.peers.close();
    core.network.bulk.close();
    core.network.forwarding.close();
    core.network.probes.close();
}

/// Keeps the connections over the host's transport alive, if there are any.
async fn carry(core: &Core) {
    match &core.network.carried {
        Some(carried) => carried.run().await,
        None => std::future::pending().await,
    }
}

/// Finds a cluster and serves it, except during a [`last_resort`].
async fn live(core: Arc<Core>, parts: &Parts) {
    while let Err(failure) = startup::run(&core).await {
        if let Some(line) = core.problems.said.line("start", format!("The node cannot start: {failure}")) {
            tracing::error!("{}{line}", core.config.of_group());
        }
        core.problems.set(Problem::Bootstrap, failure);
        tokio::time::sleep(RESTART.first).await;
    }
    loop {
        // Without its data, a replica must neither vote nor lead.
        while fetch::is_unfinished(&core).await {
            let begun = Instant::now();
            let outcome = fetch::resume(&core).boxed().await;
            stop(&core).await;
            if let Err(failure) = outcome {
                fetch::wait_after(&core, &failure, begun).await;
            }
        }
        let (what, done) = tokio::select! {
            biased;
            () = keep_serving(&core, parts) => return,
            order = core.reclaiming.next_order() => order,
        };
        stop(&core).await;
        let outcome = last_resort::carry_out(&core, what).boxed().await;
        stop(&core).await;
        // Nobody waits for it if the node is closing.
        drop(done.send(outcome));
    }
}

/// A consensus core that stops by itself is started again.
async fn keep_serving(core: &Arc<Core>, parts: &Parts) {
    let mut failures = 0;
    loop {
        let begun = Instant::now();
        match serve(core, parts).await {
            Ok(()) => return,
            // A restart would create an empty log.
            Err(_) if deleted_log::check(core).await => {
                stop(core).await;
                return std::future::pending().await;
            }
            Err(failure) => {
                let panicked = failure.code == Code::Internal;
                // The error of the log itself is closer to the cause than openraft's.
                let log = core.applier.log.lock().clone();
                let failure = log.and_then(|log| log.health()).unwrap_or(failure);
                let line = format!("The consensus core stopped and will be restarted: {failure}");
                if let Some(line) = core.problems.said.line("stopped", line) {
                    tracing::error!("{}{line}", core.config.of_group());
                }
                core.problems.set(Problem::Consensus, failure);
                if panicked {
                    close_pending(core);
                }
            }
        }
        stop(core).await;
        if begun.elapsed() >= LASTED {
            failures = 0;
        }
        failures += 1;
        tokio::time::sleep(RESTART.after(failures)).await;
    }
}

/// After a panic the outcome of pending requests is unknown: they are answered so at once, not at their deadline.
fn close_pending(core: &Core) {
    let end = Instant::now() + FOREVER;
    let mut due = core.pending.expire(end, |needs| core.missing(needs));
    due.extend(core.requests.expire(end, || core.read_timeout()));
    delivery::deliver(due, core.observer.as_ref());
}

/// One life of the consensus core. Returns why it ended.
async fn serve(core: &Arc<Core>, parts: &Parts) -> Result<(), Failure> {
    let raft = start_raft(core, parts).await?;
    let (name, id) = (core.config.name.clone(), core.identity.read().node);
    tracing::info!("{}{name} ({id:x}) is running.", core.config.of_group());
    let mut duties = duties(core, &raft);
    tokio::select! {
        biased;
        failure = fatal(raft.clone()) => Err(failure),
        Some(failure) = duties.next() => Err(failure),
        () = proposer::run(core.clone(), raft.clone()) => Err(Failure::internal("The proposer ended.")),
    }
}

/// The loops that seldom have work; each ends with the reason for a restart. The set polls only those that were woken, whereas
/// `select!` would poll them all for each batch and each check of deadlines.
fn duties<'a>(core: &'a Arc<Core>, raft: &'a RaftNode) -> FuturesUnordered<BoxFuture<'a, Failure>> {
    let ends = |duty: BoxFuture<'a, ()>, message: &'static str| duty.map(move |()| Failure::internal(message)).boxed();
    FuturesUnordered::from_iter([
        ends(heartbeats::run(core, raft).boxed(), "Heartbeats ended."),
        ends(elections::run(core.clone(), raft.clone()).boxed(), "Elections ended."),
        ends(elections::watch_round_trips(core, raft.clone()).boxed(), "The round-trip monitor ended."),
        ends(tracker::run(core.clone(), raft.clone()).boxed(), "The consensus core stopped unexpectedly."),
        ends(digest_exchange::run(core.clone(), raft.clone()).boxed(), "Comparing states ended."),
        ends(core.snapshots.run(raft.clone(), &core.config).boxed(), "Snapshots ended."),
        settle_in(core, raft.clone()).boxed(),
        ends(membership::completion::finish_changes(core.clone(), raft.clone()).boxed(), "Membership work ended."),
        ends(replica_registry::expire(core, raft).boxed(), "Read replica expiry ended."),
        ends(cluster_version::run(core, raft.clone()).boxed(), "The cluster version monitor ended."),
        ends(cluster_version::keep_saving(core).boxed(), "Saving the cluster version ended."),
        ends(machine::versions::run(core, raft).boxed(), "The machine version monitor ended."),
        ends(machine::initial_state::release_submissions(core, raft).boxed(), "The wait for the initial state ended."),
        ends(addresses::route(core, raft).boxed(), "Member discovery stopped unexpectedly."),
        ends(single_voter::watch(core, raft).boxed(), "The voter check stopped unexpectedly."),
        ends(event_recorder::run(core, raft).boxed(), "The event recorder ended."),
        ends(keepalive::run(core).boxed(), "Session renewals ended."),
        ends(client_expiry::run(core).boxed(), "Client expiry ended."),
        ends(step_down::when_unfit(core, raft).boxed(), "The fitness check ended."),
        ends(succession::overdue::run(core, raft).boxed(), "The check of transfers ended."),
        ends(unresponsive::run(core, raft).boxed(), "The leader check ended."),
        ends(bottleneck::run(core, raft).boxed(), "The speed check ended."),
        ends(replication_lag::run(core, raft).boxed(), "The replication check ended."),
        ends(step_down::without_quorum(core, raft).boxed(), "The quorum check ended."),
        ends(headroom_check::run(core, raft).boxed(), "The check for disk space ended."),
        ends(step_down::without_vote(core, raft).boxed(), "The check of the leader's vote ended."),
    ])
}

async fn start_raft(core: &Arc<Core>, parts: &Parts) -> Result<RaftNode, Failure> {
    let log = open_log(core).await?;
    let adapter = MachineAdapter::new(core.applier.clone(), parts.snapshots.clone());
    let (peers, me) = (core.network.peers.clone(), core.identity.read().node);
    let network = match core.config.transport {
        TransportKind::Tcp | TransportKind::Either => Network::new(peers, me),
        TransportKind::Host => Network::by_name(peers, me),
    };
    let network = if core.config.is_partition() { network.with_lazy_commits() } else { network };
    let network = network.hurried_by(core.reads.awaited_commit.clone());
    let (network, told) = (network.silenced_by(core.silence.clone()), Arc::downgrade(core));
    let network =
        network.telling(Arc::new(move |who| told.upgrade().iter().for_each(|core| event_recorder::forgot(core, who))));
    let config = Arc::new(raft_config(&core.config)?);
    let node = core.identity.read().node;
    let raft = openraft::Raft::new(node, config, network, log.clone(), adapter).await;
    let raft = raft.map_err(|fatal| Failure::internal(format!("The consensus core did not start: {fatal}.")))?;
    let raft = RaftNode::new(raft);
    // Until the core has answered once, its metrics show an empty log (`RaftCore::do_main`), and so would the node's status.
    // A core that stopped is reported by its own watch.
    raft.with_raft_state(|_| ()).await.ok();
    let inbound = Arc::new(RaftInbound::new(openraft::Raft::clone(&raft), Arc::new(parts.snapshots.clone())));
    *core.running.write() = Some(Running { raft: raft.clone(), inbound });
    core.problems.clear(Problem::Consensus);
    Ok(raft)
}

/// Opens the log and checks that log, snapshots and state belong together.
async fn open_log(core: &Arc<Core>) -> Result<LogStore, Failure> {
    let founders = forming::founders(&core.data.lock())?;
    let mut log = core.open_log().await?;
    // From here on `stop` closes it.
    *core.applier.log.lock() = Some(log.clone());
    let applier = Arc::downgrade(&core.applier);
    log.on_committed(move |log, committed| {
        if let Some(applier) = applier.upgrade() {
            applier.hand_over_early(log, committed);
        }
    });
    let reading = |error| Failure::io("Reading the log's state", &error);
    let held = log.get_log_state().await.map_err(reading)?;
    let vote = log.read_vote().await.map_err(reading)?;
    let applied = core.applier.last_queued();
    if founders.is_none() && vote.is_none() && held.last_log_id.is_none() {
        return Err(lost_log());
    }
    check_gap(held.last_purged_log_id.as_ref(), applied.as_ref())?;
    // If the log ends before the state does, or contradicts it, the log will begin after the state.
    let apart = conflict::beyond(&mut log, applied).await?;
    core.snapshots.cover(apart.or(held.last_purged_log_id)).await?;
    if let Some(applied) = apart {
        conflict::drop_entries(&mut log, applied).await?;
    }
    core.applier.hand_over_committed(&mut log).await;
    core.applier.end_replay(core.identity.read().node, held.last_log_id);
    Ok(log)
}

/// With an empty log under its old raft id a node could vote twice in a term, or elect a leader without entries that it
/// once acknowledged.
fn lost_log() -> Failure {
    Failure::new(Code::Corrupt, format!("The log of this node is gone. {WAY_OUT}"))
}

/// State and snapshots must reach to where the log begins.
fn check_gap(purged: Option<&LogId>, applied: Option<&LogId>) -> Result<(), Failure> {
    if purged <= applied {
        return Ok(());
    }
    let cause = "Entries are missing between the newest snapshot and the log, so the state cannot be rebuilt.";
    Err(Failure::new(Code::Corrupt, format!("{cause} {WAY_OUT}")))
}

fn raft_config(config: &NodeConfig) -> Result<openraft::Config, Failure> {
    let raft = openraft::Config {
        cluster_name: "quorate".into(),
        // Only the timeout of a heartbeat, see `heartbeats`.
        heartbeat_interval: config.election_timeout_ms / 2,
        enable_heartbeat: false,
        enable_tick: false,
        // The longest is the lease in which a follower votes for nobody else, the shortest how long a vote is waited for.
        // When to stand is decided by `elections`.
        election_timeout_min: config.election_timeout_ms - 1,
        election_timeout_max: config.election_timeout_ms,
        enable_elect: false,
        enable_pre_vote: Some(true),
        // Entries are committed as soon as two of three have them on disk, the leader or not. A leader that comes back
        // from a power cut may lack such entries: it must stand for election, and then it loses.
        enable_leader_restore: Some(false),
        // A follower whose disk lost the end of its log gets it again. Otherwise it would get nothing more from this leader
        // (`Updater::update_conflicting`), and still vote.
        allow_log_reversion: Some(true),
        // `step_down` does that, with the same choice of a successor as for any other reason.
        removed_leader_step_down: openraft::StepDownPolicy::Never,
        install_snapshot_timeout: SNAPSHOT_TIMEOUT_MS,
        max_payload_entries: APPEND_ENTRIES_MAX,
        // Snapshots go to a node only when the log does not reach back far enough for it.
        replication_lag_threshold: u64::MAX,
        snapshot_policy: openraft::SnapshotPolicy::Never,
        // `node::snapshots` purges by itself, later than openraft would.
        max_in_snapshot_log_to_keep: u64::MAX,
        state_machine_channel_size: Some(MACHINE_CHANNEL),
        // broadcast_submitted_on_append stays off: it makes no measurable difference.
        ..openraft::Config::default()
    };
    raft.validate().map_err(|error| Failure::invalid(error.to_string()))
}

/// Waits for the core to stop by itself, by metrics that do not change with every entry: they end when it does.
async fn fatal(raft: RaftNode) -> Failure {
    let mut server = raft.server_metrics();
    while server.changed().await.is_ok() {}
    match &raft.metrics().borrow_watched().running_state {
        Err(fatal) => Failure::new(Code::Unavailable, format!("{fatal}.")),
        Ok(()) => Failure::internal("The consensus core panicked."),
    }
}

/// Founds, joins, or corrects the address, whatever this node still has to do; then sees whether it is still a member.
async fn settle_in(core: &Arc<Core>, raft: RaftNode) -> Failure {
    let known = core.identity.read().node;
    if let Err(failure) = initialize(core, &raft, known).await {
        return failure;
    }
    let newcomer = match is_newcomer(core, &raft, known).await {
        Ok(newcomer) => newcomer,
        Err(failure) => return failure,
    };
    let joined = |members: &Membership| {
        let non_voting = members.get_node(&known).is_some_and(|me| me.kind != MemberKind::Regular);
        non_voting || members.voter_ids().any(|id| id == known)
    };
    let settled = async {
        if core.config.read_replica {
            tokio::join!(membership::readdress::announce(core, &raft), read_replica::stay(core, &raft));
        } else if newcomer {
            tokio::select! {
                biased;
                () = agreed(&raft, |members| members.voter_ids().any(|id| id == known)) => {}
                () = ask_to_join(core, &raft, known) => {}
            }
        }
        *core.diagnostics.waiting_for.lock() = None;
        tokio::join!(membership::readdress::announce(core, &raft), removal_check::watch(core, &raft));
        std::future::pending().await
    };
    let forgotten = async {
        if newcomer {
            agreed(&raft, |members| members.get_node(&known).is_some()).await;
            // A newcomer that is restarted before it has its vote must ask for it again.
            while !core.added_as_learner.load(Ordering::Acquire) {
                if timeout(core.partition_poll_interval(), agreed(&raft, joined)).await.is_ok() {
                    break;
                }
            }
        }
        match forget_forming(core).await {
            Ok(()) => std::future::pending().await,
            Err(failure) => failure,
        }
    };
    tokio::select! {
        biased;
        failure = forgotten => failure,
        failure = settled => failure,
    }
}

/// Whether the cluster has yet to let this node in.
async fn is_newcomer(core: &Arc<Core>, raft: &RaftNode, node: u64) -> Result<bool, Failure> {
    let owner = core.clone();
    let forming = blocking(move || forming::founders(&owner.data.lock())).await?.is_some();
    Ok(forming && node != ids::hash(&core.config.name) || !has_membership(raft).await)
}

/// A founding member begins its log with the servers that the agreement was among.
async fn initialize(core: &Arc<Core>, raft: &RaftNode, node: u64) -> Result<(), Failure> {
    if node != ids::hash(&core.config.name) || has_membership(raft).await {
        return Ok(());
    }
    let owner = core.clone();
    let founders = blocking(move || forming::founders(&owner.data.lock())).await?;
    let members: BTreeMap<u64, Member> = founders
        .unwrap_or_default()
        .into_iter()
        .map(|(name, address)| (ids::hash(&name), Member::new(name, address)))
        .collect();
    if planted::is(Defect::WipedKeepsId) && members.is_empty() {
        return Ok(());
    }
    match raft.initialize(members).await {
        Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
        Err(error) => Err(Failure::internal(format!("The cluster could not be initialised: {error}."))),
    }
}

/// Once there is a leader this node's vote is on its disk: an empty log would be a lost one from now on.
async fn forget_forming(core: &Arc<Core>) -> Result<(), Failure> {
    let mut leadership = core.leadership.subscribe();
    let led = leadership.wait_for(|view| view.leader.is_some()).await;
    drop(led.map_err(|_| Failure::closed())?);
    let owner = core.clone();
    blocking(move || owner.data.lock().save_forming(None)).await
}

/// Asked of the core itself: its metrics say nothing yet when it has just started.
async fn has_membership(raft: &RaftNode) -> bool {
    let known = raft.with_raft_state(|state| state.membership_state.effective().log_id().is_some()).await;
    // A core that stopped is reported by its own watch.
    known.unwrap_or(false)
}

/// Waits until the members have agreed on a membership that `holds`. What this node has in its log alone may go with the leader
/// that wrote it.
async fn agreed(raft: &RaftNode, holds: impl Fn(&Membership) -> bool) {
    let mut metrics = raft.server_metrics();
    while !holds(metrics.borrow_watched().committed_membership_config.membership()) {
        if metrics.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// Asks the configured servers in turn until one has added this node; without any, waits for an invitation.
async fn ask_to_join(core: &Arc<Core>, raft: &RaftNode, id: u64) {
    let let_in = agreed(raft, |members| members.get_node(&id).is_some());
    let mut servers: Vec<_> = core.config.peers().map(|(name, address)| (name.clone(), address.clone())).collect();
    if !core.config.is_partition() && core.data.lock().has_rejoined() {
        // Nobody invites a former member, and its configuration need not list the others.
        servers.extend(core.memory.met());
    }
    if servers.is_empty() {
        return let_in.await;
    }
    let member = Member::new(core.config.name.clone(), core.config.address().to_string());
    let change = Change::Join { id, member };
    loop {
        for (name, address) in &servers {
            match core.network.ask::<Join>(Target::at(address), change.clone(), JOIN_TIMEOUT).await {
                Ok(()) => return let_in.await,
                Err(failure) => core.wait_for(format!("Waiting for {name} to add this node to the cluster: {failure}")),
            }
        }
        tokio::time::sleep(Duration::from_millis(core.config.retry_ms)).await;
    }
}

async fn watch_deadlines(core: Arc<Core>) {
    // Callers wait at their own nodes, not at the replicas of partitions.
    let interval = if core.config.is_partition() { core.partition_poll_interval() } else { DEADLINES };
    loop {
        aligned::tick(interval).await;
        let now = Instant::now();
        core.pending.tell();
        out_of_service::fail_commands(&core);
        let mut due = core.pending.expire(now, |needs| core.missing(needs));
        core.explain_lag(&mut due);
        due.extend(core.requests.expire(now, || core.read_timeout()));
        let missing = |needs| core.check_layout().err().or_else(|| core.missing(needs));
        due.extend(core.due_in_partitions(|pending| pending.expire(now, missing)));
        core.diagnostics.events.ran_out_of_time(due.len());
        delivery::deliver(due, core.observer.as_ref());
        expire_at_replicas(&core, now);
    }
}

/// A get that this server's replica has not answered in time goes to the leader. The replica's own timer is too coarse
/// for that.
fn expire_at_replicas(core: &Core, now: Instant) {
    if core.requests.len() == 0 || !core.is_partitioned() {
        return;
    }
    for replica in core.groups.all().iter().filter(|group| group.config.is_partition()) {
        delivery::deliver(replica.requests.expire(now, || replica.read_timeout()), replica.observer.as_ref());
    }
}

/// Ends the consensus core and its log; a disk that does not answer holds it up only so long.
async fn stop(core: &Arc<Core>) {
    let running = core.running.write().take();
    if let Some(running) = running {
        match tokio::time::timeout(STOP_PATIENCE, running.raft.shutdown()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!("The consensus core did not end cleanly: {error}"),
            Err(_) => tracing::warn!("The consensus core did not end in {} ms.", STOP_PATIENCE.as_millis()),
        }
    }
    let log = core.applier.log.lock().take();
    if let Some(log) = log
        && tokio::time::timeout(STOP_PATIENCE, log.closed()).await.is_err()
    {
        tracing::warn!("The log did not close in {} ms.", STOP_PATIENCE.as_millis());
    }
    let role = if core.shutdown.closing.load(Ordering::Acquire) { Role::Closed } else { Role::Waiting };
    let term = core.leadership.borrow().term;
    let me = core.identity.read().node;
    tracker::publish(core, View { term, role, leader: None, me, my_name: core.config.name.clone() });
}
