//! Renews a session with an unnumbered command, which passes everything that its owner has queued.
//!
//! A numbered command must never overtake, because replicas would drop a client's earlier ones as duplicates. A renewal
//! is idempotent, so it needs no number. The leader answers it, since the caller's own replica may be far behind.

use bytes::{Buf, Bytes};
use quorate_base::command::{Command, CommandId, UNNUMBERED};
use quorate_base::error::{Code, Failure};
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::chance::random_u64;
use quorate_session::coordination::keepalive::TIMEOUT;
use quorate_session::partitions::ROOT_GROUP;
use quorate_session::pending::Pending;
use quorate_store::kv::op::ExpiryOp;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::node::core::Core;
use crate::node::leadership::state::view::Leader;
use crate::node::peers::{Call, Kind, Target};

/// The process that a session belongs to.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Owner {
    /// A member, with the ids that its commands have in the partition.
    Member { node: u64, incarnation: u64 },
    /// The client with this id, in its current registration.
    Client(u64),
}

impl Owner {
    /// The member that sends the commands of `window`. Fails with `Unavailable` before it knows its id.
    pub fn of(window: &Pending) -> Result<Owner, Failure> {
        let unknown = || Failure::new(Code::Unavailable, "This server has not joined a cluster yet.");
        window.identity().map(|(node, incarnation)| Owner::Member { node, incarnation }).ok_or_else(unknown)
    }
}

/// Asks a leader to renew a session. Returns the revision at which that began, or 0 if there is none.
pub struct Renew;

impl Call for Renew {
    const KIND: Kind = Kind::Renew;
    type Request = Renewal;
    type Response = u64;
}

/// The request of [`Renew`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Renewal {
    pub partition: u16,
    pub owner: Owner,
    pub ttl_ms: u64,
}

/// Has the leader of the root group renew a session. Returns the revision at which that began, or 0 if there is none.
pub async fn renew(core: &Core, owner: Owner, ttl_ms: u64) -> Result<u64, Failure> {
    check(core)?;
    // Its application could not release the locks that the session holds.
    core.applier.service.check()?;
    let mut leadership = core.leadership.subscribe();
    let view = leadership.borrow_and_update().clone();
    let renewal = Renewal { partition: ROOT_GROUP, owner, ttl_ms };
    match &view.leader {
        Some(Leader::Me) => commit(core, renewal).await,
        Some(Leader::Other { id, address, .. }) => tokio::select! {
            biased;
            began = call(core, address, Some(*id), renewal) => began,
            _ = leadership.wait_for(|now| now.leader_id() != Some(*id)) => Err(Failure::not_leader()),
        },
        None => Err(Failure::not_leader()),
    }
}

/// Fails unless this node may send unnumbered renewals.
pub fn check(core: &Core) -> Result<(), Failure> {
    core.write_refusal().map_or(Ok(()), Err)
}

/// Passes `renewal` to the leader at `address`, on the connection that carries no data.
pub async fn call(core: &Core, address: &str, leader: Option<u64>, renewal: Renewal) -> Result<u64, Failure> {
    let turns = &core.applier.renewals.calls[usize::from(renewal.partition)];
    let _turn = match renewal.owner {
        Owner::Client(_) => Some(turns.acquire().await.map_err(|_| Failure::closed())?),
        Owner::Member { .. } => None,
    };
    core.network.ask::<Renew>(Target { address, id: leader }, renewal, TIMEOUT).await
}

/// Commits `renewal` in `group`, which must lead. Fails with `NotLeader`, `Unavailable`.
pub async fn commit(group: &Core, renewal: Renewal) -> Result<u64, Failure> {
    let mut leadership = group.leadership.subscribe();
    if !group.leads() {
        return Err(Failure::not_leader());
    }
    if !group.is_store() {
        return Err(Failure::invalid("Only a key-value store has sessions."));
    }
    check(group)?;
    let Some(id) = id_for(group, renewal.owner)? else { return Ok(0) };
    let renewals = &group.applier.renewals;
    let (_expected, outcome) = renewals.expect(id);
    let body = ExpiryOp::Renew { last_ms: renewal.ttl_ms }.encode();
    let committed = renewals.queue.push(vec![Command { id, low_water: 0, body }])?;
    group.pending.wake.notify_one();
    let applied = async {
        committed.await.map_err(|_| Failure::not_leader())??;
        let began: Bytes = outcome.await.map_err(|_| Failure::closed())??;
        Ok((&began[..]).try_get_u64_le().unwrap_or(0))
    };
    let late = |_| Err(Failure::new(Code::Unavailable, "The renewal was not applied in time."));
    tokio::select! {
        biased;
        began = timeout(TIMEOUT, applied) => began.unwrap_or_else(late),
        _ = leadership.wait_for(|view| view.leader != Some(Leader::Me)) => Err(Failure::not_leader()),
    }
}

/// A new id for a renewal; `None` for a client that is not registered.
fn id_for(group: &Core, owner: Owner) -> Result<Option<CommandId>, Failure> {
    // Random, so that the outcome of an earlier renewal is never taken for that of this one.
    let sequence = UNNUMBERED | (random_u64()? >> 2);
    Ok(match owner {
        Owner::Member { node, incarnation } => Some(CommandId { node, incarnation, sequence }),
        Owner::Client(node) => group.applier.clients.registration(node).map(|registration| {
            let numbered = planted::is(Defect::RenewalNumberedOvertakes).then(|| registration.last + 4);
            CommandId { node, incarnation: registration.incarnation(), sequence: numbered.unwrap_or(sequence) }
        }),
    })
}
