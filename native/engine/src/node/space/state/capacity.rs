//! How much more data a server can take: its free space against its reserve, and its data against its quota.
//!
//! All groups of a node share one [`Space`]. It never influences applying; see [`super::write_budget`] for its effect.

use quorate_base::planted::{self, Defect};
use quorate_base::runtime::disk::DiskSpace;
use quorate_base::runtime::watch;
use quorate_session::config::NodeConfig;
use quorate_store::kv::SplitUsage;
use quorate_store::kv::op::Shortage;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

/// The disk space that a byte of data may take in the storage engine, with its journal.
pub const STORAGE_FACTOR: u64 = 3;
/// The same with its copy in the log.
const WRITE_FACTOR: u64 = STORAGE_FACTOR + 1;
/// A compaction writes a snapshot and a copy of the store.
const COMPACTION_FACTOR: u64 = 2;
/// The default reserve is at least this or a sixteenth of the disk: twice what housekeeping leaves to the log.
const RESERVE_BYTES_MIN: u64 = 32 << 20;
/// Writes resume when a quarter of the reserve, or at most this much, is free beyond it.
const RESUME_BYTES_MAX: u64 = 256 << 20;
/// They resume when the data is this many percent below the quota.
const RESUME_PERCENT: u64 = 5;
/// Reclaiming begins a twentieth of the disk, or at most this much, before the reserve is reached.
const SHORT_BYTES_MAX: u64 = 1 << 30;

/// The measurements of a server.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sample {
    /// Its file system; `None` if that has no known size.
    pub disk: Option<DiskSpace>,
    /// The live data of all its stores.
    pub data_bytes: u64,
    /// What counts towards its quota; see [`counted_once`].
    pub counted_bytes: u64,
    /// How many more files its file system can hold, if that has a limit.
    pub free_inodes: Option<u64>,
    /// Changes that are in their logs, but not yet in their storage.
    pub unwritten_bytes: u64,
    /// The number of those stores.
    pub stores: u64,
    /// Whether one of them is making a copy: a snapshot, a compaction or an export.
    pub compacting: bool,
}

/// The data of a server's `stores` without the temporary copy of a split. The moved keys count in the parent until the
/// child takes over, and in the child from then on.
pub fn counted_once(stores: &[SplitUsage]) -> u64 {
    let counted = |store: &SplitUsage| match store.purging {
        _ if planted::is(Defect::SplitCountsTwice) => store.data_bytes,
        _ if store.importing => 0,
        None => store.data_bytes,
        Some((split, purged_bytes)) => {
            let child = stores.iter().filter_map(|child| child.imported).find(|(filled_by, _)| *filled_by == split);
            let unpurged = child.map_or(0, |(_, moved_bytes)| moved_bytes.saturating_sub(purged_bytes));
            store.data_bytes.saturating_sub(unpurged)
        }
    };
    stores.iter().map(counted).sum()
}

/// What a server tells the leaders of its groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Headroom {
    /// It can take commands of this size in total.
    pub bytes: u64,
    /// What it runs out of after them.
    pub shortage: Shortage,
    /// A group should ask again after this much, because all groups use the same space.
    pub recheck_bytes: u64,
}

impl Headroom {
    /// The space of a server that has no known limit.
    pub const UNLIMITED: Headroom = Headroom { bytes: u64::MAX, shortage: Shortage::Disk, recheck_bytes: u64::MAX };
}

/// A [`Sample`], compared with the server's settings.
#[derive(Clone, Copy, Debug)]
pub struct Assessment {
    /// The measurements.
    pub sample: Sample,
    /// The free space to keep.
    pub reserve_bytes: u64,
    /// What must be freed on the disk before writes resume; 0 unless it is nearly down to the reserve.
    pub missing_bytes: u64,
    /// What must be deleted before writes resume; 0 unless the quota was reached.
    pub excess_bytes: u64,
    /// See [`Space::is_short`].
    pub short: bool,
    /// See [`Space::spare_bytes`].
    spare_bytes: u64,
    /// What the server can still take.
    pub room: Headroom,
    /// The reserve was reached, and the missing bytes have not been freed since.
    disk_full: bool,
    /// The last sample without a compaction.
    idle: Sample,
}

