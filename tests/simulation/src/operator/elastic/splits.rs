//! Splits the store, and aims faults at the processes that have a role in a split or a transaction.

use std::io;

use quorate_engine::Code;
use quorate_engine::machine::Outcome;
use quorate_engine::partitions::{SplitOptions, SplitStatus};
use tokio::sync::oneshot::Receiver;

use crate::bank::{Disruption, Incident, Split, Target, keys};
use crate::driver::Run;
use crate::operator::Step;
use crate::operator::waiting::{TIMEOUT, send};
use crate::plan::{Kind, Shape, Who};
use crate::remote::ClientFault;

/// How long the bank works on after a split, in ms.
const AFTERWARDS_MS: u64 = 300;

impl Run<'_> {
    pub(super) fn split(&mut self, split: Split) -> Step {
        self.split_with(split.account, split.phase, |run, status| {
            run.pass(split.after_ms)?;
            run.cause(split.incident, status)
        })
    }

    /// Repeats the request, which is idempotent, until the split has ended or the `incident` in `phase` cancels it.
    pub(super) fn split_with(
        &mut self,
        account: usize,
        phase: &str,
        incident: impl Fn(&mut Self, &SplitStatus) -> Step<bool>,
    ) -> Step {
        let mut pending = true;
        self.until("splits_finish", |run| {
            let answer = run.request_split(account);
            if pending && let Some(status) = run.await_phase(phase, &answer)? {
                pending = false;
                if incident(run, &status)? {
                    return Ok(Ok(()));
                }
            }
            let outcome = run.answer(answer)?;
            run.say(format_args!("is told {outcome:?}"));
            match outcome {
                Ok(_) => run.count_case("manual split"),
                Err(failure) if matches!(failure.code, Code::Unavailable | Code::Timeout | Code::Closed) => {
                    return Ok(Err(format!("{failure} {:?}", run.split_statuses().collect::<Vec<_>>())));
                }
                Err(failure) => return Err(failure.into()),
            }
            Ok(Ok(()))
        })?;
        self.pass(AFTERWARDS_MS)
    }

    fn request_split(&mut self, account: usize) -> Receiver<Outcome> {
        let via = self.any_server();
        let key = keys::key(account, "");
        let replicas = self.plan.replicas().unwrap_or(0);
        self.say(format_args!("asks n{via} to split at {key:?}"));
        let options = SplitOptions { force: true, replicas, everywhere: keys::everywhere() };
        send(&self.hosts[via], |node| node.split(key.into(), options, TIMEOUT))
    }

    /// What each server knows of the split in progress.
    pub(super) fn split_statuses(&self) -> impl Iterator<Item = SplitStatus> {
        self.hosts.iter().filter_map(|host| host.with(|life| life.node.split_status())?)
    }

    /// Waits until a server reports `phase`, unless the `answer` comes first.
    fn await_phase(&mut self, phase: &str, answer: &Receiver<Outcome>) -> Step<Option<SplitStatus>> {
        let until = self.now + TIMEOUT.as_millis() as u64;
        while answer.is_empty() && self.now < until {
            if let Some(status) = self.split_statuses().find(|status| status.phase == phase) {
                return Ok(Some(status));
            }
            self.pass(1)?;
        }
        Ok(None)
    }

    /// Returns whether the split was cancelled.
    fn cause(&mut self, incident: Incident, status: &SplitStatus) -> Step<bool> {
        self.say(format_args!("sees {status:?}, then {incident:?}"));
        match incident {
            Incident::Cancel => {
                let via = self.any_server();
                return self.cancel_split(via);
            }
            Incident::Backup => self.begin_backup(status.phase),
            Incident::Fault(target, disruption, ms) => {
                if self.disrupt(target, disruption, ms)? {
                    self.count_case(format!("fault of {target:?} while {}", status.phase));
                }
            }
        }
        Ok(false)
    }

    /// Returns whether it was in time.
    pub(super) fn cancel_split(&mut self, via: usize) -> Step<bool> {
        let outcome = self.answer(send(&self.hosts[via], |node| node.cancel_split(TIMEOUT)))?;
        self.say(format_args!("is told {outcome:?}"));
        let cancelled = outcome.is_ok_and(|answer| answer[..] == [1]);
        self.count_case(if cancelled { "split cancelled" } else { "split not cancelled" });
        Ok(cancelled)
    }

    /// The endpoint that has this role now.
    fn locate(&mut self, target: Target) -> Option<usize> {
        let split = self.split_statuses().max_by_key(|status| status.child);
        let group = match target {
            Target::Root => 0,
            Target::Parent => split?.partition,
            Target::Child => split?.child,
            Target::Coordinator => {
                let tellers = self.tellers();
                let running = |process| tellers.iter().find(|one| one.process == process).map(|one| one.endpoint);
                return self.shared.lock().bank.coordinators().into_iter().find_map(running);
            }
        };
        match group {
            0 => self.agenda.leader(),
            // A partition that is being bootstrapped has no leader yet.
            _ => self.leader_of(group).or_else(|| self.replicas_of(group).into_keys().next()),
        }
    }

    /// Takes the `target` out for `ms`. Returns false if no process has that role.
    pub(crate) fn disrupt(&mut self, target: Target, disruption: Disruption, ms: u64) -> io::Result<bool> {
        let Some(endpoint) = self.locate(target) else { return Ok(false) };
        let who = Who::Exactly(endpoint);
        let (of_member, fault) = match disruption {
            Disruption::Kill => (Kind::Crash { who, power: false, down_ms: ms }, ClientFault::Kill),
            Disruption::PowerCut => (Kind::Crash { who, power: true, down_ms: ms }, ClientFault::PowerCut),
            Disruption::Pause => (Kind::Pause { who, ms }, ClientFault::Pause),
            Disruption::Mute => (Kind::Part { shape: Shape::Mute(who), ms }, ClientFault::Mute),
            Disruption::Deaf => (Kind::Part { shape: Shape::Deaf(who), ms }, ClientFault::Deaf),
        };
        let application = endpoint.checked_sub(self.hosts.len());
        self.inflict(application.map_or(of_member, |application| Kind::Client { application, fault, ms }))
    }
}
