//! Commits a client's write through a local replica of its group, and answers from that replica's result cache.

use std::sync::Arc;
use std::time::Duration;

use openraft::ReadPolicy;
use quorate_base::command::{CLIENT_INCARNATIONS, Command, CommandId};
use quorate_base::error::{Code, Failure};
use quorate_base::limits::REGISTRATIONS_MAX;
use quorate_base::pipelined::Pipelined;
use quorate_base::registrations::Control;
use quorate_session::protocol::{Commands, Write, Written};
use tokio::time::{sleep, timeout};

use crate::node::core::Core;
use crate::node::reads;
use crate::node::writes::state::client_results::{Lookup, fit_response};

/// The pause before a failed proposal is repeated.
const RETRY: Duration = Duration::from_millis(20);

/// Performs `write` for `client`, within a bounded time. Must run on the core thread, unless it has commands.
pub async fn write(replica: &Arc<Core>, client: u64, write: Write) -> Result<Written, Failure> {
    replica.applier.service.check()?;
    if matches!(write, Write::Execute(_) | Write::Pipelined(..)) {
        replica.check_machine_started()?;
    }
    let within = commit_timeout(replica);
    let written = match write {
        Write::Register => timeout(within, register(replica, client)).await.ok().transpose()?,
        Write::Unregister(incarnation) => {
            let command = [Control::Unregister(incarnation).command(client)];
            timeout(within, commit(replica, &command)).await.ok().map(|()| Written::Expired)
        }
        // This incarnation is reserved for `Control`, and lower ones for members.
        Write::Execute(commands) | Write::Pipelined(_, commands) if commands.incarnation <= CLIENT_INCARNATIONS => {
            Some(Written::Expired)
        }
        Write::Execute(commands) => execute(replica, client, None, commands).await,
        Write::Pipelined(place, commands) => execute(replica, client, Some(place), commands).await,
    };
    written.ok_or_else(|| Failure::new(Code::Unavailable, "No leader committed the write in time."))
}

/// Generous, because starting over never helps on a slow cluster. The gateway's lease detects a lost quorum sooner.
pub fn commit_timeout(replica: &Core) -> Duration {
    replica.call_timeout() * 5
}

/// Proposes `commands` until they are committed.
pub async fn commit(replica: &Core, commands: &[Command]) {
    let mut leadership = replica.leadership.subscribe();
    loop {
        drop(leadership.wait_for(|view| view.leader.is_some()).await);
        let proposal = async {
            let committed = replica.clients.relayed.push_fairly(commands.to_vec())?;
            replica.pending.wake.notify_one();
            committed.await.map_err(|_| Failure::not_leader())?
        };
        match proposal.await {
            Ok(()) => return,
            Err(failure) => tracing::debug!("Proposing a client's commands again: {failure}"),
        }
        sleep(RETRY).await;
    }
}

async fn register(replica: &Arc<Core>, client: u64) -> Result<Written, Failure> {
    commit(replica, &[Control::Register.command(client)]).await;
    let committed = loop {
        match reads::read_index(replica, ReadPolicy::ReadIndex).await {
            Ok(index) => break index,
            Err(failure) => tracing::debug!("Confirming a client's registration again: {failure}"),
        }
        sleep(RETRY).await;
    };
    drop(replica.applier.progress.subscribe().wait_for(|progress| progress.next_log_index > committed).await);
    replica.applier.clients.incarnation(client).map(Written::Registered).ok_or_else(|| {
        let message = format!(
            "{REGISTRATIONS_MAX} clients are registered, which is the limit. Close those that are not needed; the \
             registration of a killed client expires after {} seconds.",
            replica.config.client_ttl_ms / 1000
        );
        Failure::new(Code::Overloaded, message)
    })
}

async fn execute(replica: &Core, client: u64, place: Option<Pipelined>, commands: Commands) -> Option<Written> {
    let Commands { incarnation, bodies } = commands;
    let sequences: Vec<u64> = bodies.iter().map(|(sequence, _)| *sequence).collect();
    let results = &replica.applier.clients;
    let lookup = || results.lookup(client, incarnation, &sequences);
    if lookup() == Lookup::Unapplied {
        let low_water = place.map_or_else(|| sequences.first().copied().unwrap_or(0), Pipelined::encode);
        let command =
            |(sequence, body)| Command { id: CommandId { node: client, incarnation, sequence }, low_water, body };
        let commands: Vec<Command> = bodies.into_iter().map(command).collect();
        timeout(commit_timeout(replica), commit(replica, &commands)).await.ok()?;
    }
    let answered = async {
        loop {
            let changed = results.changed.notified();
            match lookup() {
                Lookup::Unapplied if place.is_some_and(|place| results.has_gap(client, place.after)) => {
                    return Lookup::Applied(Vec::new());
                }
                Lookup::Unapplied => changed.await,
                Lookup::Applied(some) if some.len() < sequences.len() => changed.await,
                complete => return complete,
            }
        }
    };
    match timeout(replica.call_timeout(), answered).await.unwrap_or_else(|_| lookup()) {
        Lookup::Expired => Some(Written::Expired),
        Lookup::Applied(executed) => Some(Written::Executed(fit_response(executed))),
        Lookup::Unapplied => None,
    }
}
