//! Intents, decisions, and the commands that have to wait for them.

use futures_util::FutureExt;
use quorate_base::error::Code;
use quorate_base::limits::{ABORT_RECORDS_MAX, DECLARED_MAX, INTENTS_MAX, KEY_BYTES_MAX, LOCK_WAITERS_MAX};

use super::partition::*;
use super::support::{Model, Rng, assert_holds, random_txn};
use crate::kv::op::*;
use crate::kv::record::coordination::{ABORT, COMMIT, FENCE, INTENT};

/// What `part` would yield now: its failed guard and the results of both branches.
fn forecast(model: &Model, part: &Txn) -> (Option<FailedGuard>, [Result<Vec<Written>, Code>; 2]) {
    let run = |txn: Txn| model.clone().apply(&txn, 1 << 40);
    let branch = |writes: &Vec<Write>| run(writing(writes.clone())).map(|outcome| outcome.results);
    let guards = Txn { guards: part.guards.clone(), ..Txn::default() };
    (run(guards).unwrap().failed, [&part.writes, &part.else_writes].map(branch))
}

#[test]
fn a_vote_stays_true_whatever_is_admitted_until_its_finish() {
    for seed in 0..3 {
        let mut partition = Partition::new();
        let mut model = Model::default();
        let rng = &mut Rng::new(seed);
        let mut prepared = Vec::new();
        let mut finished = 0;
        let mut refused = 0;
        for number in 1..900 {
            partition.time_ms += 30;
            let txn = random_txn(rng, &model, 60);
            if rng.one_in(2) {
                let revision = partition.revision + 1;
                match partition.txn(&txn) {
                    Err(Code::Busy) => refused += 1,
                    outcome => assert_eq!(outcome, model.apply(&txn, revision)),
                }
            } else if let Ok(vote) = partition.prepare(number, txn.clone()) {
                let expected = forecast(&model, &txn);
                assert_eq!(vote.failed, expected.0);
                assert_eq!([vote.then.is_ok(), vote.otherwise.is_ok()], expected.1.each_ref().map(Result::is_ok));
                prepared.push((number, txn, expected));
            }
            if rng.below(9) < prepared.len() {
                let (number, part, expected) = prepared.swap_remove(rng.below(prepared.len()));
                assert_eq!(forecast(&model, &part), expected, "seed {seed}");
                let (verdict, writes) = match (rng.below(3), expected.1) {
                    (0, [Ok(_), _]) => (Verdict::Then, part.writes),
                    (1, [_, Ok(_)]) => (Verdict::Else, part.else_writes),
                    _ => (Verdict::Abort, Vec::new()),
                };
                let outcome = model.apply(&writing(writes), partition.revision + 1).unwrap();
                assert_eq!([(); 2].map(|()| partition.finish(number, verdict)), [Some(outcome), None]);
                finished += 1;
            }
            if number % 300 == 0 {
                partition.disturb(rng);
            }
        }
        assert_holds(partition.reader(), &model);
        assert_eq!(partition.count_records(INTENT), prepared.len());
        assert!(finished > 50 && refused > 50, "{finished} finished, {refused} refused");
    }
}

fn request(number: u64, epoch: u64, part: Txn) -> Decide {
    let id = id(number);
    let participants = vec![2];
    Decide { id, epoch, participants, failed_elsewhere: false, allow_then: true, allow_else: true, part }
}

/// The verdict, or the current epoch.
fn decide(partition: &mut Partition, request: Decide) -> Result<Verdict, u64> {
    match partition.step(TwoPhase::Decide(request)).unwrap() {
        Decision::Decided { verdict, .. } => Ok(verdict),
        Decision::Stale { epoch } => Err(epoch),
    }
}

#[test]
fn a_verdict_is_final() {
    let decider = &mut Partition::new();
    let resolve = |number, epoch| TwoPhase::Resolve { id: id(number), epoch };
    assert_eq!(decide(decider, request(1, 0, Txn::put("a", ""))), Ok(Verdict::Then));
    assert_eq!(decider.step(resolve(2, 0)), Ok(Verdict::Abort));
    decider.disturb(&mut Rng::new(1));
    assert_eq!(decider.step(resolve(1, 0)), Ok(Verdict::Then));
    let epoch = decide(decider, request(2, 0, Txn::put("late", ""))).unwrap_err();
    for other in [0, u64::MAX] {
        assert_eq!(decider.step(resolve(2, other)), Ok(Verdict::Abort), "and the epoch stays");
    }
    let part = || Txn { else_writes: Txn::put("else", "").writes, ..Txn::put("then", "") };
    assert_eq!(decide(decider, Decide { allow_then: false, ..request(3, epoch, part()) }), Ok(Verdict::Abort));
    assert_eq!(decide(decider, Decide { failed_elsewhere: true, ..request(4, epoch, part()) }), Ok(Verdict::Else));
    assert_eq!(decider.step::<Decision>(TwoPhase::Decide(request(5, epoch, Txn::add("a", 1)))), Err(Code::NoNumber));
    assert_eq!(decider.keys(), "a else");
    let committed = |number, verdict| crate::kv::CommittedTxn { id: id(number), verdict, participants: vec![2] };
    assert_eq!(decider.reader().commits(), [committed(1, Verdict::Then), committed(4, Verdict::Else)]);
    decider.step::<()>(TwoPhase::Forget { ids: vec![id(1), id(4)] }).unwrap();
    assert_eq!((decider.reader().commits().len(), decider.count_records(COMMIT)), (0, 0));
}

