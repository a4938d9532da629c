//! Routes around a broken link between two servers, through a third.
//!
//! A leader's quorum intersects every connected majority, so some voter reaches both the leader and each server of that
//! majority. One hop is therefore enough. Each server decides for the connections that it opens, for all its groups.
//!
//! A leader without a quorum asks for no relay. It steps down instead (`step_down`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use quorate_base::error::{Code, Failure};
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::aligned;
use quorate_raft::raft_types::Member;
use quorate_raft::transport::Peer;
use quorate_raft::transport::relay::{Onward, Relay};
use tokio::time::{Instant, sleep};

use crate::node::core::Core;
use crate::node::leadership::{check_quorum, quorum, watchdog};
use crate::node::monitoring::state::problems::Problem;
use crate::node::topology::addresses;

/// A direct link is used again after this many successful probes in a row, about one per election timeout.
const HEALED_PROBES: u32 = 8;
/// An unanswered call makes its address suspect for this many election timeouts.
const SUSPECT_TIMEOUTS: u32 = 4;
/// A route that is silent may still be delivering what it was given. It is allowed this speed, for at most this long.
const DRAIN_BYTES_PER_SECOND: u32 = 32 << 10;
const DRAIN_MAX: Duration = Duration::from_secs(30);
/// A relay that has kept up for this many election timeouts is fast enough, so a later silence suggests a broken link.
const SETTLED_TIMEOUTS: u32 = 3;

/// Runs until dropped.
pub async fn run(core: &Core) {
    if core.config.group.is_some() || !core.config.relay || planted::is(Defect::NoRelay) {
        return std::future::pending().await;
    }
    let mut tended = BTreeSet::new();
    let mut tasks = FuturesUnordered::new();
    loop {
        let due = aligned::next(watchdog::period(core) / 2);
        while let Ok(Some(address)) = tokio::time::timeout_at(due, tasks.next()).await {
            tended.remove(&address);
        }
        tokio::time::sleep_until(due).await;
        for address in suspects(core) {
            if tended.insert(address.clone()) {
                tasks.push(tend(core, address));
            }
        }
    }
}

/// Opens a connection to `address` for `from`. Both must be members. Fails with `Refused`, or as the attempt does.
pub async fn serve(core: Arc<Core>, from: Peer, address: String) -> Result<Onward, Failure> {
    let members = if core.config.relay && core.config.group.is_none() { members(&core) } else { BTreeMap::new() };
    if !members.contains_key(&from.node) || name_at(&core, &members, &address).is_none() {
        let message = format!("{} relays only between the members that it knows.", core.config.name);
        return Err(Failure::new(Code::Refused, message));
    }
    // An attempt that hangs must not keep a closed node alive.
    let wire = core.network.wire.clone();
    drop(core);
    wire.onward(&address).await
}

/// The root group's members, if this server is one. Read replicas take no part: there may be many, and they expire.
pub fn members(core: &Core) -> BTreeMap<u64, Member> {
    let membership = match core.raft() {
        Ok(raft) => raft.server_metrics().borrow_watched().membership_config.clone(),
        // A server whose disk is full can still relay.
        Err(_) => core.applier.membership(),
    };
    let members = membership.nodes().filter(|(_, member)| !member.is_read_replica());
    let members: BTreeMap<_, _> = members.map(|(id, member)| (*id, member.clone())).collect();
    let is_member = members.contains_key(&core.identity.read().node) && !core.problems.has(Problem::TakenOut);
    if is_member { members } else { BTreeMap::new() }
}

/// Where the member `id` is reached.
pub fn address(core: &Core, id: u64, member: &Member) -> String {
    core.network.peers.route(id).unwrap_or_else(|| core.config.reach(&member.name, &member.address).into())
}

/// The name of the other member at `address`.
fn name_at(core: &Core, members: &BTreeMap<u64, Member>, address: &str) -> Option<String> {
    let me = core.identity.read().node;
    let mut others = members.iter().filter(|(id, _)| **id != me);
    let found = others.find(|(id, member)| addresses::candidates(core, **id, member).iter().any(|at| at == address));
    found.map(|(_, member)| member.name.clone())
}

/// Applies `look` to the server's root group and to each of its other groups.
pub fn in_groups<T>(core: &Core, look: impl Fn(&Core) -> Vec<T>) -> Vec<T> {
    look(core).into_iter().chain(core.groups.all().iter().flat_map(|group| look(group))).collect()
}

/// The addresses from which any group of this server misses answers.
fn suspects(core: &Core) -> Vec<String> {
    let period = watchdog::period(core);
    in_groups(core, |group| {
        let Ok(raft) = group.raft() else { return Vec::new() };
        let peers = &group.network.peers;
        let mut suspects = Vec::new();
        if check_quorum::leads_others(&raft) {
            if !group.leads() {
                return suspects;
            }
            let membership = raft.server_metrics().borrow_watched().membership_config.clone();
            for id in quorum::silent_for(group, &raft, watchdog::period(group)) {
                let stored = membership.get_node(&id).map(|member| group.config.reach(&member.name, &member.address));
                suspects.extend(peers.route(id).or(stored.map(str::to_owned)));
            }
        }
        for pool in [peers, &group.network.bulk, &group.network.forwarding] {
            suspects.extend(pool.unanswered(period * SUSPECT_TIMEOUTS));
        }
        suspects
    })
}

