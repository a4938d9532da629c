//! When the next batch of commands may go.
//!
//! Commands gather while a batch is in flight, as in Nagle's algorithm: larger batches need fewer syncs and less processor time. But
//! where a round trip or a sync takes long, nobody waits for it: the next batch goes [`GATHER`] after the one before at the latest, and at once
//! when that one was large.
//!
//! Where batches can arrive within [`QUICK`], one that takes longer than that has met busy processors. A second one would only queue
//! behind it and add to their work, so there commands gather for longer.

use std::future::pending;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::base::command::BatchBuilder;
use crate::base::limits::{BATCH_BYTES_MAX, PROPOSALS_IN_FLIGHT_MAX};

/// The longest that commands gather.
const GATHER: Duration = Duration::from_millis(2);
/// A batch that arrives within this time shows that network and disks are fast, ...
const QUICK: Duration = Duration::from_millis(1);
/// ... which is believed for so long; ...
const QUICK_FOR: Duration = Duration::from_secs(10);
/// ... meanwhile, this is the longest that commands gather.
const GATHER_IF_QUICK: Duration = Duration::from_millis(8);
/// Commands that make a batch large, and ...
const LARGE_COMMANDS: usize = 512;
/// ... the bytes of their bodies that do.
const LARGE_BYTES: usize = BATCH_BYTES_MAX / 2;

/// The departures of one proposer.
pub struct Pace {
    /// When the next batch may go although one is in flight.
    next: Instant,
    /// Whether commands may wait for that.
    held: bool,
    /// When the last batch went, until none is in flight.
    went: Option<Instant>,
    /// The end of [`QUICK_FOR`].
    quick_until: Instant,
}

impl Pace {
    pub fn new() -> Pace {
        let now = Instant::now();
        Pace { next: now, held: false, went: None, quick_until: now }
    }

    /// Whether a batch may go now, with `in_flight` others on their way.
    pub fn may_go(&mut self, in_flight: usize) -> bool {
        let now = Instant::now();
        if self.went.take_if(|_| in_flight == 0).is_some_and(|went| now < went + QUICK) {
            self.quick_until = now + QUICK_FOR;
        }
        let room = in_flight < PROPOSALS_IN_FLIGHT_MAX;
        let go = room && (in_flight == 0 || self.next <= now);
        self.held = room && !go;
        go
    }

    /// `batch` goes.
    pub fn gone(&mut self, batch: &BatchBuilder) {
        let large = LARGE_COMMANDS <= batch.len() || LARGE_BYTES <= batch.body_bytes();
        let now = Instant::now();
        let gather = if now < self.quick_until { GATHER_IF_QUICK } else { GATHER };
        self.next = if large { now } else { now + gather };
        self.went = Some(now);
    }

    /// Resolves when commands have gathered for long enough, once: without a leader, nobody asks for the next batch.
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
    use tokio::time::advance;

    use super::*;
    use crate::base::command::CommandId;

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
        let mut pace = Pace::new();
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

    /// Sends a batch that arrives after `trip`; returns how long commands then gather behind the next one, which is slow.
    async fn gathering_after(pace: &mut Pace, trip: Duration) -> Duration {
        pace.gone(&batch(1, 10));
        advance(trip).await;
        assert!(pace.may_go(0));
        pace.gone(&batch(1, 10));
        assert!(!pace.may_go(1));
        let began = Instant::now();
        pace.gathered().await;
        assert!(pace.may_go(1));
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn commands_gather_longer_only_while_batches_have_been_quick() {
        let mut pace = Pace::new();
        assert_eq!(gathering_after(&mut pace, QUICK).await, GATHER);
        assert_eq!(gathering_after(&mut pace, Duration::ZERO).await, GATHER_IF_QUICK);
        assert_eq!(gathering_after(&mut pace, 5 * QUICK).await, GATHER_IF_QUICK, "one slow batch changes nothing");
        assert_eq!(gathering_after(&mut pace, QUICK_FOR).await, GATHER);
    }

    #[tokio::test(start_paused = true)]
    async fn what_a_large_batch_left_goes_at_once_and_nothing_beyond_the_limit() {
        let mut pace = Pace::new();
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
