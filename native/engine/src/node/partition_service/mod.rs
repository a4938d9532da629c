//! Serves partition requests and, on the cluster's leader, map updates.
//!
//! This is the side that answers; `partitions` is the side that asks and decides.

pub mod splits;
pub mod staging;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use quorate_base::cluster_id::ClusterId;
use quorate_base::cluster_version::BASELINE;
use quorate_base::command::{Batch, Command, CommandId};
use quorate_base::error::{Code, Failure};
use quorate_base::limits::BATCH_COMMANDS_MAX;
use quorate_base::machine::Outcome;
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::chance::wall_ms;
use quorate_session::partitions::map::{CONTROL_NODE, Control};
use quorate_session::partitions::{Layout, ROOT_GROUP, group_name};
use quorate_session::pending::Reply;
use quorate_session::protocol::Write;
use quorate_session::requests::Effect;
use quorate_session::session::Consistency;
use quorate_store::kv::remote_watch::Wanted;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::node::apply::placed::other_layout;
use crate::node::backup::snapshot_export;
use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;
use crate::node::partitions::state::links::{Links, Report};
use crate::node::peers::messages::{decode, encode};
use crate::node::peers::{Call, Kind, Raw, Target};
use crate::node::reads;
use crate::node::reads::state::read_queue::Then;
use crate::node::reads::state::unread;
use crate::node::writes::client_commands;
use crate::node::writes::state::result_cache;

/// A replica is ready if its apply lag is at most this many entries.
pub const READY_ENTRIES: u64 = 64;

/// Sends a server a request about partitions. The type of the response depends on the request.
pub struct AskPartitions;

impl Call for AskPartitions {
    const KIND: Kind = Kind::Partitions;
    type Request = Request;
    type Response = Raw;
}

/// The request of [`AskPartitions`]. Numbers are those of partitions. The `Unused` variants only keep the positions of
/// the others.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    UnusedReports,
    /// → the layout that the server is configured with, if any.
    Layout,
    /// To the cluster's leader → nothing, once it is committed.
    Control(Control),
    /// To the partition's leader, as all below → its revision.
    Leads(u16),
    UnusedExecute,
    /// → [`Changes`](quorate_store::kv::remote_watch::Changes) and seals, as soon as there are changes, or after a
    /// heartbeat.
    Changes(u16, Wanted),
    UnusedRead,
    UnusedExport,
    /// To the exporting server → see [`snapshot_export::piece`].
    Piece {
        id: u64,
        offset: u64,
    },
    /// → an [`Executed`] for each command, once they are applied. Only the named group executes them: after a recovery,
    /// the partition no longer recognises all duplicates.
    Execute(u16, Option<ClusterId>, Batch),
    /// The write of the client with this id, checked by its gateway → [`Written`](quorate_session::protocol::Written).
    Client(u16, u64, Write),
    /// A step for the export with this id → see [`snapshot_export::step`].
    Backup(u16, u64, snapshot_export::Step),
    /// To any server → see [`staging::inspect`].
    Inspect(u16, Option<ClusterId>),
    /// To the server that recovers a partition → nothing, once it is staged.
    Stage(staging::NewGroup, staging::Source),
    /// → see [`splits::query`].
    SplitQuery(u16, Bytes),
    /// To any member → see [`splits::open_around`].
    OpenAround(Vec<u8>),
    /// To any server → a [`Report`] of each replica by number, and [`splits::report`].
    Reports,
    /// → the replica's run and the answer. A local read may go to any replica. It names the user, because users
    /// take turns.
    Read(u16, u64, Reading),
    /// To any replica of the named group → as `Changes`, at once.
    PastChanges(u16, Option<ClusterId>, Wanted),
}

/// Sequence number, index, and the result or the code and message of the failure.
pub type Executed = (u64, u64, Result<Bytes, (u8, String)>);

/// A read of a partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Reading {
    pub consistency: u8,
    pub operation: Bytes,
    /// The replica must have this revision.
    pub least: u64,
    /// For a walk: the run of the replica that began it.
    pub run: Option<u64>,
    pub within_ms: u32,
}

