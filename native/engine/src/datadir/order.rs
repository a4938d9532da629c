//! The order to found a new cluster from the data in a directory. The node carries it out at its next start
//! (`node::tasks::recovery`).

use std::path::Path;

use super::{FORMING, LIVES, WAY_OUT, read, replace, text};
use crate::base::error::{Code, Failure};
use crate::runtime::disk::OsDisk;

/// Its file in the data directory.
pub const FILE: &str = "recovery";
const HEAD: &str = "quorate-recovery 1\ncluster ";

/// Orders the node of the data directory at `dir`, which must not run, to found `cluster`. Durable on return. Fails with `Io`.
pub fn order_recovery(dir: &Path, cluster: [u8; 16]) -> Result<(), Failure> {
    // The new cluster has nothing to do with those whom the node met, or was founding a cluster with.
    for former in [LIVES, FORMING].map(|name| dir.join(name)).iter().filter(|path| path.exists()) {
        std::fs::remove_file(former).map_err(|error| Failure::io(format!("Removing {}", former.display()), &error))?;
    }
    let content = text::seal(&format!("{HEAD}{:032x}\n", u128::from_be_bytes(cluster)));
    let path = dir.join(FILE);
    replace(&OsDisk, &path, content.as_bytes())
        .map_err(|error| Failure::io(format!("Writing {}", path.display()), &error))
}

/// The cluster that the node of the directory at `dir` is to found, if any. Fails with `Corrupt` and with `Io`.
pub fn ordered_in(dir: &Path) -> Result<Option<[u8; 16]>, Failure> {
    let path = dir.join(FILE);
    let Some(data) = read(&path)? else { return Ok(None) };
    let cluster = || {
        let hex = text::unseal(std::str::from_utf8(&data).ok()?)?.strip_prefix(HEAD)?.trim_end();
        u128::from_str_radix(hex, 16).ok().map(u128::to_be_bytes)
    };
    let damaged = || Failure::new(Code::Corrupt, format!("{} is damaged. {WAY_OUT}", path.display()));
    cluster().map(Some).ok_or_else(damaged)
}
