//! Properties of spans, and of the parsers for splits and transactions.

use bytes::Bytes;
use quorate_fuzz::{Allowance, fuzz};

use super::partition::{id, span};
use super::support::{Model, Rng, random_txn};
use crate::kv::op::*;
use crate::kv::record::page::{Copied, Page};

#[test]
fn spans_behave_like_sets() {
    let mut keys = vec![Vec::new()];
    for at in 0..21 {
        keys.extend([0, 1, 2, 0xff].map(|byte| [keys[at].as_slice(), &[byte]].concat()));
    }
    let rng = &mut Rng::new(1);
    let mut range = || KeyRange { from: keys[rng.below(21)].clone(), to: keys[..21].get(rng.below(23)).cloned() };
    let has = |range: &KeyRange, key: &Vec<u8>| range.from <= *key && range.to.as_ref().is_none_or(|to| key < to);
    for _ in 0..2_000 {
        let ranges = vec![range(), range(), range()];
        let other = range();
        let span = Span::from(ranges.clone());
        let rest = Span::from(span.remove_from(other.clone()));
        for key in &keys {
            assert_eq!(span.contains(key), ranges.iter().any(|range| has(range, key)));
            assert_eq!(rest.contains(key), has(&other, key) && !span.contains(key));
        }
        let shared = keys.iter().any(|key| span.contains(key) && has(&other, key));
        assert_eq!(span.overlaps(&vec![other].into()), shared);
    }
    let long: Vec<_> = (1..9).map(|byte| vec![byte; 9_000]).collect();
    let bounded = long.iter().map(|key| Keys::One(key).range()).collect::<Span>().bounded();
    assert!(bounded.bytes() < 9_000 && long.iter().all(|key| bounded.contains(key)));
}

#[test]
fn fuzz_splits_and_two_phase_commit() {
    let part = random_txn(&mut Rng::new(1), &Model::default(), 9);
    let span = span(&[("a", Some("b")), ("c", None)]);
    let record = Copied { key: "dkey".into(), stored: Some(vec![0; 40].into()), requeue_key: Bytes::new() };
    let page = Page { records: vec![record], ..Page::default() };
    let samples = [
        TwoPhase::Prepare(Prepare { id: id(1), decider: 1, epoch: 2, extension_ms: 3, part }).encode().unwrap().into(),
        TwoPhase::Forget { ids: vec![id(1), id(2)] }.encode().unwrap().into(),
        SplitOp::Track { attempt: 1, span: span.clone() }.encode().unwrap().into(),
        page.commands(&Cursor::default()).unwrap()[0].to_vec(),
        pack(&[], &page).unwrap(),
        SplitQuery::Size { span }.encode().unwrap().into(),
        with_splits(1, revision_read(true, b"key")),
    ];
    fuzz("splits and two-phase commit", &samples, &[], Allowance { fixed: 64 << 10, per_byte: 256 }, |input| {
        if let Some(step) = TwoPhase::decode(&input) {
            drop(step.part().map(Txn::footprint));
            assert_eq!(TwoPhase::decode(&step.encode().unwrap()), Some(step));
        }
        if let Some(step) = SplitOp::decode(&input) {
            assert_eq!(SplitOp::decode(&step.encode().unwrap()), Some(step));
        }
        drop((Routed::decode(&input), Page::decode(&input), unpack::<Decision>(&input), unpack::<Export>(&input)));
    });
}
