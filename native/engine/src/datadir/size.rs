//! Measures directories that may be in use.

use std::fs;
use std::io;
use std::path::Path;

use crate::base::error::Failure;

/// The total length of the files below `directory`; those deleted meanwhile count as empty. Fails with `Io`.
pub fn bytes_in(directory: &Path) -> Result<u64, Failure> {
    measure(directory).map_err(|error| Failure::io(format!("Measuring {}", directory.display()), &error))
}

fn measure(path: &Path) -> io::Result<u64> {
    let bytes = fs::metadata(path).and_then(|found| {
        if found.is_dir() { fs::read_dir(path)?.map(|entry| measure(&entry?.path())).sum() } else { Ok(found.len()) }
    });
    bytes.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(0) } else { Err(error) })
}
