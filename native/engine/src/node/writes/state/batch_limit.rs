//! An adaptive limit on the small batches that a node has in flight to all partitions together.
//!
//! A Raft entry costs about the same whatever it carries. Once the servers are saturated, more entries in flight only
//! queue up there, whereas commands that wait here merge into fewer entries. As in TCP Vegas, saturation shows as
//! latency far above the minimum, so a slow network or disk alone does not lower the limit.

use std::pin::pin;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::limits::PARTITIONS_MAX;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// Enough to keep the network, the disk and the CPU busy at the same time.
const LIMIT_MIN: usize = 6;
/// Latency of this many times the minimum means saturation. Waiting for the shared WAL can double it.
const SATURATED: u32 = 3;
/// A batch stops counting after this long, so that partitions that hang do not block the others.
const SLOT_TTL: Duration = Duration::from_millis(50);
/// A batch of this many commands or bytes gains little from waiting.
const LARGE: (usize, usize) = (64, 32 << 10);
/// The minimum latency rises by this fraction with each batch, to follow a leader that has moved further away.
const DRIFT: u32 = 1_024;

/// See the module.
pub struct BatchLimit {
    free: Semaphore,
    slots: Mutex<Slots>,
}

struct Slots {
    limit: usize,
    /// Exceeds a lowered limit until enough batches have completed.
    existing: usize,
}

impl Default for BatchLimit {
    fn default() -> BatchLimit {
        let slots = Mutex::new(Slots { limit: PARTITIONS_MAX, existing: PARTITIONS_MAX });
        BatchLimit { free: Semaphore::new(PARTITIONS_MAX), slots }
    }
}

impl BatchLimit {
    /// Runs `send` when its turn has come. It returns whether it sent anything. `queued` are the commands and bytes
    /// that wait for it, and `fastest` is the partition's minimum latency, initially [`Duration::MAX`].
    pub async fn run<E>(
        &self,
        queued: (usize, usize),
        fastest: &mut Duration,
        send: impl Future<Output = Result<bool, E>>,
    ) -> Result<bool, E> {
        let mut send = pin!(send);
        if queued.0 == 0 || queued.0 >= LARGE.0 || queued.1 >= LARGE.1 {
            return send.await;
        }
        let Ok(slot) = self.free.acquire().await else { return send.await };
        let began = Instant::now();
        let timely = timeout(SLOT_TTL, &mut send).await;
        if self.retire_slot() {
            slot.forget()
        } else {
            drop(slot)
        }
        let sent = match timely {
            Ok(sent) => sent?,
            Err(_) => send.await?,
        };
        if sent {
            let latency = began.elapsed();
            *fastest = latency.min(fastest.saturating_add(*fastest / DRIFT));
            self.adjust(latency > *fastest * SATURATED);
        }
        Ok(sent)
    }

    fn retire_slot(&self) -> bool {
        let mut slots = self.slots.lock();
        let surplus = slots.existing > slots.limit;
        slots.existing -= usize::from(surplus);
        surplus
    }

    fn adjust(&self, saturated: bool) {
        let mut slots = self.slots.lock();
        slots.limit = if saturated { slots.limit - 1 } else { slots.limit + 1 }.clamp(LIMIT_MIN, PARTITIONS_MAX);
        if slots.existing < slots.limit {
            slots.existing += 1;
            self.free.add_permits(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Keeps 32 partitions busy. `latency` depends on the batches in flight, whose mean number is returned.
    async fn in_flight(limit: &BatchLimit, queued: (usize, usize), latency: fn(u32) -> Duration) -> u32 {
        let flying = Cell::new(0);
        let sum = Cell::new(0);
        let send = || async {
            flying.set(flying.get() + 1);
            sum.set(sum.get() + flying.get());
            sleep(latency(flying.get())).await;
            flying.set(flying.get() - 1);
            Ok::<_, ()>(true)
        };
        let partition = |_| async {
            let mut fastest = latency(1);
            for _ in 0..100 {
                assert_eq!(limit.run(queued, &mut fastest, send()).await, Ok(true));
            }
        };
        join_all((0..32).map(partition)).await;
        sum.get() / 3_200
    }

    #[tokio::test(start_paused = true)]
    async fn only_small_batches_to_saturated_servers_are_limited() {
        let limit = BatchLimit::default();
        assert!(in_flight(&limit, (1, 100), |flying| MS * flying).await <= 7);
        assert!(in_flight(&limit, (LARGE.0, 100), |flying| MS * flying).await >= 30);
        assert!(in_flight(&limit, (1, 100), |_| MS * 30).await >= 30, "distant, but no longer saturated");
    }

    #[tokio::test(start_paused = true)]
    async fn partitions_that_hang_do_not_block_the_others() {
        let limit = &BatchLimit::default();
        in_flight(limit, (1, 100), |flying| MS * flying).await;
        let began = Instant::now();
        let send = |latency| async move {
            let mut fastest = MS;
            let failed = limit.run((1, 100), &mut fastest, async {
                sleep(latency).await;
                Err(began.elapsed())
            });
            failed.await
        };
        let (_, healthy) = tokio::join!(biased; join_all([MS * 60_000; LIMIT_MIN].map(send)), send(MS));
        assert!(healthy.is_err_and(|took| took <= SLOT_TTL * 2), "{healthy:?}");
    }
}
