//! The directories of one partition's replica during and after its recovery.
//!
//! ```text
//! DATA_DIR/group-NAME/            the replica
//! DATA_DIR/staged-NAME-CLUSTER/   a recovery that takes effect if the map names CLUSTER: a recovery marker, and the
//!                                 data unless the present replica's is used
//! DATA_DIR/former-NAME-N/         a replica from before a recovery; may be deleted
//! ```

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::recovery_marker::order_recovery_on;
use super::{NODE, delete, group_dir, ordered_in, ordered_revision, stored_in};
use crate::error::Failure;
use crate::runtime::disk::Disk;
use crate::runtime::durable::make_dir;

/// The directories of the group `name` in the data directory `node`. The functions block, and fail with `Io`.
pub struct ReplicaDirs {
    /// The disk that they are on.
    pub disk: Arc<dyn Disk>,
    /// The node's data directory.
    pub node: PathBuf,
    /// The group's name.
    pub name: String,
}

impl ReplicaDirs {
    /// The directory of the replica in use.
    pub fn current(&self) -> PathBuf {
        group_dir(&self.node, &self.name)
    }

    /// The cluster that it belongs to or is about to bootstrap. Also fails with `Corrupt`.
    pub fn cluster(&self) -> Result<Option<[u8; 16]>, Failure> {
        Ok(ordered_in(&self.current())?.or(stored_in(&self.current())?.map(|(identity, _)| identity.cluster)))
    }

    /// Where the recovery as `cluster` is prepared.
    pub fn staged(&self, cluster: [u8; 16]) -> PathBuf {
        self.node.join(format!("staged-{}-{:032x}", self.name, u128::from_be_bytes(cluster)))
    }

    /// Completes that preparation, durably.
    pub fn stage(&self, cluster: [u8; 16], revision: Option<u64>) -> Result<(), Failure> {
        let dir = self.staged(cluster);
        make_dir(self.disk.as_ref(), &dir).map_err(|error| Failure::io(format!("Making {}", dir.display()), &error))?;
        order_recovery_on(self.disk.as_ref(), &dir, cluster, revision)
    }

    /// Makes the closed replica bootstrap `cluster` as staged. Can be repeated after a crash.
    pub fn adopt(&self, cluster: [u8; 16]) -> Result<(), Failure> {
        let staged = self.staged(cluster);
        let current = self.current();
        if staged.join("group-0").exists() {
            self.set_aside(&current)?;
            self.rename(&staged, &current)?;
        } else {
            order_recovery_on(self.disk.as_ref(), &current, cluster, ordered_revision(&staged)?)?;
        }
        self.discard(&staged)
    }

    /// The clusters that have staged files, including those whose removal was interrupted.
    pub fn all_staged(&self) -> Result<Vec<[u8; 16]>, Failure> {
        let dirs = self.list("staged")?.into_iter().chain(self.list("deleted-staged")?);
        Ok(dirs.filter_map(|(cluster, _)| u128::from_str_radix(&cluster, 16).ok()).map(u128::to_be_bytes).collect())
    }

    /// Removes a `staged` directory, but keeps a former replica.
    pub fn discard(&self, staged: &Path) -> Result<(), Failure> {
        if staged.join(NODE).exists() { self.set_aside(staged) } else { delete(self.disk.as_ref(), staged).map(drop) }
    }

    /// Takes the closed replica in `dir` out of use, if there is one.
    pub fn set_aside(&self, dir: &Path) -> Result<(), Failure> {
        if !dir.join(NODE).exists() {
            return delete(self.disk.as_ref(), dir).map(drop);
        }
        let number = self.former()?.map_or(1, |(number, _)| u64::from(number) + 1);
        let aside = self.node.join(format!("former-{}-{number}", self.name));
        self.rename(dir, &aside)?;
        tracing::warn!("An outdated replica was set aside as {}. Delete it once it is not needed.", aside.display());
        Ok(())
    }

    /// The replica that was set aside last, with its number.
    pub fn former(&self) -> Result<Option<(u32, PathBuf)>, Failure> {
        Ok(self.list("former")?.into_iter().filter_map(|(number, dir)| Some((number.parse().ok()?, dir))).max())
    }

    /// Renames one of these directories, durably.
    pub fn rename(&self, from: &Path, to: &Path) -> Result<(), Failure> {
        let moved = self.disk.rename(from, to).and_then(|()| self.disk.sync_dir(&self.node));
        moved.map_err(|error| Failure::io(format!("Moving {} to {}", from.display(), to.display()), &error))
    }

    /// The directories of this `kind`, each with the end of its name.
    fn list(&self, kind: &str) -> Result<Vec<(String, PathBuf)>, Failure> {
        let failed = |error| Failure::io(format!("Reading {}", self.node.display()), &error);
        let prefix = format!("{kind}-{}-", self.name);
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.node).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let name = entry.file_name();
            found.extend(name.to_string_lossy().strip_prefix(&prefix).map(|end| (end.to_owned(), entry.path())));
        }
        found.sort();
        Ok(found)
    }
}
