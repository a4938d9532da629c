//! Makes long snapshot transfers visible in the log, the events and the status.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use quorate_base::machine::Outcome;
use tokio::time::{Instant, timeout};

use crate::node::core::Core;
use crate::node::monitoring::state::event_log::Kind;

/// A transfer that ends sooner is not mentioned.
const LONG: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// A snapshot that this node is sending.
#[derive(Clone, Debug)]
pub struct SnapshotTransfer {
    /// The receiver.
    pub server: String,
    /// The group whose snapshot it is; `None` for the group that reports it.
    pub group: Option<String>,
    /// What has been sent so far.
    pub sent_bytes: u64,
    /// The size of the snapshot.
    pub total_bytes: u64,
}

/// The snapshots that `core` is sending. Those of a root group include its node's other groups.
pub fn sending(core: &Core) -> Vec<SnapshotTransfer> {
    let mut all = of(core, None);
    if core.config.group.is_none() {
        all.extend(core.groups.all().iter().flat_map(|group| of(group, group.config.group.as_ref())));
    }
    all
}

fn of(core: &Core, group: Option<&String>) -> Vec<SnapshotTransfer> {
    let transfers = core.network.peers.stats().into_iter().filter_map(|peer| {
        let (sent_bytes, total_bytes) = peer.snapshot?;
        let server = peer.name.unwrap_or(peer.address);
        Some(SnapshotTransfer { server, group: group.cloned(), sent_bytes, total_bytes })
    });
    transfers.collect()
}

#[derive(Clone, Copy)]
struct Observed {
    began: Instant,
    logged: Option<Instant>,
}

/// The transfers of the previous sample, each by its description.
#[derive(Default)]
pub struct Sending(BTreeMap<String, Observed>);

impl Sending {
    /// Reports the long transfers that have begun, progressed or ended. The root group does so for all groups.
    pub fn sample(&mut self, core: &Core) {
        if core.config.group.is_some() {
            return;
        }
        let mut ended = std::mem::take(&mut self.0);
        let name = &core.config.name;
        for transfer in sending(core) {
            let group = transfer.group.map(|group| format!(" of group \"{group}\"")).unwrap_or_default();
            let what = format!("a snapshot{group} to {}", transfer.server);
            let mut seen = ended.remove(&what).unwrap_or(Observed { began: Instant::now(), logged: None });
            if seen.logged.map_or(seen.began.elapsed() >= LONG, |at| at.elapsed() >= PROGRESS_INTERVAL) {
                let sent = mib(transfer.sent_bytes);
                let total = mib(transfer.total_bytes);
                let text = format!("{name} is sending {what}: {sent:.1} of {total:.1} MiB.");
                // Progress would push the other events out.
                match seen.logged.replace(Instant::now()) {
                    None => announce(core, text),
                    Some(_) => tracing::info!("{text}"),
                }
            }
            self.0.insert(what, seen);
        }
        for (what, seen) in ended.iter().filter(|(_, seen)| seen.logged.is_some()) {
            announce(core, format!("The transfer of {what} ended after {} s.", seen.began.elapsed().as_secs()));
        }
    }
}

/// Awaits the installation of a snapshot from the server `from`, and reports it if it takes long. A failure is logged
/// where it occurs.
pub async fn receive(core: Weak<Core>, from: String, installation: impl Future<Output = Outcome>) -> Outcome {
    let began = Instant::now();
    tokio::pin!(installation);
    if let Ok(outcome) = timeout(LONG, &mut installation).await {
        return outcome;
    }
    let tell = |what: String| {
        if let Some(core) = core.upgrade() {
            announce(&core, format!("{} {what}.", core.config.name));
        }
    };
    tell(format!("is receiving a snapshot from {from}"));
    let answer = installation.await?;
    tell(format!("received the snapshot from {from} in {} s", began.elapsed().as_secs()));
    Ok(answer)
}

fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

fn announce(core: &Core, text: String) {
    tracing::info!("{}{text}", core.config.of_group());
    let term = core.leadership.borrow().term;
    core.diagnostics.events.note(Kind::Snapshot, term, text);
}
