//! What a queue without options does from cluster version 5 on, and what it did before.

use std::collections::BTreeSet;

use super::*;
use crate::kv::layout::{integer, pair};

/// More than any limit.
const ENDLESS: usize = 100;

fn of_version(cluster_version: u16) -> (tempfile::TempDir, Store) {
    let (dir, mut store) = stamped();
    store.cluster_version = cluster_version;
    (dir, store)
}

impl Store {
    /// Fails the job `name` until it is a dead letter, and returns its attempts.
    fn attempts_of(&mut self, name: &str) -> Option<usize> {
        (1..ENDLESS).find(|_| self.settle_next(name, retry(Some(0))) == 2)
    }

    /// Lets the job `name` crash its consumer until it is a dead letter, and returns how often it did.
    fn crashes_of(&mut self, name: &str) -> usize {
        for crashes in 0..ENDLESS {
            if self.claim(1).iter().all(|held| held.name != name) {
                return crashes;
            }
            self.crash();
        }
        panic!("{name} keeps crashing");
    }
}

#[test]
fn a_job_gets_25_attempts_and_one_with_a_key_stays_first() {
    for (version, options, plain, keyed) in [
        (4, "{}", 5, Some(5)),
        (5, "{}", 25, None),
        (5, "{:attempts 5}", 5, Some(5)),
        (5, "{:attempts 30}", 30, Some(30)),
    ] {
        let (_dir, mut store) = of_version(version);
        store.set_options(options);
        store.offer(job("plain"));
        assert_eq!(store.attempts_of("plain"), Some(plain), "{version} {options}");
        store.offer_all(["old", "new"].map(|name| with_key("ada", job(name))));
        assert_eq!(store.attempts_of("old"), keyed, "{version} {options}");
        assert_eq!(store.work(), ["old", "new"][usize::from(keyed.is_some())..]);
        store.assert_drained();
    }
}

#[test]
fn waiting_jobs_get_the_new_defaults() {
    let (_dir, mut store) = of_version(4);
    store.offer(job("a"));
    (0..4).for_each(|_| assert_eq!(store.settle_next("a", retry(Some(0))), 1));
    store.cluster_version = 5;
    assert_eq!(store.attempts_of("a"), Some(21));
}

#[test]
fn expired_leases_use_attempts_and_do_not_end_a_keys_order() {
    for (job, deliveries) in [(job("a"), 25), (with_key("k", job("a")), 30)] {
        let (_dir, mut store) = of_version(5);
        store.offer(job);
        let mut delivered = 0;
        while delivered < 30
            && let Some(held) = store.claim(1).pop()
        {
            store.write(held.settle(Settlement::Lease(1)));
            store.pass(2_000);
            delivered += 1;
        }
        assert_eq!((delivered, store.letters().len()), (deliveries, usize::from(deliveries == 25)));
    }
}

#[test]
fn backoffs_have_a_jitter_of_a_fifth_unless_it_is_turned_off() {
    for (version, options, spreads) in [(4, "{}", false), (5, "{}", true), (5, "{:retry-jitter-percent 0}", false)] {
        let (_dir, mut store) = of_version(version);
        store.set_options(options);
        store.writes((0..50).map(|n| enqueue(job(&n.to_string()))));
        let held = store.claim(50);
        store.writes(held.iter().map(|job| job.settle(retry(None))));
        let delays = BTreeSet::from_iter(store.delays());
        assert!(delays.iter().all(|ms| (800..=1_000).contains(ms)), "{delays:?}");
        assert!(if spreads { delays.len() > 30 } else { delays == [1_000].into() }, "{version} {options} {delays:?}");
    }
}

#[test]
fn a_poison_job_ends_five_processes_unless_the_queue_sets_its_attempts() {
    for (version, options, crashes) in [(4, "{}", 5), (5, "{}", 5), (5, "{:attempts 2}", 2), (5, "{:attempts 9}", 9)] {
        for job in [job("poison"), with_key("k", job("poison"))] {
            let (_dir, mut store) = of_version(version);
            store.set_options(options);
            store.offer(job);
            assert_eq!(store.crashes_of("poison"), crashes, "{version} {options}");
            assert!(store.letters()[0].contains("process exited"));
        }
    }
}

#[test]
fn only_crashes_count_as_crashes_and_each_counts_once() {
    let (dir, mut store) = of_version(5);
    store.offer(job("a"));
    for _ in 0..4 {
        store.next("a");
        store.crash();
        for settlement in [Settlement::Release, Settlement::Postpone(Due::Now), retry(Some(0)), retry(Some(0))] {
            assert_eq!(store.settle_next("a", settlement), 1);
        }
    }
    let mut store = store.reopened(dir.path());
    assert_eq!(store.crashes_of("a"), 1);
    let letter = store.retries().remove(0);
    store.ask(letter);
    assert_eq!(store.crashes_of("a"), 5, "a retried letter starts afresh");
}

