//! Order per key.

use quorate_base::error::Code;
use quorate_base::limits::DELETE_RANGE_MAX;

use super::*;
use crate::kv::layout::Place;

/// A job whose key is the first letter of its name.
fn keyed(name: &str) -> Enqueue {
    with_key(&name[..1], job(name))
}

fn anonymous(name: &str) -> Enqueue {
    Enqueue { id: Bytes::new(), ..keyed(name) }
}

#[test]
fn keys_take_turns_and_each_runs_one_job_at_a_time() {
    let (_dir, mut store) = stamped();
    store.offer_all(["a1", "a2", "a3", "b1", "b2"].map(keyed).into_iter().chain([job("plain")]));
    assert_eq!(store.names(State::Blocked), ["a2", "a3", "b2"]);
    let held = store.claim(9);
    assert!(store.claim(9).is_empty());
    store.writes(held.iter().map(|job| job.settle(Settlement::Release)));
    assert_eq!(store.work(), ["a1", "b1", "plain", "a2", "b2", "a3"]);
    store.assert_drained();
}

#[test]
fn a_job_keeps_its_key_until_it_ends() {
    let (_dir, mut store) = stamped();
    store.offer_all(["a1", "a2"].map(keyed));
    let skip = Settlement::Skip { delay_ms: 500, limit_ms: 9_000, reason: "unknown".into() };
    for settlement in [retry(Some(500)), Settlement::Postpone(Due::After(500)), skip, Settlement::Lease(500)] {
        store.settle_next("a1", settlement);
        assert!(store.claim(9).is_empty());
        store.pass(1_000);
    }
    store.next("a1");
    store.crash();
    assert_eq!(store.work(), ["a1", "a2"]);
    store.assert_drained();
}

#[test]
fn a_delay_runs_while_its_job_is_blocked_and_holds_up_the_later_ones() {
    let (_dir, mut store) = stamped();
    let delayed = |name, ms| Enqueue { due: Due::After(ms), ..keyed(name) };
    store.offer_all([keyed("a1"), delayed("a2", 1_000), delayed("a3", 5_000), keyed("a4")]);
    store.time_ms += 1_000;
    assert_eq!(store.work(), ["a1", "a2"]);
    store.time_ms += 4_000;
    store.tick(0);
    assert_eq!(store.work(), ["a3", "a4"]);
    store.assert_drained();
}

#[test]
fn a_clock_that_goes_back_delays_no_job_that_had_no_delay() {
    let (_dir, mut store) = stamped();
    store.offer_all([keyed("a1"), keyed("a2"), Enqueue { due: Due::After(9), ..keyed("a3") }, job("b")]);
    store.ask(QueueOp::Reschedule(named("a3"), Due::Now));
    let held = store.claim(9);
    store.offer(Enqueue { replace: true, successor: true, ..job("b") });
    store.time_ms -= 60_000;
    store.writes(held.iter().map(|job| job.settle(Settlement::Done)));
    assert_eq!(store.work(), ["a2", "b", "a3"]);
}

#[test]
fn cancelling_a_job_in_any_state_lets_the_next_one_run() {
    let (_dir, mut store) = stamped();
    store.offer_all(["a1", "a2", "a3", "a4", "a5"].map(keyed));
    assert_eq!(["a4", "a1"].map(|name| store.ask(QueueOp::Cancel(named(name)))), [2, 1]);
    store.next("a2");
    assert_eq!(store.ask(QueueOp::Reschedule(named("a3"), Due::After(9_000))), 2);
    assert_eq!(store.ask(QueueOp::Cancel(named("a2"))), 3);
    assert_eq!(store.names(State::Later), ["a3"]);
    assert_eq!(store.ask(QueueOp::Cancel(named("a3"))), 2);
    assert_eq!(store.work(), ["a5"]);
    store.assert_drained();
}

#[test]
fn a_replacement_joins_the_back_of_its_own_key() {
    let (_dir, mut store) = stamped();
    store.offer_all(["a1", "a2", "a3", "a4", "b1"].map(keyed));
    assert_eq!(store.offer(keyed("a2")), 1, "a blocked job keeps its id");
    for replacement in [keyed("a1"), with_key("b", job("a3"))] {
        assert_eq!(store.offer(Enqueue { replace: true, ..replacement }), 2);
    }
    assert_eq!(store.work(), ["b1", "a2", "a3", "a4", "a1"]);
    store.assert_drained();
}

#[test]
fn a_dead_letter_frees_its_key_and_returns_to_the_back_of_it() {
    let (_dir, mut store) = stamped();
    store.set_options("{:attempts 1}");
    store.offer_all([keyed("a1"), anonymous("a2"), keyed("a3"), keyed("a4")]);
    store.settle_next("a1", retry(None));
    store.next("a2");
    store.crash();
    let held = store.next("a3");
    let letters = store.retries();
    assert_eq!([0, 1, 0].map(|at| store.ask(letters[at].clone())), [1, 1, 0]);
    assert!(store.ready().is_empty() && store.letters().is_empty());
    store.write(held.settle(Settlement::Done));
    assert_eq!(store.work(), ["a4", "a1", "a2"]);
    store.assert_drained();
}

