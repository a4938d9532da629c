//! The test's keys, and the operations of `crash-node` that load and move partitions.
//!
//! | operation | result |
//! |---|---|
//! | `places` | a [`Place`] for each partition, as JSON |
//! | `fill partition from to`: writes these [`LOADED`] keys | nothing |
//! | `move partition server*`: pins it to these servers; without any, unpins it | nothing |
//! | `drain name`: moves its replicas away, then removes it from the cluster | nothing |

use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;

use quorate_engine::Failure;
use quorate_engine::kv::op::Txn;
use quorate_engine::node::Node;
use quorate_engine::partitions::PartitionStatus;
use serde::{Deserialize, Serialize};

use crate::ledger::PREFIX;

/// The replication factor of `crash-node --partitions`.
pub const REPLICAS: usize = 3;
/// The size of a value.
pub const VALUE_BYTES: usize = 128;
/// The kind of the keys that are loaded at the start.
pub const LOADED: &str = "loaded";
/// The kind of the keys that clients write once.
pub const UNIQUE: &str = "unique";
/// Puts in a transaction of `fill`.
const PUTS: u64 = 250;
/// The timeout of these operations; the driver times out sooner.
const TIMEOUT: Duration = Duration::from_secs(24 * 3_600);

/// The prefix of the keys of one `kind` in `partition`, which counts from 1.
pub fn prefix(partition: u16, kind: &str) -> String {
    format!("{PREFIX}{:03}/{kind}/", (partition - 1) * 2)
}

/// A key below [`prefix`].
pub fn key(partition: u16, kind: &str, number: u64) -> String {
    format!("{}{number:010}", prefix(partition, kind))
}

/// The value that belongs to `key`.
pub fn value(key: &str) -> String {
    key.chars().cycle().take(VALUE_BYTES).collect()
}

/// A partition's placement; see [`PartitionStatus`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Place {
    pub number: u16,
    pub servers: Vec<String>,
    pub keys: u64,
    leader: Option<String>,
    moving: Vec<String>,
    problems: Vec<(String, String)>,
}

impl Place {
    fn of(status: PartitionStatus) -> Place {
        let PartitionStatus { number, servers, leader, keys, joining, leaving, problems, .. } = status;
        Place { number, servers, leader, keys, moving: [joining, leaving].concat(), problems }
    }

    /// Whether `name` has a replica.
    pub fn is_on(&self, name: &str) -> bool {
        self.servers.iter().any(|server| server == name)
    }

    /// Whether `name` leads it.
    pub fn is_led_by(&self, name: &str) -> bool {
        self.leader.as_deref() == Some(name)
    }

    /// Whether it is fully replicated, healthy, not moving, and led by its first replica.
    pub fn is_settled(&self) -> bool {
        // A busy machine causes warnings about round trips, which say nothing about the replica.
        let healthy = self.problems.iter().all(|(_, problem)| problem.starts_with("The round trip to"));
        healthy && self.moving.is_empty() && self.servers.len() == REPLICAS && self.is_led_by(&self.servers[0])
    }
}

/// Performs the operation in `words`. Fails with the node's failure, or with `Invalid`.
pub async fn perform(node: &Node, words: &[&str]) -> Result<String, Failure> {
    match words {
        ["places"] => {
            return Ok(serde_json::json!(Vec::from_iter(node.partitions().into_iter().map(Place::of))).to_string());
        }
        ["fill", partition, from, to] => fill(node, number(partition)?, number(from)?..number(to)?).await?,
        ["move", partition, servers @ ..] => {
            let servers = servers.iter().map(|name| name.to_string()).collect();
            node.move_partition(number(partition)?, servers, TIMEOUT).await.map(drop)?;
        }
        ["drain", name] => node.remove_member(name, TIMEOUT).await.map(drop)?,
        other => return Err(Failure::invalid(format!("Unknown operation {other:?}."))),
    }
    Ok(String::new())
}

async fn fill(node: &Node, partition: u16, numbers: Range<u64>) -> Result<(), Failure> {
    for first in numbers.clone().step_by(PUTS as usize) {
        let keys = (first..numbers.end.min(first + PUTS)).map(|number| key(partition, LOADED, number));
        let writes = keys.flat_map(|key| Txn::put(key.clone(), value(&key)).writes).collect();
        let txn = Txn { guards: Vec::new(), writes, else_writes: Vec::new() };
        node.write(txn.encode()?.into(), TIMEOUT).await?;
    }
    Ok(())
}

fn number<T: FromStr>(word: &str) -> Result<T, Failure> {
    word.parse().map_err(|_| Failure::invalid(format!("{word:?} is not a number.")))
}
