//! The file that holds the time of the cluster's last backup (`node::backup::last_backup`).

use std::path::Path;

use super::{read, replace, text};
use crate::error::{Code, Failure};
use crate::runtime::disk::Disk;

const FILE: &str = "last-backup";
const HEAD: &str = "quorate-last-backup 1\ncluster ";

/// The last backup of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupRecord {
    /// A restore or a recovery changes this id, so that the record no longer applies.
    pub cluster: [u8; 16],
    /// When the backup was taken, in ms since 1970.
    pub time_ms: u64,
}

impl BackupRecord {
    /// The record in the data directory `dir`, if any. Fails with `Corrupt`, `Io`.
    pub fn load(dir: &Path) -> Result<Option<BackupRecord>, Failure> {
        let path = dir.join(FILE);
        let damaged =
            || Failure::new(Code::Corrupt, format!("{} is damaged; the next backup replaces it.", path.display()));
        read(&path)?.map(|data| BackupRecord::parse(&data).ok_or_else(damaged)).transpose()
    }

    /// Stores it in the data directory `dir`, durably. Calls must not overlap. Fails with `Io`.
    pub fn save(&self, disk: &dyn Disk, dir: &Path) -> Result<(), Failure> {
        let path = dir.join(FILE);
        replace(disk, &path, self.print().as_bytes())
            .map_err(|error| Failure::io(format!("Writing {}", path.display()), &error))
    }

    fn print(&self) -> String {
        text::seal(&format!("{HEAD}{:032x}\ntime {}\n", u128::from_be_bytes(self.cluster), self.time_ms))
    }

    fn parse(data: &[u8]) -> Option<BackupRecord> {
        let mut lines = text::unseal(std::str::from_utf8(data).ok()?)?.strip_prefix(HEAD)?.lines();
        let cluster = u128::from_str_radix(lines.next()?, 16).ok()?.to_be_bytes();
        Some(BackupRecord { cluster, time_ms: lines.next()?.strip_prefix("time ")?.parse().ok()? })
    }
}

#[cfg(test)]
mod tests {
    use quorate_fuzz::{Allowance, fuzz};

    use super::*;

    #[test]
    fn fuzz_the_last_backup() {
        let sample = format!("{HEAD}{}\ntime 12345\n", "ab".repeat(16)).into_bytes();
        fuzz("last backup", &[sample], &[], Allowance { fixed: 4 << 10, per_byte: 64 }, |input| {
            if let Some(record) = BackupRecord::parse(text::seal(&String::from_utf8_lossy(&input)).as_bytes()) {
                assert_eq!(BackupRecord::parse(record.print().as_bytes()), Some(record));
            }
        });
    }
}
