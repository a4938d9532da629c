//! A few seeds with the engine's queues and logs. `make sim QUEUES=1` runs more.

use std::collections::BTreeSet;

use quorate_simulation::plan::{Plan, QUEUED};
use quorate_simulation::runner;

const CASES: &str = "done, duplicate, replaced, cancelled, rescheduled, queue full, queue deleted, holder lost, \
    lease expired, isolated, dead-lettered by a claim, dead-lettered by its holder, due after a delay, \
    due by the wall clock, tick enqueued, tick postponed, ticks collapsed, clock corrected, log full, log deleted, \
    appended without options, trimmed after its readers, trimmed by count, trimmed by size, trimmed by age, \
    blocked, unblocked, unblocked with a delay, successor started, successor kept its turn, paused, \
    at the concurrency limit, postponed, skipped, skipped for too long, backoff capped, backoff with jitter, \
    letter retried, letter retried with its key, tick skipped, schedule run, schedule not run, crash counted";

#[test]
fn seeds_with_queues_hold_and_reach_every_case() {
    let mut missing: BTreeSet<&str> = CASES.split(", ").collect();
    for plan in QUEUED.take(50).map(Plan::new) {
        let report = runner::run_one(&plan, &runner::base(), "queues").unwrap();
        assert_eq!(report.violation, None, "{plan}");
        missing.retain(|case| !report.queue_cases.contains_key(case));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no seed reached {missing:?}");
}

/// A successor was already due when it began to wait for its ordering key. The clock then went back by a day, and the
/// model expected the delay to apply again.
#[test]
fn a_successor_that_was_due_stays_due_when_the_clock_goes_back() {
    let plan = Plan::new(700_000_717);
    let report = runner::run_one(&plan, &runner::base(), "due-successor").unwrap();
    assert_eq!(report.violation, None, "{plan}");
}
