use quorate_base::error::Code;
use quorate_base::limits::{DECLARED_MAX, DELETE_RANGE_MAX, ENTRY_BYTES_MAX};
use quorate_base::machine::StateMachine;

use super::*;
use crate::kv::layout::integer;
use crate::kv::op::{Append, GetAnswer, Read};
use crate::kv::renumber_snapshot;

#[test]
fn a_transaction_sees_its_own_jobs_and_a_full_queue_writes_nothing() {
    let (_dir, mut store) = store();
    store.write(edn(MAIL.options(), "{:limit-count 1}"));
    assert_eq!(store.writes([enqueue(job("a")), enqueue(job("a"))]).results, [0, 1].map(Written::Number));
    let held = store.claim(9).remove(0);
    let full = store.writes([edn("other".into(), "1"), enqueue(job("b"))]);
    assert_eq!((full.failed.unwrap().index, store.has("other")), (1, false));
    assert!(store.writes([held.settle(Settlement::Done), enqueue(job("a"))]).succeeded());
    assert_eq!(store.write(enqueue(Enqueue { replace: true, value: "new".into(), ..job("a") })), Written::Number(2));
    assert_eq!(store.ready(), ["new"]);
    store.writes([edn(MAIL.options(), "{}"), enqueue(job("b")), edn(MAIL.options(), "{:limit-count 1}")]);
    assert_eq!(store.write(enqueue(Enqueue { replace: true, ..job("a") })), Written::Number(2), "over the limit");
}

#[test]
fn failures_back_off_and_end_in_a_dead_letter_but_releases_are_free() {
    let (_dir, mut store) = store();
    store.write(enqueue(Enqueue { options: "\u{1}{:attempts 3, :retry-ms 2000}".into(), ..job("a") }));
    for (attempt, backoff) in [(1, 2000), (2, 4000)] {
        let released = store.claim(1).remove(0);
        store.write(released.settle(Settlement::Release));
        let held = store.claim(1).remove(0);
        assert_eq!((held.attempt, store.write(held.settle(retry(None)))), (attempt, Written::Number(1)));
        store.pass(backoff);
        assert!(store.claim(1).is_empty());
        store.pass(1000);
    }
    let held = store.claim(1).remove(0);
    assert_eq!(store.write(held.settle(retry(None))), Written::Number(2));
    assert_eq!(store.write(held.settle(Settlement::Done)), Written::Number(-1));
    assert!(matches!(&store.letters()[..], [letter] if letter.starts_with("\x05\x03") && letter.ends_with("becausea")));
    assert_eq!(store.write(enqueue(job("a"))), Written::Number(0), "the id is free again");
}

#[test]
fn poison_jobs_are_dead_lettered_without_their_neighbours() {
    for attempts in 2..=5 {
        let (_dir, mut store) = store();
        store.write(edn(MAIL.options(), &format!("{{:attempts {attempts}}}")));
        store.writes((0..20).map(|n| enqueue(job(&format!("{n}{}", if n % 6 == 3 { "poison" } else { "" })))));
        let mut done = 0;
        for _ in 0..100 {
            let held: Vec<Held> = (0..4).flat_map(|_| store.claim(2)).collect();
            if held.iter().any(|job| job.name.ends_with("poison")) {
                store.crash();
            } else {
                done += store.writes(held.iter().map(|job| job.settle(Settlement::Done))).results.len();
            }
        }
        assert_eq!((done, store.letters().len()), (17, 3), "with {attempts} attempts");
    }
}

#[test]
fn a_long_isolated_job_does_not_stall_its_queue() {
    let (_dir, mut store) = store();
    store.writes(
        [edn(MAIL.options(), "{:attempts 3}")].into_iter().chain(["a", "b", "c", "fresh"].map(job).map(enqueue)),
    );
    for crashed in [3, 2] {
        store.claim(crashed);
        store.crash();
    }
    assert_eq!(store.claim(9).len(), 1);
    assert_eq!(store.write(on_queue(MAIL, QueueOp::Claim(9))), Written::Claimed { jobs: vec![], again: true });
    store.run(1, 1, ExpiryOp::Renew { last_ms: 100_000 }.encode()).unwrap();
    store.pass(61_000);
    assert!(matches!(&store.claim(9)[..], [job] if job.name == "fresh"));
}

#[test]
fn jobs_of_an_unknown_claim_are_released_but_not_those_of_others() {
    let (_dir, mut store) = store();
    store.writes(["known", "leased", "stranded", "foreign"].map(job).map(enqueue));
    let held = store.claim(3);
    store.write(held[1].settle(Settlement::Lease(5000)));
    let claim = Txn { writes: vec![on_queue(MAIL, QueueOp::Claim(1))], ..Txn::default() };
    store.run(2, 1, claim.encode().unwrap()).unwrap();
    store.write(on_queue(MAIL, QueueOp::ReleaseExcept(vec![held[0].place.clone()])));
    assert!(matches!(&store.claim(9)[..], [job] if job.name == "stranded" && job.attempt == 1));
    store.pass(6000);
    assert_eq!(store.ready(), ["leased"]);
}

