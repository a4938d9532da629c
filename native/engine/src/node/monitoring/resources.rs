//! Monitors what a healthy server can run out of: its certificates' validity, disk space and memory.

use std::future::pending;
use std::sync::Arc;

use quorate_base::error::{Code, Failure};
use quorate_base::limits::LOG_CACHE_BYTES;
use quorate_base::memory::{self, ENTRIES};
use quorate_base::runtime::aligned;
use quorate_base::runtime::chance::wall_ms;
use quorate_base::runtime::disk::{Disk, OsDisk};
use quorate_base::runtime::durable::blocking;
use quorate_raft::transport::validity::Validity;
use quorate_raft::transport::wire::Wire;
use tokio::time::{Duration, Instant, sleep, timeout_at};

use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;
use crate::node::space::state::capacity::{Assessment, STORAGE_FACTOR, Sample, counted_once};

const CERTIFICATE_INTERVAL: Duration = Duration::from_secs(1);
const DISK_INTERVAL: Duration = Duration::from_secs(5);
const SHORT_DISK_INTERVAL: Duration = Duration::from_secs(1);
const MEMORY_INTERVAL: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(10);
const REMINDER_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// A snapshot, a compaction and the log together can need about this many new files.
const FREE_INODES_MIN: u64 = 100;

/// Runs until dropped. Groups share their node's resources.
pub async fn watch(core: &Arc<Core>) {
    if core.config.group.is_none() {
        tokio::join!(watch_certificates(core), watch_space(core), share_memory(core));
    }
    pending().await
}

/// The certificates in use. Both ports read the same files, but a single server may have no Raft port to reload them.
pub fn certificates(core: &Core) -> Vec<Validity> {
    core.clients.wire.get().map_or_else(|| core.network.wire.certificates(), |wire| wire.certificates())
}

/// Limits the cache of the log of `replica` to one of so many `shares`, and to its part of the memory budget.
pub fn limit_log_cache(replica: &Core, shares: u64) {
    if let Some(log) = &*replica.applier.log.lock() {
        log.limit_cache((LOG_CACHE_BYTES / shares as usize).min(memory::fair_share(ENTRIES)));
    }
}

/// Keeps the caches of all replicas within their parts of the budget, which shrink as others start or get busy.
async fn share_memory(core: &Arc<Core>) {
    while core.surroundings.is_none() {
        aligned::tick(MEMORY_INTERVAL).await;
        if memory::budget().is_some() {
            for replica in core.groups.all().iter().chain([core]) {
                limit_log_cache(replica, replica.reader.as_ref().map_or(1, |store| store.shares()));
                replica.reader.iter().for_each(|store| store.trim_history());
            }
        }
    }
}

async fn watch_certificates(core: &Core) {
    let mut logged = Instant::now();
    while core.config.tls.is_some() && core.surroundings.is_none() {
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
        report_handshakes(core);
        sleep(CERTIFICATE_INTERVAL).await;
    }
}

fn report_handshakes(core: &Core) {
    let failures = core.network.wire.failed_handshakes();
    if failures.is_empty() {
        return core.problems.clear(Problem::Handshake);
    }
    let message = format!("{} Check the certificates and CA files of both servers.", failures.join(" "));
    core.problems.update(Problem::Handshake, Failure::new(Code::Refused, message));
}

/// Samples in the background, so that a hung file system cannot block the status.
async fn watch_space(core: &Arc<Core>) {
    let mut logged = (false, None);
    loop {
        let sampled = core.clone();
        match blocking(move || sample(&sampled)).await {
            // There is nothing to run out of.
            Ok(Sample { disk: None, .. }) if core.config.quota_bytes.is_none() => return,
            Ok(sample) => publish(core, sample),
            Err(failure) => tracing::debug!("{failure}"),
        }
        let problem = core.problems.of(Problem::Space);
        // A server at its limit can cross it many times a second.
        if problem.is_some() != logged.0 && logged.1.is_none_or(|at: Instant| at.elapsed() >= LOG_INTERVAL) {
            logged = (problem.is_some(), Some(Instant::now()));
            match &problem {
                Some(problem) => tracing::warn!("{problem}"),
                None => tracing::info!("This server has room for more data again."),
            }
        }
        let next =
            aligned::next(if problem.is_some() || core.space.is_short() { SHORT_DISK_INTERVAL } else { DISK_INTERVAL });
        let _timeout_or_request = timeout_at(next, core.space.wanted.notified()).await;
    }
}

fn sample(core: &Arc<Core>) -> Result<Sample, Failure> {
    let mut sample = Sample::default();
    let mut stores = Vec::new();
    // Before the disk, so that changes that reach it meanwhile are not missed.
    for group in core.groups.all().iter().chain([core]) {
        let Some(reader) = &group.reader else { continue };
        let usage = reader.usage();
        stores.push(reader.split_usage());
        sample.stores += 1;
        sample.data_bytes += usage.data_bytes;
        sample.unwritten_bytes += group.applier.queue.bytes() as u64 + reader.unwritten_bytes();
        sample.unwritten_bytes += reader.backlog_bytes() / STORAGE_FACTOR;
        sample.compacting |= usage.compaction.is_some() || group.snapshots.is_busy();
        sample.compacting |= group.snapshots.directory().has_scratch();
    }
    let disk: &dyn Disk = core.surroundings.as_ref().map_or(&OsDisk, |around| around.disk.as_ref());
    let failed = |error| Failure::io("Reading the free disk space", &error);
    sample.disk = disk.space(&core.config.data_dir).map_err(failed)?;
    sample.free_inodes = disk.free_inodes(&core.config.data_dir).map_err(failed)?;
    Ok(Sample { counted_bytes: counted_once(&stores), ..sample })
}

fn publish(core: &Core, sample: Sample) {
    let new = Assessment::new(&core.config, sample, core.space.assessment().as_ref());
    let groups = core.groups.all();
    for store in groups.iter().flat_map(|group| &group.reader).chain(&core.reader) {
        store.set_disk_reserve(new.reserve_bytes);
    }
    match new.problem(&core.config) {
        Some(problem) => core.problems.update(Problem::Space, Failure::new(Code::NoSpace, problem)),
        None => core.problems.clear(Problem::Space),
    }
    if sample.free_inodes.is_none_or(|free| free >= FREE_INODES_MIN) {
        core.problems.clear(Problem::Inodes);
    } else if !core.problems.has(Problem::Inodes) {
        let message = format!(
            "The file system of {} has fewer than {FREE_INODES_MIN} free inodes. Without one, no file can be created, \
             and writes fail with \"No space left on device\". Delete other files there, or enlarge it; see df -i.",
            core.config.data_dir.display()
        );
        tracing::warn!("{message}");
        core.problems.set(Problem::Inodes, Failure::new(Code::NoSpace, message));
    }
    core.space.latest.send_modify(|latest| *latest = Some(new));
}
