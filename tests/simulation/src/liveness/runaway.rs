//! Writers that never stop adding keys, and the clean-up after them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use quorate_engine::kv::op::{Read, ScanAnswer, Txn, Write};
use quorate_engine::session::Consistency::Linearizable;
use quorate_engine::{Code, Failure};
use tokio::time::sleep;

use super::filling::Filling;
use super::probe::{POLL, Probe};
use super::waits::{BOUND, Group, Id, User};
use crate::store::operations::text;

/// One in so many writes is a transaction across partitions.
const ACROSS: u64 = 7;

/// What the writers were told.
#[derive(Default)]
pub struct Outcomes {
    /// Whether a writer that is refused deletes a key, so that the cluster keeps crossing its limit.
    pub churning: bool,
    /// The keys that must exist.
    pub acknowledged: BTreeSet<Bytes>,
    /// The keys that must not.
    pub refused: BTreeSet<Bytes>,
    /// How often each user was refused.
    pub refusals: BTreeMap<User, u64>,
}

/// See the module.
#[derive(Clone)]
pub struct Runaway {
    pub filling: Filling,
    pub groups: Vec<Group>,
    pub outcomes: Arc<Mutex<Outcomes>>,
}

/// A partition has these keys last, so that a split can move them alone.
pub fn key(group: Group, name: &str) -> Bytes {
    match group {
        Group::Partition(number) => text(format_args!("{number}~fill{name}")),
        Group::Root | Group::Named(_) => text(format_args!("fill{name}")),
    }
}

impl Runaway {
    /// The size of the values that must exist.
    pub fn bytes(&self) -> u64 {
        (self.outcomes.lock().acknowledged.len() * self.filling.value_bytes) as u64
    }

    /// Whether the values alone would fill a small disk. The writers then rest.
    pub fn exceeds_disk(&self) -> bool {
        self.bytes() >= self.filling.disk_bytes
    }

    /// Writes until the probes stop.
    pub async fn write(self, probe: Probe) -> Result<(), Failure> {
        let lane = |_| async {
            while !probe.all.are_stopped() {
                if self.exceeds_disk() || !self.add(&probe).await? {
                    sleep(POLL * 4).await;
                }
            }
            Ok(())
        };
        try_join_all((0..self.filling.pipelined).map(lane)).await.map(drop)
    }

    /// Returns whether the write was acknowledged.
    async fn add(&self, probe: &Probe) -> Result<bool, Failure> {
        let id = probe.all.shared.lock().stamp();
        let groups = match &self.groups[..] {
            [_root, partitions @ ..] if partitions.len() > 1 && id.is_multiple_of(ACROSS) => partitions,
            all => &all[id as usize % all.len()..][..1],
        };
        let keys: Vec<Bytes> = groups.iter().map(|group| key(*group, &format!("/{id}"))).collect();
        let put = |key: &Bytes| Write::Put { key: key.clone(), value: vec![b'.'; self.filling.value_bytes].into() };
        let body = Txn { writes: keys.iter().map(put).collect(), ..Txn::default() }.encode()?;
        let timeout = probe.all.election * BOUND as u32;
        let Err(failure) = probe.store.write(body.into(), timeout).await else {
            self.outcomes.lock().acknowledged.extend(keys);
            return Ok(true);
        };
        match failure.code {
            Code::NoSpace => {
                if let Some(old) = self.note_refusal(probe.id.user, keys) {
                    // The key is no longer required, whatever the outcome.
                    drop(probe.store.write(Txn::delete(old).encode()?.into(), timeout).await);
                }
            }
            Code::Unavailable | Code::Overloaded | Code::Timeout | Code::Closed => {}
            _ => return Err(failure),
        }
        Ok(false)
    }

    /// Returns a key to delete, if any.
    fn note_refusal(&self, user: User, keys: Vec<Bytes>) -> Option<Bytes> {
        let mut outcomes = self.outcomes.lock();
        outcomes.refused.extend(keys);
        *outcomes.refusals.entry(user).or_default() += 1;
        if outcomes.churning { outcomes.acknowledged.pop_first() } else { None }
    }

    /// Checks the keys against what the writers were told, and deletes them.
    pub async fn clean_up(self, probe: Probe) -> Result<(), Failure> {
        probe.delete_schedules().await?;
        let mut missing = self.outcomes.lock().acknowledged.clone();
        for group in self.groups.iter().copied() {
            let from = key(group, "/");
            let to = key(group, "0");
            let scan = Read::Scan { prefix: from.clone(), after: None, limit: 0, keys_only: true };
            loop {
                let page = ScanAnswer::decode(probe.read(Linearizable, scan.clone()).await?)?;
                if page.entries.is_empty() {
                    break;
                }
                for found in &page.entries {
                    missing.remove(&found.key);
                    if self.outcomes.lock().refused.contains(&found.key) {
                        probe.report("acknowledged", format_args!("found {:?}, whose write was refused", found.key));
                    }
                }
                // Up to the last key of the page, so that a repeated delete removes no key that was not seen.
                let last = page.entries.last().filter(|_| page.more);
                let to = last.map_or(to.clone(), |last| [&last.key[..], b"\0"].concat().into());
                let writes = vec![Write::DeleteRange { from: from.clone(), to, limit: 0 }];
                let in_group = Probe { id: Id { group, ..probe.id }, ..probe.clone() };
                in_group.write(Txn { writes, ..Txn::default() }).await?;
            }
        }
        if let Some(key) = missing.first() {
            probe.report("acknowledged", format_args!("misses {key:?}, whose write was acknowledged"));
        }
        probe.all.waits.lock().end(probe.id);
        Ok(())
    }
}