#[test]
fn a_senders_commands_do_not_overtake_its_refused_one() {
    let mut partition = Partition::new();
    let put = |partition: &mut Partition, keys: &[&'static str]| {
        let txn = writing(keys.iter().flat_map(|key| Txn::put(*key, "").writes));
        partition.apply(txn.encode().unwrap().into()).err()
    };
    partition.prepare(1, Txn::put("a", "")).unwrap();
    partition.sender = (2, 1);
    assert_eq!(put(&mut partition, &["a", "b"]), Some(Code::Busy));
    partition.disturb(&mut Rng::new(1));
    let later = [&["b", "c"][..], &["c"], &["d"]].map(|keys| put(&mut partition, keys));
    assert_eq!(later, [Some(Code::Busy), Some(Code::Busy), None]);
    for other in [(3, 1), (2, 2)] {
        partition.sender = other;
        assert_eq!(put(&mut partition, &["b"]), None);
    }
    partition.sender = (2, 1);
    partition.step::<()>(TwoPhase::Resume).unwrap();
    assert_eq!((put(&mut partition, &["c"]), partition.count_records(FENCE)), (None, 0));
}

#[test]
fn a_wide_transaction_gets_its_turn_unless_it_stops_retrying() {
    let mut partition = Partition::new();
    let wide = || writing([Write::DeleteRange { from: "a".into(), to: "z".into(), limit: 0 }]);
    for (number, abandoned) in [(10, false), (20, true)] {
        partition.prepare(number, Txn::put("a", "")).unwrap();
        for _ in 0..2 {
            assert_eq!(partition.prepare(number + 1, wide()), Err(Code::Busy));
            partition.time_ms += 100;
        }
        assert_eq!(partition.prepare(number + 2, Txn::put("b", "")), Err(Code::Busy));
        partition.finish(number, Verdict::Then).unwrap();
        if abandoned {
            partition.time_ms += 1_000;
        } else {
            partition.prepare(number + 1, wide()).unwrap();
            partition.finish(number + 1, Verdict::Then).unwrap();
        }
        partition.prepare(number + 2, Txn::put("b", "")).unwrap();
        partition.finish(number + 2, Verdict::Then).unwrap();
    }
}

#[test]
fn expiry_waits_for_an_intent_that_outlives_its_session() {
    let mut partition = Partition::new();
    partition.txn(&Txn::put_for("held", "", Lifetime::Session)).unwrap();
    partition.txn(&Txn::put_for("other", "", Lifetime::Ttl(1))).unwrap();
    let guards = vec![Guard { key: "held".into(), condition: Condition::Exists }];
    partition.prepare(1, Txn { guards: guards.clone(), ..Txn::put_for("new", "", Lifetime::Session) }).unwrap();
    partition.pass_seconds(20);
    assert_eq!(partition.keys(), "held");
    partition.sender = (2, 1);
    assert_eq!(partition.prepare(2, Txn { guards, ..Txn::default() }), Err(Code::Busy), "expiry comes first");
    let resolved = partition.step(TwoPhase::Finish { id: id(1), verdict: Verdict::Then, keep: true });
    assert_eq!(partition.keys(), "held new");
    partition.pass_seconds(1);
    assert_eq!(Ok(Some(partition.finish(1, Verdict::Then).unwrap())), resolved, "for a slow coordinator");
    assert_eq!(partition.keys(), "");
}

#[test]
fn a_reader_waits_only_for_earlier_intents_that_write_its_keys() {
    let mut partition = Partition::new();
    let reader = partition.reader().clone();
    let get = |key: &'static str| reader.intents_blocking(&with_splits(1, Read::Get { key: key.into() }.encode()));
    partition.prepare(1, writing([Write::Get { key: "read".into() }, Write::Delete { key: "a".into() }])).unwrap();
    assert!(get("read").is_none() && get("b").is_none());
    let mut waits = [get("a").unwrap().0, reader.intents_blocking(&revision_read(true, b"")).unwrap().0];
    assert!(waits.iter_mut().all(|wait| wait.now_or_never().is_none()));
    partition.finish(1, Verdict::Then).unwrap();
    partition.prepare(2, Txn::delete("a")).unwrap();
    assert!(waits.iter_mut().all(|wait| wait.now_or_never().is_some()));
}

