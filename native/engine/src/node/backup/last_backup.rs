//! Spreads the time of the cluster's last backup, and keeps it on disk.
//!
//! It is not replicated state: a backup would then be a write, and would contain a stale record of itself. Instead
//! the members tell their leader, the leader tells the members, and the latest time wins. A cluster that has never
//! been backed up sends nothing.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::datadir::BackupRecord;
use quorate_base::error::Failure;
use quorate_base::runtime::aligned;
use quorate_base::runtime::chance::wall_ms;
use quorate_base::runtime::disk::{Disk, OsDisk};
use quorate_base::runtime::durable::blocking;
use tokio::time::timeout_at;

use crate::node::core::Core;
use crate::node::peers::members::Contact;
use crate::node::peers::{Call, Kind, members};
use crate::node::topology::machine_check::STATE_MACHINE;

/// How often the time is repeated, for members that were away.
const INTERVAL: Duration = Duration::from_secs(5);
/// A time further ahead comes from a wrong clock, and would hide every later backup.
const CLOCK_SKEW_MS_MAX: u64 = 3_600_000;

/// Whether this group has backups of its own. Partitions are in their store's, and a `:state-machine` has none.
pub fn applies(core: &Core) -> bool {
    !core.config.is_partition() && core.config.machine_name.as_deref() != Some(STATE_MACHINE)
}

/// When the last backup of this cluster was taken, in ms since 1970.
pub fn time_ms(core: &Core) -> Option<u64> {
    let known = (*core.last_backup.known.lock())?;
    is_valid(&known, core.cluster()).then_some(known.time_ms)
}

fn is_valid(record: &BackupRecord, cluster: Option<[u8; 16]>) -> bool {
    Some(record.cluster) == cluster && record.time_ms <= wall_ms().saturating_add(CLOCK_SKEW_MS_MAX)
}

fn learn(core: &Core, time_ms: u64) -> Result<(), Failure> {
    let cluster = core.cluster().ok_or_else(|| core.not_ready())?;
    let record = BackupRecord { cluster, time_ms };
    if !is_valid(&record, Some(cluster)) {
        return Err(Failure::invalid("The backup's time is in the future; check the servers' clocks."));
    }
    let mut known = core.last_backup.known.lock();
    if known.is_none_or(|known| !is_valid(&known, Some(cluster)) || known.time_ms < time_ms) {
        *known = Some(record);
        core.last_backup.changed.notify_one();
    }
    Ok(())
}

/// See [`crate::node::Node::record_backup`].
pub fn record(core: &Core, time_ms: u64) -> Result<(), Failure> {
    if core.is_closing() {
        return Err(Failure::closed());
    }
    learn(core, time_ms)?;
    // The other members still get it, and `run` tries again.
    if let Err(failure) = save(core) {
        tracing::warn!("Cannot save the time of the last backup: {failure}");
    }
    // They are in it. One that has no cluster was started later.
    let groups = core.named_groups();
    groups.iter().filter(|group| group.cluster().is_some()).try_for_each(|group| learn(group, time_ms))
}

/// Tells a member when the last backup was taken, in ms since 1970.
pub struct AnnounceBackup;

impl Call for AnnounceBackup {
    const KIND: Kind = Kind::LastBackup;
    type Request = u64;
    type Response = ();
}

/// Answers [`AnnounceBackup`].
pub fn answer(core: &Core, time_ms: u64) -> Result<(), Failure> {
    learn(core, time_ms)
}

fn save(core: &Core) -> Result<(), Failure> {
    let mut saved = core.last_backup.saved.lock();
    let known = *core.last_backup.known.lock();
    if let Some(record) = known.filter(|_| known != *saved) {
        let disk: &dyn Disk = match &core.surroundings {
            Some(around) => around.disk.as_ref(),
            None => &OsDisk,
        };
        record.save(disk, &core.config.data_dir)?;
        *saved = known;
    }
    Ok(())
}

/// Runs until dropped.
pub async fn run(core: &Arc<Core>) {
    if core.last_backup.known.lock().is_none() {
        core.last_backup.changed.notified().await;
    }
    loop {
        let saving = core.clone();
        if let (Err(failure), ()) = tokio::join!(blocking(move || save(&saving)), tell(core)) {
            tracing::debug!("Cannot save the time of the last backup: {failure}");
        }
        let _timeout_or_change = timeout_at(aligned::next(INTERVAL), core.last_backup.changed.notified()).await;
    }
}

async fn tell(core: &Core) {
    let Some(time_ms) = time_ms(core) else { return };
    let Some(leader) = core.leadership.borrow().leader_name().map(str::to_owned) else { return };
    let mut receivers = members::others(&core.config, &core.applier.membership());
    receivers.retain(|member| leader == core.config.name || leader == member.name);
    let targets = receivers.iter().map(Contact::target);
    let responses = core.network.ask_all::<AnnounceBackup>(targets, &time_ms, core.call_timeout());
    for failure in responses.await.into_iter().filter_map(Result::err) {
        tracing::trace!("A member did not take the time of the last backup: {failure}");
    }
}
