//! Plans in which a leader's successor is removed during the transfer. Faults drawn at random never get there: the
//! cluster must shrink to one voter within the round trip in which the successor is chosen.

use super::{Fault, Kind, Plan};
use crate::network::Weather;

/// The one-way delay of messages. The removal takes effect after one round trip.
const DELAY_MS: u64 = 10;

impl Plan {
    /// Two servers, of which the leader is left as the only voter. The seed sets the time of the transfer.
    pub fn removed_successor(seed: u64) -> Plan {
        let mut plan = Plan::calm(seed);
        plan.hosts.truncate(2);
        let kind = Kind::RemoveSuccessor { after_ms: seed * 7 % (3 * DELAY_MS), ms: 1_500 };
        let weather = Weather { delay_ms: DELAY_MS, jitter_ms: 0, lost: 0, doubled: 0 };
        let faults = vec![Fault { at: 2_000, kind }];
        Plan { founders: 2, clients: 2, think_ms: 50, tick_ms: 2, duration_ms: 4_000, weather, faults, ..plan }
    }
}
