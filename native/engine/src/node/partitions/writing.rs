//! Forwards commands to the leaders of their partitions and returns the outcomes.
//!
//! One batch per partition is in flight at a time, which preserves order. Retries go to the current leader and are
//! idempotent: replicas drop duplicates and return the cached outcome (`result_cache`).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use quorate_base::cluster_version::BASELINE;
use quorate_base::command::{Batch, BatchBuilder};
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX};
use quorate_session::coordination::keepalive::{Keepalive, more_than};
use quorate_session::delivery;
use quorate_session::partitions::map::user;
use quorate_session::partitions::{ROOT_GROUP, Routes};
use quorate_session::pending::{Needs, Pending, Reply};
use quorate_session::router::Sender;
use quorate_store::kv::op::Txn;
use tokio::time::{Instant, sleep};

use super::{calls, watching};
use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;
use crate::node::partition_service::{self, Executed, Request};
use crate::node::partitions::state::links::{Link, Links};
use crate::node::peers::messages::decode;
use crate::node::topology::foreign;
use crate::node::writes::renewals::{self, Owner, Renewal};

/// Accepts a command for the key-value store, and returns its ticket. Fails as [`crate::node::Node::submit`].
pub fn submit(core: &Core, body: Bytes, timeout: Duration, reply: Reply) -> Result<u64, Failure> {
    // An undivided store does not pay for decoding.
    let txn = core.links().map(|_| core.check_layout().and_then(|()| Txn::decode(body.clone()))).transpose()?;
    core.router.submit(core, (body, txn), timeout, reply)
}

/// Runs the router until dropped.
pub async fn route(core: &Core) {
    core.router.run(core, core.applier.links.subscribe(), core.observer.as_ref()).await;
}

impl Sender for Core {
    fn id(&self) -> u64 {
        self.pending.identity().map_or(0, |(node, _)| node)
    }

    fn routes(&self) -> Arc<Routes> {
        self.applier.links.routes()
    }

    fn window(&self, partition: u16) -> &Pending {
        self.link(partition).map_or(&self.pending, |link| &link.pending)
    }

    fn admit(&self, partition: u16, _body: &Bytes) -> Result<Needs, Failure> {
        if partition != ROOT_GROUP {
            return self.problems.of(Problem::TakenOut).map_or(Ok(Needs::NOTHING), Err);
        }
        // A command before the map would make this a store without partitions.
        Ok(Needs { map: self.config.partitions.is_some(), ..Needs::NOTHING })
    }

    fn can_reach(&self, partition: u16) -> bool {
        // A removed server has no leaders, but `admit` has the better error.
        self.problems.has(Problem::TakenOut)
            || match self.link(partition) {
                Some(link) => link.leader.borrow().is_some(),
                None => self.leadership.borrow().leader.is_some(),
            }
    }

    fn has_session(&self, partition: u16) -> bool {
        // Commands for the root group are not inspected. One renewal finds out.
        self.link(partition).is_none_or(|link| *link.session_writes.borrow() > 0)
    }

    fn keep_session(&self, partition: u16) {
        if let Some(link) = self.link(partition) {
            link.session_writes.send_modify(|writes| *writes += 1);
        }
    }
}

/// Releases the commands that wait for a cluster version when the root group reaches it. Runs until dropped.
pub async fn follow_cluster_version(core: &Core, links: &Links) {
    let mut progress = core.applier.progress.subscribe();
    for version in BASELINE..=core.config.cluster_version {
        if progress.wait_for(|progress| progress.cluster_version >= version).await.is_ok() {
            links.created().iter().for_each(|link| link.pending.reach(Needs::version(version)));
        }
    }
    std::future::pending().await
}

