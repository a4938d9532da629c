//! Timer coalescing. Periodic work runs at multiples of its period, counted from one origin, so that a single wakeup
//! serves all the groups of a node.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

use crate::runtime::chance::is_inline;

static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The next multiple of `period`: in the future, and at most `period` away.
pub fn next(period: Duration) -> Instant {
    let now = Instant::now();
    // A simulated run must not depend on when its process started.
    now + if is_inline() { period } else { remainder(now.saturating_duration_since(*ORIGIN), period) }
}

/// Sleeps until [`next`]. That may be very soon, so this is no way to wait for a minimum time.
pub fn tick(period: Duration) -> Sleep {
    sleep_until(next(period))
}

/// Like [`tick`], but returns how late the caller was woken. That is long if the process was paused or is short of
/// processor time, and then delays say nothing about disks, links or other servers.
pub async fn tick_lateness(period: Duration) -> Duration {
    let due = next(period);
    sleep_until(due).await;
    due.elapsed()
}

fn remainder(elapsed: Duration, period: Duration) -> Duration {
    period - Duration::from_nanos(elapsed.as_nanos().checked_rem(period.as_nanos()).unwrap_or(0) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_coincide_and_are_never_late() {
        let ms = Duration::from_millis;
        for (elapsed, due) in [(0, 100), (1, 100), (99, 100), (100, 200), (12_345, 12_400)] {
            assert_eq!(ms(elapsed) + remainder(ms(elapsed), ms(100)), ms(due));
        }
        assert_eq!(remainder(ms(5), Duration::ZERO), Duration::ZERO);
    }
}
