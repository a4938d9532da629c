//! Poison jobs and their neighbours in other queues.

use super::*;

const VIDEO: Queue = Queue(b"\x20video\0");

fn add_video(store: &mut Store, name: &str) {
    store.write(on_queue(VIDEO, QueueOp::Enqueue(job(name))));
}

fn claims_video(store: &mut Store) -> bool {
    matches!(store.write(on_queue(VIDEO, QueueOp::Claim(1))), Written::Claimed { jobs, .. } if !jobs.is_empty())
}

/// Leaves a job in `MAIL` with one attempt to go, after a crash.
fn add_suspect(store: &mut Store) {
    store.writes([edn(MAIL.options(), "{:attempts 2}"), enqueue(job("healthy"))]);
    store.claim(1);
    store.crash();
    store.run(1, 1, ExpiryOp::Renew { last_ms: 100_000 }.encode()).unwrap();
}

#[test]
fn poison_jobs_spare_a_job_of_another_queue() {
    for (attempts, video_first) in (1..=4).flat_map(|attempts| [(attempts, false), (attempts, true)]) {
        let (_dir, mut store) = store();
        store.write(edn(VIDEO.options(), &format!("{{:attempts {attempts}}}")));
        store.writes([edn(MAIL.options(), "{:attempts 2}"), enqueue(job("healthy"))]);
        for name in ["a", "b", "c"] {
            add_video(&mut store, name);
        }
        let mut done = 0;
        for _ in 0..30 {
            let poisoned = video_first && claims_video(&mut store);
            let held = store.claim(1);
            if poisoned || claims_video(&mut store) {
                store.crash();
            } else {
                done += store.writes(held.iter().map(|job| job.settle(Settlement::Done))).results.len();
            }
        }
        let poison_letters = store.payloads(&Queue(&VIDEO.dead_name()).prefix()).len();
        assert_eq!((done, store.letters().len(), poison_letters), (1, 0, 3), "{attempts} attempts, {video_first}");
    }
}

#[test]
fn jobs_that_wait_for_each_other_across_queues_do_not_deadlock() {
    for (neighbour_crashed, wait_ms) in [(false, 10_000), (true, 60_000)] {
        let (_dir, mut store) = store();
        add_video(&mut store, "waits for the mail");
        assert!(!neighbour_crashed || claims_video(&mut store));
        add_suspect(&mut store);
        assert!(claims_video(&mut store));
        store.time_ms += wait_ms - 1;
        assert!(store.claim(1).is_empty());
        store.time_ms += 1;
        assert_eq!(store.claim(1).len(), 1);
        add_video(&mut store, "the mail waits for this");
        assert!(!claims_video(&mut store));
        store.time_ms += 10_000;
        assert!(claims_video(&mut store));
    }
}

#[test]
fn a_busy_session_is_drained_only_while_a_consumer_asks_for_the_suspect() {
    let (_dir, mut store) = store();
    add_suspect(&mut store);
    add_video(&mut store, "a");
    add_video(&mut store, "b");
    assert!(claims_video(&mut store));
    assert!(store.claim(1).is_empty());
    assert!(!claims_video(&mut store));
    store.pass(5_000);
    assert!(claims_video(&mut store));
}

#[test]
fn only_one_busy_session_is_drained_for_a_suspect() {
    let (_dir, mut store) = store();
    add_suspect(&mut store);
    for name in ["a", "b", "c"] {
        add_video(&mut store, name);
    }
    assert!(claims_video(&mut store));
    assert!(store.claim(1).is_empty());
    for queue in [VIDEO, MAIL, VIDEO] {
        let claim = Txn { writes: vec![on_queue(queue, QueueOp::Claim(1))], ..Txn::default() };
        store.run(2, 1, claim.encode().unwrap()).unwrap();
    }
    assert_eq!(store.ready(), ["healthy"]);
    assert!(store.payloads(&VIDEO.jobs(State::Ready)).is_empty());
}
