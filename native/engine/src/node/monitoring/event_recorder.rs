//! Records notable events in the node's [`EventLog`](crate::node::monitoring::state::event_log::EventLog).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_base::runtime::aligned;
use quorate_session::observer::{LeaderEvent, Role};

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::monitoring::snapshot_transfers::Sending;
use crate::node::monitoring::state::event_log::Kind;
use crate::node::monitoring::state::problems::Problem;

/// How often the node is sampled.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A log sync or a process pause of this length is recorded.
const SLOW: Duration = Duration::from_millis(250);

/// The previous sample.
#[derive(Default)]
struct Seen {
    /// Whether there is a connection, by server.
    connected: BTreeMap<String, bool>,
    problems: BTreeSet<String>,
    members: String,
}

/// Watches until dropped.
pub async fn run(core: &Arc<Core>, raft: &RaftNode) {
    let mut seen = Seen::default();
    let mut transfers = Sending::default();
    // The root group already records the pauses and broken connections of a partition's node.
    let interval = if core.config.is_partition() { POLL_INTERVAL * 4 } else { POLL_INTERVAL };
    loop {
        let due = aligned::next(interval);
        tokio::time::sleep_until(due).await;
        let term = core.leadership.borrow().term;
        let late = due.elapsed();
        if late >= SLOW {
            core.diagnostics.events.note_slow(Kind::Pause, term, late);
        }
        let sync = core.applier.log.lock().as_ref().map_or(0, |log| log.take_longest_sync_us());
        if Duration::from_micros(sync) >= SLOW {
            core.diagnostics.events.note_slow(Kind::Disk, term, Duration::from_micros(sync));
        }
        match core.diagnostics.events.take_late() {
            0 => {}
            1 => core.diagnostics.events.note(Kind::Refused, term, "A request timed out.".into()),
            many => core.diagnostics.events.note(Kind::Refused, term, format!("{many} requests timed out.")),
        }
        seen.poll(core, raft, term);
        transfers.sample(core);
    }
}

impl Seen {
    fn poll(&mut self, core: &Core, raft: &RaftNode, term: u64) {
        let peers = core.network.peers.stats();
        let known: BTreeSet<&String> = peers.iter().map(|peer| peer.name.as_ref().unwrap_or(&peer.address)).collect();
        self.connected.retain(|who, _| known.contains(who));
        for peer in peers {
            let who = peer.name.unwrap_or(peer.address);
            let before = self.connected.insert(who.clone(), peer.connected);
            match (before, peer.connected) {
                (Some(true), false) => {
                    core.diagnostics.events.note(Kind::Connection, term, disconnected(&who, peer.last_error));
                }
                (Some(false), true) => {
                    core.diagnostics.events.note(Kind::Connection, term, format!("{who} answers again."))
                }
                _ => {}
            }
        }
        let mut problems: BTreeSet<String> = core.problems.present().into_iter().collect();
        // This one comes and goes with the load, so its monitor records it.
        if let Some(advice) = core.problems.of(Problem::RoundTrip) {
            problems.remove(&advice.message);
        }
        for new in problems.difference(&self.problems) {
            core.diagnostics.events.note(Kind::Problem, term, new.clone());
        }
        self.problems = problems;
        let members = members(raft);
        if !members.is_empty() && members != self.members {
            core.diagnostics.events.note(Kind::Members, term, format!("The members are {members}."));
            self.members = members;
        }
    }
}

fn disconnected(who: &str, error: Option<String>) -> String {
    // The transport's own sentence names the address instead of the server.
    let own = error.as_deref().and_then(|error| error.strip_prefix("The connection to ")?.split_once(' '));
    match (own, &error) {
        (Some((_address, what)), _) => format!("The connection to {who} {what}"),
        (None, Some(error)) => format!("The connection to {who} broke: {error}"),
        (None, None) => format!("The connection to {who} broke."),
    }
}

fn members(raft: &RaftNode) -> String {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let members = &metrics.membership_config;
    let voters: BTreeSet<u64> = members.voter_ids().collect();
    let mut names: Vec<String> = members
        .nodes()
        .map(
            |(id, member)| {
                if voters.contains(id) { member.name.clone() } else { format!("{} (no vote yet)", member.name) }
            },
        )
        .collect();
    names.sort();
    names.join(", ")
}

/// The follower `who` lacks entries that it has acknowledged to this leader.
pub fn forgot(core: &Core, who: &str) {
    let text = format!(
        "{who} lost entries that it had on its disk, so they are being resent. Check that disk: if a majority \
         loses synced data, acknowledged writes are lost."
    );
    if let Some(text) = core.problems.said.line("forgot", text) {
        tracing::warn!("{}{text}", core.config.of_group());
        core.diagnostics.events.note_loss(core.leadership.borrow().term, text);
    }
}

/// Why the leader or this node's role changed, in words.
pub fn tell(core: &Core, event: &LeaderEvent) {
    let me = &core.config.name;
    let term = event.term;
    let timeout = Duration::from_millis(core.config.election_timeout_ms);
    let heard = core.diagnostics.arrivals.last().map(|at| match at.elapsed() {
        quiet if quiet >= timeout => format!("nothing was heard from it for {} ms", quiet.as_millis()),
        _ => "it transferred leadership, or another server started an election".into(),
    });
    let silent = match &event.old_leader {
        Some(old) if old != me => {
            format!("{old} is no longer the leader: {}.", heard.unwrap_or_else(|| "it is silent".into()))
        }
        _ => String::new(),
    };
    let text = match (event.old_role, event.new_role, &event.new_leader) {
        (_, Role::Closed, _) => format!("{me} was closed."),
        (_, Role::Leader, _) => format!("{me} was elected leader of term {term}."),
        (_, Role::Candidate, _) => format!("{silent} {me} started an election.").trim_start().to_string(),
        (_, _, Some(leader)) => format!("{leader} leads in term {term}."),
        (Role::Leader, ..) => format!("{me} stepped down: no majority answered it, or there is a newer term."),
        _ if silent.is_empty() => return,
        _ => silent,
    };
    core.diagnostics.events.note(Kind::Election, term, text + &core.diagnostics.events.around() + &slowest_link(core));
}

/// The slowest connection, if its round trip takes a notable part of an election timeout; begins with a space, or is
/// empty.
fn slowest_link(core: &Core) -> String {
    let peers = core.network.peers.stats();
    let slowest = peers.iter().filter(|peer| peer.connected).max_by_key(|peer| peer.round_trip_us);
    let Some((peer, us)) = slowest.and_then(|peer| Some((peer, peer.round_trip_us?))) else { return String::new() };
    if us / 1_000 * 4 < core.config.election_timeout_ms {
        return String::new();
    }
    format!(" A round trip to {} takes {} ms.", peer.name.as_ref().unwrap_or(&peer.address), us / 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broken_connection_is_mentioned_once() {
        let error = "The connection to 127.0.0.1:1 broke: reset by peer.";
        assert_eq!(disconnected("c", Some(error.into())), "The connection to c broke: reset by peer.");
        assert_eq!(disconnected("c", Some("No answer.".into())), "The connection to c broke: No answer.");
    }
}