/// Answers `request`. Fails with `NotLeader` when another server should be asked.
pub async fn answer(core: &Arc<Core>, request: Request) -> Outcome {
    match request {
        Request::Layout => encode(&core.config.partitions),
        // 0.6.0 sends these while it replays a log from below the baseline, and asks again after this failure.
        Request::UnusedReports | Request::UnusedExecute | Request::UnusedRead | Request::UnusedExport => {
            Err(Failure::new(Code::Unavailable, "The asking server is still replaying its log."))
        }
        Request::Reports => encode(&(reports(core)?, splits::report(core))),
        Request::SplitQuery(number, query) => splits::query(&leading(core, number)?, query).await,
        Request::OpenAround(key) => encode(&splits::open_around(core, &key)?),
        Request::Control(control) => {
            let written = timeout(core.call_timeout(), write(core, &control)).await;
            written.map_err(|_| Failure::not_leader())?.map(|()| Bytes::new())
        }
        Request::Leads(number) => encode(&leading(core, number)?.applier.progress.borrow().index),
        Request::Execute(number, group, _) if leading(core, number)?.cluster() != group => Err(Failure::not_leader()),
        Request::Execute(number, _, batch) => {
            let replica = leading(core, number)?;
            encode(&while_leading(&replica, execute(&replica, batch)).await?)
        }
        Request::Client(number, client, write) => {
            let replica = leading(core, number)?;
            encode(&while_leading(&replica, client_commands::write(&replica, client, write)).await?)
        }
        Request::Changes(number, wanted) => changes(leading(core, number)?, wanted).await,
        Request::PastChanges(number, group, _) if replica(core, number)?.cluster() != group => {
            Err(Failure::not_leader())
        }
        Request::PastChanges(number, _, wanted) => known_changes(&*replica(core, number)?, &wanted),
        Request::Read(number, user, reading) => read_partition(core, number, user, reading).await,
        Request::Backup(number, id, step) => {
            let group = if number == ROOT_GROUP { Ok(core.clone()) } else { replica(core, number) };
            snapshot_export::step(&core.applier.links.exports, group, id, step).await
        }
        Request::Inspect(number, group) => encode(&staging::inspect(core, number, group).await?),
        Request::Stage(group, source) => staging::stage(core, group, source).await.map(|()| Bytes::new()),
        Request::Piece { id, offset } => snapshot_export::piece(&links(core)?.exports, id, offset).await,
    }
}

fn links(core: &Core) -> Result<&Links, Failure> {
    core.links().ok_or_else(|| Failure::invalid("This server has no partitions."))
}

/// The replica of partition `number` on this server, if it belongs to the group that the map names.
/// This server's replica of partition `number`. Fails with `NotLeader` if it has none.
pub fn replica(core: &Core, number: u16) -> Result<Arc<Core>, Failure> {
    let bootstrapped = core.map().and_then(|map| map.partition(number)?.cluster);
    let replica = core.groups.get(&group_name(number));
    replica
        .filter(|one| bootstrapped.is_some() && one.identity.read().cluster == bootstrapped)
        .ok_or_else(Failure::not_leader)
}

/// The same if it leads.
pub fn leading(core: &Core, number: u16) -> Result<Arc<Core>, Failure> {
    // The map of a removed server is frozen, so it may name a group that a recovery has replaced.
    let removed = core.problems.has(Problem::TakenOut);
    // One that is out of service is about to hand over, and the caller then asks its successor.
    let serves = |replica: &Arc<Core>| replica.leads() && !removed && !replica.applier.service.is_out();
    Some(replica(core, number)?).filter(serves).ok_or_else(Failure::not_leader)
}

async fn while_leading<T>(replica: &Core, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let mut leadership = replica.leadership.subscribe();
    tokio::select! {
        biased;
        done = work => done,
        _ = leadership.changed() => Err(Failure::not_leader()),
    }
}

/// Commits `control` in the group that `core` leads. Fails with `NotLeader`, `Unavailable`.
pub async fn write(core: &Core, control: &Control) -> Result<(), Failure> {
    core.require(BASELINE, "A store with partitions")?;
    core.gate.opened().await;
    let id = CommandId { node: CONTROL_NODE, incarnation: 0, sequence: 0 };
    let batch = Batch::encode(wall_ms(), 0, &[Command { id, low_water: 0, body: encode(control)? }]);
    core.raft()?.client_write(batch).await.map(drop).map_err(|_| Failure::not_leader())
}

async fn execute(replica: &Core, batch: Batch) -> Result<Vec<Executed>, Failure> {
    let commands = batch.decode()?.commands;
    let ids: Vec<CommandId> = commands.iter().map(|command| command.id).collect();
    let users = replica.applier.placed.borrow().users.clone();
    if ids.len() > BATCH_COMMANDS_MAX || !ids.iter().all(|id| users.ids.contains(&id.node)) {
        return Err(Failure::new(Code::Unavailable, "The partition does not know this server as a member yet."));
    }
    let mut decided = replica.applier.kept.answers(&ids);
    if planted::is(Defect::OutcomesNotKept) {
        decided.iter_mut().for_each(|all| all.fill(result_cache::unknown()));
    }
    if decided.is_none() || planted::is(Defect::ExecutedTwice) {
        let committed = replica.forwarded.push(commands)?;
        replica.pending.wake.notify_one();
        committed.await.map_err(|_| Failure::not_leader())??;
    }
    let mut progress = replica.applier.progress.subscribe();
    let applied = progress.wait_for(|_| {
        decided = decided.take().or_else(|| replica.applier.kept.answers(&ids));
        decided.is_some()
    });
    drop(timeout(replica.call_timeout(), applied).await);
    let decided = decided.ok_or_else(|| Failure::new(Code::Timeout, "The partition has yet to apply the commands."))?;
    let executed = ids.iter().zip(decided).map(|(id, (index, outcome))| {
        (id.sequence, index, outcome.map_err(|failure| (failure.code as u8, failure.message)))
    });
    Ok(executed.collect())
}

