//! Keeps snapshots, compactions and the store from filling the disk: the log must always have space for deletes.

use std::fmt::Display;
use std::path::Path;

use crate::error::{Code, Failure};
use crate::runtime::chance::is_inline;
use crate::runtime::disk::{Disk, OsDisk};

/// What is left to the log, unless the volume is smaller than [`SPARE_SHARE`] times this.
const SPARE_BYTES: u64 = 16 << 20;
const SPARE_SHARE: u64 = 32;

/// The space of a file system at one moment.
#[derive(Clone, Copy, Debug)]
pub struct VolumeSpace {
    /// Bytes that unprivileged processes can use.
    pub free: u64,
    /// The capacity in bytes.
    pub total: u64,
}

impl VolumeSpace {
    /// Measures the file system of `path`, which may block. `None` if it reports no size, and in a simulation, whose
    /// runs must not depend on the real disk.
    pub fn at(path: &Path) -> Option<VolumeSpace> {
        let space = (!is_inline()).then(|| OsDisk.space(path).ok().flatten())??;
        Some(VolumeSpace { free: space.free_bytes, total: space.total_bytes })
    }

    /// The bytes that only the log may use.
    pub fn spare(self) -> u64 {
        SPARE_BYTES.min(self.total / SPARE_SHARE)
    }

    /// Whether nothing but the log has space.
    pub fn is_exhausted(self) -> bool {
        self.free < self.spare()
    }

    /// The space after `bytes` have been deleted.
    pub fn after_deleting(self, bytes: u64) -> VolumeSpace {
        VolumeSpace { free: self.free + bytes, ..self }
    }

    /// Whether `bytes` fit without touching the spare.
    pub fn fits(self, bytes: u64) -> bool {
        self.free >= bytes + self.spare()
    }

    /// Fails with `Io` unless `bytes` [fit](VolumeSpace::fits); the message begins with `doing`.
    pub fn check(self, bytes: u64, doing: impl Display) -> Result<(), Failure> {
        if self.fits(bytes) {
            return Ok(());
        }
        let needed = (bytes + self.spare()).div_ceil(1 << 20);
        let free = self.free >> 20;
        let message = format!(
            "{doing} needs {needed} MiB of disk space, but only {free} MiB are free. Delete data, or add at least {} \
             MiB.",
            needed - free
        );
        Err(Failure::new(Code::Io, message))
    }
}

/// [`VolumeSpace::check`] for the file system of `path`; it passes if that cannot be measured.
pub fn check(path: &Path, bytes: u64, doing: impl Display) -> Result<(), Failure> {
    VolumeSpace::at(path).map_or(Ok(()), |room| room.check(bytes, doing))
}
