//! The marker file of a replica that deletes its data for another member's (`node::space::reclaiming::fetch`).

use std::io::ErrorKind;
use std::path::Path;

use crate::error::Failure;
use crate::runtime::disk::{Disk, OsDisk};

/// Its file, beside the replica's log.
const FILE: &str = "fetching";

/// Durably marks the directory `replica`. Fails with `Io`.
pub fn write(replica: &Path, content: &[u8]) -> Result<(), Failure> {
    let path = replica.join(FILE);
    super::replace(&OsDisk, &path, content).map_err(|error| Failure::io(format!("Writing {}", path.display()), &error))
}

/// What was written, if there is a marker. Fails with `Io`.
pub fn read(replica: &Path) -> Result<Option<Vec<u8>>, Failure> {
    super::read(&replica.join(FILE))
}

/// Durably removes the marker, if there is one. Fails with `Io`.
pub fn remove(replica: &Path) -> Result<(), Failure> {
    let path = replica.join(FILE);
    match OsDisk.remove(&path).and_then(|()| OsDisk.sync_dir(replica)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        outcome => outcome.map_err(|error| Failure::io(format!("Removing {}", path.display()), &error)),
    }
}
