//! Whether a process has a leader, is between two, or is in an outage.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::numbered::numbered;
use quorate_base::runtime::chance::Moment;

use super::Store;

/// A shorter time without a leader counts as a failover.
const FAILOVER_MAX: Duration = Duration::from_secs(2);

numbered! {
    "state of contact",
    /// How a process stands with the leader of a partition.
    pub enum Contact {
        /// It is in contact with one.
        Leader = 1,
        /// It has none, but may soon have one again.
        Failover = 2,
        /// It has had none for too long to wait for one.
        Outage = 3,
    }
}

/// A process's contact with a leader. Regaining contact changes at least one field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The server.
    pub name: String,
    /// Its term.
    pub term: u64,
    /// Counts a client's connections.
    pub connection: u64,
}

/// When a process lost the leader of the root group, unless it has one or never had one.
#[derive(Default)]
pub struct Leaderless(Mutex<Option<Moment>>);

impl Leaderless {
    /// Records a change from a leader or none to a leader or none.
    pub fn changed(&self, had_leader: bool, has_leader: bool) {
        if had_leader || has_leader {
            *self.0.lock() = (!has_leader).then(Moment::now);
        }
    }
}

/// See [`super::Coordinator::contact`].
pub(super) fn contact(store: &dyn Store, partition: u16, waited: Duration) -> (Contact, Option<Leader>) {
    match store.leader(partition).filter(|_| store.is_open()) {
        Some(leader) => (Contact::Leader, Some(leader)),
        None if store.leaderless().0.lock().map_or(waited, Moment::elapsed) < FAILOVER_MAX => (Contact::Failover, None),
        None => (Contact::Outage, None),
    }
}