#[test]
fn a_generated_id_finds_its_job_after_a_move() {
    let (_dir, mut store) = stamped();
    let revision = store.writes(["a1", "a2", "a3"].map(anonymous).map(enqueue)).revision;
    let first = |position| Place { revision, position, id: b"" };
    let generated = |position| JobRef { place: first(position).encode().into(), ..JobRef::default() };
    store.settle_next("a1", Settlement::Done);
    assert_eq!(store.ask(QueueOp::Reschedule(generated(1), Due::Now)), 1);
    let held = store.next("a2");
    assert_eq!(Place::parse(&held.place).unwrap().unmoved(), first(1));
    assert_eq!([0, 1, 1, 2].map(|position| store.ask(QueueOp::Cancel(generated(position)))), [0, 3, 0, 1]);
    store.assert_drained();
}

#[test]
fn blocked_jobs_count_towards_the_limit_and_a_refused_transaction_unblocks_none() {
    let (_dir, mut store) = stamped();
    store.set_options("{:limit-count 2}");
    store.offer_all(["a1", "a2"].map(keyed));
    let done = store.next("a1").settle(Settlement::Done);
    assert!(!store.writes([done.clone(), enqueue(keyed("a3")), enqueue(keyed("a4"))]).succeeded());
    assert!(store.claim(9).is_empty());
    assert!(store.writes([done, enqueue(keyed("a3"))]).succeeded());
    assert_eq!(store.work(), ["a2", "a3"]);
    store.assert_drained();
}

#[test]
fn keys_and_names_that_extend_each_other_are_independent() {
    let (_dir, mut store) = stamped();
    let similar = Queue(b"\x20mail\0\xffx\0");
    let longer = |name| Enqueue { key: b"\x20a\0\xffb\0"[..].into(), ..job(name) };
    store.writes(["a8", "a9"].map(|name| on_queue(similar, QueueOp::Enqueue(keyed(name)))));
    store.offer_all([keyed("a1"), longer("b1"), longer("b2")]);
    let held = store.claim(9);
    store.write(held[0].settle(Settlement::Done));
    assert_eq!(store.names(State::Blocked), ["b2"]);
    store.delete_all(on_queue(MAIL, QueueOp::Delete));
    store.write(on_queue(similar, QueueOp::Cancel(named("a8"))));
    assert_eq!(store.payloads(&similar.jobs(State::Ready)), ["a9"]);
    store.write(on_queue(similar, QueueOp::Delete));
    store.assert_empty();
}

#[test]
fn keys_keep_working_between_the_batches_of_a_purge_or_a_deletion() {
    for (op, left) in [(QueueOp::Purge, &["a0"][..]), (QueueOp::Delete, &[])] {
        let (_dir, mut store) = stamped();
        store.offer_all(["a0", "b0"].map(keyed));
        store.writes((0..DELETE_RANGE_MAX + 2).map(|n| enqueue(keyed(&format!("b{}", n + 1)))));
        store.next("a0");
        let count = DELETE_RANGE_MAX as u32;
        assert_eq!(store.write(on_queue(MAIL, op.clone())), Written::Removed { count, more: true });
        store.offer(keyed("a1"));
        store.settle_next("b0", Settlement::Done);
        assert_eq!(store.ready(), [format!("b{}", count + 1)]);
        assert_eq!(store.delete_all(on_queue(MAIL, op)), 1);
        assert_eq!(store.payloads(&MAIL.prefix()), left);
        store.offer_all(["a2", "b9999"].map(keyed));
        assert_eq!(store.names(State::Blocked).len(), left.len());
        store.crash();
        assert_eq!(store.work().len(), 2 + left.len());
        store.assert_drained();
    }
}

#[test]
fn the_longest_key_works_and_a_longer_one_is_refused() {
    let (_dir, mut store) = stamped();
    let long = |bytes, name| Enqueue { key: vec![b'k'; bytes].into(), ..anonymous(name) };
    let offer = |store: &mut Store, job| {
        store.run(1, 1, Txn { writes: vec![enqueue(job)], ..Txn::default() }.encode().unwrap()).map_err(|it| it.code)
    };
    assert_eq!(offer(&mut store, long(KEY_BYTES_MAX, "a0")), Err(Code::Invalid));
    let longest = (0..KEY_BYTES_MAX).rev().find(|bytes| offer(&mut store, long(*bytes, "a1")).is_ok()).unwrap();
    store.offer_all([long(longest, "a2"), long(longest, "a3")]);
    store.assert_keys_fit();
    assert_eq!(store.work(), ["a1", "a2", "a3"]);
    store.assert_drained();
}