#[test]
fn the_neighbours_of_a_poison_job_survive_it() {
    // A failure between the crashes must not hide that the next one would be the fifth.
    for (fails_after, position) in (0..6).flat_map(|round| [(round, 0), (round, 2)]) {
        let (_dir, mut store) = of_version(5);
        let mut names = vec!["a", "b"];
        names.insert(position, "poison");
        store.offer_all(names.into_iter().map(|name| with_key(name, job(name))));
        let mut done = Vec::new();
        let mut crashes = 0;
        for round in 0..20 {
            let held = store.claim(9);
            if round == fails_after {
                store.writes(held.iter().map(|job| job.settle(retry(Some(0)))));
            } else if held.iter().any(|job| job.name == "poison") {
                crashes += 1;
                assert_eq!(held.len(), if crashes == 5 { 1 } else { 3 }, "{fails_after} {position}");
                store.crash();
            } else {
                store.writes(held.iter().map(|job| job.settle(Settlement::Done)));
                done.extend(held.into_iter().map(|job| job.name));
            }
        }
        assert_eq!((done.join(""), crashes, store.letters().len()), ("ab".into(), 5, 1), "{fails_after} {position}");
    }
}

#[test]
fn a_job_with_one_crash_left_has_its_session_to_itself_until_it_is_settled() {
    let (_dir, mut store) = of_version(5);
    store.offer(job("a"));
    for _ in 0..4 {
        store.next("a");
        store.crash();
    }
    store.offer(job("b"));
    for settlement in [retry(Some(0)), Settlement::Done] {
        let held = store.claim(9);
        assert_eq!((held.len(), store.claim(9).len()), (1, 0));
        store.write(held[0].settle(settlement));
    }
    assert_eq!(store.work(), ["b"]);
    store.assert_drained();
}

#[test]
fn version_4_neither_records_crashes_nor_keeps_bytes_that_look_like_them() {
    let (_dir, mut store) = of_version(4);
    store.offer(with_key("k", job("a")));
    let plain = store.details("a");
    store.next("a");
    store.crash();
    let held = store.next("a");
    assert_eq!(store.details("a"), plain);
    let forged = [&plain[..], &[9; 8]].concat().into();
    store.write(Write::Put { key: MAIL.details(&job("a").id).into(), value: forged });
    assert_eq!(store.write(held.settle(retry(Some(0)))), Written::Number(1));
    assert_eq!(store.details("a").len(), plain.len() + "because".len());
}

#[test]
fn a_dead_tick_stays_a_letter_while_its_exclusive_schedule_has_an_unfinished_job() {
    for (version, exclusive, overlap) in [(4, true, true), (5, false, true), (5, true, false)] {
        let (_dir, mut store) = of_version(version);
        let schedule = Schedule { exclusive, ..schedules::every(3_600_000) };
        let id = schedule.id.clone();
        store.time_ms = 1_800_000_000_000;
        store.ask(QueueOp::Schedule(schedule));
        for _ in 0..2 {
            store.time_ms += 1;
            store.ask(QueueOp::RunSchedule(id.clone()));
            store.settle_next("job", Settlement::Dead("why".into()));
        }
        // Its number is no time, so this is no tick.
        store.offer(Enqueue { id: pair(&id, &integer(7)).into(), ..job("other") });
        store.settle_next("other", Settlement::Dead("why".into()));
        let retried: Vec<_> = store.retries().into_iter().map(|letter| store.ask(letter)).collect();
        assert_eq!(retried, [1, overlap.into(), 1], "{version} {exclusive}");
        let done = store.work().len();
        let later: i64 = store.retries().into_iter().map(|letter| store.ask(letter)).sum();
        assert_eq!((done, later), if overlap { (3, 0) } else { (2, 1) });
    }
}

#[test]
fn consecutive_failures_are_counted_across_a_restart_until_a_job_succeeds() {
    for (version, in_a_row) in [(4, ""), (5, ", :failed-in-a-row 2")] {
        let (dir, mut store) = of_version(version);
        store.offer_all(["a", "b", "c"].map(job));
        store.settle_next("a", retry(Some(0)));
        store.settle_next("a", Settlement::Done);
        for settlement in [retry(Some(0)), Settlement::Release, Settlement::Dead("why".into())] {
            store.settle_next("b", settlement);
        }
        let mut store = store.reopened(dir.path());
        assert!(store.total().ends_with(&format!(":completed 1, :failed 3{in_a_row}}}")), "{}", store.total());
        store.work();
        assert!(store.total().ends_with(":completed 2, :failed 3}"), "{}", store.total());
    }
}
