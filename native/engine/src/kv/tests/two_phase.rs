//! Intents, decisions, and the commands that have to wait for them.

use bytes::Bytes;
use futures_util::FutureExt;

use super::partition::*;
use super::support::{Model, Rng, assert_holds, random_txn};
use crate::base::error::Code;
use crate::base::limits::{DECLARED_MAX, INTENTS_MAX, KEY_BYTES_MAX};
use crate::kv::op::*;
use crate::kv::record::coordination::{COMMIT, FENCE, INTENT};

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
        let (mut partition, mut model, rng) = (Partition::new(), Model::default(), &mut Rng::new(seed));
        let (mut prepared, mut finished, mut refused) = (Vec::new(), 0, 0);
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
    let (id, participants) = (id(number), vec![2]);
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
    assert_eq!(decider.reader().commits(), [(id(1), Verdict::Then, vec![2]), (id(4), Verdict::Else, vec![2])]);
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
    partition.txn(&Txn::put_for("held", "", Life::Session)).unwrap();
    partition.txn(&Txn::put_for("other", "", Life::Ttl(1))).unwrap();
    let guards = vec![Guard { key: "held".into(), condition: Condition::Exists }];
    partition.prepare(1, Txn { guards: guards.clone(), ..Txn::put_for("new", "", Life::Session) }).unwrap();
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
    let mut waits = [get("a").unwrap(), reader.intents_blocking(&revision_read(true, b"")).unwrap()];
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
    let empty = |number| TwoPhase::Prepare(Prepare { id: id(number), decider: 0, epoch: 0, part: Txn::default() });
    let bodies: Vec<Bytes> = (3..).take(INTENTS_MAX).map(|number| empty(number).encode().unwrap()).collect();
    assert_eq!(partition.apply_all(bodies).pop(), Some(Err(Code::Busy)));
    assert_eq!(partition.reader().intents().len(), INTENTS_MAX);
}
