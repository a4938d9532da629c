//! Pausing, the concurrency limit, and waking consumers.

use super::*;

impl Store {
    /// Whether `write` rewrites the last ready job.
    fn wakes(&mut self, write: Write) -> bool {
        let revision = self.writes([write]).revision;
        scan_all(&self.reader, &MAIL.jobs(State::Ready), 0).last().is_some_and(|job| job.entry.modified == revision)
    }
}

#[test]
fn a_paused_queue_accepts_and_settles_jobs_but_delivers_none() {
    let (_dir, mut store) = stamped();
    store.offer_all(["a", "b"].map(|name| with_key("k", job(name))));
    let held = store.next("a");
    store.set_options("{:paused true}");
    store.offer(job("c"));
    assert_eq!(store.write(held.settle(Settlement::Done)), Written::Number(0));
    assert_eq!(store.write(on_queue(MAIL, QueueOp::Claim(9))), Written::Claimed { jobs: vec![], again: false });
    store.write(edn(MAIL.options(), "{}"));
    assert!(store.wakes(on_queue(MAIL, QueueOp::Refresh)));
    assert_eq!(store.work(), ["c", "b"]);
    store.assert_drained();
}

#[test]
fn the_concurrency_limit_counts_the_jobs_of_all_sessions_and_leases() {
    let (_dir, mut store) = stamped();
    store.set_options("{:concurrency 3}");
    store.offer_all(["a", "b", "c", "d", "e"].map(job));
    store.settle_next("a", Settlement::Lease(500));
    let claim = Txn { writes: vec![on_queue(MAIL, QueueOp::Claim(1))], ..Txn::default() };
    store.run(2, 1, claim.encode().unwrap()).unwrap();
    let held = store.claim(9);
    assert_eq!((held.len(), store.claim(9).len()), (1, 0));
    store.set_options("{:concurrency 2}");
    assert!(!store.wakes(held[0].settle(Settlement::Done)) && store.claim(9).is_empty());
    store.pass(1_000);
    assert!(matches!(&store.claim(9)[..], [job] if job.name == "a"));
}

#[test]
fn whatever_frees_a_slot_at_the_limit_wakes_the_consumers() {
    let (_dir, mut store) = stamped();
    store.set_options("{:concurrency 1}");
    store.offer_all(["a", "b", "c", "d", "e", "f", "g", "h"].map(job));
    let held = store.next("a");
    assert!(!store.wakes(held.settle(Settlement::Lease(9_000))));
    assert!(store.wakes(on_queue(MAIL, QueueOp::Cancel(named("a")))));
    let later = Settlement::Postpone(Due::After(9));
    for settlement in [Settlement::Done, retry(None), Settlement::Dead("why".into()), later, Settlement::Release] {
        let held = store.claim(9).remove(0);
        assert!(store.wakes(held.settle(settlement.clone())), "{settlement:?}");
    }
    store.next("f");
    assert!(store.wakes(on_queue(MAIL, QueueOp::ReleaseExcept(Vec::new()))));
    store.set_options("{:concurrency 2}");
    let held = store.next("f");
    assert!(!store.wakes(held.settle(Settlement::Done)), "nobody was waiting");
}

#[test]
fn the_options_of_a_command_that_creates_the_queue_all_apply() {
    let options = Bytes::from("\u{1}{:concurrency 1}");
    let schedule = Schedule { options: options.clone(), ..schedules::every(1_000) };
    let (_dir, mut store) = stamped();
    assert_eq!(store.write(on_queue(MAIL, QueueOp::Refresh)), Written::Existed(false));
    store.assert_empty();
    for op in [QueueOp::Enqueue(Enqueue { options, ..job("a") }), QueueOp::Schedule(schedule)] {
        store.ask(op);
        store.offer_all(["b", "c"].map(job));
        assert_eq!(store.claim(9).len(), 1);
        store.delete_all(on_queue(MAIL, QueueOp::Delete));
    }
}

/// A consumer that is backing off ignores a job that is gone again.
#[test]
fn withdrawing_the_last_ready_job_repeats_the_wake_up() {
    let (_dir, mut store) = stamped();
    store.set_options("{:concurrency 9}");
    store.offer_all(["a", "b", "c", "d", "e"].map(job));
    assert!(!store.wakes(on_queue(MAIL, QueueOp::Cancel(named("b")))));
    assert!(store.wakes(on_queue(MAIL, QueueOp::Cancel(named("e")))));
    assert!(store.wakes(on_queue(MAIL, QueueOp::Reschedule(named("d"), Due::After(9)))));
    assert!(store.wakes(enqueue(Enqueue { replace: true, due: Due::After(9), ..job("c") })));
}
