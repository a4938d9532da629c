//! Finds the queued requests that a later one must not overtake.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use quorate_store::kv::layout::{Log, Queue};
use quorate_store::kv::op::{Condition, QueueOp, Txn, Write};

use crate::partitions::end_of;

/// Some keys that a request reads or writes.
#[derive(Clone)]
pub struct Access {
    from: Bytes,
    /// `Included` only for a single key.
    to: Bound<Bytes>,
    writes: bool,
}

impl Access {
    fn key(key: &Bytes, writes: bool) -> Access {
        Access { from: key.clone(), to: Bound::Included(key.clone()), writes }
    }

    fn prefix(prefix: &Bytes, writes: bool) -> Access {
        let to = end_of(prefix).map_or(Bound::Unbounded, |end| Bound::Excluded(end.into()));
        Access { from: prefix.clone(), to, writes }
    }

    fn is_key(&self) -> bool {
        matches!(self.to, Bound::Included(_))
    }

    fn reaches(&self, key: &Bytes) -> bool {
        match &self.to {
            Bound::Included(last) => key <= last,
            Bound::Excluded(end) => key < end,
            Bound::Unbounded => true,
        }
    }

    fn conflicts_with(&self, other: &Access) -> bool {
        (self.writes || other.writes) && self.reaches(&other.from) && other.reaches(&self.from)
    }
}

/// Everything that `txn` may access.
pub fn accesses(txn: &Txn) -> Vec<Access> {
    let guards = txn.guards.iter().map(|guard| match guard.condition {
        Condition::Unchanged(_) | Condition::AtMost(..) => Access::prefix(&guard.key, false),
        _ => Access::key(&guard.key, false),
    });
    let mut all = guards.collect();
    txn.writes.iter().chain(&txn.else_writes).for_each(|write| add_write(&mut all, write));
    all
}

fn add_write(all: &mut Vec<Access>, write: &Write) {
    let under = |prefix: &Bytes| Access::prefix(prefix, true);
    match write {
        Write::Put { key, .. }
        | Write::PutFor { key, .. }
        | Write::PutKeeping { key, .. }
        | Write::Add { key, .. }
        | Write::AddFor { key, .. }
        | Write::Delete { key } => all.push(Access::key(key, true)),
        Write::Get { key } => all.push(Access::key(key, false)),
        Write::PutAside { key, home, .. } => all.extend([Access::key(key, true), Access::key(home, true)]),
        Write::DeleteRange { from, to, .. } => {
            all.push(Access { from: from.clone(), to: Bound::Excluded(to.max(from).clone()), writes: true });
        }
        Write::Declare { prefix } | Write::Undeclare { prefix } => all.push(under(prefix)),
        Write::Take { prefix, aside, .. } => all.extend([under(prefix), under(aside)]),
        Write::Append(append) => {
            all.push(under(&append.prefix));
            all.extend(append.aside.iter().map(|(aside, _)| under(aside)));
        }
        Write::Log { name, .. } => all.push(under(&Log(name).prefix().into())),
        Write::Queue { name, op } => {
            let queue = Bytes::from(Queue(name).prefix());
            // Stand-in keys, so that one slow job completion delays neither others, nor enqueues and claims.
            all.push(match op {
                QueueOp::Settle { place, .. } => Access::key(&[&queue[..], place].concat().into(), true),
                QueueOp::Enqueue(_) | QueueOp::Claim(_) => Access::key(&queue, true),
                _ => under(&queue),
            });
            if let QueueOp::RetryDead { from, .. } = op {
                all.push(under(&Queue(from).prefix().into()));
            }
        }
    }
}

/// The accesses of the queued requests, which are identified by their submission order.
#[derive(Default)]
pub struct Conflicts {
    /// The readers and the writers of each key.
    keys: BTreeMap<Bytes, [BTreeSet<u64>; 2]>,
    ranges: BTreeMap<u64, Vec<Access>>,
}

impl Conflicts {
    pub fn add(&mut self, order: u64, accesses: &[Access]) {
        for access in accesses {
            if access.is_key() {
                // A copy, since the entry may outlive a large command.
                let users = self.keys.entry(Bytes::copy_from_slice(&access.from)).or_default();
                users[usize::from(access.writes)].insert(order);
            } else {
                self.ranges.entry(order).or_default().push(access.clone());
            }
        }
    }

    pub fn remove(&mut self, order: u64, accesses: &[Access]) {
        self.ranges.remove(&order);
        for access in accesses {
            let Some(users) = self.keys.get_mut(&access.from) else { continue };
            users[usize::from(access.writes)].remove(&order);
            if users.iter().all(BTreeSet::is_empty) {
                self.keys.remove(&access.from);
            }
        }
    }

    /// The latest request before `order` that conflicts with `accesses`.
    pub fn blocker(&self, order: u64, accesses: &[Access]) -> Option<u64> {
        let latest = |access: &Access| {
            let keys = self.keys.range::<Bytes, _>((Bound::Included(&access.from), access.to.as_ref()));
            let users = keys.flat_map(|(_, users)| &users[usize::from(!access.writes)..]);
            let by_key = users.filter_map(|users| users.range(..order).next_back()).max().copied();
            let mut ranges = self.ranges.range(by_key.unwrap_or(0)..order);
            let by_range = ranges.rfind(|(_, ranges)| ranges.iter().any(|range| range.conflicts_with(access)));
            by_range.map(|(order, _)| *order).or(by_key)
        };
        accesses.iter().filter_map(latest).max()
    }
}
