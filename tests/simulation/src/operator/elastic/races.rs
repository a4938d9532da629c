//! Stages interleavings that random faults hardly ever produce, because one link must fail between two messages.
//!
//! The usual invariants judge the outcome. If another fault gets in the way, a race is just one more fault.

use quorate_engine::kv::KvReader;
use quorate_engine::kv::op::{Read, TxnId};
use quorate_linear::rng::Rng;

use crate::bank::keys::{self, ACCOUNTS};
use crate::bank::{CommitRace, SplitRace, Teller};
use crate::driver::Run;
use crate::operator::Step;
use crate::operator::waiting::{TIMEOUT, send};
use crate::partitioned::settling::require;

/// An account in partition 1.
const LOW: usize = 1;
/// An account in partition 2 that every split of it moves.
const HIGH: usize = ACCOUNTS - 1;
/// Outlasts a cutover, but not the grace period of an intent.
const SHORT_MS: u64 = 1_200;
/// Outlasts that grace period.
const LONG_MS: u64 = 4_000;

impl Run<'_> {
    pub(super) fn race_commit(&mut self, race: CommitRace) -> Step {
        self.pause_workload()?;
        let [decider, participant, coordinator] = self.assign_roles()?;
        self.say(format_args!("stages {race:?}: n{coordinator} prepares on n{participant}, decides on n{decider}"));
        if race == CommitRace::SlowBackup {
            self.begin_backup_on(coordinator, "a link was down");
            let ms = self.rng.below(8 * self.plan.tick_ms);
            self.pass(ms)?;
            self.block_for(vec![(coordinator, participant)], 2 * SHORT_MS);
            self.pass(SHORT_MS)?;
            self.start_work(decider, |teller| teller.pay(LOW, HIGH, LONG_MS));
            self.resume_workload();
            return self.pass(SHORT_MS);
        }
        if race == CommitRace::StaleReplica {
            self.lead_root_group(coordinator)?;
            self.block_for(vec![(participant, coordinator)], SHORT_MS);
            self.start_work(participant, |teller| teller.pay(LOW, HIGH, LONG_MS));
            self.pass(SHORT_MS / 3)?;
            let mut rng = Rng::new(self.rng.next_u64());
            self.start_work(coordinator, |teller| async move {
                teller.report(teller.work_under_lock(HIGH, &mut rng).await)
            });
            self.resume_workload();
            return self.outlast_faults();
        }
        let timeout_ms = if race == CommitRace::LostDecision { SHORT_MS } else { 2 * LONG_MS };
        let prepared = self.prepare_transfer(coordinator, participant, timeout_ms)?;
        if matches!(race, CommitRace::LostDecision | CommitRace::LostFinish | CommitRace::ParticipantRestarts) {
            self.await_store(decider, 1, |store| store.commits().iter().any(|commit| Some(commit.id) == prepared))?;
            self.start_work(decider, |teller| async move { teller.report(teller.read_in_turn().await) });
        }
        match race {
            CommitRace::LateDecision => self.block_for(vec![(coordinator, decider)], LONG_MS),
            CommitRace::LostDecision => self.block_for(vec![(decider, coordinator)], SHORT_MS + 200),
            CommitRace::LostFinish => self.block_for(vec![(coordinator, participant)], LONG_MS),
            CommitRace::ParticipantRestarts => {
                self.block_for(vec![(coordinator, participant)], SHORT_MS);
                self.begin_backup_on(decider, "a commit was half applied");
                self.pass(SHORT_MS * 3 / 4)?;
                self.close(participant);
                self.start(participant)?;
            }
            _ => self.crash(coordinator, false, 1)?,
        }
        self.resume_workload();
        self.outlast_faults()
    }

    pub(super) fn race_split(&mut self, race: SplitRace) -> Step {
        use SplitRace::{CancelAfterCopy, CancelAfterSeal, IntentAtSeal, LateCommands, LateRoutes, LateWatch};
        if matches!(race, LateCommands | LateWatch | LateRoutes) {
            self.pause_workload()?;
        }
        // The third server has the fewest replicas, so it gets the child.
        let [bystander, parent, third] = self.assign_roles()?;
        self.lead_root_group(third)?;
        self.say(format_args!("stages {race:?}: the parent is on n{parent}"));
        if race == LateWatch {
            self.start_work(bystander, |teller| teller.cache(HIGH, 0));
        }
        let phase = if matches!(race, IntentAtSeal | CancelAfterCopy) { "copying" } else { "sealing" };
        let account = HIGH - self.rng.below(3) as usize;
        self.split_with(account, phase, |run, status| {
            match race {
                LateCommands | LateWatch | LateRoutes => {
                    run.block_for(vec![(if race == LateRoutes { third } else { parent }, bystander)], SHORT_MS);
                    run.start_work(bystander, |teller| teller.keep_using(HIGH, SHORT_MS));
                    run.start_work(parent, |teller| teller.keep_using(HIGH, SHORT_MS));
                    if race == LateRoutes {
                        run.start_work(bystander, |teller| teller.cache(HIGH, SHORT_MS * 3 / 4));
                    }
                    run.pass(SHORT_MS / 2)?;
                    run.resume_workload();
                    run.pass(SHORT_MS / 2)?;
                }
                IntentAtSeal => {
                    run.prepare_transfer(parent, parent, LONG_MS)?;
                    run.block_for(vec![(bystander, parent)], SHORT_MS);
                }
                CancelAfterCopy | CancelAfterSeal => {
                    match race {
                        CancelAfterCopy => run.await_store(third, status.child, |store| store.entries() > 0)?,
                        _ => run.await_store(parent, status.partition, |store| !store.seals().is_empty())?,
                    }
                    run.block_for(vec![(parent, third)], SHORT_MS / 4);
                    return run.cancel_split(third);
                }
            }
            Ok(false)
        })
    }

    /// Other transfers would be mistaken for a staged one, or leave intents behind a failed link that hold it up.
    fn pause_workload(&mut self) -> Step {
        self.shared.lock().bank.resting = true;
        self.until("progress", |run| {
            Ok(require(run.tellers().iter().all(Teller::is_idle), || "an operation of the bank does not end".into()))
        })
    }

    fn resume_workload(&mut self) {
        let bank = &mut self.shared.lock().bank;
        (bank.resting, bank.busy_until) = (false, self.now + super::BUSY_MS);
    }

    /// The leaders of partitions 1 and 2, and a server that leads neither, once no abandoned intent is left.
    fn assign_roles(&mut self) -> Step<[usize; 3]> {
        self.on_any_teller(|teller| async move { teller.read_accounts().await })?;
        self.until("progress", |run| {
            let roles = run.leader_of(1).zip(run.leader_of(2)).and_then(|(first, second)| {
                Some([first, second, run.servers().into_iter().find(|host| ![first, second].contains(host))?])
            });
            Ok(roles.ok_or_else(|| "a partition has no leader".into()))
        })
    }

    fn lead_root_group(&mut self, host: usize) -> Step {
        let name = self.hosts[host].name.clone();
        let outcome = self.answer(send(&self.hosts[host], |node| node.transfer_leader(&name, TIMEOUT)))?;
        self.say(format_args!("makes n{host} the leader: {outcome:?}"));
        Ok(())
    }

    /// Starts a transfer between the partitions, and waits for its intent.
    fn prepare_transfer(&mut self, coordinator: usize, participant: usize, timeout_ms: u64) -> Step<Option<TxnId>> {
        self.start_work(coordinator, |teller| teller.pay(LOW, HIGH, timeout_ms));
        let owner = self.hosts[coordinator].with(|life| life.node.inspect().node);
        let read = Read::Get { key: keys::account(HIGH) }.encode();
        let mut prepared = None;
        self.await_store(participant, 2, |store| {
            let own = store.intents().into_iter().rfind(|it| Some(it.id.owner) == owner && it.decider == 1);
            prepared = own.map(|intent| intent.id);
            prepared.is_some() && store.intents_blocking(&read).is_some()
        })?;
        Ok(prepared)
    }

    /// Stops in the step in which the replica on `host` has `reached` a state, before any other server hears of it.
    fn await_store(&mut self, host: usize, partition: u16, mut reached: impl FnMut(KvReader) -> bool) -> Step {
        let until = self.now + LONG_MS;
        while self.now < until {
            if self.hosts[host].with(|life| life.node.inspect_store(partition)).flatten().is_some_and(&mut reached) {
                self.count_case("step of a race reached");
                return Ok(());
            }
            self.pass(1)?;
        }
        self.count_case("step of a race missed");
        Ok(())
    }
}
