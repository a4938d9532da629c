//! The states that this server holds for backups: first as frozen views, then as open snapshot files, which outlive
//! newer snapshots and their replica.

use std::collections::BTreeMap;
use std::io::Read;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{LOANS_MAX, PARTITIONS_MAX};
use quorate_base::machine::Frozen;
use tokio::time::Instant;

use crate::node::backup::state::gate::Pause;
use crate::partitions::backup::Head;

/// An export that is idle for this long is closed to free its memory or disk space.
pub const IDLE: Duration = Duration::from_secs(60);

/// Reading one piece seldom takes longer.
const READ_TIME: Duration = Duration::from_secs(2);

/// A group's state that has not been written yet.
pub struct View {
    pub head: Head,
    pub state: Box<dyn Frozen>,
    /// The run of the replica that it came from.
    pub run: u64,
    pub pause: Option<Pause>,
}

/// The payload of a file, or a pipe if the disk has no space for one. Reading blocks.
pub type Stream = Box<dyn Read + Send>;

/// One group's part of a backup.
pub enum Export {
    View(Box<View>),
    /// With the number of bytes read so far.
    File(Stream, u64),
}

/// The open exports, by id, each with the time of its last use.
#[derive(Default)]
pub struct Exports {
    open: Mutex<BTreeMap<u64, (Export, Instant)>>,
    /// When one was last taken out, as it is while it is being read.
    taken: Mutex<Option<Instant>>,
}

impl Exports {
    /// Keeps `export` under `id`. Fails with `Overloaded`.
    pub fn keep(&self, id: u64, export: Export) -> Result<(), Failure> {
        let mut exports = self.open.lock();
        if exports.len() >= LOANS_MAX * (PARTITIONS_MAX + 1) {
            let message = "Too many backups are reading from this server; try again in a minute.";
            return Err(Failure::new(Code::Overloaded, message));
        }
        exports.insert(id, (export, Instant::now()));
        Ok(())
    }

    /// Removes export `id`.
    pub fn remove(&self, id: u64) -> Option<Export> {
        *self.taken.lock() = Some(Instant::now());
        self.open.lock().remove(&id).map(|(export, _)| export)
    }

    /// Removes export `id` and returns it if it is a view from the replica's `run`. Fails with `Unavailable`.
    pub fn take_view(&self, id: u64, run: u64) -> Result<Box<View>, Failure> {
        match self.remove(id) {
            Some(Export::View(view)) if view.run == run => Ok(view),
            _ => Err(lost()),
        }
    }

    /// Removes export `id` and returns it if it is a file positioned at `offset`. Fails with `Unavailable`.
    pub fn take_file(&self, id: u64, offset: u64) -> Result<Stream, Failure> {
        match self.remove(id) {
            Some(Export::File(state, position)) if position == offset => Ok(state),
            _ => Err(lost()),
        }
    }

    /// Postpones the expiry of export `id`.
    pub fn renew(&self, id: u64) {
        self.open.lock().entry(id).and_modify(|(_, used)| *used = Instant::now());
    }

    /// Whether a backup is being read.
    pub fn is_in_use(&self) -> bool {
        !self.open.lock().is_empty() || self.taken.lock().is_some_and(|at| at.elapsed() < READ_TIME)
    }

    /// Closes idle exports.
    pub fn expire(&self) {
        self.open.lock().retain(|_, (_, used)| used.elapsed() < IDLE);
    }
}

fn lost() -> Failure {
    Failure::new(Code::Unavailable, "The server was restarted, or waited too long for this request.")
}