/// Looks after `address` until it is neither suspect nor relayed, and returns it.
async fn tend(core: &Core, address: String) -> String {
    let wire = &core.network.wire;
    let period = watchdog::period(core);
    let mut healthy_probes = 0;
    let mut sent = 0;
    let mut drained_at = Instant::now();
    let mut last_relay = None;
    let mut kept_up = 0_u32;
    let mut settled_at = SETTLED_TIMEOUTS;
    let mut was_draining = false;
    while name_at(core, &members(core), &address).is_some() {
        let relay = wire.relays().remove(&address);
        let suspect = suspects(core).contains(&address);
        if relay.is_none() && !suspect {
            break;
        }
        // A congested route looks like a broken one. Each switch sends the backlog again, so it might never arrive.
        let now = Instant::now();
        let total = if relay.is_some() { wire.traffic(&address).sent } else { 0 };
        let added = total.checked_sub(std::mem::replace(&mut sent, total)).unwrap_or(total);
        drained_at = (drained_at.max(now) + Duration::from_secs(added) / DRAIN_BYTES_PER_SECOND).min(now + DRAIN_MAX);
        let draining = match &relay {
            Some(relay) if suspect && drained_at > now + period => wire.probe(&relay.address, None, period).await,
            _ => false,
        };
        let changed = std::mem::replace(&mut last_relay, relay.clone()) != relay;
        // Relays that only seem to keep up, because their backlog comes late, must not take turns for ever.
        if std::mem::replace(&mut was_draining, draining) && changed {
            settled_at = settled_at.saturating_mul(2);
        }
        kept_up = if changed || suspect && kept_up < settled_at { 0 } else { kept_up.saturating_add(1) };
        let patient = draining && (kept_up < settled_at || is_sending_snapshot(core, &address));
        let repair = async {
            if suspect && !patient && !wire.probe(&address, relay.as_ref(), period / 2).await {
                reroute(core, &address, draining).await;
            }
        };
        let direct = async { relay.is_some() && !draining && wire.probe(&address, None, period).await };
        let ((), healthy, ()) = tokio::join!(biased; repair, direct, sleep(period));
        healthy_probes = if healthy { healthy_probes + 1 } else { 0 };
        // Otherwise a snapshot that is too much for the direct link would start over for ever.
        if healthy_probes >= HEALED_PROBES && !is_sending_snapshot(core, &address) {
            switch(core, &address, None);
        }
    }
    switch(core, &address, None);
    address
}

fn is_sending_snapshot(core: &Core, address: &str) -> bool {
    let stats = in_groups(core, |group| group.network.peers.stats());
    stats.iter().any(|peer| peer.address == address && peer.snapshot.is_some())
}

/// Chooses the relay that reaches `address` first, unless the direct link works as well. A relay that may be
/// `draining` is only left for a route that answers.
async fn reroute(core: &Core, address: &str, draining: bool) {
    let wire = &core.network.wire;
    let period = watchdog::period(core);
    if draining && wire.probe(address, None, period).await {
        return switch(core, address, None);
    }
    let begun = Instant::now();
    let received = wire.traffic(address).received;
    let mut probes = FuturesUnordered::new();
    for relay in candidates(core, address) {
        probes.push(async move { wire.probe(address, Some(&relay), period * 3).await.then_some(relay) });
    }
    let relay = loop {
        match probes.next().await {
            Some(Some(relay)) => break relay,
            Some(None) => {}
            None => {
                tokio::time::sleep_until(begun + period * 2).await;
                // Unless only new connections are slow, the server or its relay is down.
                if !draining && [0, received].contains(&wire.traffic(address).received) {
                    switch(core, address, None);
                }
                return;
            }
        }
    };
    let decide = async {
        // The server may have been paused until now, or be slow by every route.
        if wire.probe(address, None, period.max(begun.elapsed() * 3 / 2)).await {
            switch(core, address, None);
        } else if suspects(core).iter().any(|suspect| suspect == address) {
            switch(core, address, Some(relay));
            // The address stays suspect until its users have reconnected.
            sleep(period).await;
        }
    };
    // A server logs a warning about a handshake that is broken off.
    tokio::join!(biased; decide, tokio::time::timeout(period, probes.count())).0
}

/// The members that might relay to `target`.
fn candidates(core: &Core, target: &str) -> Vec<Relay> {
    let me = core.identity.read().node;
    let others = members(core).into_iter().filter(|(node, _)| *node != me);
    let relays = others.map(|(node, member)| Relay { node, address: address(core, node, &member), name: member.name });
    relays.filter(|relay| relay.address != target).collect()
}

/// Changes the route to `address`, and reports that in the log and the status.
fn switch(core: &Core, address: &str, relay: Option<Relay>) {
    if !core.network.wire.set_relay(address, relay.clone()) {
        return;
    }
    core.network.reset_backoff();
    core.groups.all().iter().for_each(|group| group.network.reset_backoff());
    let me = &core.config.name;
    let members = members(core);
    let name = |address: &str| name_at(core, &members, address).unwrap_or_else(|| address.to_owned());
    let broken = |address: &str, relay: &Relay| {
        format!("{me} reaches {} only through {}. Repair the link from {me} to {address}.", name(address), relay.name)
    };
    match &relay {
        Some(relay) => {
            let line = core.problems.said.line("relay", broken(address, relay));
            line.into_iter().for_each(|line| tracing::warn!("{line}"));
        }
        None => {
            let line = core.problems.said.line("relay", format!("{me} no longer uses a relay to {}.", name(address)));
            line.into_iter().for_each(|line| tracing::info!("{line}"));
        }
    }
    let sentences: Vec<_> = core.network.wire.relays().iter().map(|(address, relay)| broken(address, relay)).collect();
    if sentences.is_empty() {
        core.problems.clear(Problem::Relay);
    } else {
        core.problems.set(Problem::Relay, Failure::new(Code::Unavailable, sentences.join(" ")));
    }
}
