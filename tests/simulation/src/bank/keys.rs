//! The bank's keys and values.
//!
//! ```text
//! $N/account := version * VERSION + balance      account 0 and the lock stay in the root group, without the `$`
//! $N/receipt/ID := how often transfer ID took effect there
//! $N/draft/ID/PART                               written by transfer ID; a later one deletes them as a range
//! $N/ttl/ID, $N/alive/PROCESS                    these expire
//! ```

use std::fmt::Display;

use bytes::Bytes;
use quorate_engine::kv::layout::Queue;
use quorate_engine::partitions::Layout;

use super::Bank;
use crate::partitioned::operations::number;
use crate::store::operations::text;

pub const ACCOUNTS: usize = 9;
/// The lock is versioned like an account, so that fenced writes are ordered against changes of its holder.
pub const LOCK: usize = ACCOUNTS;
/// Every write adds this to an account. Balances begin at 0 and stay far below it.
pub const VERSION: i64 = 1_000_000;
/// How many drafts a transfer writes, if any.
pub const DRAFTS: usize = 2;
/// The prefix of all keys that can move.
pub const MOVABLE: &[u8] = b"$";
pub const QUEUE: Queue = Queue(b"\x20payments\0");

pub fn key(account: usize, name: impl Display) -> Bytes {
    let prefix = if account == 0 || account == LOCK { "root" } else { "$" };
    text(format_args!("{prefix}{account}/{name}"))
}

pub fn account(account: usize) -> Bytes {
    key(account, "account")
}

pub fn receipt(account: usize, transfer: u64) -> Bytes {
    key(account, format_args!("receipt/{transfer}"))
}

pub fn draft(account: usize, transfer: u64, part: usize) -> Bytes {
    key(account, format_args!("draft/{transfer}/{part}"))
}

pub fn drafts(account: usize, transfer: u64) -> impl Iterator<Item = Bytes> {
    (0..DRAFTS).map(move |part| draft(account, transfer, part))
}

/// The account whose balance is stored under `key`.
pub fn account_of(key: &[u8]) -> Option<usize> {
    key.strip_suffix(b"/account").map(|rest| number(rest) as usize)
}

pub fn version(value: i64) -> i64 {
    (value + VERSION / 2) / VERSION
}

/// The prefixes that stay in the root group. The keys of queues begin with 1, and those of tokens with 2.
pub fn everywhere() -> Vec<Vec<u8>> {
    vec![vec![1], vec![2], b"root".into()]
}

/// The initial layout, unless the store begins undivided.
pub fn layout(bank: Bank) -> Option<Layout> {
    let split_keys = (1..bank.partitions).map(|place| key(place * ACCOUNTS / bank.partitions, "").into()).collect();
    (bank.partitions > 0).then(|| Layout { replicas: bank.replicas, split_keys, everywhere: everywhere() })
}
