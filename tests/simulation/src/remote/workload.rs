//! What a client process does.

use std::sync::Arc;
use std::time::Duration;

use quorate_engine::Code;
use quorate_engine::coordination::Notice;
use quorate_engine::node::{Fate, Reply};
use quorate_engine::session::Consistency::{Lease, Linearizable, Local};
use quorate_linear::rng::Rng;
use tokio::time::Instant;

use super::application::Process;
use super::calls::{Action, key, place};
use super::records::Sink;
use crate::invariants::Violation;
use crate::invariants::client_history::Claim;
use crate::invariants::client_watch::Watch;
use crate::plan::Plan;

/// The most reads, and the most writes, that a process has in flight.
const OPEN_MAX: usize = 5;
const WATCHES_MAX: usize = 3;
/// A timeout that outlasts a registration, in ms.
const LONG_MS: u64 = 20_000;

impl Process {
    /// May begin an operation, in a step of `ms`.
    pub fn act(&mut self, plan: &Plan, ms: u64, rng: &mut Rng) {
        if plan.fleet.is_none_or(|fleet| rng.below(fleet.think_ms) >= ms) {
            return;
        }
        let mut group = rng.below(u64::from(*plan.partitions().end()) + 1) as u16;
        let open: Vec<Action> = self.recorder.caller(|caller| caller.open.values().map(|one| one.0.action).collect());
        let locking = open.iter().any(|action| matches!(action, Action::Lock | Action::Fenced(_) | Action::Unlock(_)));
        let action = match rng.below(100) {
            _ if plan.hosting.is_some() => Action::Reduce,
            // Watches delay responses, which could hide other defects, so some processes have none.
            0..6 if self.recorder.process % 3 != 1 => return self.change_watches(group, rng),
            0..15 => Action::Count(Linearizable),
            15..20 => Action::Count(Lease),
            20..40 => Action::Count(Local),
            40..55 if !locking => {
                group = 0;
                self.recorder.caller(|caller| match (caller.token.take_if(|_| rng.chance(25)), caller.token) {
                    (Some(token), _) => Action::Unlock(token),
                    (_, Some(token)) if caller.has_turn => Action::Fenced(token),
                    (_, Some(_)) => Action::Add,
                    (_, None) => Action::Lock,
                })
            }
            _ => Action::Add,
        };
        let reads = |action: &Action| matches!(action, Action::Count(_));
        if open.iter().filter(|other| reads(other) == reads(&action)).count() < OPEN_MAX {
            self.call(group, action, if rng.chance(40) { LONG_MS } else { plan.patience_ms });
        }
    }

    pub fn call(&self, group: u16, action: Action, timeout_ms: u64) {
        let call = self.recorder.begin(group, action, timeout_ms);
        let recorder = self.recorder.clone();
        let timeout = Duration::from_millis(timeout_ms);
        let accepted = self.with(|client| {
            if let Action::Count(consistency) = action {
                let answer = client.read(consistency, call.encode()?, timeout);
                tokio::spawn(async move { recorder.end(call, answer.await) });
                return Ok(());
            }
            if action == Action::Lock {
                self.recorder.caller(|caller| caller.locked_at = Some(Instant::now()));
            }
            let reply = Reply::Call(Box::new(move |outcome| recorder.end(call, outcome)));
            let ticket = client.submit(call.encode()?, timeout, reply)?;
            if matches!(action, Action::Add | Action::Reduce) {
                self.recorder.caller(|caller| caller.tickets.insert(ticket, call));
            }
            Ok(())
        });
        accepted.unwrap_or_else(|failure| self.recorder.end(call, Err(failure)));
    }

    fn change_watches(&mut self, group: u16, rng: &mut Rng) {
        if self.watches.len() < WATCHES_MAX {
            self.watch(group, if rng.chance(60) { 0 } else { rng.range(1, 100) });
        } else if let Some((_, id)) = if rng.chance(25) { self.watches.pop_first() } else { self.watches.pop_last() } {
            self.with(|client| client.unwatch(id));
        }
        self.recorder.caller(|caller| caller.watching = self.watches.keys().copied().collect());
    }

    fn watch(&mut self, group: u16, from: u64) {
        let mut world = self.recorder.shared.lock();
        let id = world.stamp();
        let place = world.remote.watches.len();
        world.remote.watches.push((group, Watch { id, from, seen: Vec::new() }));
        drop(world);
        self.recorder.note(format_args!("watch {id} of p{group} from {from}"));
        let sink = Arc::new(Sink { recorder: self.recorder.clone(), place });
        let has_connected = self.recorder.caller(|caller| !caller.succeeded.is_empty());
        match self.with(|client| client.watch(from, false, &key(group, "sum/"), sink)) {
            Ok(id) => drop(self.watches.insert(place, id)),
            Err(failure) if failure.code == Code::Unavailable && !has_connected => {}
            Err(failure) => self.recorder.record(|_| Err(Violation::new("client_watch", failure.message))),
        }
    }

    /// Follows the lock's queue. Checks that the client has not given up, and does not trust a key that is gone.
    pub fn check(&self) {
        let process = self.recorder.process;
        let key = place(self.recorder.process);
        if let Some(failure) = self.with(|client| client.failure()) {
            self.recorder.record(|_| Err(Violation::new("progress", format!("client {process} gave up: {failure}"))));
        }
        let (token, locked_at) = self.recorder.caller(|caller| (caller.token, caller.locked_at));
        self.with(|_| self.locks.retain(|claimed| Some(claimed) == token));
        let Some(token) = token else { return };
        let (notice, is_alive) = self.with(|_| {
            let age = locked_at.map_or(Duration::MAX, |sent| sent.elapsed());
            (self.locks.poll(&key, token), self.locks.coordinator.is_alive(token, age))
        });
        self.recorder.record(|world| {
            if let Some(notice) = notice {
                world.note(format_args!("c{process}"), format_args!("lock: {notice:?}"));
                world.judge.holder.noticed(&key, &notice)?;
                if notice == Notice::Turn(token) {
                    world.remote.processes[process].has_turn = true;
                    world.remote.count("lock acquired");
                } else {
                    world.remote.processes[process].token = None;
                }
            }
            if is_alive {
                world.remote.count("lease checked");
                world.judge.holder.trusts(process, &key, token)?;
            }
            Ok(())
        });
    }

    /// Records what the client has learned about writes whose outcome was unknown.
    pub fn ask_outcomes(&self) {
        for (ticket, call) in self.recorder.caller(|caller| std::mem::take(&mut caller.tickets)) {
            let claim = match self.with(|client| client.outcome(ticket)) {
                Fate::Applied(revision) => Claim::Applied { revision, count: None },
                Fate::Discarded => Claim::NoEffect,
                Fate::Unknown | Fate::Pending => continue,
            };
            self.recorder.record(|world| {
                let done = world.stamp();
                match (world.remote.histories[&call.group][&call.id].claim, claim) {
                    (Claim::Unknown, _) => {
                        world.remote.count("outcome learned later");
                        world.remote.claim(call, done, claim);
                        Ok(())
                    }
                    (Claim::NoEffect, Claim::NoEffect) => Ok(()),
                    (Claim::Applied { revision: told, .. }, Claim::Applied { revision, .. }) if told == revision => {
                        Ok(())
                    }
                    (told, _) => Err(Violation::new("client_writes", format!("{call:?} got {told:?}, then {claim:?}"))),
                }
            });
        }
    }
}
