//! Test data. A key starts with its partition number, and its value is derived from the key.

use std::time::Duration;

use bytes::Bytes;
use quorate_engine::Failure;
use quorate_engine::kv::op::{Read, ScanAnswer, Txn};
use quorate_engine::node::Node;
use quorate_engine::partitions::Layout;
use quorate_engine::session::Consistency;

use crate::node::runtime;

/// The replication factor.
pub const REPLICAS: usize = 3;
/// Size of a value.
const VALUE_BYTES: usize = 128;
/// Puts in a transaction of [`fill`].
const PUTS: u64 = 250;
/// The request timeout.
const PATIENCE: Duration = Duration::from_secs(240);

/// A layout with the given number of partitions.
pub fn layout(partitions: u64) -> Layout {
    let split_keys = (2..=partitions).map(start);
    Layout { replicas: REPLICAS, split_keys: split_keys.collect(), everywhere: Vec::new() }
}

/// The split key at which `partition` starts.
pub fn start(partition: u64) -> Vec<u8> {
    format!("{partition:02}/").into_bytes()
}

/// A key in `partition`. Keys sort by number.
pub fn key(partition: u16, number: u64) -> Bytes {
    format!("{partition:02}/loaded/{number:010}").into()
}

fn value(key: &[u8]) -> Bytes {
    key.iter().copied().cycle().take(VALUE_BYTES).collect()
}

/// A put of the expected value for `key`.
pub fn put(key: Bytes) -> Txn {
    Txn::put(key.clone(), value(&key))
}

/// Preloads the keys `from..to` of `partition` in ascending order. Fails like [`Node::write`].
pub fn fill(node: &Node, partition: u16, from: u64, to: u64) -> Result<(), Failure> {
    let runtime = runtime()?;
    for first in (from..to).step_by(PUTS as usize) {
        let writes = (first..to.min(first + PUTS)).flat_map(|number| put(key(partition, number)).writes);
        let txn = Txn { guards: Vec::new(), writes: writes.collect(), else_writes: Vec::new() };
        runtime.block_on(node.write(txn.encode()?.into(), PATIENCE))?;
    }
    Ok(())
}

/// The number of keys that are intact in the local replica of `partition`. Fails like [`Node::read`].
pub fn intact(node: &Node, partition: u16) -> Result<usize, Failure> {
    let runtime = runtime()?;
    let prefix = Bytes::from(format!("{partition:02}/loaded/"));
    let read = |how, read: Read| runtime.block_on(node.read(how, read.encode().into(), PATIENCE));
    // A read barrier for the local reads below.
    read(Consistency::Linearizable, Read::Get { key: prefix.clone() })?;
    let mut intact = 0;
    let mut after = None;
    loop {
        let scan = Read::Scan { prefix: prefix.clone(), after, limit: 0, keys_only: false };
        let page = ScanAnswer::decode(read(Consistency::Local, scan)?)?;
        intact += page.entries.iter().filter(|one| one.entry.value == value(&one.key)).count();
        if !page.more {
            return Ok(intact);
        }
        after = page.entries.last().map(|one| one.key.clone());
    }
}
