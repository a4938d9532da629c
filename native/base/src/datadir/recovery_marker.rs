//! The marker file that makes a node bootstrap a new cluster from its data at the next start
//! (`node::bootstrap::recovery`).

use std::path::Path;

use super::{FORMING, INCARNATIONS, WAY_OUT, read, replace, text};
use crate::error::{Code, Failure};
use crate::runtime::disk::{Disk, OsDisk};

/// Its file in the data directory.
pub const FILE: &str = "recovery";
const HEAD: &str = "quorate-recovery 1\ncluster ";

/// Durably marks the stopped node at `dir` to bootstrap `cluster`, at `revision` if given. Fails with `Io`.
pub fn order_recovery(dir: &Path, cluster: [u8; 16], revision: Option<u64>) -> Result<(), Failure> {
    order_recovery_on(&OsDisk, dir, cluster, revision)
}

/// [`order_recovery`] on `disk`.
pub fn order_recovery_on(disk: &dyn Disk, dir: &Path, cluster: [u8; 16], revision: Option<u64>) -> Result<(), Failure> {
    // The peer incarnations and bootstrap state of the old cluster no longer apply.
    for former in [INCARNATIONS, FORMING].map(|name| dir.join(name)).iter().filter(|path| path.exists()) {
        disk.remove(former).map_err(|error| Failure::io(format!("Removing {}", former.display()), &error))?;
    }
    let content = RecoveryMarker { cluster, revision }.print();
    let path = dir.join(FILE);
    replace(disk, &path, content.as_bytes()).map_err(|error| Failure::io(format!("Writing {}", path.display()), &error))
}

/// The cluster that the node of the directory at `dir` is to bootstrap, if any. Fails with `Corrupt` and with `Io`.
pub fn ordered_in(dir: &Path) -> Result<Option<[u8; 16]>, Failure> {
    Ok(order_in(dir)?.map(|order| order.cluster))
}

/// The revision that the operator chose for that cluster, if any. Fails with `Corrupt` and with `Io`.
pub fn ordered_revision(dir: &Path) -> Result<Option<u64>, Failure> {
    Ok(order_in(dir)?.and_then(|order| order.revision))
}

fn order_in(dir: &Path) -> Result<Option<RecoveryMarker>, Failure> {
    let path = dir.join(FILE);
    let Some(data) = read(&path)? else { return Ok(None) };
    let damaged = || Failure::new(Code::Corrupt, format!("{} is damaged. {WAY_OUT}", path.display()));
    RecoveryMarker::parse(&data).map(Some).ok_or_else(damaged)
}

#[derive(Debug, PartialEq, Eq)]
struct RecoveryMarker {
    cluster: [u8; 16],
    revision: Option<u64>,
}

impl RecoveryMarker {
    fn print(&self) -> String {
        let revision = self.revision.map(|revision| format!("revision {revision}\n")).unwrap_or_default();
        text::seal(&format!("{HEAD}{:032x}\n{revision}", u128::from_be_bytes(self.cluster)))
    }

    fn parse(data: &[u8]) -> Option<RecoveryMarker> {
        let mut lines = text::unseal(std::str::from_utf8(data).ok()?)?.strip_prefix(HEAD)?.lines();
        let cluster = u128::from_str_radix(lines.next()?, 16).ok()?.to_be_bytes();
        let revision = match lines.next() {
            Some(line) => Some(line.strip_prefix("revision ")?.parse().ok()?),
            None => None,
        };
        lines.next().is_none().then_some(RecoveryMarker { cluster, revision })
    }
}

#[cfg(test)]
mod tests {
    use quorate_fuzz::{Allowance, fuzz};

    use super::*;

    #[test]
    fn an_order_without_a_revision_has_the_format_of_release_0_3_0() {
        let released = text::seal(&format!("quorate-recovery 1\ncluster {}\n", "ab".repeat(16)));
        let order = RecoveryMarker { cluster: [0xab; 16], revision: None };
        assert_eq!(order.print(), released);
        assert_eq!(RecoveryMarker::parse(released.as_bytes()), Some(order));
    }

    #[test]
    fn fuzz_the_recovery_order() {
        let sample = format!("{HEAD}{}\nrevision 12345\n", "ab".repeat(16)).into_bytes();
        fuzz("recovery order", &[sample], &[], Allowance { fixed: 4 << 10, per_byte: 64 }, |input| {
            if let Some(order) = RecoveryMarker::parse(text::seal(&String::from_utf8_lossy(&input)).as_bytes()) {
                assert_eq!(RecoveryMarker::parse(order.print().as_bytes()), Some(order));
            }
        });
    }
}
