//! Finds the copied parts of a data directory, and records the operator's statement that they are up to date.

use std::path::Path;

use super::{FileId, LOCK, Metadata, NODE, group_dir, groups_in, lock, print, replace, stored_in};
use crate::error::Failure;
use crate::runtime::disk::OsDisk;

/// States that `dir`, with its groups, was copied while its server was stopped, and that the original has not been
/// started since. Copies of `dir` do not inherit this. False if nothing in it is a copy. Fails with `Invalid` when it
/// is not a member's data directory, `Locked` while a server uses it, `Corrupt` and `Io`.
pub fn confirm_copy(dir: &Path) -> Result<bool, Failure> {
    if stored_in(dir)?.is_none() {
        let message = format!("{} contains no cluster data. Name the data directory of a server.", dir.display());
        return Err(Failure::invalid(message));
    }
    let mut confirmed = false;
    let groups = groups_in(dir)?.into_iter().map(|group| group_dir(dir, &group));
    let all = [dir.to_path_buf()].into_iter().chain(groups).map(|dir| Ok((lock(&dir)?, dir)));
    for (lock, dir) in &all.collect::<Result<Vec<_>, Failure>>()? {
        let failed = |error| Failure::io(format!("Confirming {}", dir.display()), &error);
        let place = FileId::of(lock).map_err(failed)?;
        let Some((identity, noted)) = stored_in(dir)? else { continue };
        if noted.place.is_some_and(|noted| !noted.is(place)) {
            let content = print(&identity, &Metadata { confirmed: Some(place), ..noted });
            replace(&OsDisk, &dir.join(NODE), content.as_bytes()).map_err(failed)?;
            confirmed = true;
        }
    }
    Ok(confirmed)
}

/// Whether a group in `dir` has not run since it was copied. One that cannot be read counts as such.
pub(super) fn has_copied_group(dir: &Path) -> bool {
    let is_copy = |group: &Path| {
        let Some(noted) = stored_in(group).ok()?.and_then(|(_, noted)| noted.place) else { return Some(false) };
        Some(!noted.is(FileId::of(&std::fs::File::open(group.join(LOCK)).ok()?).ok()?))
    };
    !groups_in(dir).is_ok_and(|groups| groups.iter().all(|group| is_copy(&group_dir(dir, group)) == Some(false)))
}
