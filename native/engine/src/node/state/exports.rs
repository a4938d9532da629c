//! Snapshots that other servers are reading for a backup. Each is an open file, so it outlives newer snapshots and its
//! replica.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::base::error::{Code, Failure};
use crate::base::limits::LOANS_MAX;
use crate::snapshot::Payload;

/// An export that is idle for this long is closed to free its disk space.
const IDLE: Duration = Duration::from_secs(60);

struct Export {
    state: Payload,
    /// Bytes given out so far.
    offset: u64,
    used: Instant,
}

/// The open exports, by id.
#[derive(Default)]
pub struct Exports(Mutex<BTreeMap<u64, Export>>);

impl Exports {
    /// Keeps `state`, of which `offset` bytes were given out, under `id`. Fails with `Overloaded`.
    pub fn keep(&self, id: u64, offset: u64, state: Payload) -> Result<(), Failure> {
        let mut exports = self.0.lock();
        if exports.len() >= LOANS_MAX {
            let message = format!("{LOANS_MAX} backups are already reading from this server; try again in a minute.");
            return Err(Failure::new(Code::Overloaded, message));
        }
        exports.insert(id, Export { state, offset, used: Instant::now() });
        Ok(())
    }

    /// Removes export `id` and returns its state if it is positioned at `offset`. Fails with `Unavailable`.
    pub fn take(&self, id: u64, offset: u64) -> Result<Payload, Failure> {
        let export = self.0.lock().remove(&id).filter(|export| export.offset == offset);
        let lost = || Failure::new(Code::Unavailable, "The server was restarted, or waited too long for this request.");
        export.map(|export| export.state).ok_or_else(lost)
    }

    /// Closes idle exports.
    pub fn expire(&self) {
        self.0.lock().retain(|_, export| export.used.elapsed() < IDLE);
    }
}
