//! One partition's batches in flight, and when another may follow them.
//!
//! Together they stay within the limits of a single batch, so pipelining takes no more of a link or of a server.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_base::error::Failure;
use quorate_base::limits::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, CLIENT_BATCHES_IN_FLIGHT_MAX};
use quorate_base::runtime::chance::Moment;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::pace::Pace;
use crate::protocol::Written;

/// Nothing follows a batch that has been in flight for this long. In an outage, the commands that stay behind fail as
/// "not sent", which is more useful than an unknown outcome.
const STALLED: Duration = Duration::from_millis(500);

/// The limits of the next batch.
#[derive(Clone, Copy, Debug)]
pub struct Capacity {
    pub commands: usize,
    pub bytes: usize,
}

/// A batch that waits for its response.
pub struct Flight {
    pub response: oneshot::Receiver<Result<Written, Failure>>,
    pub incarnation: u64,
    /// Its last sequence number.
    pub last: u64,
    /// Its commands up to this number had been sent before.
    pub resent: u64,
    pub commands: usize,
    pub bytes: usize,
    pub is_first: bool,
    pub sent: Moment,
    pub began: Instant,
}

/// The batches of one writer.
pub struct Pipeline {
    /// The oldest first.
    pub flights: VecDeque<Flight>,
    pub pace: Pace,
    /// Whether the last batch that began with the oldest command was fully answered, and all since.
    pub is_healthy: bool,
}

impl Pipeline {
    pub fn new() -> Pipeline {
        Pipeline { flights: VecDeque::new(), pace: Pace::with_limit(CLIENT_BATCHES_IN_FLIGHT_MAX), is_healthy: false }
    }

    /// How many commands and bytes may follow the batches in flight now, if any.
    pub fn capacity(&mut self) -> Option<Capacity> {
        let (commands, bytes) = self.flights.iter().fold((0, 0), |sum, one| (sum.0 + one.commands, sum.1 + one.bytes));
        let flows = self.is_healthy && self.flights.front().is_some_and(|oldest| oldest.began.elapsed() < STALLED);
        let fits = commands < BATCH_COMMANDS_MAX && bytes < BATCH_BYTES_MAX;
        (flows && fits && self.pace.may_go(self.flights.len()))
            .then(|| Capacity { commands: BATCH_COMMANDS_MAX - commands, bytes: BATCH_BYTES_MAX - bytes })
    }
}
