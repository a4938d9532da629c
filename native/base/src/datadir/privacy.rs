//! Keeps other users out of what a node has created in its data directory, which itself may be open to all.

use std::path::Path;
use std::{fs, io};

use super::GROUP;
use crate::runtime::platform;

/// The last is the JVM's, for a `:state-machine`.
const OWN_PREFIXES: [&str; 4] = [GROUP, "deleted-group-", "groups-journal", "user-snapshots"];
/// Belongs to the file system, if one is mounted further down.
const LOST_AND_FOUND: &str = "lost+found";

/// Makes the node's own directories below `dir` private, and the shared WAL. Releases up to 0.6.0 left some open.
pub fn restrict(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if OWN_PREFIXES.iter().any(|prefix| entry.file_name().to_string_lossy().starts_with(prefix)) {
            restrict_tree(&entry)?;
        }
    }
    Ok(())
}

/// A link was made by the operator, and so was its target.
fn restrict_tree(top: &fs::DirEntry) -> io::Result<()> {
    let kind = top.file_type()?;
    if !kind.is_symlink() {
        platform::make_private(&top.path())?;
    }
    if kind.is_dir() {
        for entry in fs::read_dir(top.path())? {
            let entry = entry?;
            if entry.file_type()?.is_dir() && entry.file_name() != LOST_AND_FOUND {
                restrict_tree(&entry)?;
            }
        }
    }
    Ok(())
}