impl Assessment {
    /// Assesses `sample`. The assessment `before` it provides the hysteresis.
    pub fn new(config: &NodeConfig, sample: Sample, before: Option<&Assessment>) -> Assessment {
        let (excess_bytes, below_quota) = quota(config, &sample, before.is_some_and(|before| before.excess_bytes > 0));
        let mut new = Assessment {
            sample,
            reserve_bytes: 0,
            missing_bytes: 0,
            excess_bytes,
            short: false,
            spare_bytes: u64::MAX,
            room: Headroom::UNLIMITED,
            disk_full: before.is_some_and(|before| before.disk_full),
            idle: before.filter(|_| sample.compacting).map_or(sample, |before| before.idle),
        };
        if let Some(disk) = sample.disk {
            new.assess_disk(config, disk);
        }
        // The quota is soft: overwrites add nothing, so only a new sample can tell whether it is reached.
        if excess_bytes > 0 && !new.disk_full {
            (new.room.bytes, new.room.shortage) = (0, Shortage::Quota);
        }
        if new.room.bytes > 0 {
            new.room.recheck_bytes = (new.room.bytes / 2).min(below_quota) / sample.stores.max(1);
        }
        new
    }

    fn assess_disk(&mut self, config: &NodeConfig, disk: DiskSpace) {
        let default = (config.log_bytes / 4).max(RESERVE_BYTES_MIN.min(disk.total_bytes / 16));
        let fixed = config.disk_reserve_bytes.unwrap_or(default.min(disk.total_bytes / 4));
        let for_compaction = if config.compaction_reserve { self.sample.data_bytes * COMPACTION_FACTOR } else { 0 };
        self.reserve_bytes = fixed.saturating_add(for_compaction);
        if self.reserve_bytes == 0 {
            self.disk_full = false;
            return;
        }
        let free = self.free_without_compaction(disk).min(disk.free_bytes.saturating_add(for_compaction));
        let required = self.reserve_bytes;
        let available = free.saturating_sub(self.sample.unwritten_bytes * STORAGE_FACTOR);
        let margin = (self.reserve_bytes / 4).min(RESUME_BYTES_MAX);
        self.missing_bytes = required.saturating_add(margin).saturating_sub(available);
        self.disk_full = available <= required || (self.disk_full && self.missing_bytes > 0);
        let near = (disk.total_bytes / 20).min(SHORT_BYTES_MAX).max(margin + margin.min(fixed / 4));
        self.short = self.missing_bytes > 0 || free <= required.saturating_add(near);
        self.spare_bytes = if self.short { 0 } else { disk.free_bytes.saturating_sub(fixed + near) };
        self.room.bytes = if self.disk_full { 0 } else { (available - required) / WRITE_FACTOR };
    }

    /// A compaction that uses its part of the reserve must not stop the writes, so its copy counts as free.
    fn free_without_compaction(&self, disk: DiskSpace) -> u64 {
        let written = self.sample.data_bytes.saturating_sub(self.idle.data_bytes) * WRITE_FACTOR;
        self.idle.disk.map_or(0, |idle| idle.free_bytes.saturating_sub(written)).max(disk.free_bytes)
    }

    /// What an operator must do, if anything.
    pub fn problem(&self, config: &NodeConfig) -> Option<String> {
        let cause = match (self.sample.disk, config.quota_bytes) {
            (Some(_), _) if self.missing_bytes > 0 => format!(
                "This server's disk is nearly full, and it keeps {} in reserve. Delete data, or enlarge the disk by \
                 {}.",
                size(self.reserve_bytes),
                size(self.missing_bytes)
            ),
            (_, Some(quota)) if self.excess_bytes > 0 => format!(
                "This server's data has reached its quota of {}. Delete {}, or raise the quota.",
                size(quota),
                size(self.excess_bytes)
            ),
            _ => return None,
        };
        Some(format!("{cause} Writes that add data are refused, and schedules wait, unless a majority has room."))
    }
}

/// What must be deleted, and what may be added.
fn quota(config: &NodeConfig, sample: &Sample, was_reached: bool) -> (u64, u64) {
    let Some(quota) = config.quota_bytes else { return (0, u64::MAX) };
    let used = sample.counted_bytes;
    let excess = used.saturating_sub(quota - quota / 100 * RESUME_PERCENT);
    (if was_reached || used >= quota { excess } else { 0 }, quota.saturating_sub(used))
}

/// Rounded up, so that the text seldom changes, and an amount to free is enough.
fn size(bytes: u64) -> String {
    if bytes < 1 << 20 {
        format!("{} KiB", bytes.div_ceil(1 << 10))
    } else {
        format!("{} MiB", bytes.div_ceil(1 << 20))
    }
}

/// A server's latest [`Assessment`].
pub struct Space {
    /// `None` until there is something to measure.
    pub latest: watch::Sender<Option<Assessment>>,
    /// Asks for a new sample.
    pub wanted: Notify,
}

impl Default for Space {
    fn default() -> Space {
        Space { latest: watch::channel(None).0, wanted: Notify::new() }
    }
}

impl Space {
    /// The latest assessment.
    pub fn assessment(&self) -> Option<Assessment> {
        *self.latest.borrow()
    }

