//! The file that lists the configured servers that belong to other clusters (`node::topology::foreign`).

use std::collections::BTreeMap;
use std::path::Path;

use super::{read, replace, text};
use crate::cluster_id::ClusterId;
use crate::error::{Code, Failure};
use crate::runtime::disk::Disk;

const FILE: &str = "foreign-peers";
const HEAD: &str = "quorate-foreign-peers 1\ncluster ";

/// The servers of other clusters that a node has met.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignRecord {
    /// The node's own cluster. A restore or a recovery changes this id, so that the record no longer applies.
    pub cluster: ClusterId,
    /// The cluster of each, by its configured name.
    pub peers: BTreeMap<String, ClusterId>,
}

impl ForeignRecord {
    /// The record in the data directory `dir`, if any. Fails with `Corrupt`, `Io`.
    pub fn load(dir: &Path) -> Result<Option<ForeignRecord>, Failure> {
        let path = dir.join(FILE);
        let damaged = || {
            let message = format!("{} is damaged. Delete it; the node asks the other servers again.", path.display());
            Failure::new(Code::Corrupt, message)
        };
        read(&path)?.map(|data| ForeignRecord::parse(&data).ok_or_else(damaged)).transpose()
    }

    /// Stores it in the data directory `dir`, durably. Calls must not overlap. Fails with `Io`.
    pub fn save(&self, disk: &dyn Disk, dir: &Path) -> Result<(), Failure> {
        let path = dir.join(FILE);
        replace(disk, &path, self.print().as_bytes())
            .map_err(|error| Failure::io(format!("Writing {}", path.display()), &error))
    }

    fn print(&self) -> String {
        let hex = |cluster: &ClusterId| format!("{:032x}", u128::from_be_bytes(*cluster));
        let peers: Vec<String> =
            self.peers.iter().map(|(name, cluster)| format!("{} {name}\n", hex(cluster))).collect();
        text::seal(&format!("{HEAD}{}\n{}", hex(&self.cluster), peers.concat()))
    }

    fn parse(data: &[u8]) -> Option<ForeignRecord> {
        let id = |hex: &str| u128::from_str_radix(hex, 16).ok().map(u128::to_be_bytes);
        let peer = |line: &str| line.split_once(' ').and_then(|(cluster, name)| Some((name.to_owned(), id(cluster)?)));
        let mut lines = text::unseal(std::str::from_utf8(data).ok()?)?.strip_prefix(HEAD)?.split_terminator('\n');
        let cluster = id(lines.next()?)?;
        Some(ForeignRecord { cluster, peers: lines.map(peer).collect::<Option<_>>()? })
    }
}