#[test]
fn jobs_are_rescheduled_and_cancelled_by_id_even_if_0_3_0_stored_them() {
    let (_dir, mut store) = store();
    let prefix = MAIL.jobs(State::Ready).into();
    let end = "\x20old\0\0".into();
    let old = Write::Append(Append { prefix, end, value: "old".into(), ..Append::default() });
    store.writes([enqueue(job("new")), old, edn(MAIL.id(&job("old").id), "true")]);
    for name in ["old", "new"] {
        assert_eq!(store.write(on_queue(MAIL, QueueOp::Reschedule(named(name), Due::At(9000)))), Written::Number(1));
    }
    store.time_ms = 8999;
    store.pass(20_000);
    assert_eq!(store.write(on_queue(MAIL, QueueOp::Cancel(named("old")))), Written::Number(2));
    assert_eq!(store.write(on_queue(MAIL, QueueOp::Cancel(named("old")))), Written::Number(0));
    store.time_ms = 9000;
    store.tick(0);
    assert_eq!(store.ready(), ["new"]);
}

#[test]
fn deleting_a_queue_frees_everything_and_spares_similar_names() {
    let (_dir, mut store) = store();
    assert!(store.claim(1).is_empty());
    store.assert_empty();
    let similar = Queue(b"\x20mail\0\xffx\0");
    store.write(on_queue(similar, QueueOp::Enqueue(job("kept"))));
    let due = |n| [Due::Now, Due::After(9), Due::At(9)][n % 3];
    store.writes((0..DELETE_RANGE_MAX + 9).map(|n| enqueue(Enqueue { due: due(n), ..job(&n.to_string()) })));
    store.claim(5);
    assert_eq!(store.delete_all(on_queue(MAIL, QueueOp::Delete)), 2);
    assert_eq!(store.write(on_queue(similar, QueueOp::Cancel(named("kept")))), Written::Number(1));
    store.write(on_queue(similar, QueueOp::Delete));
    store.assert_empty();
}

#[test]
fn the_number_of_queues_is_limited_only_at_a_time_and_never_loses_a_letter() {
    let (_dir, mut store) = store();
    let create = |n| on_queue(Queue(&integer(n as u64)), QueueOp::Enqueue(Enqueue::default()));
    store.writes((1..DECLARED_MAX).map(create).chain([enqueue(job("a"))]));
    let one_more = Txn { writes: vec![create(0)], ..Txn::default() };
    assert_eq!(store.run(1, 1, one_more.encode().unwrap()).unwrap_err().code, Code::Invalid);
    let held = store.claim(1).remove(0);
    store.writes([held.settle(Settlement::Dead("why".into())), on_queue(MAIL, QueueOp::Delete)]);
    assert!(store.txn(&one_more).succeeded());
    assert_eq!(store.letters().len(), 1);
}

#[test]
fn the_letter_of_the_largest_job_survives_a_snapshot_and_a_restart() {
    let (dir, mut store) = store();
    store.write(enqueue(Enqueue { value: vec![b'x'; ENTRY_BYTES_MAX - 40].into(), ..Enqueue::default() }));
    let held = store.claim(1).remove(0);
    store.write(held.settle(Settlement::Dead(vec![b'y'; 1 << 20].into())));
    let mut snapshot = Vec::new();
    store.machine.freeze().unwrap().write_to(&mut snapshot).unwrap();
    renumber_snapshot(&mut &snapshot[..], 99, &mut std::io::sink()).unwrap();
    drop(store);
    assert!(Store::open(dir.path()).letters()[0].contains("The reason was too large"));
}

#[test]
fn large_jobs_are_purged_in_bounded_steps() {
    let (_dir, mut store) = store();
    for _ in 0..20 {
        store.write(enqueue(Enqueue { value: vec![0; 4 << 20].into(), ..Enqueue::default() }));
    }
    for (count, more) in [(16, true), (4, false)] {
        assert_eq!(store.write(on_queue(MAIL, QueueOp::Purge)), Written::Removed { count, more });
    }
}

#[test]
fn a_queue_does_not_count_the_jobs_of_names_that_extend_its_own() {
    let (_dir, mut store) = store();
    store.write(edn(MAIL.options(), "{:limit-count 2}"));
    for name in [&b"\x20mail\0\xffb\0"[..], b"\x20mail\0\xffb\0\xffc\0", b"\x20mail\0\xffd\0"] {
        store.write(on_queue(Queue(name), QueueOp::Enqueue(job("other"))));
    }
    assert_eq!(["a", "b", "c"].map(|name| store.writes([enqueue(job(name))]).succeeded()), [true, true, false]);
    let answer = store.reader.read(&Read::Total { prefix: MAIL.prefix().into() }.encode()).unwrap();
    let total = GetAnswer::decode(answer.into()).unwrap().found.unwrap().value;
    assert!(total.starts_with(b"\x01{:count 2,"), "{total:?}");
}
