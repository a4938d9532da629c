//! Encodes the calls of remote clients. In a partition, keys begin with its number.
//!
//! ```text
//! remote/sum/count := number of adds     remote/sum/id/ID := how often that add took effect
//! remote/alive/PROCESS                   ephemeral, like the process's key in the queue of the lock
//! remote/fenced                          written under the lock
//! ```

use std::fmt::Display;

use bytes::Bytes;
use quorate_engine::Failure;
use quorate_engine::coordination::lock_key;
use quorate_engine::kv::op::{Condition, Guard, Lifetime, Read, Txn, Write};
use quorate_engine::session::Consistency;

use crate::command::{Ask, Deed};
use crate::store::operations::text;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Increments the counter.
    Add,
    /// Reads the counter.
    Count(Consistency),
    /// Submits an entry to a hosted state machine.
    Reduce,
    /// Writes the process's ephemeral key.
    Announce,
    /// Joins the queue of the lock.
    Lock,
    /// Writes with this fencing token.
    Fenced(u64),
    Unlock(u64),
}

#[derive(Clone, Copy, Debug)]
pub struct Call {
    /// Its place in the order of events.
    pub id: u64,
    pub process: usize,
    /// The partition; 0 is the root group.
    pub group: u16,
    pub action: Action,
}

pub fn key(group: u16, name: impl Display) -> Bytes {
    if group == 0 { text(format_args!("remote/{name}")) } else { text(format_args!("{group}/remote/{name}")) }
}

/// The key of `process` in the queue of the lock.
pub fn place(process: usize) -> Bytes {
    lock_key(b"remote", process as u128)
}

/// The entry of [`Action::Reduce`], for a register that nobody else uses.
pub fn entry(id: u64) -> Bytes {
    Ask { id, deed: Deed::Put { key: 500, value: id as u32 } }.encode(0)
}

impl Call {
    pub fn encode(&self) -> Result<Bytes, Failure> {
        let at = |name: &str| key(self.group, name);
        let place = place(self.process);
        let if_lock = |condition, txn| Txn { guards: vec![Guard { key: place.clone(), condition }], ..txn };
        let mut txn = match self.action {
            Action::Reduce => return Ok(entry(self.id)),
            Action::Count(_) => return Ok(Read::Get { key: at("sum/count") }.encode().into()),
            Action::Add => {
                let mut txn = Txn::add(at("sum/count"), 1);
                txn.writes.extend(Txn::add(at(&format!("sum/id/{}", self.id)), 1).writes);
                txn
            }
            Action::Announce => Txn::put_for(at(&format!("alive/{}", self.process)), "", Lifetime::Session),
            Action::Lock => if_lock(Condition::Absent, Txn::put_for(place.clone(), "", Lifetime::Session)),
            Action::Fenced(token) => if_lock(Condition::CreateRevision(token), Txn::put(at("fenced"), text(token))),
            Action::Unlock(token) => if_lock(Condition::CreateRevision(token), Txn::delete(place.clone())),
        };
        // The invariants tell commands apart by their bytes.
        txn.else_writes.push(Write::Get { key: key(self.group, self.id) });
        Ok(txn.encode()?.into())
    }
}
