//! What a crash leaves of the store's files. They are in the real file system, so the simulated disk does not
//! know them.
//!
//! What was applied in the last second is not in them yet, as in production: the engine gets it from snapshot and log.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use quorate_engine::limits::PARTITIONS_MAX;

use crate::partitioned;

/// Where the node's own store is, and those of its replicas may be.
fn directories(data: &Path) -> impl Iterator<Item = PathBuf> {
    let replicas = (1..=PARTITIONS_MAX as u16).map(|number| partitioned::directory(data, number));
    replicas.chain([data.to_owned()]).map(|data| data.join("group-0/state"))
}

fn unless_absent(removed: io::Result<()>) -> io::Result<()> {
    removed.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// A killed process has not sealed its store. Fails as the file system does.
pub fn unseal(data: &Path) -> io::Result<()> {
    for state in directories(data).filter(|state| state.exists()) {
        let children = fs::read_dir(&state)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
        for generation in children.iter().filter(|child| child.is_dir()).chain([&state]) {
            unless_absent(fs::remove_file(generation.join("sealed")))?;
        }
    }
    Ok(())
}

/// The power cut damaged the store, so that the engine would start with an empty one. Fails as the file system does.
pub fn lose(data: &Path) -> io::Result<()> {
    directories(data).try_for_each(|state| unless_absent(fs::remove_dir_all(state)))
}