async fn changes(replica: Arc<Core>, wanted: Wanted) -> Outcome {
    let mut progress = replica.applier.progress.subscribe();
    let time_limit = Duration::from_millis(replica.config.heartbeat_ms);
    drop(timeout(time_limit, progress.wait_for(|progress| progress.index >= wanted.from)).await);
    known_changes(&replica, &wanted)
}

fn known_changes(replica: &Core, wanted: &Wanted) -> Outcome {
    let reader = replica.reader.as_ref().ok_or_else(Failure::not_leader)?;
    // The seals come second, so that they cover the changes.
    encode(&(reader.changes(wanted), reader.sealed_ranges()))
}

async fn read_partition(core: &Core, number: u16, user: u64, reading: Reading) -> Outcome {
    if reading.consistency == Consistency::Local as u8 {
        return read(&replica(core, number)?, user, reading).await;
    }
    let replica = leading(core, number)?;
    while_leading(&replica, read(&replica, user, reading)).await
}

/// Reads the store of `replica` for `user`: its run and the answer, encoded. Fails as the read does.
pub async fn read(replica: &Arc<Core>, user: u64, reading: Reading) -> Outcome {
    let consistency = Consistency::try_from(reading.consistency)?;
    let run = replica.identity.read().run;
    if reading.run.is_some_and(|wanted| wanted != run) {
        return Err(walk_lost());
    }
    if consistency == Consistency::Local && replica.applier.progress.borrow().index < reading.least {
        return Err(Failure::not_leader());
    }
    let (reply, answer) = oneshot::channel();
    // The receiver is dropped with the caller's connection.
    let reply = Reply::Call(Box::new(move |outcome| drop(reply.send(outcome))));
    let ticket =
        replica.requests.open_for(user, Duration::from_millis(reading.within_ms.into()), reply, Effect::None)?;
    reads::submit(replica, ticket, consistency, Then::Read(reading.operation));
    let answer = answer.await.map_err(|_| Failure::closed())??;
    let encoded = encode(&(run, &answer))?;
    // It counts as unread until it has been passed on.
    Ok(if unread::is_large(&answer) { unread::holding(encoded, answer) } else { encoded })
}

/// The failure of a walk whose replica is gone.
pub fn walk_lost() -> Failure {
    let message = "This cursor was closed, or its partition moved to another server. Open a new one.";
    Failure::new(Code::Compacted, message)
}

fn reports(core: &Core) -> Result<BTreeMap<u16, Report>, Failure> {
    core.check_layout()?;
    let links = links(core)?;
    let of = |number| match core.groups.get(&group_name(number)) {
        Some(replica) => Some(report(&replica, leading(core, number).is_ok())),
        None => {
            let problem = Some(links.unstarted.lock().get(&number)?.clone());
            Some(Report { id: 0, term: 0, leads: false, ready: false, revision: 0, keys: 0, problem })
        }
    };
    Ok(links.created().iter().filter_map(|link| Some((link.number, of(link.number)?))).collect())
}

fn report(replica: &Core, leads: bool) -> Report {
    let view = replica.leadership.borrow().clone();
    let progress = *replica.applier.progress.borrow();
    let committed = replica.raft().ok().and_then(|raft| raft.data_metrics().borrow_watched().cluster_committed);
    let applied = committed.is_some_and(|committed| committed.index < progress.next_log_index + READY_ENTRIES);
    let problems = replica.problems.present();
    // Slow round trips are only advice. They must not keep a partition from moving off an overloaded server.
    let healthy = problems.len() <= usize::from(replica.problems.has(Problem::RoundTrip));
    Report {
        id: reported_id(replica),
        term: view.term,
        leads,
        ready: view.leader.is_some() && applied && progress.next_log_index > 0 && healthy,
        revision: progress.index,
        keys: replica.reader.as_ref().map_or(0, |reader| reader.entries()),
        problem: (!problems.is_empty()).then(|| problems.join(" ")),
    }
}

/// A replica on a copy reports its former id until it has decided. The leader would otherwise add its provisional id
/// as a learner, which keeps the copy from resuming, and all other copies too if the server stops meanwhile.
fn reported_id(replica: &Core) -> u64 {
    match replica.memory.cluster() {
        Some(_) => replica.memory.of_copy.lock().as_ref().map_or(0, |facts| facts.node),
        None => replica.identity.read().node,
    }
}

/// Fails with `Membership` unless the joining server at `address` has the map's layout, or with the call's error.
pub async fn check_newcomer(core: &Core, name: &str, address: &str) -> Result<(), Failure> {
    let Some(map) = core.applier.placed.borrow().map.clone() else { return Ok(()) };
    let answer = core.network.ask::<AskPartitions>(Target::at(address), Request::Layout, core.call_timeout()).await;
    // The connection may be from before it knew its cluster.
    let Raw(answer) = answer.map_err(|failure| Failure::new(Code::Unavailable, failure.message))?;
    if decode::<Option<Layout>>(&answer)?.as_ref() == map.configured() {
        return Ok(());
    }
    Err(Failure::new(Code::Membership, format!("{name:?} cannot join. {}", other_layout())))
}
