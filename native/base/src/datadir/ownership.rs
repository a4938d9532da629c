//! Explains "Permission denied" in a data directory that another user has written to, usually root during a restore.

use std::fs;
use std::path::{Path, PathBuf};

use super::{GROUP, LOCK};
use crate::error::{Code, Failure};
use crate::runtime::platform::{self, ForeignOwner};

/// Adds the cause and the remedy to an `Io` failure, if a part of `dir` belongs to a user who keeps this process out.
pub fn explain(dir: &Path, failure: Failure) -> Failure {
    let foreign = |path: PathBuf| platform::locked_out_of(&path).map(|users| (path, users));
    let found = (failure.code == Code::Io).then(|| parts(dir).into_iter().find_map(foreign)).flatten();
    let Some((path, ForeignOwner { owner, user })) = found else { return failure };
    let message = format!(
        "{}. {} belongs to user {owner}, but this process runs as user {user}. Run chown -R {user} {} as root, and \
         run restore and recover as the server's user.",
        failure.message.trim_end_matches('.'),
        path.display(),
        dir.display()
    );
    Failure::new(Code::Io, message)
}

/// Only the node's own: the root of a volume also has `lost+found`.
fn parts(dir: &Path) -> Vec<PathBuf> {
    // A directory that cannot be listed is itself the answer.
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let groups = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(GROUP));
    [dir.to_owned(), dir.join(LOCK)].into_iter().chain(groups.map(|entry| entry.path())).collect()
}
