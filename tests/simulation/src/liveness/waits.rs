//! What the probes wait for, and for how long they may.

use std::collections::BTreeMap;

use crate::invariants::{Holds, Violation};

/// The longest outage, in election timeouts.
pub const BOUND: u64 = 12;
/// A lock or a job takes several commits, and a lock also the turns of the other servers; in election timeouts.
const SEVERAL_COMMITS: u64 = 2;
/// The TTL, the engine's margin of a second, and a new leader's two ticks of grace, on a slow clock; in ms.
const EXPIRY_MS: u64 = 3_000;

/// What a probe uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Service {
    Write,
    Read,
    Watch,
    Expiry,
    Lock,
    Job,
    Session,
}

impl Service {
    /// The time limit of one round of its probe, in ms.
    fn limit_ms(self, election_ms: u64) -> u64 {
        match self {
            Service::Write | Service::Read | Service::Watch | Service::Session => BOUND * election_ms,
            Service::Lock | Service::Job => (BOUND + SEVERAL_COMMITS) * election_ms,
            Service::Expiry => BOUND * election_ms + EXPIRY_MS,
        }
    }
}

/// See the module. Times are in ms.
#[derive(Debug, Default)]
pub struct Waits {
    /// The run's time.
    pub now: u64,
    /// The longest that a write or a read has taken.
    pub outage: u64,
    /// The last error that each server returned.
    pub errors: BTreeMap<usize, String>,
    /// The first wrong result on each server.
    pub wrong: BTreeMap<usize, Violation>,
    /// When each unfinished round began, by server.
    open: BTreeMap<(usize, Service), u64>,
}

impl Waits {
    /// A probe begins a round.
    pub fn begin(&mut self, host: usize, service: Service) {
        self.open.insert((host, service), self.now);
    }

    /// A probe has finished its round.
    pub fn end(&mut self, host: usize, service: Service) {
        if let (Some(since), Service::Write | Service::Read) = (self.open.remove(&(host, service)), service) {
            self.outage = self.outage.max(self.now - since);
        }
    }

    /// Whether the `healthy` servers have finished every round that began before `time`.
    pub fn are_done(&self, healthy: &[usize], time: u64) -> bool {
        self.open.iter().all(|((host, _), since)| *since >= time || !healthy.contains(host))
    }

    /// Checks the `healthy` servers.
    pub fn judge(&self, healthy: &[usize], election_ms: u64) -> Holds {
        if let Some(violation) = healthy.iter().find_map(|host| self.wrong.get(host)) {
            return Err(violation.clone());
        }
        let late = self.open.iter().filter(|((host, service), since)| {
            healthy.contains(host) && self.now - **since > service.limit_ms(election_ms)
        });
        // A late write explains a late watch on another server.
        let Some(((host, service), since)) = late.min_by_key(|((_, service), _)| *service) else { return Ok(()) };
        let error = self.errors.get(host).map_or("none", String::as_str);
        let what = format!("the {service:?} probe of node {host} has waited since {since} ms (last error: {error})");
        Err(Violation::new("available", what))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_over_its_limit_is_found_on_healthy_servers_only() {
        let mut waits = Waits { now: 50, ..Waits::default() };
        waits.begin(1, Service::Read);
        waits.now += BOUND * 100;
        assert_eq!(waits.judge(&[0, 1], 100), Ok(()));
        waits.now += 1;
        assert!(waits.judge(&[0, 1], 100).is_err() && waits.judge(&[0, 2], 100).is_ok());
        assert!(waits.are_done(&[1], 50) && !waits.are_done(&[1], 51));
        waits.end(1, Service::Read);
        assert_eq!((waits.judge(&[0, 1], 100), waits.outage), (Ok(()), BOUND * 100 + 1));
    }
}
