//! Keeps a read replica in its cluster: it joins, and rejoins whenever it was removed.

use std::time::Duration;

use quorate_base::error::{Code, Failure};
use quorate_raft::raft_types::{Member, MemberKind, Membership};
use quorate_session::delivery;
use quorate_session::pending::Pending;
use tokio::time::sleep;

use super::changes::{membership, no_such_member, probe_timeout};
use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;
use crate::node::peers::Target;
use crate::node::peers::calls::Join;
use crate::node::peers::messages::Change;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until dropped.
pub async fn stay(core: &Core, raft: &RaftNode) {
    let id = *raft.node_id();
    let config = &core.config;
    let kind = MemberKind::ReadReplica { ttl_ms: config.read_replica_ttl_ms };
    let me = Member { name: config.name.clone(), address: config.address().into(), kind };
    let quiet = Duration::from_millis(config.election_timeout_ms) * 2;
    let mut attempts = 0;
    loop {
        let present = membership(raft);
        // A removed member is not told; it just gets no more appends.
        let led = core.diagnostics.arrivals.last().is_some_and(|last| last.elapsed() < quiet);
        let outcome = if led && present.get_node(&id) == Some(&me) {
            Ok(())
        } else {
            let servers = contacts(core, &present);
            join(core, &servers[attempts % servers.len()], id, &me).await
        };
        let retry = outcome.as_ref().is_err_and(|failure| failure.code != Code::Membership);
        attempts += usize::from(outcome.is_err());
        report(core, outcome);
        sleep(if retry { Duration::from_millis(config.retry_ms) } else { CHECK_INTERVAL }).await;
    }
}

/// The addresses to ask: the leader, the voters, then the configured servers, of which a replica has at least one.
pub(super) fn contacts(core: &Core, present: &Membership) -> Vec<String> {
    let leader = core.leadership.borrow().leader_id();
    let voters = leader.into_iter().chain(present.voter_ids()).filter_map(|id| present.get_node(&id));
    let voters = voters.map(|voter| core.config.reach(&voter.name, &voter.address).to_owned());
    let mut distinct = Vec::new();
    for address in voters.chain(core.config.peers().map(|(_, address)| address.clone())) {
        if !distinct.contains(&address) {
            distinct.push(address);
        }
    }
    distinct
}

async fn join(core: &Core, server: &str, id: u64, me: &Member) -> Result<(), Failure> {
    let ask = |if_member| async move {
        let applied = core.applier.last_queued();
        let change = Change::JoinReplica { id, member: me.clone(), if_member, applied };
        core.network.ask::<Join>(Target::at(server), change, probe_timeout(core) * 2).await
    };
    match ask(core.diagnostics.arrivals.last().is_some()).await {
        Err(failure) if failure == no_such_member(&me.name) => {
            abandon_sent(core);
            ask(false).await
        }
        outcome => outcome,
    }
}

/// The cluster eventually forgets which commands of a former member it has applied, so they must not be resent.
fn abandon_sent(core: &Core) {
    let message = "This read replica was removed while the command was in flight; it may have taken effect.";
    let abandon = |pending: &Pending| {
        let unsent = pending.unsent_from();
        pending.skip(0, |sequence| sequence < unsent, &Failure::new(Code::Timeout, message))
    };
    let mut due = abandon(&core.pending);
    due.extend(core.due_in_partitions(abandon));
    delivery::deliver(due, core.observer.as_ref());
}

fn report(core: &Core, outcome: Result<(), Failure>) {
    match outcome {
        Ok(()) => core.problems.clear(Problem::ReadReplica),
        Err(failure) if failure.code == Code::Membership => {
            if !core.problems.has(Problem::ReadReplica) {
                tracing::warn!("{}{failure}", core.config.of_group());
            }
            core.problems.set(Problem::ReadReplica, failure);
        }
        Err(failure) => return core.wait_for(format!("Waiting to join the cluster as a read replica: {failure}")),
    }
    *core.diagnostics.waiting_for.lock() = None;
}
