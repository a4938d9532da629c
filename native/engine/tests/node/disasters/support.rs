//! Losing and restoring the partitions of a fleet, and a small bank to run on it.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_engine::kv::op::Txn;
use quorate_engine::partitions::{Layout, PartitionStatus, SplitOptions};
use quorate_engine::session::Consistency;
use quorate_engine::{Failure, recovery};

use crate::clients::support::accept_clients;
use crate::support::fleet::{Fleet, pause, until};
use crate::support::store::{command, number};

pub const LONG: Duration = Duration::from_secs(120);
/// Their balances add up to 0. Every server has the first.
pub const ACCOUNTS: [&str; 4] = ["_bank", "anna", "hugo", "zoe"];

pub fn layout(split_keys: &[&str]) -> Option<Layout> {
    let split_keys = split_keys.iter().map(|key| key.as_bytes().into()).collect();
    Some(Layout { replicas: 3, split_keys, everywhere: vec![b"_".into()] })
}

pub fn forced() -> SplitOptions {
    SplitOptions { force: true, everywhere: vec![b"_".into()], ..SplitOptions::default() }
}

pub fn stopped(names: &'static str, layout: Option<Layout>) -> Fleet {
    Fleet::new(names, move |config| {
        (config.log_bytes, config.partitions) = (256 << 10, layout.clone());
        accept_clients(config);
    })
}

pub async fn running(names: &'static str, layout: Option<Layout>) -> Fleet {
    let mut fleet = stopped(names, layout);
    fleet.start_each(names).await;
    fleet.settle().await;
    fleet
}

impl Fleet {
    /// A new cluster of the server "a".
    pub async fn restored(&self, backup: &Path) -> Fleet {
        let mut fleet = stopped("a", self.config("a").partitions);
        recovery::restore(backup, &fleet.dir("a"), None).unwrap();
        fleet.start_each("a").await;
        fleet
    }

    /// Restarts "a" without its replicas of `partitions`.
    pub async fn lose(&mut self, partitions: &[u16]) {
        self.close("a").await;
        for number in partitions {
            std::fs::remove_dir_all(self.dir("a").join(format!("group-partition-{number}"))).unwrap();
        }
        self.start_each("a").await;
    }

    /// Waits until every partition has a leader and all its replicas.
    pub async fn settle(&self) {
        self.a().barrier(Consistency::Linearizable, LONG).await.unwrap();
        let replicas = self.config("a").partitions.map_or(3, |layout| layout.replicas);
        let settled = |one: &PartitionStatus| {
            one.joining.len() + one.leaving.len() + one.problems.len() == 0
                && one.servers.len() == self.nodes.len().min(replicas)
                && one.leader.as_ref() == one.servers.first()
        };
        until(|| self.a().partitions().iter().all(settled)).await;
    }

    pub async fn pin(&self, partition: u16, servers: &str) {
        self.a().move_partition(partition, servers.chars().map(String::from).collect(), LONG).await.unwrap();
    }

    pub async fn split(&self, key: &str) {
        self.a().split(key.into(), forced(), LONG).await.unwrap();
    }

    pub async fn backup(&self) -> PathBuf {
        let answer = self.a().backup(LONG).await.unwrap();
        let written = Path::new(str::from_utf8(&answer[8..]).unwrap());
        let file = self.dir(written.file_name().unwrap().to_str().unwrap());
        std::fs::rename(written, &file).unwrap();
        file
    }

    /// A write, so that it also shows that no intent or seal is left on `key`.
    pub async fn balance(&self, key: &'static str) -> i64 {
        number(self.a().write(command(&Txn::add(key, 0)), LONG).await)
    }

    pub async fn total(&self) -> i64 {
        join_all(ACCOUNTS.map(|account| self.balance(account))).await.into_iter().sum()
    }

    /// Runs `work` during transfers, none of which may fail.
    pub async fn under_load<T>(&self, work: impl Future<Output = T>) -> T {
        let done = Cell::new(false);
        let transfers = async |(from, to): (usize, usize), amount: i64| {
            while !done.get() {
                let writes = [Txn::add(ACCOUNTS[from], -amount).writes, Txn::add(ACCOUNTS[to], amount).writes].concat();
                self.write(Txn { writes, ..Txn::default() }).await;
                pause(5).await;
            }
        };
        let work = async { (work.await, done.set(true)).0 };
        tokio::join!(biased; transfers((0, 2), 1), transfers((1, 3), 1_000), work).2
    }
}

#[track_caller]
pub fn assert_refused<T: std::fmt::Debug>(outcome: Result<T, Failure>, words: &str) {
    let failure = outcome.unwrap_err();
    assert!(failure.message.contains(words), "{failure}");
}
