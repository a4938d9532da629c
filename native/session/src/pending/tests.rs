//! The submission window: each submission leaves it once.

use quorate_base::command::Command;
use quorate_base::runtime::coarse::TICK_MAX;

use super::*;

const LONG: Duration = Duration::from_secs(60);

fn pending() -> Pending {
    let pending = Pending::default();
    pending.identify(7, 1);
    pending.reach(Needs::version(BASELINE));
    pending
}

fn submit(pending: &Pending, body: &'static [u8]) -> u64 {
    pending.submit(Bytes::from_static(body), Needs::NOTHING, LONG, Reply::Observer).unwrap()
}

fn take(pending: &Pending, count: usize, bytes: usize) -> Vec<Command> {
    let mut batch = BatchBuilder::default();
    let first = pending.take(count, bytes, Instant::now(), &mut batch);
    let commands = batch.finish(0, 0).decode().unwrap().commands;
    assert_eq!(first, commands.first().map(|command| command.id.sequence));
    commands
}

fn sequences(commands: &[Command]) -> Vec<u64> {
    commands.iter().map(|command| command.id.sequence).collect()
}

fn done(sequence: u64) -> (u64, u64, Outcome) {
    (sequence, sequence + 100, Ok(Bytes::new()))
}

#[test]
fn commands_are_taken_once_and_again_after_a_rewind() {
    let pending = pending();
    for _ in 0..5 {
        submit(&pending, b"x");
    }
    assert_eq!(sequences(&take(&pending, 3, 100)), vec![1, 2, 3]);
    assert_eq!(sequences(&take(&pending, 9, 100)), vec![4, 5]);
    assert!(!pending.has_unsent());
    assert_eq!(pending.resolve([done(1), done(3)].into_iter()).len(), 2);
    pending.rewind(1);
    let again = take(&pending, 9, 100);
    assert_eq!(sequences(&again), vec![2, 4, 5]);
    assert!(again.iter().all(|command| command.low_water == 2));
}

#[test]
fn what_callbacks_submit_rings_once_after_the_last_and_what_others_submit_at_once() {
    let (pending, other) = (pending(), pending());
    let rung = |pending: &Pending| futures_util::FutureExt::now_or_never(pending.wake.notified()).is_some();
    assert!(rung(&pending) && rung(&other), "by being identified");
    pending.gather(|| {
        submit(&pending, b"a");
        submit(&pending, b"b");
        assert!(!rung(&pending));
        submit(&other, b"x");
        assert!(rung(&other), "another node's");
        std::thread::scope(|scope| scope.spawn(|| submit(&pending, b"c")).join().unwrap());
        assert!(rung(&pending), "by another thread");
        submit(&pending, b"d");
    });
    assert!(!rung(&pending), "the proposer knows that there is something");
    assert_eq!(sequences(&take(&pending, 9, 100)), vec![1, 2, 3, 4]);
    pending.gather(|| {
        submit(&pending, b"e");
    });
    assert!(rung(&pending));
    let broken = std::panic::AssertUnwindSafe(|| pending.gather(|| panic!("a callback")));
    assert!(std::panic::catch_unwind(broken).is_err());
    assert_eq!(take(&pending, 9, 100).len(), 1);
    submit(&pending, b"f");
    assert!(rung(&pending), "it has ended");
}

#[test]
fn a_callback_that_submits_and_waits_does_not_wait_for_the_end_of_gathering() {
    let pending = pending();
    let rung = || futures_util::FutureExt::now_or_never(pending.wake.notified()).is_some();
    assert!(rung(), "by being identified");
    pending.begin_gathering();
    submit(&pending, b"a");
    assert!(!rung());
    pending.tell();
    assert!(rung());
    assert_eq!(take(&pending, 9, 100).len(), 1);
    submit(&pending, b"b");
    pending.end_gathering();
    assert!(rung());
    pending.end_gathering();
    assert!(!rung(), "there is nothing new");
}

#[test]
fn a_batch_stops_at_its_bytes_but_always_has_one() {
    let pending = pending();
    submit(&pending, &[0; 50]);
    submit(&pending, &[0; 50]);
    assert_eq!(take(&pending, 9, 10).len(), 1);
    assert_eq!(take(&pending, 9, 10).len(), 1);
}

#[test]
fn each_submission_is_answered_exactly_once() {
    let pending = pending();
    let short = pending.submit(Bytes::new(), Needs::NOTHING, Duration::ZERO, Reply::Observer).unwrap();
    let long = submit(&pending, b"x");
    let due = pending.expire(Instant::now() + TICK_MAX * 2, |_| None);
    assert_eq!(due.len(), 1);
    assert_eq!((due[0].0, due[0].2.as_ref().unwrap_err().code), (short, Code::Unavailable));
    assert!(pending.resolve([done(short)].into_iter()).is_empty());
    assert_eq!(pending.outcome(short, 0), Fate::Applied(101));
    assert_eq!(pending.close().len(), 1);
    assert!(pending.resolve([done(long)].into_iter()).is_empty());
    assert_eq!(pending.submit(Bytes::new(), Needs::NOTHING, LONG, Reply::Observer).unwrap_err().code, Code::Closed);
}

