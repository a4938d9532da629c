//! Measures directories that may be in use.

use std::fs;
use std::io;
use std::path::Path;

use crate::error::Failure;
use crate::runtime::platform;

/// The total length of the files below `directory`; those deleted meanwhile count as empty. Fails with `Io`.
pub fn bytes_in(directory: &Path) -> Result<u64, Failure> {
    total(directory, fs::Metadata::len)
}

/// As [`bytes_in`], but the space that they take on the disk: both storage engines have sparse files.
pub fn allocated_in(directory: &Path) -> Result<u64, Failure> {
    total(directory, platform::allocated_bytes)
}

fn total(directory: &Path, size: fn(&fs::Metadata) -> u64) -> Result<u64, Failure> {
    measure(directory, size).map_err(|error| Failure::io(format!("Measuring {}", directory.display()), &error))
}

fn measure(path: &Path, size: fn(&fs::Metadata) -> u64) -> io::Result<u64> {
    let bytes = fs::metadata(path).and_then(|found| match found.is_dir() {
        true => fs::read_dir(path)?.map(|entry| measure(&entry?.path(), size)).sum(),
        false => Ok(size(&found)),
    });
    bytes.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(0) } else { Err(error) })
}
