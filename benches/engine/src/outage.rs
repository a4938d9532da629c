//! Measures the outage that a client sees when the leader dies: it writes one command after another and records when each is acknowledged.

use std::ops::Range;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorate_engine::Failure;
use quorate_engine::node::Node;

use crate::ask::Answer;

/// Timeout of a command; far longer than an election.
const PATIENCE: Duration = Duration::from_secs(30);

/// Microseconds since 1970: a clock that all processes of the machine share.
pub fn now_us() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64
}

/// Writes `command` repeatedly for `time`. Returns a list of [`now_us`]: the beginning, then each acknowledgement. Fails with
/// the first failure of a write.
pub fn run(node: &Node, command: Bytes, time: Duration) -> Result<Answer, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.map_err(|error| Failure::io("Starting a runtime", &error))?;
    let begin = Instant::now();
    let mut times = vec![now_us()];
    while begin.elapsed() < time {
        runtime.block_on(node.write(command.clone(), PATIENCE))?;
        times.push(now_us());
    }
    Ok(Answer::of(times))
}

/// The wait among the `times` of [`run`] that the kill of the leader caused. The process ended during `killing`.
///
/// The first acknowledgement after that may still be the old leader's, the second cannot. Other waits, such as those for a
/// busy disk, may be longer and do not count.
pub fn caused_by(killing: Range<u64>, times: &[u64]) -> Option<Range<u64>> {
    let first = times.partition_point(|time| *time <= killing.start).saturating_sub(1);
    let end = times.partition_point(|time| *time <= killing.end) + 1;
    let waits = times.windows(2).take(end).skip(first).map(|pair| pair[0]..pair[1]);
    waits.max_by_key(|wait| wait.end.saturating_sub(wait.start.max(killing.start)))
}

#[cfg(test)]
mod tests {
    use super::caused_by;

    #[test]
    fn longer_waits_before_and_after_the_kill_do_not_count() {
        assert_eq!(caused_by(1000..1002, &[0, 998, 999, 1400, 1401, 3000]), Some(999..1400));
    }

    #[test]
    fn late_answers_of_the_old_leader_do_not_end_the_outage() {
        assert_eq!(caused_by(1000..1002, &[0, 1001, 1003, 1400, 3000]), Some(1003..1400));
    }

    #[test]
    fn writes_that_ended_before_the_kill_measure_nothing() {
        assert_eq!(caused_by(1000..1002, &[0, 500, 999]), None);
    }
}
