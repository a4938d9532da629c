//! Serves a linearizable or lease get from this server's own replica of the key's partition.
//!
//! The replica passes the same read barrier as a follower of an unpartitioned store, so concurrent gets share one
//! ReadIndex call, and none needs a task. If the replica fails or is slow, the get goes to the partition's leader.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use quorate_base::error::{Code, Failure};
use quorate_base::machine::Outcome;
use quorate_base::planted::{self, Defect};
use quorate_session::partitions::group_name;
use quorate_session::pending::Reply;
use quorate_session::requests::{APPLICATION, Effect};
use quorate_session::session::Consistency;
use quorate_store::kv::op::{Read, with_splits};
use tokio::time::Instant;

use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;
use crate::node::partition_service;
use crate::node::partitions::state::links::{Link, Links, ReplicaFailure};
use crate::node::reads;
use crate::node::reads::state::read_queue::Then;

/// A get that this server's replica is likely to answer quickly.
pub struct ReplicaGet {
    core: Arc<Core>,
    replica: Arc<Core>,
    partition: u16,
    consistency: Consistency,
    operation: Bytes,
    /// An answer from before this revision would go back in time, or ignore a split.
    min_revision: u64,
}

/// The replica's answer, which the caller has not seen yet.
pub struct Found {
    pub partition: u16,
    pub revision: u64,
    pub body: Bytes,
}

impl ReplicaGet {
    /// `None` unless `operation` is a get, and the replica is in a state to answer it.
    pub fn prepare(core: &Arc<Core>, consistency: Consistency, operation: &Bytes) -> Option<ReplicaGet> {
        let links = core.links().filter(|_| consistency != Consistency::Local)?;
        let Ok(Read::Get { key }) = Read::decode(operation) else { return None };
        let routes = links.routes();
        let link = links.to(routes.owner(&key))?;
        let replica = partition_service::replica(core, link.number).ok()?;
        if !is_usable(core, links, link) || !has_recovered(core, link, &replica) {
            return None;
        }
        let operation = match routes.splits_of(link.number) {
            0 => operation.clone(),
            splits => with_splits(splits, operation.to_vec()).into(),
        };
        Some(ReplicaGet {
            core: core.clone(),
            replica,
            partition: link.number,
            consistency,
            operation,
            min_revision: link.read_floor.load(Ordering::Acquire).max(routes.valid_from(link.number)),
        })
    }

    /// Reads for the open request `ticket`. `done` gets `None` if the leader must be asked; it runs on an engine thread
    /// and must not block. Fails with `Closed` or `Overloaded`, and then never calls `done`.
    pub fn submit(self, ticket: u64, done: impl FnOnce(Option<Found>) + Send + 'static) -> Result<(), Failure> {
        let ReplicaGet { core, replica, partition, consistency, operation, min_revision } = self;
        let user = user_of(&core, ticket);
        let began = Instant::now();
        let heartbeat = Duration::from_millis(core.config.heartbeat_ms);
        // The leader must have time too.
        let patience = core.requests.deadline(ticket).map_or(heartbeat, |end| heartbeat.min((end - began) / 2));
        let applier = replica.applier.clone();
        let is_unconfirmed = planted::is(Defect::ReplicaGetUnconfirmed);
        let reply = Reply::Call(Box::new(move |outcome: Outcome| {
            // A split or a transaction that is in the way would hold up the leader too.
            let is_blocked = outcome.as_ref().is_err_and(|failure| matches!(failure.code, Code::Moved | Code::Busy));
            let found = outcome.ok().and_then(|body| {
                let revision = u64::from_le_bytes(*body.first_chunk()?);
                (revision >= min_revision).then_some(Found { partition, revision, body })
            });
            let has_failed = found.is_none() && !is_blocked;
            if let Some(link) = core.applier.links.to(partition).filter(|_| has_failed || began.elapsed() > heartbeat) {
                let revision = applier.progress.borrow().index;
                *link.replica_failure.lock() = Some(ReplicaFailure { at: Instant::now(), revision });
            }
            done(found);
        }));
        let ticket = replica.requests.open_for(user, patience, reply, Effect::None)?;
        let consistency = if is_unconfirmed { Consistency::Local } else { consistency };
        reads::submit(&replica, ticket, consistency, Then::Read(operation));
        Ok(())
    }
}

fn is_usable(core: &Core, links: &Links, link: &Link) -> bool {
    let has_caught_up = || {
        let heard = links.heard.lock();
        let report = heard.get(&core.config.name).and_then(|own| own.replicas.as_ref()?.get(&link.number));
        report.is_some_and(|report| report.ready)
    };
    !core.problems.has(Problem::TakenOut) && is_here(core, link.number) && has_caught_up()
}

/// After a failure, the replica gets no reads for a while, and none for as long as it seems to be stuck.
fn has_recovered(core: &Core, link: &Link, replica: &Core) -> bool {
    let mut failure = link.replica_failure.lock();
    failure.take_if(|failure| {
        let revision = replica.applier.progress.borrow().index;
        let is_stuck = revision == failure.revision && revision < link.read_floor.load(Ordering::Acquire);
        !is_stuck && failure.at.elapsed() >= core.call_timeout()
    });
    failure.is_none()
}

/// Whether the map gives this server a complete replica of `partition`, and that replica is in service.
pub fn is_here(core: &Core, partition: u16) -> bool {
    let map = core.map();
    let me = &core.config.name;
    map.is_some_and(|map| map.partition(partition).is_some_and(|one| one.is_on(me) && !one.joining.contains(me)))
        && core.groups.get(&group_name(partition)).is_none_or(|replica| !replica.applier.service.is_out())
}

/// The user of `ticket` as replicas know it: they tell this server's application from those of the others.
pub fn user_of(core: &Core, ticket: u64) -> u64 {
    let user = core.requests.user(ticket).filter(|user| *user != APPLICATION);
    user.unwrap_or_else(|| core.identity.read().node)
}
