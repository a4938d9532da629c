//! What an operator asks of a node: membership changes, partitions, snapshots, backups and repairs.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_base::error::Failure;
use quorate_base::machine::Outcome;
use quorate_base::meter::Phase;
use quorate_session::partitions::recovery::Order;
use quorate_session::partitions::{PartitionStatus, RecoverFrom, SplitOptions, Survivors};
use quorate_session::requests::Effect;

use super::Node;
use crate::node::core::Core;
use crate::node::partitions::split::requests::{self, SplitRequest};
use crate::node::partitions::{admin, backups, recovery};
use crate::node::peers::messages::{Change, decode, encode};
use crate::node::repair::rebuild;
use crate::node::report::members;
use crate::node::space::compaction;
use crate::partitions::SplitStatus;

impl Node {
    /// The partitions of the store; none if it is not divided.
    pub fn partitions(&self) -> Vec<PartitionStatus> {
        let _clock = self.clock();
        crate::node::report::partitions::all(&self.core)
    }

    /// Moves partition `number` to `servers`, of which the first is to lead, and keeps it there while they run. Without
    /// servers it is placed automatically again. Fails with `Invalid`, `Membership`, `Unavailable`, and with `Timeout`,
    /// after which the move goes on.
    pub fn move_partition(&self, number: u16, servers: Vec<String>, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.request(timeout, Effect::Possible, |_, ticket| self.begin_move(ticket, number, servers))
    }

    /// Moves a partition and answers `ticket`.
    pub(crate) fn begin_move(&self, ticket: u64, number: u16, servers: Vec<String>) {
        let core = self.core.clone();
        self.spawn(async move {
            let Some(deadline) = core.requests.deadline(ticket) else { return };
            core.answer(ticket, admin::pin(&core, number, servers, deadline).await.map(|()| Bytes::new()));
        });
    }

    /// Gives a new partition the keys from `key` to the next split key while the store stays in use, and returns its
    /// number as `u16`. Idempotent; waits for other splits first. Fails with `Invalid` if the key is refused or needs
    /// [`SplitOptions::force`], with `Unavailable` if it did not begin or was cancelled, and with `Timeout`, after
    /// which it goes on.
    pub fn split(&self, key: Vec<u8>, options: SplitOptions, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.request(timeout, Effect::Possible, |_, ticket| self.begin_split(ticket, SplitRequest::Split(key, options)))
    }

    /// A dry run of [`Node::split`]. Returns what needs confirmation, as lines of UTF-8; empty if nothing does.
    pub fn check_split(&self, key: Vec<u8>, options: SplitOptions, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.request(timeout, Effect::None, |_, ticket| self.begin_split(ticket, SplitRequest::Check(key, options)))
    }

    /// Cancels the split in progress, and returns as `u8` whether there was one. Fails with `Invalid` after its copy.
    pub fn cancel_split(&self, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.request(timeout, Effect::Possible, |_, ticket| self.begin_split(ticket, SplitRequest::Cancel))
    }

    /// The split in progress.
    pub fn split_status(&self) -> Option<SplitStatus> {
        let _clock = self.clock();
        crate::node::report::splits::current(&self.core)
    }

    /// Carries `request` out and answers `ticket`.
    pub(crate) fn begin_split(&self, ticket: u64, request: SplitRequest) {
        let core = self.core.clone();
        self.spawn(async move {
            let Some(deadline) = core.requests.deadline(ticket) else { return };
            core.answer(ticket, requests::serve(&core, request, deadline).await);
        });
    }

    /// Adds the node at `address` as the member `name`, with a vote if `voter`. Fails with `Membership`, `Refused`,
    /// `Unavailable`.
    pub fn add_member(&self, name: &str, address: &str, voter: bool, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.change(Change::Add { name: name.into(), address: address.into(), voter }, timeout)
    }

    /// Removes the member `name`, also from the groups that run on this node. Other servers get its partitions first.
    /// Fails with `Membership`, `Unavailable`, and with `Timeout`, after which the removal goes on.
    pub fn remove_member(&self, name: &str, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.change(Change::Remove { name: name.into() }, timeout)
    }

    /// Makes the member `name` the leader. Fails with `Membership`, `Unavailable`, `Timeout`.
    pub fn transfer_leader(&self, name: &str, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.change(Change::Transfer { name: name.into() }, timeout)
    }

    fn change(&self, change: Change, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.request(timeout, Effect::Possible, |core, ticket| self.begin_change(core, ticket, change))
    }

    /// Carries `change` out and answers `ticket`.
    pub(crate) fn begin_change(&self, core: &Arc<Core>, ticket: u64, change: Change) {
        let core = core.clone();
        self.spawn(async move {
            let Some(deadline) = core.requests.deadline(ticket) else { return };
            let outcome = admin::change(&core, change, deadline).await;
            core.answer(ticket, outcome.map(|()| Bytes::new()));
        });
    }

    /// Takes a snapshot now and returns its index when it is durable. Fails with `Io`, `StateMachine`, `Unavailable`.
    pub fn snapshot(&self, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.request(timeout, Effect::Possible, |core, ticket| self.begin_snapshot(core, ticket))
    }

