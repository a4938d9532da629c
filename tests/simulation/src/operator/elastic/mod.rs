//! The course of a run with the bank: `splits` and `races` under load, the final checks, and then the `disasters`.

mod disasters;
mod races;
mod splits;

use std::collections::VecDeque;
use std::io;

use bytes::Bytes;
use quorate_engine::Failure;
use quorate_engine::kv::KvReader;
use quorate_engine::kv::op::{CountAnswer, Read, with_splits};
use quorate_engine::partitions::PartitionStatus;
use quorate_linear::rng::Rng;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::{Halt, Step};
use crate::bank::{CommitRace, Split, SplitRace, Teller};
use crate::driver::Run;
use crate::host::Host;
use crate::partitioned::settling::require;
use crate::plan::{Fault, Kind};

/// The length of a burst of work, in ms.
const BUSY_MS: u64 = 250;
/// The interval between two scans for keys that should expire, in ms.
const EXPIRY_POLL_MS: u64 = 700;
/// A session that is not renewed in a new partition expires within this time, in ms.
const OUTLAST_MS: u64 = quorate_engine::limits::SESSION_MS + 2_000;

/// The operator's state in a run with the bank.
#[derive(Default)]
pub(crate) struct Elastic {
    /// The splits that are due.
    pub splits: VecDeque<Split>,
    /// The races that are due.
    pub races: Option<(CommitRace, SplitRace)>,
    /// The running processes, each with the task of its workload.
    tellers: Vec<(Teller, JoinHandle<()>)>,
    /// The operations that the operator has added to the workload.
    staged: Vec<JoinHandle<()>>,
    /// The phases that the servers reported in the last step.
    phases: Vec<&'static str>,
    backups: disasters::Backups,
}

