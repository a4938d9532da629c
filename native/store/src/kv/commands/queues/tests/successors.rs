use super::*;

/// A job with the id "a" that follows the held one.
fn following(value: &'static str) -> Enqueue {
    Enqueue { replace: true, successor: true, value: value.into(), ..job("a") }
}

#[test]
fn only_the_last_successor_runs_and_only_after_its_job() {
    let (_dir, mut store) = stamped();
    assert_eq!(["zeroth", "first"].map(|value| store.offer(following(value))), [0, 2]);
    let held = store.next("first");
    assert_eq!(["second", "third"].map(|value| store.offer(following(value))), [3, 3]);
    assert_eq!(store.offer(Enqueue { successor: false, ..following("refused") }), 1);
    assert!(store.claim(9).is_empty());
    store.write(held.settle(Settlement::Done));
    assert_eq!(store.offer(job("a")), 1, "the successor has the id");
    assert_eq!(store.next("third").attempt, 1);
    assert_eq!(store.ask(QueueOp::Cancel(named("a"))), 3);
    store.assert_drained();
}

#[test]
fn a_successor_survives_retries_crashes_and_dead_letters() {
    let (_dir, mut store) = stamped();
    store.set_options("{:attempts 2}");
    store.offer(following("first"));
    let held = store.next("first");
    store.offer(following("second"));
    store.write(held.settle(retry(Some(0))));
    store.next("first");
    store.crash();
    let held = store.next("second");
    store.offer(Enqueue { due: Due::After(500), ..following("third") });
    store.write(held.settle(Settlement::Dead("why".into())));
    assert_eq!((store.letters().len(), store.names(State::Later)), (2, vec!["third".into()]));
    let letter = store.retries().remove(0);
    assert_eq!(store.ask(letter), 0, "its id is in use");
    store.time_ms += 500;
    store.tick(0);
    assert_eq!(store.work(), ["third"]);
    store.assert_drained();
}

#[test]
fn a_successor_that_was_due_when_its_job_ended_stays_due_if_the_clock_goes_back() {
    let (_dir, mut store) = stamped();
    store.offer_all([with_key("k", job("a")), with_key("k", job("b"))]);
    let held = store.next("a");
    store.offer(Enqueue { due: Due::After(500), ..with_key("k", following("next")) });
    store.time_ms += 500;
    store.write(held.settle(Settlement::Done));
    store.time_ms -= 60_000;
    assert_eq!(store.work(), ["b", "next"]);
    store.assert_drained();
}

#[test]
fn a_successor_keeps_its_turn_in_its_key_and_joins_the_back_of_another() {
    for (key, order) in [("k", ["k1", "next", "k2"]), ("m", ["m1", "m2", "next"])] {
        let (_dir, mut store) = stamped();
        store.offer(with_key("k", job("a")));
        let held = store.next("a");
        store.offer(with_key(key, job(order.into_iter().find(|name| name.ends_with('1')).unwrap())));
        store.offer(with_key(key, following("next")));
        store.offer(with_key(key, job(&format!("{key}2"))));
        store.write(held.settle(Settlement::Done));
        assert_eq!(store.work(), order);
        store.assert_drained();
    }
}

#[test]
fn a_successor_counts_towards_the_limit_once() {
    let (_dir, mut store) = stamped();
    store.set_options("{:limit-count 2}");
    store.offer_all([job("a"), job("b")]);
    let held = store.claim(2);
    assert!(!store.writes([enqueue(following("refused"))]).succeeded());
    store.write(held[1].settle(Settlement::Done));
    assert_eq!(["second", "third"].map(|value| store.offer(following(value))), [3, 3]);
    assert!(!store.writes([enqueue(job("c"))]).succeeded());
    store.set_options("{:limit-count 1}");
    store.write(held[0].settle(Settlement::Done));
    assert_eq!(store.work(), ["third"], "it was admitted before");
    store.assert_drained();
}

#[test]
fn cancelling_replacing_purging_and_deleting_remove_the_successor() {
    let cases = [
        (QueueOp::Cancel(named("a")), &[][..]),
        (QueueOp::Enqueue(following("newest")), &["newest"]),
        (QueueOp::Purge, &[]),
        (QueueOp::Delete, &[]),
    ];
    for (op, left) in cases {
        let (_dir, mut store) = stamped();
        store.offer(job("a"));
        let held = store.next("a");
        store.offer(following("next"));
        // A purge spares the held job, but not its successor.
        let is_purge = op == QueueOp::Purge;
        let mut writes =
            [held.settle(if is_purge { Settlement::Done } else { Settlement::Release }), on_queue(MAIL, op)];
        writes.rotate_left(is_purge.into());
        store.writes(writes);
        assert_eq!(store.work(), left);
        store.assert_drained();
    }
}