    /// Takes a snapshot and answers `ticket`.
    pub(crate) fn begin_snapshot(&self, core: &Arc<Core>, ticket: u64) {
        let core = core.clone();
        self.spawn(async move {
            // A node that is still starting, after a restore for example, is waited for.
            let has_time = || {
                core.requests
                    .deadline(ticket)
                    .is_some_and(|end| tokio::time::Instant::now() + core.partition_poll_interval() * 2 < end)
            };
            while core.raft().is_err() && has_time() {
                tokio::time::sleep(core.partition_poll_interval()).await;
            }
            // The request's own timer reports a timeout.
            let Some(deadline) = core.requests.deadline(ticket) else { return };
            if tokio::time::timeout_at(deadline, core.await_published()).await.is_err() {
                return;
            }
            let outcome = match core.raft() {
                Ok(raft) => core.snapshots.take(&raft).await,
                Err(failure) => Err(failure),
            };
            core.answer(ticket, outcome.map(|index| Bytes::copy_from_slice(&index.to_le_bytes())));
        });
    }

    /// Writes the backup of a store in partitions to a file in the data directory, and returns `index u64 · path`; the
    /// caller deletes the file. It has every write that was acknowledged before the call, as of one moment. Fails with
    /// `Invalid` for another store, whose snapshot is its backup, and with `Unavailable`, `Overloaded`, `Io`.
    pub fn backup(&self, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.request(timeout, Effect::Report, |_, ticket| self.begin_backup(ticket, false))
    }

    /// The reachable replicas of partition `number`. Fails with `Invalid`, and with `Unavailable` if the cluster itself
    /// has no quorum.
    pub fn survivors(&self, number: u16, timeout: Duration) -> BoxFuture<'static, Result<Survivors, Failure>> {
        self.recovery(Order { partition: number, from: None, revision: None }, timeout)
    }

    /// Gives partition `number`, which has permanently lost its quorum, a new group with the data `from`; see
    /// [`quorate_session::partitions::RECOVERY_WARNING`]. Its revisions continue above `revision`, or above one derived
    /// from the clock. Returns the former [`Node::survivors`] once it has a leader. Also fails with `Invalid` if it has
    /// a leader or no such survivor, with `Corrupt`, `Io`, and with `Timeout`, after which the recovery may go on.
    pub fn recover_partition(
        &self,
        number: u16,
        from: RecoverFrom,
        revision: Option<u64>,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Survivors, Failure>> {
        self.recovery(Order { partition: number, from: Some(from), revision }, timeout)
    }

    fn recovery(&self, order: Order, timeout: Duration) -> BoxFuture<'static, Result<Survivors, Failure>> {
        let answer = self.request(timeout, Effect::Possible, |_, ticket| self.begin_recovery(ticket, order, encode));
        Box::pin(async move { decode(&answer.await?) })
    }

    /// Carries `order` out and answers `ticket`.
    pub(crate) fn begin_recovery(&self, ticket: u64, order: Order, encode: fn(&Survivors) -> Outcome) {
        let core = self.core.clone();
        self.spawn(async move {
            let Some(deadline) = core.requests.deadline(ticket) else { return };
            core.answer(ticket, recovery::run(&core, order, deadline).await.and_then(|found| encode(&found)));
        });
    }

    /// Writes a backup and answers `ticket`.
    pub(crate) fn begin_backup(&self, ticket: u64, may_stream: bool) {
        self.spawn(backups::serve(self.core.clone(), ticket, may_stream));
    }

    /// Gives unused disk space back: takes a snapshot, purges the log behind it and compacts the key-value store, also
    /// for each partition on this server. Needs no quorum. Returns the bytes on disk, `before u64 · after u64`. Fails
    /// with `Invalid`, `Overloaded` (one is running), `Unavailable`, `Io`, and with `Timeout`, after which it goes on.
    pub fn compact(&self, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.request(timeout, Effect::Possible, |_, ticket| self.begin_compaction(ticket))
    }

    /// Compacts this server and answers `ticket`.
    pub(crate) fn begin_compaction(&self, ticket: u64) {
        self.spawn(compaction::serve(self.core.clone(), ticket));
    }

    /// The progress of the running compaction, backup or snapshot.
    pub fn progress(&self) -> Option<Phase> {
        compaction::progress(&self.core)
    }

    /// Replaces the wrong state of this node by another member's, and returns the index of the new state. A leader
    /// transfers its leadership first. Nothing is applied here meanwhile. Fails with `Membership`, `Unavailable`,
    /// `Timeout`.
    pub fn rebuild(&self, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.request(timeout, Effect::Possible, |core, ticket| self.begin_rebuild(core, None, ticket))
    }

    /// As [`Node::rebuild`], from the member `server`: for when no majority shows which state is right.
    pub fn rebuild_from(&self, server: &str, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.request(timeout, Effect::Possible, |core, ticket| self.begin_rebuild(core, Some(server.into()), ticket))
    }

    /// Queries the other members and answers `ticket`.
    pub(crate) fn begin_member_reports(&self, ticket: u64) {
        self.spawn(members::collect(self.core.clone(), ticket));
    }

    /// Replaces the state and answers `ticket`.
    pub(crate) fn begin_rebuild(&self, core: &Arc<Core>, from: Option<String>, ticket: u64) {
        self.spawn(rebuild::serve(core.clone(), from, ticket));
    }
}
