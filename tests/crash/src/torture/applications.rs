//! Application processes, which reach the cluster through its client ports, and their faults.
//!
//! With `n` nodes, the network's endpoints are `n` Raft ports, `n` client ports, and then the applications.

use std::ops::Range;
use std::time::Duration;

use quorate_engine::Failure;

use super::faults::{PROGRESS, Victim};
use crate::cluster::{START_PATIENCE, wait_for_writes};
use crate::rng::Rng;

/// The number of application processes.
pub const APPLICATIONS: usize = 2;

impl Victim {
    /// Their positions in `processes`.
    fn applications(&self) -> Range<usize> {
        self.cluster.members.len()..self.processes.len()
    }

    /// Resumes paused applications and replaces those that a fault killed.
    pub(super) fn repair_applications(&self) -> Result<(), Failure> {
        for at in self.applications() {
            if let Some(process) = &*self.processes[at].read() {
                process.resume()?;
                continue;
            }
            let process = self.cluster.spawn_client(&format!("client-{at}"), &self.gateways)?;
            self.network.runs_as(self.gateways.len() + at, process.pid());
            process.started(START_PATIENCE)?;
            *self.processes[at].write() = Some(process);
        }
        Ok(())
    }

    /// Waits until every application has had a write acknowledged. Each must reconnect by itself.
    pub(super) fn wait_for_applications(&self) -> Result<(), Failure> {
        self.applications().try_for_each(|at| {
            let process = self.processes[at].read().clone().ok_or_else(Failure::closed)?;
            wait_for_writes(&process, PROGRESS).map_err(|failure| {
                let status = process.call("status", Duration::from_secs(1));
                Failure::internal(format!("client-{at} makes no progress: {failure} Its status: {status:?}"))
            })
        })
    }

    /// Kills or pauses an application, or blocks its requests or its responses, until the next repair.
    pub(super) fn disturb_application(&mut self, rng: &mut Rng) -> Result<(), Failure> {
        let nodes = self.gateways.len();
        let at = nodes + rng.below(APPLICATIONS as u64) as usize;
        let Some(process) = self.processes[at].read().clone() else { return Ok(()) };
        let endpoint = nodes + at;
        let ports = nodes..2 * nodes;
        match rng.below(5) {
            0 => {
                self.count("client killed");
                *self.processes[at].write() = None;
                process.kill();
            }
            1 => {
                self.count("client paused");
                process.pause()?;
            }
            2 => {
                self.count("client's requests blocked");
                ports.for_each(|port| self.network.set(endpoint, port, true));
            }
            _ => {
                self.count("client's responses blocked");
                ports.for_each(|port| self.network.set(port, endpoint, true));
            }
        }
        Ok(())
    }
}
