//! Settles the transactions of coordinators that died or stalled, in the groups that this node leads.
//!
//! Every step is idempotent and safe beside a live coordinator or another resolver, so timing affects only progress.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use quorate_base::error::{Code, Failure};
use quorate_base::machine::Outcome;
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::aligned;
use quorate_base::runtime::chance::random_u64;
use quorate_session::partitions::ROOT_GROUP;
use quorate_session::pending::Needs;
use quorate_session::protocol::{Commands, Write, Written};
use quorate_store::kv::op::{TwoPhase, TxnId, Verdict, unpack};
use quorate_store::kv::{CommittedTxn, PreparedTxn};
use tokio::time::{Instant, sleep_until};

use super::calls;
use crate::node::core::Core;
use crate::node::partition_service;
use crate::node::writes::client_commands;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The least time that a coordinator gets.
const GRACE: Duration = Duration::from_secs(2);

enum Leftover {
    Intent { decider: u16, epoch: u64, extension_ms: u16 },
    Commit { verdict: Verdict, participants: Vec<u16> },
}

impl Leftover {
    fn extension(&self) -> Duration {
        match self {
            Leftover::Intent { extension_ms, .. } => Duration::from_millis((*extension_ms).into()),
            Leftover::Commit { .. } => Duration::ZERO,
        }
    }
}

/// Runs until dropped.
pub async fn run(core: &Arc<Core>) {
    let mut due = BTreeMap::new();
    let mut settling = FuturesUnordered::new();
    loop {
        let now = Instant::now();
        let before = std::mem::take(&mut due);
        for group in std::iter::once(ROOT_GROUP).chain(core.all_links().map(|link| link.number)) {
            for (id, leftover) in leftovers(core, group) {
                // An intent that reuses an id must not inherit an extension.
                let key = (group, id, leftover.extension());
                let mut at = before.get(&key).copied().unwrap_or(now + grace(core) + leftover.extension());
                if at <= now && !planted::is(Defect::IntentsNeverResolved) {
                    settling.push(settle(core, group, id, leftover));
                    at = now + grace(core);
                }
                due.insert(key, at);
            }
        }
        let next = aligned::next(POLL_INTERVAL);
        loop {
            tokio::select! {
                biased;
                Some(settled) = settling.next() => if let Err(failure) = settled {
                    tracing::debug!("A transaction is not resolved yet: {failure}");
                },
                () = sleep_until(next) => break,
            }
        }
    }
}

/// Grows with the election timeout, or no transaction could commit in a slow cluster.
fn grace(core: &Core) -> Duration {
    GRACE.max(core.call_timeout())
}

fn leftovers(core: &Arc<Core>, group: u16) -> Vec<(TxnId, Leftover)> {
    let replica = if group == ROOT_GROUP { Some(core.clone()) } else { partition_service::replica(core, group).ok() };
    let Some(reader) = replica.as_ref().filter(|replica| replica.leads()).and_then(|led| led.reader.as_ref()) else {
        return Vec::new();
    };
    let intent =
        |PreparedTxn { id, decider, epoch, extension_ms }| (id, Leftover::Intent { decider, epoch, extension_ms });
    let commit = |CommittedTxn { id, verdict, participants }| (id, Leftover::Commit { verdict, participants });
    reader.intents().into_iter().map(intent).chain(reader.commits().into_iter().map(commit)).collect()
}

async fn settle(core: &Arc<Core>, group: u16, id: TxnId, leftover: Leftover) -> Outcome {
    let finish = |partition, verdict| call(core, partition, TwoPhase::Finish { id, verdict, keep: true });
    match leftover {
        Leftover::Intent { decider, epoch, .. } => {
            let verdict: Verdict = unpack(&call(core, decider, TwoPhase::Resolve { id, epoch }).await?)?;
            tracing::debug!("Resolving {id:?} in partition {group}: {verdict:?}.");
            finish(group, verdict).await
        }
        Leftover::Commit { verdict, mut participants } => {
            // A recovery may have lost the split that created a participant, and its intent with it.
            if participants.iter().any(|number| *number != ROOT_GROUP && core.link(*number).is_none()) {
                let map = calls::confirmed_map(core).await?;
                participants.retain(|number| *number == ROOT_GROUP || map.partition(*number).is_some());
            }
            if !planted::is(Defect::CommitRecordDroppedEarly) {
                try_join_all(participants.into_iter().map(|partition| finish(partition, verdict))).await?;
            }
            call(core, group, TwoPhase::Forget { ids: vec![id] }).await
        }
    }
}

async fn call(core: &Arc<Core>, partition: u16, command: TwoPhase) -> Outcome {
    let window = match core.link(partition) {
        Some(link) => &link.pending,
        None if partition != ROOT_GROUP => {
            return Err(Failure::new(Code::Unavailable, format!("Partition {partition} is not known here yet.")));
        }
        None if !core.config.forward && !core.leads() => return call_as_client(core, command.encode()?).await,
        None => &*core.pending,
    };
    window.call(command.encode()?, Needs::NOTHING, grace(core) * 2).await
}

/// A server that does not forward its own commands to the root group's leader still relays those of clients.
async fn call_as_client(core: &Arc<Core>, body: Bytes) -> Outcome {
    let client = random_u64()?;
    let lost = || Failure::new(Code::Timeout, "The root group did not answer.");
    let write = |write| client_commands::write(core, client, write);
    let Written::Registered(incarnation) = write(Write::Register).await? else { return Err(lost()) };
    let written = write(Write::Execute(Commands { incarnation, bodies: vec![(1, body)] })).await;
    write(Write::Unregister(incarnation)).await?;
    let Written::Executed(mut executed) = written? else { return Err(lost()) };
    executed.pop().ok_or_else(lost)?.2
}
