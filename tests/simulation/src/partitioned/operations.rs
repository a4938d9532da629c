//! Encodes client operations as store commands.
//!
//! ```text
//! P/register := value      P/count := number of adds      P/add/ID := how often that add took effect
//! P/alive/NODE-LIFE        lives with the session of that start of the node
//! ```

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_engine::Failure;
use quorate_engine::kv::op::{Condition, Lifetime, Read, Txn};
use quorate_engine::machine::Outcome;
use quorate_engine::node::Node;
use quorate_engine::session::Consistency;

use crate::store::operations::text;

/// What an operation does in its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Writes its id into the register.
    Put,
    /// The same, if the register has this value (0: none).
    Cas(u32),
    /// Reads the register.
    Get(Consistency),
    /// Adds one to the count, with so many bytes of padding.
    Add(u64),
    /// Reads the count.
    Count(Consistency),
    /// Writes the node's ephemeral key.
    PutEphemeral,
    /// Reads those keys of all nodes.
    ScanEphemeral,
    /// Reads what the adds have left.
    Audit,
}

/// A host and its incarnation.
pub type Start = (usize, u64);

/// One operation.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    /// Its place in the order of events, which is unique.
    pub id: u64,
    pub on: Start,
    pub partition: u16,
    pub era: usize,
    pub operation: Operation,
}

/// Each era has its own keys.
pub fn key(partition: u16, era: usize, name: impl Display) -> Bytes {
    text(format_args!("{partition}/{}{name}", "+".repeat(era)))
}

pub fn alive(partition: u16, era: usize, (node, life): Start) -> Bytes {
    key(partition, era, format_args!("alive/{node}-{life}"))
}

/// The number with which a key or a value ends.
pub fn number(bytes: &[u8]) -> u64 {
    let digits = bytes.rsplit(|byte| !byte.is_ascii_digit()).next().unwrap_or_default();
    digits.iter().fold(0, |number, digit| number * 10 + u64::from(digit - b'0'))
}

impl Call {
    /// Hands it to `node`. Fails with `Invalid`.
    pub fn begin(&self, node: &Node, time_limit: Duration) -> Result<BoxFuture<'static, Outcome>, Failure> {
        let at = |name: &str| key(self.partition, self.era, name);
        let write = |txn: Txn| Ok(node.write(txn.encode()?.into(), time_limit));
        let read = |how, read: Read| Ok(node.read(how, read.encode().into(), time_limit));
        let scan = |prefix| Read::Scan { prefix: at(prefix), after: None, limit: 0, keys_only: false };
        match self.operation {
            Operation::Put => write(Txn::put(at("register"), text(self.id))),
            Operation::Cas(0) => write(Txn::put_if(at("register"), Condition::Absent, text(self.id))),
            Operation::Cas(old) => write(Txn::put_if(at("register"), Condition::Value(text(old)), text(self.id))),
            Operation::Get(how) => read(how, Read::Get { key: at("register") }),
            Operation::Add(padding) => {
                let mut txn = Txn::add(at("count"), 1);
                txn.writes.extend(Txn::add(at(&format!("add/{}", self.id)), 1).writes);
                txn.writes.extend(Txn::put(at("padding"), vec![b'.'; padding as usize]).writes);
                write(txn)
            }
            Operation::Count(how) => read(how, Read::Get { key: at("count") }),
            Operation::PutEphemeral => {
                write(Txn::put_for(alive(self.partition, self.era, self.on), "", Lifetime::Session))
            }
            Operation::ScanEphemeral => read(Consistency::Linearizable, scan("alive/")),
            Operation::Audit => read(Consistency::Linearizable, scan("add/")),
        }
    }
}
