//! Carries out the split that the map records. It is stateless: each step is idempotent and conditional on the plan's
//! id, so another server can take over at any point, and a deposed driver does no harm.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use quorate_base::command::CLIENT_INCARNATIONS;
use quorate_base::error::{Code, Failure};
use quorate_base::planted::{self, Defect};
use quorate_session::partitions::map::{Control, Map};
use quorate_session::partitions::splits::{Phase, Plan, Step};
use quorate_session::partitions::{ROOT_GROUP, placement};
use quorate_store::kv::op::{Export, ImportPhase, ImportState, Opening, SplitOp, SplitQuery};
use tokio::time::{sleep, timeout};

use super::groups::{Group, span};
use super::{memory, plans, rules};
use crate::node::core::Core;
use crate::node::partition_service;
use crate::node::partitions::state::split_report::SplitProgress;
use crate::node::partitions::{calls, recovery, survey};
use crate::node::topology::zones;

/// If writes outpace the copy for this many pages, the seal stops them.
const CATCH_UP_PAGES: usize = 20;
/// The child has each record in its store, and in its log or its snapshot.
const COPIES: u64 = 2;
const PAGE_BYTES_MAX: u64 = 512 << 10;
/// The parent applies nothing else during one batch of the purge.
const PURGE_KEYS_MAX: u64 = 1_024;

/// Runs until dropped.
pub async fn run(core: &Arc<Core>) {
    plans::follow(core, |plan, map| async move { drive_if_leading(core, &map, &plan).await }).await;
}

/// The child's leader drives, so that pages cross the network once. The cluster's leader cleans up after a
/// cancellation, because the child may be the reason for it.
async fn drive_if_leading(core: &Arc<Core>, map: &Map, plan: &Plan) {
    let replica = match plan.phase {
        Phase::Clearing => Some(core.clone()),
        _ => partition_service::replica(core, plan.child).ok(),
    };
    let progress = |id| {
        let progress = &mut core.applier.links.splits.lock().progress;
        if progress.id != id {
            *progress = SplitProgress { id, ..SplitProgress::default() };
        }
    };
    let Some(replica) = replica else {
        progress(0);
        return drop(timeout(core.partition_poll_interval(), core.applier.placed.subscribe().changed()).await);
    };
    let mut leadership = replica.leadership.subscribe();
    if !replica.leads() {
        progress(0);
        drop(replica);
        return drop(timeout(core.partition_poll_interval(), leadership.changed()).await);
    }
    progress(plan.id);
    let parent = Group { core, number: plan.parent };
    let child = Group { core, number: plan.child };
    let driver = Driver { core, map, plan, replica: &replica, parent, child, total_keys: AtomicU64::new(0) };
    tokio::select! {
        biased;
        _ = leadership.changed() => {}
        () = driver.persist() => {}
        () = driver.measure() => {}
    }
}

struct Driver<'a> {
    core: &'a Arc<Core>,
    map: &'a Map,
    plan: &'a Plan,
    /// The replica whose leadership makes this server the driver.
    replica: &'a Core,
    parent: Group<'a>,
    child: Group<'a>,
    /// The number of keys to copy; 0 until they are counted.
    total_keys: AtomicU64,
}

