//! Moving keys from a parent to a child.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_base::command::CLIENT_INCARNATIONS;
use quorate_base::error::Code;
use quorate_base::limits::ENTRY_BYTES_MAX;

use super::partition::*;
use super::support::{Model, Rng, assert_holds, get, random_txn};
use crate::kv::WatchSink;
use crate::kv::op::*;
use crate::kv::record::EXPIRY;
use crate::kv::record::coordination::{CHANGE, FRAGMENT};
use crate::kv::record::mark::{AT, MARK_BYTES, UNTIL, WITH};

struct Split {
    parent: Partition,
    child: Partition,
    attempt: u64,
    from_root: bool,
}

impl Split {
    fn of(keys: &[&'static str]) -> Split {
        let mut parent = Partition::new();
        keys.iter().for_each(|key| drop(parent.txn(&Txn::put(*key, "v")).unwrap()));
        Split { parent, child: Partition::new(), attempt: 0, from_root: false }
    }

    fn begin(&mut self, span: Span) {
        self.attempt += 1;
        self.child.complete(SplitOp::Clear { attempt: self.attempt });
        self.parent.split(SplitOp::Track { attempt: self.attempt, span }).unwrap()
    }

    fn export(&self) -> Result<Export, Code> {
        let cursor = self.child.reader().import_state().unwrap().cursor;
        self.parent.query(SplitQuery::Export { cursor, max_bytes: 100, from_root: self.from_root })
    }

    fn copy(&mut self) -> Export {
        let export = self.export().unwrap();
        assert!(export.commands.iter().all(|command| command.len() <= ENTRY_BYTES_MAX));
        assert!(self.child.apply_all(export.commands.clone()).iter().all(Result::is_ok));
        export
    }

    fn seal(&mut self) -> Result<u64, Code> {
        self.parent.split(SplitOp::Seal { attempt: self.attempt })
    }

    /// Returns the revision of the seal.
    fn open(&mut self) -> u64 {
        let sealed = self.seal().unwrap();
        let opening = (0..10_000).find_map(|_| self.copy().opening).unwrap();
        self.child.revision = self.child.revision.max(sealed);
        let opened: u64 = self.child.split(SplitOp::Open(opening.clone())).unwrap();
        assert_eq!(self.child.split(SplitOp::Open(opening)), Ok(opened));
        sealed
    }
}

fn from_m() -> Span {
    span(&[("m", None)])
}

/// Applies random transactions that lie on one side of `moved`, each to the owner of its keys.
fn load(split: &mut Split, models: &mut [Model; 2], moved: &Span, rng: &mut Rng, count: usize) {
    let opened = split.child.reader().import_state().is_some_and(|state| state.opened > 0);
    for _ in 0..count {
        let side = usize::from(!rng.one_in(4));
        let belongs = |txn: &Txn| txn.keys().all(|(keys, _)| moved.touches(keys) == (side == 1));
        let txn = std::iter::repeat_with(|| random_txn(rng, &models[side], 120)).find(belongs).unwrap();
        let cut = |(keys, _): (Keys, bool)| side == 1 && !moved.remove_from(keys.range()).is_empty();
        if txn.keys().any(cut) {
            continue;
        }
        let owner = if opened && side == 1 {
            assert_eq!(split.parent.txn(&txn), Err(Code::Moved));
            &mut split.child
        } else {
            &mut split.parent
        };
        let expected = models[side].apply(&txn, owner.revision + 1);
        assert_eq!(owner.txn(&txn), expected);
    }
}

#[test]
fn a_split_under_load_matches_the_model_across_restarts_and_snapshots() {
    for seed in 0..3 {
        let mut split = Split::of(&[]);
        let mut models = <[Model; 2]>::default();
        let rng = &mut Rng::new(seed);
        let moved = span(&[("b", Some("l")), ("m", None)]);
        models[1].apply(&declare("b/"), split.parent.txn(&declare("b/")).unwrap().revision).unwrap();
        load(&mut split, &mut models, &moved, rng, 150);
        split.begin(moved.clone());
        let mut sent = Vec::new();
        for round in 0..20 + seed * 20 {
            sent.extend(split.copy().commands);
            split.child.apply(sent[rng.below(sent.len())].clone()).unwrap();
            load(&mut split, &mut models, &moved, rng, 8);
            if round == 10 {
                [&mut split.parent, &mut split.child].into_iter().for_each(|partition| partition.disturb(rng));
            }
        }
        let sealed = split.open();
        assert_holds(split.child.reader(), &models[1]);
        for kind in [AT, WITH, UNTIL] {
            let index = |partition: &Partition| partition.records(&[EXPIRY, kind], &[EXPIRY, kind + 1]);
            let mut expected = index(&split.parent);
            expected.retain(|(key, _)| moved.contains(&key[1 + MARK_BYTES..]));
            assert_eq!(index(&split.child), expected);
        }
        split.parent.disturb(rng);
        while !split.parent.split::<bool>(SplitOp::Purge { sealed, max_keys: 20 }).unwrap() {
            load(&mut split, &mut models, &moved, rng, 8);
            let scan = Read::Scan { prefix: "".into(), after: None, limit: 0, keys_only: false };
            let found = ScanAnswer::decode(split.parent.read(&with_splits(1, scan.encode())).unwrap()).unwrap();
            assert_eq!(found.entries, models[0].under(b""));
        }
        assert_holds(split.child.reader(), &models[1]);
        assert_eq!(split.parent.records(b"d", b"f").len(), models[0].entries.len() + models[0].declared.len());
        assert_eq!(split.parent.count_records(CHANGE), 0);
    }
}

#[test]
fn reads_are_redirected_or_clipped() {
    let mut split = Split::of(&["a", "m", "x"]);
    split.begin(span(&[("m", Some("n"))]));
    let get = Read::Get { key: "m".into() }.encode();
    let count = Read::Count { prefix: "".into() }.encode();
    split.copy();
    assert_eq!(split.child.read(&get), Err(Code::Unavailable));
    assert_eq!(split.child.txn(&Txn::delete("m")), Err(Code::Unavailable));
    split.open();
    let parent = &split.parent;
    let walk = Read::Walk { from: "a".into(), to: "z".into(), descending: true }.encode();
    for read in [&get, &with_splits(1, get.clone()), &count, &walk, &revision_read(false, b"")] {
        assert_eq!(parent.read(read), Err(Code::Moved));
    }
    assert_eq!(parent.reader().try_read(&get).unwrap().unwrap_err().code, Code::Moved);
    for read in [revision_read(true, b""), revision_read(true, b"a"), with_splits(1, revision_read(false, b""))] {
        assert_eq!(parent.read(&read).unwrap()[..], parent.revision.to_le_bytes());
    }
    assert_eq!(CountAnswer::decode(parent.read(&with_splits(1, count)).unwrap()).unwrap().count, 2);
    let first = WalkAnswer::decode(parent.read(&with_splits(1, walk)).unwrap()).unwrap();
    let last = WalkAnswer::decode(parent.read(&Read::Next { walk: first.walk }.encode()).unwrap()).unwrap();
    assert_eq!([first.part.more, last.part.more], [true, false]);
    assert!(first.part.entries.iter().chain(&last.part.entries).map(|found| &found.key).eq(["x", "a"]));
}

#[derive(Default)]
struct Events(Mutex<Vec<Event>>);

impl WatchSink for Events {
    fn event(&self, event: Vec<u8>) -> bool {
        self.0.lock().push(Event::decode(event.into()).unwrap());
        true
    }
}

#[test]
fn moving_makes_no_events_and_the_childs_history_starts_after_the_seal() {
    let events = |partition: &Partition, from| {
        let sink = Arc::new(Events::default());
        partition.reader().watch(from, true, b"m", sink.clone()).unwrap();
        sink.0.lock().clone()
    };
    let mut split = Split::of(&["m"]);
    split.begin(from_m());
    let sealed = split.open();
    split.parent.complete(SplitOp::Purge { sealed, max_keys: 0 });
    assert_eq!(split.parent.reader().watches.lock().history.since(sealed).count(), 0);
    assert_eq!(events(&split.child, sealed), [Event::Compacted { oldest: sealed + 1 }]);
    let revision = split.child.txn(&Txn::delete("m")).unwrap().revision;
    assert_eq!(events(&split.child, sealed + 1), [Event::Delete { revision, key: "m".into() }]);
}

#[test]
fn moved_keys_expire_in_the_child_and_never_early() {
    let mut split = Split { from_root: true, ..Split::of(&[]) };
    split.parent.pass_seconds(100);
    split.parent.txn(&Txn::put_for("ttl", "", Lifetime::Ttl(30_000))).unwrap();
    let client = (9, CLIENT_INCARNATIONS);
    for (sender, key) in [((1, 1), "server"), (client, "user"), ((2, 1), "silent"), ((3, 1), "quit")] {
        split.parent.sender = sender;
        split.parent.txn(&Txn::put_for(key, "", Lifetime::Session)).unwrap();
    }
    split.parent.pass_seconds(9);
    split.begin(from_m());
    split.seal().unwrap();
    split.parent.apply(ExpiryOp::End.encode()).unwrap();
    split.parent.txn(&Txn::put_for("a new session", "", Lifetime::Session)).unwrap();
    let sealed = split.open();
    let Split { parent, child, .. } = &mut split;
    for partition in [&mut *parent, &mut *child] {
        partition.pass_seconds(100);
        assert_eq!(partition.keys(), "quit server silent ttl user");
    }
    parent.complete(SplitOp::Purge { sealed, max_keys: 0 });
    assert!(!parent.reader().expiries().borrow().need_time());
    child.split::<()>(SplitOp::Activate).unwrap();
    child.pass_seconds(11);
    assert_eq!(child.keys(), "server silent ttl user");
    for sender in [(!1, 1), client] {
        child.sender = sender;
        child.apply(ExpiryOp::Renew { last_ms: 60_000 }.encode()).unwrap();
    }
    for (seconds, left) in [(11, "server ttl user"), (1, "server user"), (60, "")] {
        child.pass_seconds(seconds);
        assert_eq!(child.keys(), left);
    }
}

#[test]
fn the_largest_value_is_copied_and_fragments_of_different_pages_do_not_mix() {
    let mut split = Split::of(&[]);
    split.begin(from_m());
    let value = |byte| vec![byte; ENTRY_BYTES_MAX - 17];
    let [old, mut mixed] = [1, 2].map(|byte| {
        split.parent.txn(&Txn::put("m", value(byte))).unwrap();
        split.export().unwrap().commands
    });
    mixed[0] = old[0].clone();
    split.child.apply_all(mixed);
    assert_eq!(split.child.keys(), "");
    split.open();
    assert!(get(split.child.reader(), b"m").found.unwrap().value == value(2));
    assert_eq!(split.child.count_records(FRAGMENT), 0);
}

#[test]
fn late_commands_of_a_cancelled_split_are_harmless() {
    let mut split = Split::of(&["a", "m", "x"]);
    split.begin(from_m());
    let late = split.copy().commands;
    (0..9).for_each(|_| drop(split.parent.txn(&Txn::add("n", 1)).unwrap()));
    assert_eq!(split.parent.count_records(CHANGE), 1, "one for each key");
    split.parent.complete(SplitOp::Untrack { attempt: 1 });
    assert_eq!(split.parent.count_records(CHANGE), 0);
    assert_eq!(split.parent.split::<()>(SplitOp::Track { attempt: 1, span: from_m() }), Err(Code::Invalid));
    assert_eq!(split.seal(), Err(Code::Invalid));
    split.begin(span(&[("x", None)]));
    split.child.apply_all(late);
    split.copy();
    split.child.complete(SplitOp::Clear { attempt: 1 });
    split.parent.complete(SplitOp::Untrack { attempt: 1 });
    split.open();
    assert_eq!(split.parent.split::<bool>(SplitOp::Untrack { attempt: 2 }), Err(Code::Invalid));
    split.child.txn(&Txn::put("y", "")).unwrap();
    for partition in [&mut split.parent, &mut split.child] {
        assert_eq!(partition.split::<bool>(SplitOp::Clear { attempt: 3 }), Err(Code::Invalid));
    }
    assert_eq!(split.child.keys(), "x y");
}

#[test]
fn an_unpublished_child_can_start_over() {
    let mut split = Split::of(&["a", "b", "m"]);
    split.parent.txn(&Txn::put_for("n", "", Lifetime::Session)).unwrap();
    split.begin(from_m());
    split.open();
    split.child.complete(SplitOp::Clear { attempt: 2 });
    assert_eq!((split.child.keys(), split.child.reader().expiries().borrow().need_time()), (String::new(), false));
    (split.child, split.attempt) = (Partition::new(), 0);
    split.begin(from_m());
    let opening = split.copy().opening.unwrap();
    assert_eq!(split.child.split::<u64>(SplitOp::Open(opening)), Err(Code::Unavailable), "its revision is too low");
    split.open();
    assert_eq!(split.child.keys(), "m n");
}

#[test]
fn keys_that_belong_together_are_not_separated() {
    let mut split = Split::of(&[]);
    let aside = writing([Write::PutAside { key: "a".into(), value: "".into(), ms: 1, home: "x".into() }]);
    let undeclare = writing([Write::Undeclare { prefix: "m".into() }]);
    for (obstacle, removal) in [(declare("m"), undeclare), (aside, Txn::delete("a"))] {
        split.begin(span(&[("mm", None)]));
        split.copy();
        split.parent.txn(&obstacle).unwrap();
        assert_eq!(split.seal(), Err(Code::Invalid));
        split.parent.txn(&removal).unwrap();
        assert_eq!(split.seal(), Err(Code::Invalid), "the refusal is final");
        split.parent.txn(&obstacle).unwrap();
        split.begin(span(&[("mm", None)]));
        assert_eq!(split.export(), Err(Code::Invalid));
        split.parent.txn(&removal).unwrap();
    }
    split.parent.txn(&declare("m")).unwrap();
    let around = ["m", "mm", "n"].map(|key| split.parent.query(SplitQuery::DeclaredAround { key: key.into() }));
    assert_eq!(around, [Ok(None), Ok(Some(b"m".to_vec())), Ok(None)]);
    split.parent.txn(&writing([Write::Queue { name: "q".into(), op: QueueOp::Enqueue(Enqueue::default()) }])).unwrap();
    let obstacle = |span| split.parent.query::<Option<String>>(SplitQuery::Obstacle { span }).unwrap();
    assert!(obstacle(span(&[("", None)])).unwrap().contains("Queues"));
    assert_eq!(obstacle(from_m()), None);
}

#[test]
fn a_seal_waits_for_intents_and_holds_off_new_ones() {
    let mut split = Split::of(&[]);
    split.begin(from_m());
    split.parent.prepare(1, Txn::put("m", "")).unwrap();
    split.copy();
    assert_eq!(split.seal(), Err(Code::Busy));
    assert_eq!(split.parent.prepare(2, Txn::put("n", "")), Err(Code::Busy));
    split.parent.prepare(3, Txn::put("a", "")).unwrap();
    split.parent.finish(1, Verdict::Then).unwrap();
    split.open();
    assert_eq!(split.parent.prepare(2, Txn::put("n", "")), Err(Code::Moved));
    assert_eq!(split.child.keys(), "m");
}

#[test]
fn the_median_halves_the_bytes() {
    let mut partition = Partition::new();
    let put = |n| Write::Put { key: format!("{n:04}").into(), value: vec![0; if n < 1_000 { 279 } else { 79 }].into() };
    partition.txn(&writing((0..2_000).map(put))).unwrap();
    let size = |from| partition.query::<SpanSize>(SplitQuery::Size { span: span(&[(from, None)]) }).unwrap();
    assert_eq!((size("").keys, size("").bytes), (2_000, 400_000));
    assert!((b"0655".to_vec()..b"0680".to_vec()).contains(&size("").median.unwrap()));
    assert_eq!([size("1998").median, size("1999").median], [Some(b"1999".to_vec()), None]);
}