/// Sends what is submitted, until dropped.
pub async fn run(core: &Arc<Core>, link: &Link) {
    while link.pending.identity().is_none() {
        match core.pending.identity() {
            Some((node, incarnation)) => link.pending.identify(user(node), incarnation),
            None => sleep(core.partition_poll_interval()).await,
        }
    }
    foreign::first_probes(core).await;
    let mut fastest = Duration::MAX;
    let mut group = None;
    loop {
        // Commands that found no leader were never sent, and their callers learn that.
        let leader = calls::leader(link).await;
        if let Some(failure) = core.write_refusal() {
            delivery::deliver(link.pending.refuse_unsent(&failure), core.observer.as_ref());
        }
        let current = core.map().and_then(|map| map.partition(link.number)?.cluster);
        // A recovered partition may have forgotten a command whose effect a split has carried elsewhere.
        if std::mem::replace(&mut group, current).is_some_and(|former| Some(former) != current) {
            let message = "The partition was recovered, so the command may or may not have taken effect. Read the data \
                           to find out.";
            delivery::deliver(link.pending.abandon_sent(&Failure::new(Code::Timeout, message)), core.observer.as_ref());
        }
        let next = async {
            delivery::deliver(link.pending.refuse_growth(), core.observer.as_ref());
            let mut batch = BatchBuilder::default();
            match link.pending.take(BATCH_COMMANDS_MAX, BATCH_BYTES_MAX, Instant::now(), &mut batch) {
                Some(_) => send(core, link, &leader, group, batch.finish(0, 0)).await.map(|()| true),
                None => Ok(false),
            }
        };
        match core.applier.links.batch_limit.run(link.pending.in_flight(), &mut fastest, next).await {
            Ok(true) => {}
            Ok(false) => link.pending.wake.notified().await,
            Err(failure) => {
                tracing::debug!("Resending commands to partition {}: {failure}", link.number);
                link.pending.rewind(0);
                sleep(calls::RETRY).await;
            }
        }
    }
}

async fn send(
    core: &Arc<Core>,
    link: &Link,
    leader: &str,
    group: Option<[u8; 16]>,
    batch: Batch,
) -> Result<(), Failure> {
    let request = Request::Execute(link.number, group, batch);
    let executed: Vec<Executed> = decode(&calls::call_leader(core, link, leader, request, core.call_timeout()).await?)?;
    watching::advance_read_floor(core, link, executed.iter().map(|(_, index, _)| *index).max().unwrap_or(0)).await;
    let failure = |(code, message)| Failure::new(Code::of(code).unwrap_or(Code::Internal), message);
    let outcomes = executed.into_iter().map(|(sequence, index, result)| (sequence, index, result.map_err(failure)));
    delivery::deliver(link.pending.resolve(outcomes), core.observer.as_ref());
    Ok(())
}

/// [`renewals::renew`] for a partition.
pub async fn renew(core: &Core, link: &Link, owner: Owner, ttl_ms: u64) -> Result<u64, Failure> {
    renewals::check(core)?;
    let mut known = link.leader.subscribe();
    let renewal = Renewal { partition: link.number, owner, ttl_ms };
    let leader = known.borrow_and_update().clone().ok_or_else(|| calls::no_leader(link))?;
    let renewing = async {
        if leader == core.config.name {
            let replica = partition_service::leading(core, link.number)?;
            return renewals::commit(&replica, renewal).await;
        }
        renewals::call(core, &calls::address(core, &leader)?, None, renewal).await
    };
    let began = tokio::select! {
        biased;
        began = renewing => began,
        _ = known.wait_for(|known| known.as_ref().is_some_and(|known| *known != leader)) => Err(Failure::not_leader()),
    };
    if began.as_ref().is_err_and(calls::is_retryable) {
        link.doubt(&leader);
    }
    began
}

/// Renews this node's session in the partition after its first ephemeral write. Runs until dropped.
pub async fn renew_session(core: &Core, link: &Link) {
    let written = |seen| more_than(&link.session_writes, seen);
    let submit = |command, timeout| link.pending.call(command, Needs::NOTHING, timeout);
    let bypass = |ttl_ms| async move { renew(core, link, Owner::of(&link.pending)?, ttl_ms).await };
    let next_leader = || {
        let mut leader = link.leader.subscribe();
        async move { leader.changed().map(drop).await }
    };
    Keepalive { session: &core.own_session, partition: link.number, heartbeat: None }
        .run(written, submit, bypass, next_leader)
        .await;
}