#[test]
fn limits_apply_when_preparing_and_never_when_finishing() {
    let mut partition = Partition::new();
    let many = (0..DECLARED_MAX).map(|_| Write::Declare { prefix: "p".into() });
    assert_eq!(partition.prepare(1, writing(many)).unwrap().then, Ok(()));
    assert_eq!(partition.txn(&declare("q")), Err(Code::Invalid), "the intent has reserved the room");
    partition.finish(1, Verdict::Then).unwrap();
    let append = Txn::append(vec![b'k'; KEY_BYTES_MAX - 6], "");
    partition.txn(&append).unwrap();
    assert!(partition.prepare(2, append).unwrap().then.is_err(), "a later revision makes the key too long");
    let claim = writing([Write::Queue { name: "q".into(), op: QueueOp::Claim(1) }]);
    assert_eq!(partition.prepare(3, claim), Err(Code::CrossPartition));
}

#[test]
fn an_abort_spares_other_transactions_until_a_new_epoch_replaces_the_records() {
    let decider = &mut Partition::new();
    let last = ABORT_RECORDS_MAX as u64;
    let resolve = |number| TwoPhase::Resolve { id: id(number), epoch: 0 }.encode().unwrap();
    decider.apply_all((0..last).chain([0]).map(resolve).collect());
    assert_eq!(decide(decider, request(last + 1, 0, Txn::put("a", ""))), Ok(Verdict::Then));
    decider.apply(resolve(last)).unwrap();
    let epoch = decider.revision;
    assert_eq!(decider.count_records(ABORT), 0);
    assert_eq!([0, last].map(|number| decide(decider, request(number, 0, Txn::default()))), [Err(epoch); 2]);
}

#[test]
fn no_owner_or_decider_takes_all_intents() {
    let prepare = |(owner, decider): (u64, u16), number| {
        let id = TxnId { owner, run: decider.into(), number };
        TwoPhase::Prepare(Prepare { id, decider, epoch: 0, extension_ms: 0, part: Txn::default() }).encode().unwrap()
    };
    for (second, refused, unrelated) in [((2, 1), (3, 1), (1, 2)), ((1, 2), (1, 3), (2, 1))] {
        let mut partition = Partition::new();
        for (pair, quota) in [((1, 1), INTENTS_MAX / 2), (second, INTENTS_MAX / 4), (refused, 0)] {
            let answers = partition.apply_all((0..=quota as u64).map(|number| prepare(pair, number)).collect());
            assert_eq!(answers.iter().position(|answer| *answer == Err(Code::Busy)), Some(quota));
        }
        partition.apply(prepare(unrelated, 0)).unwrap();
    }
}

#[test]
fn neither_readers_nor_one_sender_keep_a_writer_out_of_the_queue() {
    let get = |key: String| writing([Write::Get { key: key.into() }]);
    for readers in [true, false] {
        let mut partition = Partition::new();
        partition.prepare(1, get("x".into())).unwrap();
        partition.prepare(2, writing([Write::DeleteRange { from: "a".into(), to: "b".into(), limit: 0 }])).unwrap();
        for number in 0..LOCK_WAITERS_MAX as u64 {
            let key = format!("a{number}");
            let (sender, txn) = if readers { (10 + number, get(key)) } else { (10, Txn::put(key, "")) };
            partition.sender = (sender, 1);
            assert_eq!(partition.txn(&txn), Err(Code::Busy));
        }
        partition.sender = (2, 1);
        for _ in 0..2 {
            assert_eq!(partition.txn(&Txn::put("x", "")), Err(Code::Busy));
            partition.time_ms += 100;
        }
        partition.sender = (1, 1);
        assert_eq!(partition.prepare(3, get("x".into())), Err(Code::Busy), "the shared lock was renewed");
    }
}

#[test]
fn writes_to_moved_keys_do_not_fence_the_keys_between_them() {
    let mut partition = Partition::new();
    let track = SplitOp::Track { attempt: 1, span: span(&[("a", Some("l")), ("m", None)]) };
    for step in [track, SplitOp::Seal { attempt: 1 }] {
        partition.apply(step.encode().unwrap()).unwrap();
    }
    let keys = (0..200).flat_map(|number| [format!("a{number}"), format!("x{number}")]).chain(["lock".into()]);
    let mut answers = partition.apply_all(keys.map(|key| Txn::put(key, "").encode().unwrap().into()).collect());
    answers.pop().unwrap().unwrap();
    assert!(answers.iter().all(|answer| *answer == Err(Code::Moved)));
}
