//! Splits the store while the faults go on.

use std::time::Duration;

use quorate_engine::Failure;

use super::faults::Victim;
use crate::cluster::eventually;
use crate::process::{Answer, PATIENCE};
use crate::rng::Rng;

/// They separate the bank's accounts, the registers, and the lock from the set that it guards.
pub(super) const KEYS: [&str; 7] = ["bank/5", "locked/m", "t/2", "bank/2", "t/15", "bank/8", "t/5"];
/// The time limit for a split or for placement, without faults.
pub(super) const SETTLE: Duration = Duration::from_secs(300);

impl Victim {
    /// Requests the next split and returns at a random point of it, so that the next fault may hit any phase.
    pub(super) fn begin_split(&mut self, rng: &mut Rng) {
        let at = rng.below(self.cluster.members.len() as u64) as usize;
        let (Ok(process), Some(done)) = (self.cluster.process(at), self.splits) else { return };
        for (done, key) in KEYS.iter().enumerate().skip(done) {
            // Splits are idempotent: one that has completed since the last request succeeds at once.
            let answer = process.call(&format!("split {key}"), Duration::from_millis(rng.range(50, 1_500)));
            if !matches!(answer, Answer::Ok(_)) {
                return self.count("during a split");
            }
            self.splits = Some(done + 1);
        }
    }

    /// Completes the current split, or else the next. Fails if that takes too long; there must be no faults.
    pub(super) fn finish_split(&mut self) -> Result<(), Failure> {
        let Some(done) = self.splits else { return Ok(()) };
        if let Some(key) = KEYS.get(done) {
            self.wait_for(0, &format!("split {key}"))?;
            self.splits = Some(done + 1);
        }
        self.wait_for_partitions()
    }

    /// Waits until no partition is splitting, moving or short of replicas, and every process reaches all of them.
    pub(super) fn wait_for_partitions(&self) -> Result<(), Failure> {
        if self.splits.is_none() {
            return Ok(());
        }
        (0..self.cluster.members.len()).try_for_each(|at| self.wait_for(at, "settled"))?;
        for at in 0..self.processes.len() {
            KEYS.iter().chain(&["bank/0"]).try_for_each(|key| self.wait_for(at, &format!("get {key}")))?;
        }
        Ok(())
    }

    fn wait_for(&self, at: usize, request: &str) -> Result<(), Failure> {
        let process = self.processes[at].read().clone().ok_or_else(Failure::closed)?;
        let mut answer = Answer::Unknown;
        eventually(SETTLE, || {
            answer = process.call(request, PATIENCE);
            matches!(answer, Answer::Ok(_))
        });
        answer.result().map(drop).map_err(|failure| {
            let status = process.call("status", PATIENCE);
            Failure::internal(format!("{request:?} fails on process {at} without faults: {failure} Status: {status:?}"))
        })
    }
}