impl Run<'_> {
    /// Carries out a plan with the bank.
    pub(crate) fn run_bank(&mut self) -> io::Result<()> {
        match self.bank_phases() {
            Ok(()) => {}
            Err(Halt::Violated(violation)) => self.shared.lock().judge.note(Err(violation)),
            Err(Halt::Io(error)) => return Err(error),
        }
        Ok(())
    }

    fn bank_phases(&mut self) -> Step {
        while self.now < self.plan.duration_ms || !self.operator.elastic.splits.is_empty() {
            match self.operator.elastic.splits.pop_front() {
                Some(split) => self.split(split)?,
                None => self.pass(1)?,
            }
            if let Some((commit, split)) = self.operator.elastic.races.take() {
                self.race_commit(commit)?;
                self.race_split(split)?;
            }
        }
        self.shared.lock().bank.closed = true;
        self.outlast_faults()?;
        self.mend()?;
        self.until("progress", |run| {
            let Elastic { tellers, staged, .. } = &run.operator.elastic;
            let idle =
                tellers.iter().map(|(_, task)| task).chain(staged).all(JoinHandle::is_finished) && !run.is_backing_up();
            Ok(require(idle, || "an operation of the bank does not end".into()).and_then(|()| run.all_vote()))
        })?;
        if self.plan.bank.is_some_and(|bank| bank.calm) {
            self.pass(OUTLAST_MS)?;
        }
        self.await_expiry()?;
        self.on_any_teller(|teller| teller.audit(None))?;
        self.probe_everywhere()?;
        self.await_cleanup()?;
        self.count_partitions();
        self.shared.lock().bank.allow_expiry();
        if self.plan.bank.is_some_and(|bank| bank.disaster) {
            self.lose_quorum()?;
        }
        self.restore_backups()
    }

    /// Keeps the bank busy before each fault, and whenever a split enters a phase that moves keys.
    pub(crate) fn step_bank(&mut self) {
        self.start_tellers();
        let moving = self.split_statuses().filter(|status| status.phase != "starting");
        let phases: Vec<_> = moving.map(|status| status.phase).collect();
        let soon = |fault: &Fault| fault.at < self.now + BUSY_MS && !matches!(fault.kind, Kind::Split(_));
        if phases != self.operator.elastic.phases {
            self.shared.lock().bank.busy_until = self.now + BUSY_MS;
            self.count_before_purge();
        } else if let Some(fault) = self.agenda.faults.iter().find(|fault| soon(fault)) {
            let until = &mut self.shared.lock().bank.busy_until;
            *until = fault.at.max(*until);
        }
        self.operator.elastic.phases = phases;
    }

    /// Two partitions store the moved keys only for a moment, which the workload would hardly ever hit.
    fn count_before_purge(&mut self) {
        if self.operator.elastic.phases.contains(&"purging") || self.shared.lock().bank.closed {
            return;
        }
        let phase = |host: &Host| Some(host.with(|life| life.node.split_status())??.phase);
        if let Some(host) = self.hosts.iter().position(|host| phase(host) == Some("purging")) {
            self.start_work(host, |teller| async move { teller.report(teller.count_keys().await) });
        }
    }

    /// Starts the workload in every process that has none yet.
    fn start_tellers(&mut self) {
        self.operator.elastic.tellers.retain(|(teller, _)| teller.is_running());
        for endpoint in 0..self.hosts.len() + self.applications.len() {
            if self.operator.elastic.tellers.iter().any(|(teller, _)| teller.endpoint == endpoint) {
                continue;
            }
            let Some(teller) = self.new_teller(endpoint) else { continue };
            let rng = Rng::new(self.rng.next_u64());
            let task = self.spawn_at(endpoint, teller.clone().run(rng));
            self.operator.elastic.tellers.extend(task.map(|task| (teller, task)));
        }
    }

    fn new_teller(&self, endpoint: usize) -> Option<Teller> {
        let Some(host) = self.hosts.get(endpoint) else {
            return self.applications[endpoint - self.hosts.len()].teller(self.plan);
        };
        Teller::new(self.plan, endpoint, &host.life.as_ref()?.node, self.shared.clone(), host.power.clone())
    }

    fn spawn_at(&self, endpoint: usize, work: impl Future<Output = ()> + Send + 'static) -> Option<JoinHandle<()>> {
        match self.hosts.get(endpoint) {
            Some(host) => host.with(|_| tokio::spawn(work)),
            None => self.applications[endpoint - self.hosts.len()].spawn(work),
        }
    }

    /// Starts `work` on `host`, if that runs. The audit waits for it.
    fn start_work<F: Future<Output = ()> + Send + 'static>(&mut self, host: usize, work: impl FnOnce(Teller) -> F) {
        let teller = self.tellers().into_iter().find(|teller| teller.endpoint == host);
        let task = teller.and_then(|teller| self.spawn_at(host, work(teller)));
        self.operator.elastic.staged.extend(task);
    }

    fn tellers(&mut self) -> Vec<Teller> {
        self.start_tellers();
        self.operator.elastic.tellers.iter().map(|(teller, _)| teller.clone()).collect()
    }

    fn count_case(&self, case: impl Into<String>) {
        self.shared.lock().bank.count(case);
    }

    fn count_partitions(&self) {
        let manual =
            self.plan.faults.iter().filter(|fault| matches!(fault.kind, Kind::Split(_) | Kind::Races(..))).count();
        let initial = self.plan.bank.map_or(0, |bank| bank.partitions);
        let partitions = self.partitions().len();
        (initial.max(1) + manual..partitions).for_each(|_| self.count_case("split by size"));
        self.count_case(format!("ended with {partitions} partitions"));
    }

    /// Runs `work` in the process of `teller`.
    fn attempt<T: Send + 'static>(
        &mut self,
        teller: &Teller,
        work: impl Future<Output = Result<T, Failure>> + Send + 'static,
    ) -> Step<Result<T, String>> {
        let (reply, answer) = oneshot::channel();
        // The run may be over when it ends.
        self.spawn_at(teller.endpoint, async move { drop(reply.send(work.await)) });
        Ok(self.answer(answer)?.map_err(|failure| format!("at endpoint {}: {failure}", teller.endpoint)))
    }

    fn on_any_teller<F>(&mut self, work: impl Fn(Teller) -> F) -> Step
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        self.until("progress", |run| {
            let tellers = run.tellers();
            let Some(teller) = run.rng.pick(&tellers) else { return Ok(Err("no process runs".into())) };
            run.attempt(teller, work(teller.clone()))
        })
    }

    fn await_expiry(&mut self) -> Step {
        self.until("expiry", |run| {
            run.pass(EXPIRY_POLL_MS)?;
            let tellers = run.tellers();
            let Some(teller) = tellers.first() else { return Ok(Err("no process runs".into())) };
            run.attempt(teller, teller.clone().find_overdue(tellers.iter().map(|one| one.process).collect()))
        })
    }

    /// Every process must write every account, and every watch must get the last of these writes.
    fn probe_everywhere(&mut self) -> Step {
        let tellers = self.tellers();
        let mut versions = Vec::new();
        for teller in &tellers {
            versions = self.until("progress", |run| run.attempt(teller, teller.clone().probe()))?;
        }
        self.until("gapless_watch", |_| Ok(tellers.iter().try_for_each(|teller| teller.has_watched(&versions))))
    }

    /// The partitions, according to the leader of the root group.
    fn partition_statuses(&self) -> Vec<PartitionStatus> {
        self.agenda.leader().and_then(|host| self.hosts[host].with(|life| life.node.partitions())).unwrap_or_default()
    }

    /// Waits until all splits have ended, and no replica has intents, commit records or keys that it does not own.
    fn await_cleanup(&mut self) -> Step {
        self.until("cleanup", |run| {
            if let Some(split) = run.split_statuses().next() {
                return Ok(Err(format!("{split:?} does not end")));
            }
            Ok(run.all_replicas_vote().and_then(|()| run.has_no_residue()))
        })
    }

    fn has_no_residue(&self) -> Result<(), String> {
        let spare = self.partitions().end() + 1;
        for (host, group) in self.hosts.iter().flat_map(|host| (0..=spare).map(move |group| (host, group))) {
            let Some(store) = host.with(|life| life.node.inspect_store(group)).flatten() else { continue };
            // A cancelled split leaves a partition that owns nothing.
            let owned = if group == spare { 0 } else { owned_keys(&store).map_err(|failure| failure.message)? };
            let intents = store.intents();
            let commits = store.commits();
            let keys = store.entries();
            require(intents.is_empty() && commits.is_empty() && keys == owned, || {
                format!("p{group} on {} keeps {intents:?}, {commits:?} and {keys} keys, but owns {owned}", host.name)
            })?;
        }
        Ok(())
    }
}

fn owned_keys(store: &KvReader) -> Result<u64, Failure> {
    let count = with_splits(store.seals().len() as u16, Read::Count { prefix: Bytes::new() }.encode());
    Ok(CountAnswer::decode(store.read(&count)?.into())?.count)
}
