//! What cluster version 3 adds must not change the older commands, and no stored bytes may make the store fail.

use quorate_base::codec::put_bytes;

use super::*;
use crate::kv::record::{Record, TOTAL, key_in};
use crate::kv::tests::support::get;

/// The details of a job with `key`, and with a successor that has `next_key`.
fn details(key: &[u8], next_key: &[u8]) -> Bytes {
    let mut out = vec![2];
    put_bytes(&mut out, key);
    out.extend([0; 4 + 8 + 8 + 4 + 4].into_iter().chain([1; 1 + 8 + 8]));
    put_bytes(&mut out, next_key);
    out.into()
}

fn overwrite(key: Vec<u8>, value: impl Into<Bytes>) -> Write {
    Write::PutKeeping { key: key.into(), value: value.into(), life: None }
}

#[test]
fn only_the_new_commands_need_cluster_version_3_and_all_round_trip() {
    let settle = |settlement| QueueOp::Settle { place: "place".into(), settlement };
    let old = [
        QueueOp::Enqueue(Enqueue { replace: true, due: Due::At(5), ..job("a") }),
        QueueOp::Schedule(schedules::every(1_000)),
        settle(retry(None)),
        settle(Settlement::Lease(5)),
    ];
    let new = [
        QueueOp::Enqueue(with_key("k", job("a"))),
        QueueOp::Enqueue(Enqueue { successor: true, ..job("a") }),
        QueueOp::Schedule(Schedule { exclusive: true, ..schedules::every(1_000) }),
        QueueOp::Schedule(schedules::every_second()),
        QueueOp::RunSchedule("id".into()),
        QueueOp::RetryDead { options: "options".into(), from: "from".into(), place: "place".into() },
        QueueOp::Refresh,
        settle(Settlement::Postpone(Due::After(5))),
        settle(Settlement::Skip { delay_ms: 5, limit_ms: 6, reason: "why".into() }),
        settle(Settlement::LeaseTo(5, "holder".into())),
    ];
    for op in old.into_iter().chain(new) {
        let txn = Txn { else_writes: vec![on_queue(MAIL, op)], ..Txn::default() };
        let body = Bytes::from(txn.encode().unwrap());
        assert!((0..body.len()).all(|end| Txn::decode(body.slice(..end)).is_err()), "{txn:?}");
        assert_eq!(Txn::decode(body).unwrap(), txn);
    }
}

#[test]
fn version_2_ignores_the_new_options_and_records_nothing_new() {
    let (_dir, mut store) = store();
    let options = "\u{1}{:paused true, :concurrency 1, :retry-max-ms 1, :retry-jitter-percent 100, :retry-ms 2000}";
    store.offer_all([Enqueue { options: options.into(), ..job("a") }, job("b")]);
    let held = store.claim(9);
    store.writes([held[0].settle(retry(None)), held[1].settle(Settlement::Done)]);
    let later = scan_all(&store.reader, &MAIL.prefix(), 0).remove(0);
    assert_eq!(Header::split(&later.entry.value).0.sums.count, 2_000);
    assert_eq!(store.payloads(&MAIL.ids()), ["\u{1}[1 0]"]);
    let visible = store.reader.shared.visible.read();
    let total = visible.view().unwrap().get(&key_in(TOTAL, &MAIL.prefix())).unwrap().unwrap();
    assert_eq!(Record::parse(&total).unwrap().value.len(), 40, "as 0.4.0 stores it");
}

#[test]
fn version_2_leaves_handwritten_indexes_alone() {
    // Keys exactly as version 3 writes them, for the same places.
    let (_other_dir, mut other) = stamped();
    other.offer_all([with_key("k", job("a")), with_key("k", job("b"))]);
    other.next("a");
    other.offer(Enqueue { replace: true, successor: true, ..job("a") });
    let is_new = |key: &[u8]| {
        let prefixes = [MAIL.successors(), MAIL.jobs(State::Blocked), MAIL.ordered(b""), MAIL.id(&job("b").id)];
        prefixes.iter().any(|prefix| key.starts_with(prefix)) || key == MAIL.details(&job("a").id)
    };
    let mut forged = scan_all(&other.reader, b"", 0);
    forged.retain(|found| is_new(&found.key));
    assert_eq!(forged.len(), 6);

    let (_dir, mut store) = store();
    store.offer(job("a"));
    store.writes(forged.iter().map(|found| overwrite(found.key.to_vec(), found.entry.value.clone())));
    assert_eq!(store.ask(QueueOp::Cancel(named("b"))), 0);
    assert_eq!(store.work(), ["a"]);
    assert_eq!(store.write(on_queue(MAIL, QueueOp::Purge)), Written::Removed { count: 0, more: false });
    assert!(forged.iter().all(|it| get(&store.reader, &it.key).found.is_some_and(|now| now.value == it.entry.value)));
}

#[test]
fn version_2_reads_a_handwritten_schedule_as_it_always_did() {
    let exclusive = Schedule { exclusive: true, ..schedules::every(1_000) };
    for (schedule, jobs) in [(exclusive, 2), (schedules::every_second(), 0)] {
        let key = MAIL.schedule(&schedule.id);
        let (_other_dir, mut other) = store();
        other.ask(QueueOp::Schedule(schedule));
        let (_dir, mut store) = store();
        store.ask(QueueOp::Schedule(schedules::every(1_000)));
        store.write(overwrite(key.clone(), get(&other.reader, &key).found.unwrap().value));
        for time_ms in [1_000, 2_000] {
            store.time_ms = time_ms;
            store.tick(0);
        }
        assert_eq!(store.ready().len(), jobs);
    }
}

#[test]
fn overwritten_details_and_indexes_never_stop_a_job_or_a_deletion() {
    let long = vec![b'k'; KEY_BYTES_MAX];
    let key = &with_key("k", job("a")).key;
    let damaged =
        [details(&long, b""), details(key, &long), details(key, key).slice(..9), vec![2; 9].into(), "".into()];
    let prefixes = [MAIL.details(&job("a").id), MAIL.ordered(key), MAIL.ids()];
    for (value, prefix) in damaged.iter().flat_map(|value| prefixes.iter().map(move |prefix| (value, prefix))) {
        let (_dir, mut store) = stamped();
        store.offer_all(["a", "b"].map(|name| with_key("k", job(name))));
        let held = store.next("a");
        store.offer(Enqueue { replace: true, successor: true, ..job("a") });
        let keys = scan_all(&store.reader, prefix, 0);
        store.writes(keys.iter().map(|found| overwrite(found.key.to_vec(), value.clone())));
        assert_eq!(store.write(held.settle(Settlement::Done)), Written::Number(0));
        store.assert_keys_fit();
        store.delete_all(on_queue(MAIL, QueueOp::Delete));
        store.assert_empty();
    }
}