#[test]
fn a_closed_window_has_nothing_to_send() {
    let pending = pending();
    submit(&pending, b"x");
    assert_eq!(take(&pending, 9, 100).len(), 1);
    assert_eq!(pending.close().len(), 1);
    assert!(take(&pending, 9, 100).is_empty());
}

#[test]
fn nothing_is_sent_before_the_baseline_and_then_everything_in_order() {
    let pending = Pending::default();
    pending.identify(7, 1);
    let first = submit(&pending, b"x");
    pending.reach(Needs::version(BASELINE - 1));
    let second = submit(&pending, b"y");
    assert!(take(&pending, 9, 100).is_empty());
    pending.reach(Needs::version(BASELINE));
    assert_eq!(sequences(&take(&pending, 9, 100)), vec![first, second]);
}

#[test]
fn a_command_waits_for_its_version_and_holds_up_no_other() {
    let pending = pending();
    let next = Needs::version(BASELINE + 1);
    let new = |timeout| pending.submit(Bytes::new(), next, timeout, Reply::Observer).unwrap();
    let (held, late, old) = (new(LONG), new(Duration::ZERO), submit(&pending, b"x"));
    assert_eq!(sequences(&take(&pending, 9, 100)), vec![old]);
    let sent = Instant::now();
    assert!(pending.rewind_stale(sent + LONG, LONG), "the oldest that was sent counts");
    let missing = |needs| (needs == next).then(|| Failure::new(Code::Unavailable, "not yet b"));
    let due = pending.expire(sent + TICK_MAX * 2, missing);
    assert_eq!((due.len(), due[0].0, due[0].2.as_ref().unwrap_err().message.as_str()), (1, late, "not yet b"));
    pending.reach(next);
    assert_eq!(sequences(&take(&pending, 9, 100)), vec![held, old]);
    pending.reach(next);
    assert!(!pending.has_unsent());
    pending.reach(Needs::version(BASELINE + 2));
    assert!(!pending.has_unsent(), "nothing waited, so nothing is sent twice");
}

#[test]
fn a_full_window_refuses_and_registers_nothing() {
    let pending = pending();
    for _ in 0..IN_FLIGHT_MAX {
        submit(&pending, b"");
    }
    let refused = pending.submit(Bytes::new(), Needs::NOTHING, LONG, Reply::Observer).unwrap_err();
    assert_eq!(refused.code, Code::Overloaded);
    assert_eq!(pending.in_flight().0, IN_FLIGHT_MAX);
    pending.resolve([done(1)].into_iter());
    assert_eq!(submit(&pending, b""), IN_FLIGHT_MAX as u64 + 1);
    let large = Bytes::from(vec![0; ENTRY_BYTES_MAX + 1]);
    assert_eq!(pending.submit(large, Needs::NOTHING, LONG, Reply::Observer).unwrap_err().code, Code::TooLarge);
}

#[test]
fn a_hosted_machine_frees_slots_by_its_acknowledgement() {
    let pending = pending();
    for _ in 0..3 {
        submit(&pending, b"x");
    }
    pending.hand_over([(1, 11), (2, 12), (3, 13)].into_iter());
    pending.acknowledge(12);
    assert_eq!(pending.in_flight(), (1, 1));
    assert_eq!(pending.outcome(3, 0), Fate::Applied(13));
}

/// A host may apply a command before the engine has noted that it was handed over. Such a command stayed in the window until its deadline
/// when no other followed.
#[test]
fn a_host_that_is_quicker_than_the_note_of_what_it_was_given_frees_slots_too() {
    let pending = pending();
    assert_eq!((0..3).map(|_| submit(&pending, b"x")).last(), Some(3));
    pending.acknowledge(12);
    pending.hand_over([(1, 11), (2, 12), (3, 13)].into_iter());
    assert_eq!(pending.in_flight(), (1, 1), "the window's oldest would stay until its deadline");
    pending.acknowledge(13);
    assert_eq!(pending.in_flight(), (0, 0));
}

