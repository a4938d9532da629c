//! After the faults, every client must work again without a restart, and leave nothing behind when it ends.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use quorate_engine::kv::op::{Read, ScanAnswer, ScanEntry};
use quorate_engine::session::Consistency::Linearizable;

use super::application::Process;
use super::calls::{self, Action, key};
use crate::command::hash;
use crate::driver::Run;
use crate::invariants::Violation;
use crate::invariants::client_history::{self, Effect};
use crate::operator::waiting::send;
use crate::partitioned::operations::number;
use crate::partitioned::settling::require;
use crate::plan::Who;

const POLL_MS: u64 = 50;
const TIMEOUT_MS: u64 = 5_000;
/// A session that is not renewed expires within this time, in ms.
const OUTLAST_MS: u64 = 4_000;

impl Run<'_> {
    pub(crate) fn mend_applications(&mut self) {
        for application in &mut self.applications {
            (application.down_until, application.flapping_until) = (0, 0);
            application.paused_until = application.paused_until.min(self.now);
        }
    }

    /// See the module.
    pub(crate) fn settle_applications(&mut self) -> io::Result<()> {
        if self.plan.fleet.is_none() {
            return Ok(());
        }
        self.await_that(POLL_MS, |run| {
            let running = run.processes().filter(|process| process.closing.is_none()).count();
            require(running == run.applications.len(), || "a client does not close".into())
        })?;
        if self.plan.hosting.is_some() {
            self.on_every_client(Action::Reduce)?;
            self.end_applications()?;
        } else {
            self.on_every_client(Action::Announce)?;
            let outlasted = self.now + if self.plan.liveness.is_some() { 0 } else { OUTLAST_MS };
            self.on_every_client(Action::Add)?;
            self.on_every_client(Action::Count(Linearizable))?;
            self.await_that(POLL_MS, |run| require(run.now >= outlasted, String::new))?;
            self.await_ephemeral_keys()?;
            self.end_applications()?;
            self.await_ephemeral_keys()?;
        }
        self.client_groups().try_for_each(|group| self.judge_records(group))
    }

    fn processes(&self) -> impl Iterator<Item = &Process> {
        self.applications.iter().filter_map(|application| application.process.as_ref())
    }

    fn client_groups(&self) -> std::ops::RangeInclusive<u16> {
        0..=*self.plan.partitions().end()
    }

    /// Has `action` succeed in every group on every client, once its earlier calls there have ended.
    fn on_every_client(&mut self, action: Action) -> io::Result<()> {
        let since = self.shared.lock().stamp();
        self.await_that(POLL_MS, |run| {
            let mut reached = Ok(());
            for (process, group) in run.processes().flat_map(|one| run.client_groups().map(move |group| (one, group))) {
                if process.recorder.caller(|caller| caller.succeeded.get(&group) > Some(&since)) {
                    continue;
                }
                reached = Err(format!("{action:?} fails in group {group}: {}", process.with(|client| client.status())));
                if process.recorder.caller(|caller| caller.open.values().all(|(call, _)| call.group != group)) {
                    process.call(group, action, TIMEOUT_MS);
                }
            }
            reached
        })
    }

    /// Kills one application, closes the others, and waits until no replica has a registration.
    fn end_applications(&mut self) -> io::Result<()> {
        // The registrations of the liveness mode would take long to expire.
        if self.plan.liveness.is_none() {
            self.applications[0].kill(&self.network, true);
        }
        for application in &mut self.applications {
            application.down_until = u64::MAX;
            application.process.iter_mut().for_each(Process::close);
        }
        self.await_that(POLL_MS, |run| {
            require(run.processes().next().is_none(), || "a client does not close".into())?;
            let roots = run.hosts.iter().filter_map(|host| host.with(|life| life.node.inspect()));
            let replicas = run.plan.partitions().flat_map(|partition| run.replicas_of(partition).into_values());
            let left: Vec<usize> = roots.chain(replicas).map(|seen| seen.registrations).collect();
            require(left.iter().all(|count| *count == 0), || format!("the replicas keep {left:?} registrations"))
        })
    }

    /// Waits until exactly the running clients have ephemeral keys.
    fn await_ephemeral_keys(&mut self) -> io::Result<()> {
        let running: BTreeSet<u64> = self.processes().map(|process| process.recorder.process as u64).collect();
        self.client_groups().try_for_each(|group| {
            let matches = |found: &[ScanEntry]| running == found.iter().map(|one| number(&one.key)).collect();
            self.scan_until(group, "alive/", matches).map(drop)
        })
    }

    /// Scans `prefix` on a member until `accept` holds.
    fn scan_until(
        &mut self,
        group: u16,
        prefix: &str,
        accept: impl Fn(&[ScanEntry]) -> bool,
    ) -> io::Result<Vec<ScanEntry>> {
        let read = Read::Scan { prefix: key(group, prefix), after: None, limit: 0, keys_only: false };
        let scan = |run: &Run| {
            let timeout = Duration::from_millis(TIMEOUT_MS);
            send(&run.hosts[run.who(Who::Any(0))], |node| node.read(Linearizable, read.encode().into(), timeout))
        };
        let mut pending = scan(self);
        let mut last = None;
        self.await_that(POLL_MS, |run| {
            if let Ok(outcome) = pending.try_recv() {
                (pending, last) = (scan(run), Some(outcome.and_then(ScanAnswer::decode)));
            }
            let accepted = matches!(&last, Some(Ok(page)) if !page.more && accept(&page.entries));
            require(accepted, || format!("{read:?} returns {last:?}"))
        })?;
        // Without a page, the wait has reported a violation.
        Ok(last.and_then(Result::ok).map(|page| page.entries).unwrap_or_default())
    }

    fn judge_records(&mut self, group: u16) -> io::Result<()> {
        let mut effects = self.effects(group)?;
        effects.sort_by_key(|effect| effect.revision);
        let world = &mut *self.shared.lock();
        world.judge.note(match world.remote.histories.get(&group) {
            Some(history) => client_history::check(history, &effects),
            None => Err(Violation::new("progress", format!("no client used group {group}"))),
        });
        let mut watches = world.remote.watches.iter().filter(|(watched, _)| *watched == group);
        world.judge.note(watches.try_for_each(|(_, watch)| watch.check(&effects)));
        Ok(())
    }

    /// The clients' writes that took effect, according to the servers.
    fn effects(&mut self, group: u16) -> io::Result<Vec<Effect>> {
        if self.plan.hosting.is_some() {
            let world = self.shared.lock();
            // `takes_effect_once` has ruled out repeats.
            let effect =
                |&id| Some(Effect { id, revision: world.judge.once.index(hash(&calls::entry(id)))?, times: 1 });
            return Ok(world.remote.histories.values().flat_map(|history| history.keys()).filter_map(effect).collect());
        }
        let effect =
            |ScanEntry { key, entry }| Effect { id: number(&key), revision: entry.create, times: number(&entry.value) };
        Ok(self.scan_until(group, "sum/id/", |_| true)?.into_iter().map(effect).collect())
    }
}
