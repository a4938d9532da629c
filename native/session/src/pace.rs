//! Decides when to send the next batch of commands.
//!
//! Commands accumulate while a batch is in flight, as in Nagle's algorithm: larger batches need fewer syncs and less
//! CPU time. The next batch is sent at most [`GATHER`] after the previous one, or immediately if that one was large.

use std::future::pending;
use std::time::Duration;

use quorate_base::command::BatchBuilder;
use quorate_base::limits::{BATCH_BYTES_MAX, PROPOSALS_IN_FLIGHT_MAX};
use tokio::time::{Instant, sleep_until};

/// The linger time.
pub const GATHER: Duration = Duration::from_millis(2);
/// A batch with this many commands is large.
const LARGE_COMMANDS: usize = 512;
/// So is a batch with this many payload bytes.
const LARGE_BYTES: usize = BATCH_BYTES_MAX / 2;

/// The send schedule of one proposer or client.
pub struct Pace {
    /// When the next batch may go although one is in flight.
    next: Instant,
    /// Whether commands may wait for that.
    held: bool,
    in_flight_max: usize,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace::with_limit(PROPOSALS_IN_FLIGHT_MAX)
    }
}

impl Pace {
    /// For a sender that may have so many batches in flight.
    pub fn with_limit(in_flight_max: usize) -> Pace {
        Pace { next: Instant::now(), held: false, in_flight_max }
    }

    /// Whether a batch may go now, with `in_flight` others on their way.
    pub fn may_go(&mut self, in_flight: usize) -> bool {
        let room = in_flight < self.in_flight_max;
        let go = room && (in_flight == 0 || self.next <= Instant::now());
        self.held = room && !go;
        go
    }

    /// Records that `batch` was sent.
    pub fn gone(&mut self, batch: &BatchBuilder) {
        let large = LARGE_COMMANDS <= batch.len() || LARGE_BYTES <= batch.body_bytes();
        self.next = Instant::now() + if large { Duration::ZERO } else { GATHER };
    }

    /// Resolves when the linger time is over. Fires only once, since no batch is sent without a leader.
    pub async fn gathered(&mut self) {
        if !self.held {
            pending().await
        }
        sleep_until(self.next).await;
        self.held = false;
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::command::CommandId;
    use tokio::time::advance;

    use super::*;

    fn batch(commands: u64, bytes: usize) -> BatchBuilder {
        let mut batch = BatchBuilder::default();
        (1..=commands)
            .for_each(|sequence| batch.push(&CommandId { node: 1, incarnation: 1, sequence }, 1, &vec![0; bytes]));
        batch
    }

    async fn waits_for_ever(pace: &mut Pace) -> bool {
        tokio::time::timeout(Duration::from_secs(3600), pace.gathered()).await.is_err()
    }

    #[tokio::test(start_paused = true)]
    async fn commands_gather_while_a_batch_is_in_flight_but_not_for_long() {
        let mut pace = Pace::default();
        assert!(pace.may_go(0));
        pace.gone(&batch(1, 10));
        assert!(!pace.may_go(1));
        assert!(pace.may_go(0), "the batch has arrived");

        assert!(!pace.may_go(1));
        let began = Instant::now();
        pace.gathered().await;
        assert_eq!(began.elapsed(), GATHER);
        assert!(waits_for_ever(&mut pace).await, "or a proposer without a leader would spin");
        assert!(pace.may_go(1));
    }

    #[tokio::test(start_paused = true)]
    async fn what_a_large_batch_left_goes_at_once_and_nothing_beyond_the_limit() {
        let mut pace = Pace::default();
        for large in [batch(LARGE_COMMANDS as u64, 1), batch(1, LARGE_BYTES)] {
            pace.gone(&batch(1, 10));
            assert!(!pace.may_go(1));
            pace.gone(&large);
            assert!(pace.may_go(1));
            assert!(!pace.may_go(PROPOSALS_IN_FLIGHT_MAX));
        }
        advance(GATHER).await;
        assert!(waits_for_ever(&mut pace).await, "with no room, only a batch that arrives makes some");
    }
}
