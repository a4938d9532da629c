//! The arguments and results of recovering a partition that has permanently lost its quorum.

use std::path::PathBuf;

use bytes::{BufMut, Bytes};
use quorate_base::codec::{Reader, put_bytes};
use quorate_base::error::Failure;
use serde::{Deserialize, Serialize};

/// What every forced recovery of partitions risks.
pub const RECOVERY_WARNING: &str = "Recovery can lose acknowledged writes and break atomicity: a transaction across \
                                    partitions may remain applied in only some of them. Check your data's invariants \
                                    afterwards. The lost servers must stay off until their data is erased: together \
                                    they can still form a quorum and acknowledge writes that the recovered store never \
                                    gets.";

/// The data that a partition continues with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecoverFrom {
    /// The reachable replica with the most recent log.
    BestSurvivor,
    /// The replica on this server.
    Survivor(String),
    /// The partition's keys in this backup file, which the node that gets the request reads.
    Backup(PathBuf),
    /// No keys.
    Empty,
}

/// A reachable replica that has data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survivor {
    /// The server that has it.
    pub server: String,
    /// The term of its last log entry.
    pub term: u64,
    /// The index of that entry.
    pub last_entry: u64,
    /// The revision that it has applied; 0 if it is outdated.
    pub revision: u64,
    /// Its keys at that revision.
    pub keys: u64,
    /// An earlier recovery set it aside. It is used only if its server is named.
    pub outdated: bool,
}

/// What is left of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survivors {
    /// Its leader. A partition that has one cannot be recovered.
    pub leader: Option<String>,
    /// The best first.
    pub replicas: Vec<Survivor>,
    /// Those of its servers that did not answer.
    pub unreachable: Vec<String>,
}

impl Survivors {
    /// ```text
    /// answer   := leader text (empty: none) · count u32 · survivor* · count u32 · unreachable text* · warning text
    /// survivor := server text · term u64 · last entry u64 · revision u64 · keys u64 · outdated u8
    /// ```
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        put_bytes(&mut out, self.leader.as_deref().unwrap_or_default().as_bytes());
        out.put_u32_le(self.replicas.len() as u32);
        for one in &self.replicas {
            put_bytes(&mut out, one.server.as_bytes());
            [one.term, one.last_entry, one.revision, one.keys].into_iter().for_each(|number| out.put_u64_le(number));
            out.put_u8(one.outdated.into());
        }
        out.put_u32_le(self.unreachable.len() as u32);
        self.unreachable.iter().for_each(|server| put_bytes(&mut out, server.as_bytes()));
        put_bytes(&mut out, RECOVERY_WARNING.as_bytes());
        out.into()
    }
}

/// An operator's request.
pub struct Order {
    pub partition: u16,
    /// `None` only lists the survivors.
    pub from: Option<RecoverFrom>,
    /// Overrides the revision derived from the clock.
    pub revision: Option<u64>,
}

impl Order {
    /// See [`crate::session::Kind::RecoverPartition`]. Fails with `Invalid`.
    pub fn decode(body: Bytes) -> Result<Order, Failure> {
        let mut reader = Reader::new(body);
        let partition = reader.u16()?;
        let source = reader.u8()?;
        let name = reader.text()?;
        let revision = (reader.remaining() > 0).then(|| reader.u64()).transpose()?;
        reader.end()?;
        let from = match source {
            0 => None,
            1 => Some(RecoverFrom::BestSurvivor),
            2 => Some(RecoverFrom::Survivor(name)),
            3 => Some(RecoverFrom::Backup(name.into())),
            4 => Some(RecoverFrom::Empty),
            other => return Err(Failure::invalid(format!("There is no recovery source {other}."))),
        };
        Ok(Order { partition, from, revision })
    }
}
