//! Monitors what a healthy server can run out of: its certificates' validity and disk space.

use std::future::pending;

use tokio::time::{Duration, Instant, sleep};

use crate::base::error::Failure;
use crate::node::core::{Core, DiskSpace};
use crate::node::state::problems::Problem;
use crate::runtime::chance::wall_ms;
use crate::runtime::durable::blocking;
use crate::transport::validity::Validity;
use crate::transport::wire::Wire;

const CERTIFICATE_INTERVAL: Duration = Duration::from_secs(1);
const DISK_INTERVAL: Duration = Duration::from_secs(5);
const REMINDER_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// Runs until dropped. Groups share their node's resources, and simulated nodes have none.
pub async fn watch(core: &Core) {
    if core.config.group.is_none() && core.surroundings.is_none() {
        tokio::join!(watch_certificates(core), watch_disk(core));
    }
    pending().await
}

/// The certificates in use. Both ports read the same files, but a single server may have no Raft port to reload them.
pub fn certificates(core: &Core) -> Vec<Validity> {
    core.clients.wire.get().map_or_else(|| core.network.wire.certificates(), |wire| wire.certificates())
}

async fn watch_certificates(core: &Core) {
    let mut logged = Instant::now();
    while core.config.tls.is_some() {
        let warnings: Vec<String> = certificates(core).iter().filter_map(|one| one.warning(wall_ms())).collect();
        let problem = Failure::invalid(warnings.join(" "));
        if warnings.is_empty() {
            core.problems.clear(Problem::Certificate);
        } else if core.problems.of(Problem::Certificate).as_ref() != Some(&problem)
            || logged.elapsed() > REMINDER_INTERVAL
        {
            tracing::warn!("{problem}");
            logged = Instant::now();
            core.problems.set(Problem::Certificate, problem);
        }
        sleep(CERTIFICATE_INTERVAL).await;
    }
}

/// Samples in the background, so that a hung file system cannot block the status.
async fn watch_disk(core: &Core) {
    loop {
        let directory = core.config.data_dir.clone();
        let sample = blocking(move || {
            let stats = rustix::fs::statvfs(&directory);
            let stats = stats.map_err(|error| Failure::io("Reading the free disk space", &error.into()))?;
            let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize).min(i64::MAX as u64);
            Ok(DiskSpace { free_bytes: bytes(stats.f_bavail), total_bytes: bytes(stats.f_blocks) })
        });
        let sample = sample.await.inspect_err(|failure| tracing::debug!("{failure}"));
        *core.diagnostics.disk.lock() = sample.ok();
        sleep(DISK_INTERVAL).await;
    }
}
