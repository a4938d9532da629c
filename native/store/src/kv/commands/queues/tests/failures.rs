//! Postponing, skipping, backoff, and what is recorded about failures.

use std::collections::BTreeSet;

use quorate_base::codec::put_bytes;

use super::*;
use crate::kv::layout::Place;
use crate::kv::op::{GetAnswer, Read};
use crate::kv::tests::support::get;

impl Store {
    /// In how many milliseconds each delayed job is due.
    pub(super) fn delays(&self) -> Vec<u64> {
        let later = scan_all(&self.reader, &MAIL.jobs(State::Later), 0);
        later.iter().map(|job| Header::split(&job.entry.value).0.sums.count - self.time_ms).collect()
    }

    pub(super) fn total(&self) -> String {
        let answer = self.reader.read(&Read::Total { prefix: MAIL.prefix().into() }.encode()).unwrap();
        String::from_utf8_lossy(&GetAnswer::decode(answer.into()).unwrap().found.unwrap().value).into_owned()
    }

    pub(super) fn details(&self, name: &str) -> Bytes {
        get(&self.reader, &MAIL.details(&job(name).id)).found.unwrap().value
    }
}

fn skip(limit_ms: u64) -> Settlement {
    Settlement::Skip { delay_ms: 0, limit_ms, reason: "unknown".into() }
}

#[test]
fn postponing_uses_no_attempt() {
    let (_dir, mut store) = stamped();
    store.set_options("{:attempts 1}");
    store.offer(job("a"));
    for due in [Due::At(store.time_ms + 2_000), Due::After(2_000)] {
        assert_eq!(store.settle_next("a", Settlement::Postpone(due)), 1);
        assert_eq!(store.delays(), [2_000]);
        store.time_ms += 2_000;
        store.pass(2_500);
    }
    assert_eq!(store.work(), ["a"]);
    store.assert_drained();
}

#[test]
fn skipping_uses_no_attempt_until_the_deadline_of_the_first_skip() {
    let (_dir, mut store) = stamped();
    store.set_options("{:attempts 2, :retry-ms 0}");
    store.offer(job("a"));
    let steps = [0, 500, 499, 1, 0].map(|ms| {
        store.time_ms += ms;
        let held = store.next("a");
        (held.attempt, store.write(held.settle(skip(1_000))))
    });
    assert_eq!(
        steps,
        [(1, 1), (1, 1), (1, 1), (1, 1), (2, 2)].map(|(attempt, result)| (attempt, Written::Number(result)))
    );
    assert!(store.letters()[0].ends_with("unknowna"));
    let letter = store.retries().remove(0);
    store.ask(letter);
    store.settle_next("a", skip(1_000));
    assert_eq!(store.next("a").attempt, 1, "a retried letter gets a new deadline");
}

#[test]
fn a_skip_without_a_limit_is_a_failure() {
    let (_dir, mut store) = stamped();
    store.offer(job("a"));
    store.settle_next("a", skip(0));
    assert_eq!(store.delays(), [1_000]);
    assert!(store.total().ends_with(":completed 0, :failed 1}"));
}

#[test]
fn the_backoff_doubles_up_to_its_cap() {
    let (_dir, mut store) = stamped();
    store.set_options("{:attempts 80, :retry-ms 3600000, :retry-max-ms 18000000}");
    store.offer(job("a"));
    for attempt in 0..70 {
        store.settle_next("a", retry(None));
        assert_eq!(store.delays(), [3_600_000 * [1, 2, 4].get(attempt).unwrap_or(&5)]);
        store.ask(QueueOp::Reschedule(named("a"), Due::Now));
    }
}

#[test]
fn jitter_spreads_the_jobs_of_one_command_but_leaves_explicit_delays_alone() {
    let (_dir, mut store) = stamped();
    store.set_options("{:retry-ms 10000, :retry-jitter-percent 20}");
    store.writes((0..50).map(|n| enqueue(job(&n.to_string()))));
    let held = store.claim(50);
    store.writes(held.iter().enumerate().map(|(n, job)| job.settle(retry((n == 0).then_some(7)))));
    let delays = store.delays();
    let spread: BTreeSet<_> = delays[1..].iter().collect();
    assert!(
        delays[0] == 7 && spread.len() > 40 && spread.iter().all(|ms| (8_000..=10_000).contains(*ms)),
        "{delays:?}"
    );
}

#[test]
fn a_queue_counts_completed_jobs_and_failed_attempts_across_a_restart() {
    let (dir, mut store) = stamped();
    store.offer_all(["a", "b", "c"].map(job));
    for settlement in [Settlement::Release, Settlement::Postpone(Due::Now), skip(9), retry(Some(0)), Settlement::Done] {
        store.settle_next("a", settlement);
    }
    store.settle_next("b", Settlement::Dead("why".into()));
    store.ask(QueueOp::Cancel(named("c")));
    drop(store);
    let mut store = Store::open(dir.path());
    assert!(store.total().ends_with(":completed 1, :failed 2}"), "{}", store.total());
    store.assert_drained();
}

#[test]
fn the_last_error_and_holder_are_kept_and_bounded() {
    let (_dir, mut store) = stamped();
    store.offer(job("a"));
    store.settle_next("a", Settlement::Retry { delay_ms: Some(0), reason: "first".into() });
    store.time_ms += 5;
    store.settle_next("a", retry(Some(0)));
    let held = store.next("a");
    store.write(held.settle(Settlement::LeaseTo(9_000, "python".into())));
    let times = [store.time_ms, 0].map(u64::to_le_bytes).concat();
    assert_eq!(
        store.details("a"),
        [b"\x02\0\0\0\0\x07\0\0\0because", &times[..], b"\x06\0\0\0python\0\0\0\0\0"].concat()
    );
    let huge = Bytes::from(vec![b'x'; 1 << 20]);
    store.write(held.settle(Settlement::LeaseTo(9_000, huge.clone())));
    store.write(held.settle(Settlement::Retry { delay_ms: Some(0), reason: huge }));
    assert!(store.details("a").len() < 200);
    assert_eq!(store.work(), ["a"]);
    store.assert_drained();
}

#[test]
fn a_letter_stays_if_its_queue_is_full_or_another() {
    let (_dir, mut store) = stamped();
    store.set_options("{:limit-count 1}");
    store.offer(job("a"));
    store.settle_next("a", Settlement::Dead("why".into()));
    store.offer(job("b"));
    let letter = store.retries().remove(0);
    assert!(!store.writes([on_queue(MAIL, letter.clone())]).succeeded());
    assert_eq!(store.write(on_queue(Queue(b"\x20other\0"), letter)), Written::Number(0));
    assert_eq!(store.letters().len(), 1);
}

#[test]
fn a_forged_letter_cannot_take_an_id_of_another_queue() {
    let (_dir, mut store) = stamped();
    let place = Place { revision: 1, position: 0, id: b"\xffx\0\x20id\0" }.encode();
    let mut letter = vec![5, 0, 0, 0, 0];
    [MAIL.0, &place, b"reason"].iter().for_each(|field| put_bytes(&mut letter, field));
    let forged = Enqueue { value: letter.into(), ..Enqueue::default() };
    store.write(on_queue(Queue(&MAIL.dead_name()), QueueOp::Enqueue(forged)));
    let letter = store.retries().remove(0);
    assert_eq!(store.ask(letter), 0);
    assert_eq!(store.write(on_queue(Queue(b"\x20mail\0\xffx\0"), QueueOp::Enqueue(job("id")))), Written::Number(0));
}