impl Driver<'_> {
    /// Retries the plan's phase until its end is recorded.
    async fn persist(&self) {
        let mut pause = calls::RETRY;
        self.report(|progress| progress.problem = None);
        while let Err(failure) = self.advance().await {
            tracing::debug!("Retrying split {} in phase {:?}: {failure}", self.plan.id, self.plan.phase);
            self.report(|progress| progress.problem = Some(failure.message));
            sleep(pause).await;
            pause = (pause + calls::RETRY).min(self.core.partition_poll_interval());
        }
    }

    async fn advance(&self) -> Result<(), Failure> {
        let step = match self.plan.phase {
            Phase::Copying => self.or_abort(self.copy().await).await?,
            Phase::Sealing => self.or_abort(self.cut_over().await).await?,
            Phase::Purging => self.purge().await?,
            Phase::Clearing => self.clear().await?,
        };
        tracing::debug!("Split {} has finished phase {:?}.", self.plan.id, self.plan.phase);
        calls::control(self.core, Control::Split(self.plan.id, step)).await.map(drop)
    }

    /// Gives up after a permanent failure, unless the parent is sealed.
    async fn or_abort(&self, outcome: Result<Step, Failure>) -> Result<Step, Failure> {
        match outcome {
            Err(failure) if failure.code == Code::Invalid => match self.parent.untrack(self.plan.id).await? {
                true => Ok(Step::Abort(failure.message)),
                false if self.plan.phase == Phase::Copying => Ok(Step::Seal),
                false => Err(failure),
            },
            outcome => outcome,
        }
    }

    async fn copy(&self) -> Result<Step, Failure> {
        if self.opened().is_none() {
            self.catch_up().await?;
            // A map may have been opened during the copy.
            rules::check_use(self.core, self.map, &self.plan.key).await?;
        }
        Ok(Step::Seal)
    }

    async fn catch_up(&self) -> Result<(), Failure> {
        let attempt = self.plan.id;
        self.child.complete(&SplitOp::Clear { attempt }).await?;
        self.check_child_unused().await?;
        self.parent.execute::<()>(&SplitOp::Track { attempt, span: span(self.map.moved_by(&self.plan.key)) }).await?;
        let mut extra_pages = 0;
        while extra_pages < CATCH_UP_PAGES && self.opened().is_none() {
            self.check_space()?;
            let page = self.copy_page().await?;
            if page.caught_up {
                break;
            }
            extra_pages += usize::from(page.copied);
        }
        Ok(())
    }

    /// Abandons a copy that would take this server's reserve, or more memory than it has: the keys are stored twice
    /// until the split ends.
    fn check_space(&self) -> Result<(), Failure> {
        if self.plan.phase != Phase::Copying {
            return Ok(());
        }
        let SplitProgress { total_bytes, copied_bytes, .. } = self.core.applier.links.splits.lock().progress;
        let remaining = total_bytes.unwrap_or(0).saturating_sub(copied_bytes);
        memory::check(self.core, self.plan, self.total_keys.load(Relaxed))?;
        let free = self.core.space.free_bytes().unwrap_or(u64::MAX);
        let missing = (self.core.space.reserve_bytes() + COPIES * remaining).saturating_sub(free);
        if missing == 0 {
            return Ok(());
        }
        let server = &self.core.config.name;
        let missing = missing.div_ceil(1 << 20);
        Err(Failure::invalid(format!(
            "The disk of {server} has no room for the copy. Delete data or add {missing} MiB, and repeat the split."
        )))
    }

    /// Offline recovery can pair a child that has served with a parent that lost its seal. That parent accepts writes
    /// again, which publishing the child would discard.
    async fn check_child_unused(&self) -> Result<(), Failure> {
        let state = self.replica.reader.as_ref().and_then(|reader| reader.import_state());
        if state.is_some_and(|state| state.phase == ImportPhase::Active) && self.parent.untrack(self.plan.id).await? {
            return Err(Failure::invalid(
                "A recovery lost its cutover, so the keys stay in their former partition. Repeat the split.",
            ));
        }
        Ok(())
    }

    async fn copy_page(&self) -> Result<Export, Failure> {
        let cursor = self.import_state().ok_or_else(Failure::not_leader)?.cursor;
        // Small relative to the log, so that the child's followers keep up without snapshots.
        let max_bytes = (self.core.config.log_bytes / 64).min(PAGE_BYTES_MAX) as u32;
        let from_root = self.plan.parent == ROOT_GROUP;
        let mut page: Export = self.parent.query(&SplitQuery::Export { cursor, max_bytes, from_root }).await?;
        for command in std::mem::take(&mut page.commands) {
            self.child.submit(command).await?;
        }
        self.report(|progress| progress.problem = None);
        Ok(page)
    }

    /// The moved keys are unavailable from the seal until the step that this returns is committed.
    async fn cut_over(&self) -> Result<Step, Failure> {
        self.catch_up().await?;
        let sealed = self.seal().await?;
        loop {
            if let Some(state) = self.opened() {
                let opened = if state.sealed == sealed { state.opened } else { self.reopen(sealed).await? };
                return Ok(Step::Publish { sealed, opened, cluster: self.replica.cluster() });
            }
            if let Some(opening) = self.copy_page().await?.opening {
                self.open(opening).await?;
            }
        }
    }

    async fn seal(&self) -> Result<u64, Failure> {
        loop {
            match self.parent.execute(&SplitOp::Seal { attempt: self.plan.id }).await {
                Err(failure) if failure.code == Code::Busy => {
                    self.copy_page().await?;
                    let problem = "The split is waiting for transactions across partitions to finish.";
                    self.report(|progress| progress.problem = Some(problem.into()));
                    sleep(calls::RETRY / 4).await;
                }
                outcome => return outcome,
            }
        }
    }

    async fn open(&self, opening: Opening) -> Result<u64, Failure> {
        let sessions = opening.sessions.iter().map(|session| (session.node, session.incarnation));
        let clients = sessions.filter(|(_, incarnation)| *incarnation > CLIENT_INCARNATIONS).collect();
        let revision = if planted::is(Defect::ChildRevisionsRestart) { 0 } else { opening.sealed };
        partition_service::write(self.replica, &Control::Inherit { revision, clients }).await?;
        self.child.execute(&SplitOp::Open(opening)).await
    }

    /// Offline recovery can keep an uncommitted seal in the parent, at another revision than the child knows.
    async fn reopen(&self, sealed: u64) -> Result<u64, Failure> {
        partition_service::write(self.replica, &Control::Inherit { revision: sealed, clients: Vec::new() }).await?;
        // Changes nothing but the store's revision.
        self.child.complete(&SplitOp::Clear { attempt: self.plan.id }).await?;
        Ok(sealed + 1)
    }

    async fn purge(&self) -> Result<Step, Failure> {
        self.child.execute::<()>(&SplitOp::Activate).await?;
        if let Some(split) = self.map.splits.published.last().filter(|_| !planted::is(Defect::MovedKeysKept)) {
            let max_keys = (self.core.config.log_bytes / 2_048).min(PURGE_KEYS_MAX) as u32;
            self.parent.complete(&SplitOp::Purge { sealed: split.sealed, max_keys }).await?;
        }
        if self.plan.parent != ROOT_GROUP {
            return Ok(Step::Finish);
        }
        let map = calls::confirmed_map(self.core).await?;
        let voters = survey::servers(self.core, &self.core.applier.links);
        let servers = placement::for_child(&map, &voters, &zones::known(self.core));
        Ok(Step::Continue { epoch: map.epoch, servers })
    }

    async fn clear(&self) -> Result<Step, Failure> {
        // After a forced recovery, the map may not know of the seal.
        if !self.parent.untrack(self.plan.id).await? {
            return Ok(Step::Resume);
        }
        if !planted::is(Defect::CancelledChildKept) {
            self.clear_child().await?;
        }
        Ok(Step::Finish)
    }

    /// A child that served before a recovery refuses for good, so the next attempt gets an empty group instead.
    async fn clear_child(&self) -> Result<(), Failure> {
        let former = self.core.map().and_then(|map| map.partition(self.plan.child)?.cluster);
        let cleared = self.child.complete(&SplitOp::Clear { attempt: self.plan.id + 1 }).await;
        if cleared.as_ref().is_err_and(|failure| failure.code == Code::Invalid)
            && calls::confirmed_map(self.core).await?.splits.current.as_ref() == Some(self.plan)
        {
            recovery::replace_child(self.core, self.plan.child, former).await?;
        }
        cleared
    }

    /// Finds the total for the status and the checks while the copy runs. Never returns.
    async fn measure(&self) {
        if self.plan.phase == Phase::Copying {
            let size = self.parent.measure(span(self.map.moved_by(&self.plan.key))).await;
            self.total_keys.store(size.keys, Relaxed);
            self.report(|progress| progress.total_bytes = Some(size.bytes));
        }
        pending().await
    }

    fn import_state(&self) -> Option<ImportState> {
        self.replica.reader.as_ref()?.import_state().filter(|state| state.cursor.attempt == self.plan.id)
    }

    fn opened(&self) -> Option<ImportState> {
        self.import_state().filter(|state| state.phase >= ImportPhase::Open)
    }

    fn report(&self, change: impl FnOnce(&mut SplitProgress)) {
        let copied = self.import_state().map_or(0, |state| state.cursor.bytes);
        let progress = &mut self.core.applier.links.splits.lock().progress;
        progress.copied_bytes = copied;
        if self.plan.phase != Phase::Copying {
            progress.total_bytes = Some(copied);
        }
        change(progress);
    }
}