    /// Whether the free space is near or below the reserve, so that whatever can be reclaimed should be now.
    pub fn is_short(&self) -> bool {
        self.assessment().is_some_and(|latest| latest.short)
    }

    /// How large a temporary copy could be at the last sample without making the server [short](Space::is_short) of
    /// space. It may use the reserve for compactions.
    pub fn spare_bytes(&self) -> u64 {
        self.assessment().map_or(u64::MAX, |latest| latest.spare_bytes)
    }

    /// The free space at the last sample.
    pub fn free_bytes(&self) -> Option<u64> {
        Some(self.assessment()?.sample.disk?.free_bytes)
    }

    /// The free space that only housekeeping and deletes may use.
    pub fn reserve_bytes(&self) -> u64 {
        self.assessment().map_or(0, |latest| latest.reserve_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn config() -> NodeConfig {
        NodeConfig::new("a", [("a".into(), String::new())].into(), "unused")
    }

    fn sample(free_mib: u64, data_mib: u64) -> Sample {
        let disk = Some(DiskSpace { free_bytes: free_mib * MIB, total_bytes: 10_000 * MIB });
        Sample { disk, data_bytes: data_mib * MIB, counted_bytes: data_mib * MIB, stores: 1, ..Sample::default() }
    }

    /// Whether the server has space after each of `samples`.
    fn has_room<const N: usize>(config: &NodeConfig, samples: [Sample; N]) -> [bool; N] {
        let mut last = None;
        samples.map(|sample| {
            last = Some(Assessment::new(config, sample, last.as_ref()));
            last.is_some_and(|last| last.room.bytes > 0)
        })
    }

    #[test]
    fn writes_stop_at_the_reserve_and_resume_well_above_it() {
        let samples = [70, 64, 70, 79, 80, 70].map(|free| sample(free, 0));
        assert_eq!(has_room(&config(), samples), [true, false, false, false, true, true]);
        let off = NodeConfig { disk_reserve_bytes: Some(0), ..config() };
        assert_eq!(Assessment::new(&off, sample(0, 0), None).room.bytes, u64::MAX);
    }

    #[test]
    fn writes_stop_at_the_quota_and_resume_below_it() {
        let config = NodeConfig { quota_bytes: Some(100 * MIB), ..config() };
        let samples = [99, 100, 96, 94, 99].map(|data| sample(5_000, data));
        assert_eq!(has_room(&config, samples), [true, false, false, true, true]);
    }

    #[test]
    fn the_keys_of_a_split_count_once_in_each_phase() {
        let store = |data_bytes| SplitUsage { data_bytes, ..SplitUsage::default() };
        let parent = |data_bytes, purged| SplitUsage { purging: Some((7, purged)), ..store(data_bytes) };
        let child = |data_bytes| SplitUsage { imported: Some((7, 40)), ..store(data_bytes) };
        let copy = SplitUsage { importing: true, ..store(40) };
        let phases = [[store(100), copy], [parent(100, 0), copy], [parent(100, 0), child(40)], [store(60), child(40)]];
        assert_eq!(phases.map(|stores| counted_once(&stores)), [100; 4]);
        assert_eq!(counted_once(&[parent(100 - 30 + 2, 30), child(40 + 5)]), 107, "writes during the purge count");
    }

    #[test]
    fn changes_on_their_way_to_the_storage_count() {
        assert_eq!(has_room(&config(), [Sample { unwritten_bytes: 16 * MIB, ..sample(100, 0) }]), [false]);
    }

    #[test]
    fn only_a_compaction_may_use_its_part_of_the_reserve() {
        let config = NodeConfig { compaction_reserve: true, ..config() };
        let compacting = |free, data| Sample { compacting: true, ..sample(free, data) };
        let samples = [sample(2_100, 1_000), compacting(500, 1_000), compacting(460, 1_010), sample(2_000, 1_010)];
        assert_eq!(has_room(&config, samples), [true, true, false, false]);
    }

    #[test]
    fn an_export_may_borrow_the_reserve_for_compactions() {
        let config = NodeConfig { compaction_reserve: true, ..config() };
        let before = Assessment::new(&config, sample(2_700, 1_000), None);
        assert!(before.spare_bytes > 2_000 * MIB);
        let during = Assessment::new(&config, Sample { compacting: true, ..sample(900, 1_000) }, Some(&before));
        assert!(!during.short && during.spare_bytes > 0);
    }

    #[test]
    fn reclaiming_begins_before_writes_stop() {
        let assessed = [5_000, 500].map(|free| Assessment::new(&config(), sample(free, 0), None));
        assert_eq!(assessed.map(|one| (one.short, one.problem(&config()).is_some())), [(false, false), (true, false)]);
    }
}
