//! Asks a store's voters how much space they have, and limits its leader to what a quorum can take.
//!
//! A voter that does not answer has no space, since the others must then log every write. A follower asks too while it
//! is running out of space itself, so that it knows the limit from the moment it is elected. Its question makes the
//! leader ask in turn, so a cluster with plenty of space sends nothing until its writes have used half of it.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{BATCH_BYTES_MAX, ENTRY_BYTES_MAX};
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::aligned;
use tokio::time::{sleep, sleep_until, timeout};

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::leadership::quorum::Voters;
use crate::node::peers::{Call, Kind, Target};
use crate::node::space::state::capacity::{Assessment, Headroom};
use crate::node::space::state::write_budget::{Limit, WriteBudget};

/// How often to ask while this server is running out of space, or a voter does not answer.
const INTERVAL: Duration = Duration::from_secs(5);
/// The same while a voter is nearly full, so that writes resume within a second of it having space again.
const INTERVAL_NEARLY_FULL: Duration = Duration::from_millis(500);
/// Writes can use half of a voter's space before it is asked again, and the rest must fit the largest batch.
const NEARLY_FULL_BYTES: u64 = 2 * (ENTRY_BYTES_MAX + BATCH_BYTES_MAX) as u64;
/// The least time between two rounds.
const GAP: Duration = Duration::from_millis(5);

/// Each voter's last answer; `None` if it gave none.
type Answers = BTreeMap<u64, Option<Limit>>;

/// Asks a voter how much more data its server can take.
pub struct FreeSpace;

impl Call for FreeSpace {
    const KIND: Kind = Kind::FreeSpace;
    type Request = ();
    type Response = Headroom;
}

/// Answers [`FreeSpace`].
pub async fn answer(core: &Core) -> Result<Headroom, Failure> {
    if core.leads() {
        core.write_budget.recheck.notify_one();
    }
    measure(core).await
}

async fn measure(core: &Core) -> Result<Headroom, Failure> {
    let mut latest = core.space.latest.subscribe();
    if latest.borrow_and_update().is_some() {
        core.space.wanted.notify_one();
        let silent = |_| Failure::new(Code::Unavailable, "The free disk space cannot be read.");
        timeout(core.call_timeout(), latest.changed()).await.map_err(silent)?.map_err(|_| Failure::closed())?;
    }
    Ok(core.space.assessment().map_or(Headroom::UNLIMITED, |latest| latest.room))
}

fn is_running_out(latest: &Option<Assessment>) -> bool {
    latest.is_some_and(|latest| latest.short || latest.room.bytes == 0)
}

/// Runs until dropped.
pub async fn run(core: &Core, raft: &RaftNode) {
    if !core.is_store() {
        return pending().await;
    }
    let mut space = core.space.latest.subscribe();
    let mut leadership = core.leadership.subscribe();
    // `core` keeps these channels open.
    drop(space.wait_for(Option::is_some).await);
    let mut answers = Answers::new();
    let mut asked = BTreeSet::new();
    let mut calls = FuturesUnordered::new();
    let me = *raft.node_id();
    let budget = &core.write_budget;
    loop {
        let voters = Voters::of(core, raft);
        let running_out = is_running_out(&space.borrow());
        drop(leadership.borrow_and_update());
        if core.leads() || running_out {
            let others = voters.addresses().map(|(id, address)| (id, Some(address.to_owned())));
            let all = BTreeMap::from_iter(others.chain([(me, None)]));
            answers.retain(|id, _| all.contains_key(id));
            calls.extend(all.into_iter().filter(|(id, _)| asked.insert(*id)).map(|(id, to)| ask(core, id, to)));
        } else {
            (answers, asked, calls) = Default::default();
            *budget.limit.lock() = Limit::NONE;
        }
        let soon = aligned::next(INTERVAL_NEARLY_FULL);
        let later = aligned::next(INTERVAL);
        let next_round = async {
            sleep(GAP).await;
            tokio::select! {
                biased;
                () = budget.recheck.notified() => {}
                _ = leadership.changed() => {}
                () = space.wait_for(|latest| is_running_out(latest) != running_out).map(drop) => {}
            }
        };
        tokio::pin!(next_round);
        loop {
            tokio::select! {
                biased;
                Some((id, answer)) = calls.next() => {
                    asked.remove(&id);
                    answers.insert(id, answer);
                    if let Some(limit) = quorum_limit(&voters, &answers) {
                        *budget.limit.lock() = limit;
                    }
                }
                () = &mut next_round => break,
                () = sleep_until(soon), if is_any_nearly_full(budget, &answers) => break,
                () = sleep_until(later), if running_out || answers.values().any(Option::is_none) => break,
            }
        }
    }
}

/// A voter does not announce that it has space again. Even if the quorum does not need it now, its last answer decides
/// as soon as another voter stops. The current limit counts too, since it outlasts the answers while no quorum is up.
fn is_any_nearly_full(budget: &WriteBudget, answers: &Answers) -> bool {
    let current = *budget.limit.lock();
    let position = budget.position();
    answers.values().flatten().chain([&current]).any(|limit| limit.end.saturating_sub(position) < NEARLY_FULL_BYTES)
}

/// Asks the voter `id`, which is this node if it has no `address`.
async fn ask(core: &Core, id: u64, address: Option<String>) -> (u64, Option<Limit>) {
    let position = core.write_budget.position();
    let headroom = match address {
        None => measure(core).await,
        Some(address) => core.network.ask::<FreeSpace>(Target::member(id, &address), (), core.call_timeout()).await,
    };
    let headroom =
        headroom.inspect_err(|failure| tracing::trace!("A voter did not say how much space it has: {failure}"));
    (id, headroom.ok().map(|headroom| Limit::new(position, headroom)))
}

/// The highest limit that a quorum reaches; `None` if no quorum answers. Voters count as unlimited until their first
/// answer, so that a full server cannot stop the writes by answering first.
fn quorum_limit(voters: &Voters, answers: &Answers) -> Option<Limit> {
    let known = || answers.values().flatten().copied();
    if planted::is(Defect::SmallestDiskDecides) {
        return known().min_by_key(|limit| limit.end);
    }
    let is_reached = |limit: &Limit| {
        let reaches = |id| answers.get(&id).is_none_or(|answer| answer.is_some_and(|its| its.end >= limit.end));
        voters.surplus(reaches).is_some()
    };
    let limit = known().chain([Limit::NONE]).filter(is_reached).max_by_key(|limit| limit.end)?;
    Some(Limit { recheck_at: known().map(|one| one.recheck_at).min()?, ..limit })
}