#[test]
fn a_timed_out_command_is_discarded_once_the_cluster_moved_past_it() {
    let pending = pending();
    let sequence = pending.submit(Bytes::new(), Needs::NOTHING, Duration::ZERO, Reply::Observer).unwrap();
    take(&pending, 1, 1);
    assert_eq!(pending.expire(Instant::now() + TICK_MAX * 2, |_| None)[0].2.as_ref().unwrap_err().code, Code::Timeout);
    assert_eq!(pending.outcome(sequence, 1), Fate::Pending);
    assert_eq!(pending.outcome(sequence, 2), Fate::Discarded);
    assert_eq!(pending.outcome(99, 2), Fate::Unknown);
}

#[test]
fn a_command_that_a_snapshot_covers_is_never_called_discarded() {
    let pending = pending();
    let late = pending.submit(Bytes::new(), Needs::NOTHING, Duration::ZERO, Reply::Observer).unwrap();
    let (covered, open) = (submit(&pending, b"x"), submit(&pending, b"y"));
    take(&pending, 9, 100);
    assert_eq!(pending.expire(Instant::now() + TICK_MAX * 2, |_| None).len(), 1);
    let failure = Failure::new(Code::Timeout, "by snapshot");
    let due = pending.skip(2, |sequence| sequence == covered, &failure);
    assert_eq!(due.iter().map(|due| due.0).collect::<Vec<_>>(), vec![covered]);
    let fates = [late, covered, open].map(|sequence| pending.outcome(sequence, 4));
    assert_eq!(fates, [Fate::Unknown, Fate::Unknown, Fate::Pending]);
}

#[test]
fn what_was_sent_once_is_not_refused_as_if_it_had_no_effect() {
    let pending = pending();
    let (sent, unsent) = (submit(&pending, b"x"), submit(&pending, b"y"));
    take(&pending, 1, 100);
    pending.rewind(0);
    let due = pending.refuse_unsent(&Failure::not_leader());
    assert_eq!(due.iter().map(|due| due.0).collect::<Vec<_>>(), vec![unsent]);
    assert!(!pending.has_unsent());
    assert_eq!(pending.resolve([done(sent)].into_iter()).len(), 1);
}

#[test]
fn a_bundle_gets_consecutive_numbers_and_each_command_its_own_deadline() {
    let pending = pending();
    submit(&pending, b"a");
    assert_eq!(pending.submit_all(vec![("b".into(), LONG), ("c".into(), TICK_MAX)], Needs::NOTHING).unwrap(), 2);
    assert_eq!(submit(&pending, b"d"), 4);
    let bodies: Vec<Bytes> = take(&pending, 9, 99).into_iter().map(|command| command.body).collect();
    assert_eq!(bodies, ["a", "b", "c", "d"]);
    let late = pending.expire(Instant::now() + LONG / 2, |_| None);
    assert_eq!(late.iter().map(|due| due.0).collect::<Vec<_>>(), [3]);
}

/// A server that lost the initial state after it had sent a command said that the command had no effect.
#[test]
fn a_command_that_was_sent_times_out_whatever_holds_back_the_others() {
    let pending = pending();
    submit(&pending, b"sent");
    assert_eq!(take(&pending, 9, 99).len(), 1);
    submit(&pending, b"unsent");
    let late = pending.expire(Instant::now() + 2 * LONG, |_| Some(Failure::new(Code::Unavailable, "Not sent.")));
    let codes: Vec<Code> = late.into_iter().map(|(_, _, outcome)| outcome.unwrap_err().code).collect();
    assert_eq!(codes, [Code::Timeout, Code::Unavailable]);
}

#[test]
fn a_bundle_is_accepted_whole_or_not_at_all() {
    let pending = pending();
    let bundle = |count| vec![(Bytes::from_static(b"x"), LONG); count];
    pending.submit_all(bundle(IN_FLIGHT_MAX / 2), Needs::NOTHING).unwrap();
    assert!(pending.is_half_free());
    assert_eq!(pending.submit_all(bundle(IN_FLIGHT_MAX / 2 + 1), Needs::NOTHING).unwrap_err().code, Code::Overloaded);
    assert_eq!(pending.in_flight(), (IN_FLIGHT_MAX / 2, IN_FLIGHT_MAX / 2));
    submit(&pending, b"x");
    assert!(!pending.is_half_free());
}

#[test]
fn neither_the_partition_map_nor_the_cluster_version_stands_in_for_the_other() {
    let [next, later] = [1, 2].map(|ahead| Needs::version(BASELINE + ahead));
    for steps in [[next, Needs::MAP, later], [next, later, Needs::MAP]] {
        let pending = pending();
        let held = pending.submit(Bytes::new(), Needs { map: true, ..later }, LONG, Reply::Observer).unwrap();
        for step in steps {
            assert!(take(&pending, 9, 100).is_empty(), "sent before {step:?}");
            pending.reach(step);
        }
        assert_eq!(sequences(&take(&pending, 9, 100)), vec![held]);
    }
}
