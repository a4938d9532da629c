//! The bounds on the data that counts towards a quota.

use quorate_engine::node::Status;

use crate::invariants::{Holds, ensure};

/// What may be added although there is no room: locks, sessions, and the reasons of failed jobs.
const EXEMPT_BYTES: u64 = 6 << 10;
/// Within this time, the writes that were accepted before the room ran out are applied everywhere, in ms.
const SETTLE_MS: u64 = 2_000;

/// Follows the statuses of all servers while they are healthy.
#[derive(Default)]
pub struct QuotaBounds {
    /// The most that all writers and one tick have in flight.
    in_flight_bytes: u64,
    /// Since when no server has had room, and the most data that one had when that had settled.
    full: Option<(u64, u64)>,
}

impl QuotaBounds {
    pub fn new(in_flight_bytes: u64) -> QuotaBounds {
        QuotaBounds { in_flight_bytes, full: None }
    }

    /// The quota is soft: writes go on while the leader asks for the next sample, and until it has the answer.
    pub fn judge(&mut self, now: u64, statuses: &[Status]) -> Holds {
        let quotas = statuses.iter().filter_map(|status| status.quota);
        let Some(fullest) = quotas.max_by_key(|quota| quota.used_bytes) else { return Ok(()) };
        let used = fullest.used_bytes;
        let bound = fullest.limit_bytes + 3 * self.in_flight_bytes + EXEMPT_BYTES;
        ensure(used <= bound, "quota", || format!("a server has {used} bytes, more than the bound of {bound}"))?;
        if !statuses.iter().all(|status| status.out_of_space) {
            self.full = None;
            return Ok(());
        }
        let (since, settled) = self.full.get_or_insert((now, used));
        if now < *since + SETTLE_MS {
            *settled = used.max(*settled);
        }
        let what = || format!("the data has grown from {settled} to {used} bytes, with no room since {since} ms");
        ensure(used <= *settled + EXEMPT_BYTES, "quota", what)
    }
}
