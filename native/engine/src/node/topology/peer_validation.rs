//! Peer validation: persists each member's latest incarnation before exchanging anything else with it. This detects
//! stale copies of a data directory, and two servers with one identity.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use quorate_base::datadir::{self, Comparison, Incarnation};
use quorate_base::error::{Code, Failure};
use quorate_base::runtime::disk::{Disk, OsDisk};
use quorate_base::runtime::durable::blocking;
use quorate_raft::transport::{Peer, PeerValidator};

use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;
use crate::node::topology::machine_check;

/// How long a hanging disk may delay a handshake.
const SAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Validates peers for a node, without keeping the node alive.
pub struct IncarnationValidator(pub Weak<Core>);

impl PeerValidator for IncarnationValidator {
    fn validate(&self, peer: Peer) -> BoxFuture<'static, Result<(), Failure>> {
        let core = self.0.upgrade();
        Box::pin(async move { validate(core.ok_or_else(Failure::closed)?, peer).await })
    }

    fn refused(&self, _address: &str, reason: &Failure) {
        if let Some(core) = self.0.upgrade().filter(|_| reason.code == Code::Locked) {
            report(&core, reason);
        }
    }
}

async fn validate(core: Arc<Core>, peer: Peer) -> Result<(), Failure> {
    machine_check::warn_if_different(&core, &peer);
    let process = Incarnation {
        incarnation: peer.process.incarnation,
        run: peer.process.run,
        name: peer.name.clone(),
        address: peer.address.clone(),
    };
    let members = members(&core);
    {
        let mut incarnations = core.memory.incarnations.lock();
        match incarnations.compare(peer.node, &process) {
            Comparison::Same => return Ok(()),
            Comparison::Known => {
                incarnations.note(peer.node, process, &members);
                return Ok(());
            }
            Comparison::New => incarnations.note(peer.node, process, &members),
            Comparison::Other => {
                let failure = twice(incarnations.of(peer.node), &process);
                drop(incarnations);
                report(&core, &failure);
                return Err(failure);
            }
        }
    }
    // The peer has restarted, and the next server of a rolling restart may be about to stop.
    core.network.reset_backoff();
    *core.diagnostics.last_restart.lock() = Some((peer.node, tokio::time::Instant::now()));
    let writing = blocking(move || write(&core));
    match tokio::time::timeout(SAVE_TIMEOUT, writing).await {
        Ok(Ok(())) => {}
        // A full disk must not disconnect the members.
        Ok(Err(failure)) => tracing::warn!("Cannot save the latest incarnation of {}: {failure}", peer.name),
        Err(_) => tracing::warn!("Saving the latest incarnation of {} takes too long.", peer.name),
    }
    Ok(())
}

fn write(core: &Core) -> Result<(), Failure> {
    let _turn = core.memory.writing.lock();
    let incarnations = core.memory.incarnations.lock().clone();
    let disk: Arc<dyn Disk> =
        core.surroundings.as_ref().map_or_else(|| Arc::new(OsDisk) as _, |around| around.disk.clone());
    datadir::save_incarnations(disk.as_ref(), &core.config.data_dir, &incarnations)
}

fn members(core: &Core) -> Vec<u64> {
    let Some(running) = core.running.read().clone() else { return Vec::new() };
    let metrics = running.raft.server_metrics();
    let metrics = metrics.borrow_watched();
    metrics.membership_config.nodes().map(|(id, _)| *id).collect()
}

fn report(core: &Core, failure: &Failure) {
    if !core.problems.has(Problem::Twice) {
        tracing::warn!("{failure}");
    }
    core.problems.set(Problem::Twice, failure.clone());
}

fn twice(known: Option<&Incarnation>, other: &Incarnation) -> Failure {
    let (start, address) = known.map_or((0, ""), |known| (known.incarnation, known.address.as_str()));
    let message = format!(
        "The server {:?} appears twice: as incarnation {start} of its data directory at {address}, and as \
         incarnation {} at {}, which is rejected. The directory was copied, or restored from an old copy. Stop \
         the server that should not run; if there is only one, move its data directory aside and restart it to \
         join again.",
        other.name, other.incarnation, other.address
    );
    Failure::new(Code::Locked, message)
}
