//! Token records and key sets. `tests/node/client_rights.rs` tests the rules through a client.

use quorate_base::error::{Code, Failure};
use quorate_fuzz::{Allowance, Rng, fuzz};
use quorate_store::kv::layout::{Queue, State};
use quorate_store::kv::op::{Due, Enqueue, Event, QueueOp, Schedule, Settlement, Txn, Write};

use super::key_set::{KeySet, Range, TYPED};
use super::record::Record;
use super::{Tokens, client_id, describe};
use crate::partitions::hex;

/// The SHA-256 of "abc", from FIPS 180-2.
const HASH: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

/// Characters, and how `pr-str` prints them in a string.
const ESCAPED: [(char, &str); 7] =
    [('"', "\\\""), ('\\', "\\\\"), ('\n', "\\n"), ('\r', "\\r"), ('\t', "\\t"), ('\x08', "\\b"), ('\x0c', "\\f")];
const PLAIN: [char; 14] = ['a', 'n', 'u', ' ', ',', ';', ':', ']', '}', '\0', '\x7f', 'é', '\u{2028}', '🔑'];

fn pick<T: Clone>(rng: &mut Rng, choices: &[T]) -> T {
    rng.pick(choices).unwrap().clone()
}

fn random_texts(rng: &mut Rng) -> Vec<String> {
    let alphabet = [&ESCAPED.map(|(c, _)| c)[..], &PLAIN].concat();
    (0..rng.below(4)).map(|_| (0..rng.below(8)).map(|_| pick(rng, &alphabet)).collect()).collect()
}

fn printed(key: &str, texts: &[String]) -> String {
    let print = |c| ESCAPED.iter().find(|(plain, _)| *plain == c).map_or(c.to_string(), |(_, text)| text.to_string());
    let quoted = texts.iter().map(|text| format!("\"{}\"", text.chars().map(print).collect::<String>()));
    format!("{key} [{}]", quoted.collect::<Vec<_>>().join(" "))
}

fn random_record(rng: &mut Rng) -> (String, Record) {
    let [read, write, typed, groups, label, unknown] = [(); 6].map(|()| random_texts(rng));
    let typed = typed.iter().map(|text| hex(&[&[TYPED], text.as_bytes()].concat())).collect();
    let lists = [(":read", read), (":write", write), (":read-hex", typed), (":groups", groups), (":locks", label)];
    let admin = rng.below(2) == 0;
    let mut fields: Vec<String> = lists.iter().map(|(key, texts)| printed(key, texts)).collect();
    fields.extend([printed(":later", &unknown), format!(":admin? {admin}"), format!(":hash \"{}\"", hex(&[7; 32]))]);
    fields.sort_by_cached_key(|_| rng.below(100));
    let record = Record { hash: vec![7; 32], admin, lists: lists.into(), ..Record::default() };
    (format!("{{{}}}", fields.join(", ")), record)
}

fn configured(records: &[String]) -> Result<Tokens, Failure> {
    Tokens::new(0, Vec::new(), records)
}

#[test]
fn records_round_trip_and_truncated_ones_are_rejected() {
    let mut rng = Rng::new(1);
    for _ in 0..2_000 {
        let (text, record) = random_record(&mut rng);
        assert_eq!(Record::parse(text.as_bytes()), Ok(record), "{text}");
        assert!(Record::parse(&text.as_bytes()[..rng.below(text.len() as u64) as usize]).is_err(), "{text}");
    }
}

#[test]
fn a_malformed_configured_record_is_invalid() {
    let load = |fields: &str| configured(&[format!("{{:hash \"{HASH}\", {fields}}}")]);
    assert!(load(":admin? true").is_ok());
    for fields in [
        ":admin? \"true\"",
        ":admin? truest",
        ":admin? false :admin? true",
        "#_:admin? true",
        ":x/admin? true",
        ":x {:admin? true}",
        ":read \"\"",
        ":read [\"\\q\"]",
        ":read-hex [\"\"]",
        ":read-hex [\"025f\"]",
        ":read-hex [\"010\"]",
        ":read-hex [\"+1\"]",
        ":metrics? \"true\"",
        ":lock-prefixes \"order-\"",
        ":produce-hex [\"0120\"]",
        "} {",
    ] {
        assert_eq!(load(fields).unwrap_err().code, Code::Invalid, "{fields}");
    }
    assert!(Record::parse(b"{:admin? true}").is_err() && Record::parse(b"{:hash \"\"}").is_err());
}

#[test]
fn fuzz_token_records() {
    let mut rng = Rng::new(2);
    let samples = [(); 8].map(|()| random_record(&mut rng).0.into_bytes());
    let words = ["\"", "\"\"", "\\", "[", "]", "{", "}", ":name", ":write-hex [\"01ff\"]", "true", "é"];
    fuzz("token records", &samples, &words, Allowance { fixed: 16 << 10, per_byte: 256 }, |input| {
        drop(describe(&input, &input));
        drop(configured(&[String::from_utf8_lossy(&input).into_owned()]));
    });
}

#[test]
fn anonymous_access_needs_loopback_and_no_tokens() {
    let admitted = |tokens: &Tokens, loopback| {
        [None, Some("abc"), Some(HASH), Some("")].map(|token| tokens.authenticate(token, loopback).is_ok())
    };
    let none = configured(&[]).unwrap();
    assert_eq!([admitted(&none, true), admitted(&none, false)], [[true; 4], [false; 4]]);
    let one = configured(&[format!("{{:hash \"{HASH}\"}}")]).unwrap();
    assert_eq!([admitted(&one, true), admitted(&one, false)], [[false, true, false, false]; 2]);
    assert!(one.authenticate(Some("abc\n"), true).unwrap_err().message.contains("whitespace"));
}

#[test]
fn groups_need_their_own_grant_and_partitions_are_no_groups() {
    let allowed = |fields: &str| {
        let tokens = configured(&[format!("{{:hash \"{HASH}\", {fields}}}")]).unwrap();
        let rights = tokens.authenticate(Some("abc"), false).unwrap();
        [None, Some("orders"), Some("orders2"), Some("partition-1")].map(|group| rights.for_target(group, true).is_ok())
    };
    assert_eq!(allowed(":admin? true"), [true, true, true, false]);
    assert_eq!(allowed(":groups [\"orders\" \"partition-1\" \"\"]"), [false, true, false, false]);
    assert_eq!(allowed(":write [\"\"], :write-hex [\"01\"]"), [false; 4]);
    assert_eq!(allowed(":query? true"), [true, false, false, false]);
    assert_eq!(allowed(":submit-groups [\"orders\" \"partition-1\"]"), [false, true, false, false]);
}

#[test]
fn a_producer_hears_that_a_job_has_left_but_sees_neither_it_nor_its_id() {
    let mail = Queue(b"\x20mail\0");
    let other = Queue(b"\x20other\0");
    let record = format!("{{:hash \"{HASH}\", :produce-hex [\"{}\"]}}", hex(&mail.prefix()));
    let rights = configured(&[record]).unwrap().authenticate(Some("abc"), false).unwrap();
    for rights in [&rights.for_client(), &*rights] {
        let watches = [mail.jobs(State::Held), mail.jobs(State::Ready), other.jobs(State::Held)];
        assert_eq!(watches.map(|prefix| rights.check_watch(false, &prefix).is_ok()), [true, false, false]);
    }
    let seen =
        |event: Event| rights.filter_event(&event, event.encode().into()).map(Event::decode).transpose().unwrap();
    let deletion = |key: Vec<u8>| Event::Delete { revision: 7, key: key.into() };
    let job = mail.job(State::Held, b"secret id");
    assert_eq!(seen(Event::Put { revision: 7, key: job.clone().into(), create: 7, value: "secret".into() }), None);
    assert_eq!(seen(deletion(job)), Some(deletion(mail.jobs(State::Held))));
    assert_eq!(seen(deletion(other.job(State::Held, b""))), None);
}

#[test]
fn the_queue_commands_of_version_3_need_their_roles() {
    let mail = Queue(b"\x20mail\0");
    let other = Queue(b"\x20other\0");
    let roles = ["produce", "consume", "administer"].map(|role| {
        let record = format!("{{:hash \"{HASH}\", :{role}-hex [\"{}\"]}}", hex(&mail.prefix()));
        configured(&[record]).unwrap().authenticate(Some("abc"), false).unwrap()
    });
    let allowed = |queue: Queue, op: &QueueOp| {
        let txn =
            Txn { writes: vec![Write::Queue { name: queue.0.to_vec().into(), op: op.clone() }], ..Txn::default() };
        roles.each_ref().map(|rights| rights.check_command(&txn).is_ok())
    };
    let settle = |settlement| QueueOp::Settle { place: "p".into(), settlement };
    let retry = |queue: Queue, options: String| QueueOp::RetryDead {
        options: options.into(),
        from: queue.dead_name().into(),
        place: "p".into(),
    };
    let consumer = [false, true, false];
    let administrator = [false, false, true];
    for (op, expected) in [
        (QueueOp::Enqueue(Enqueue { key: "k".into(), successor: true, ..Enqueue::default() }), [true, false, true]),
        (settle(Settlement::Postpone(Due::Now)), consumer),
        (settle(Settlement::Skip { delay_ms: 1, limit_ms: 1, reason: "why".into() }), consumer),
        (settle(Settlement::LeaseTo(1, "holder".into())), consumer),
        (QueueOp::Schedule(Schedule { exclusive: true, ..Schedule::default() }), administrator),
        (QueueOp::RunSchedule("id".into()), administrator),
        (QueueOp::RunSchedule(b"\xffx\0"[..].into()), [false; 3]),
        (QueueOp::Refresh, administrator),
        (retry(mail, String::new()), administrator),
        (retry(other, String::new()), [false; 3]),
        (retry(mail, format!("\u{1}{{:dead \"{}\"}}", hex(other.0))), [false; 3]),
    ] {
        assert_eq!([mail, other].map(|queue| allowed(queue, &op)), [expected, [false; 3]], "{op:?}");
    }
}

#[test]
fn an_id_depends_on_the_token_and_the_nonce() {
    let id = client_id(Some("a"), &[1; 16]);
    assert_eq!(id, client_id(Some("a"), &[1; 16]));
    assert!(id != client_id(Some("b"), &[1; 16]) && id != client_id(Some("a"), &[2; 16]));
}

#[test]
fn key_sets_agree_with_a_list_of_their_keys() {
    let mut keys = vec![Vec::new()];
    for at in 0..4 {
        keys.extend([0, 1, 0xff].map(|byte| [keys[at].as_slice(), &[byte]].concat()));
    }
    let has = |range: &Range, key: &Vec<u8>| range.from <= *key && range.to.as_ref().is_none_or(|to| key < to);
    let mut rng = Rng::new(3);
    for _ in 0..5_000 {
        let [asked, hole, granted @ ..] = [(); 6]
            .map(|()| Range { from: pick(&mut rng, &keys), to: (rng.below(9) > 0).then(|| pick(&mut rng, &keys)) });
        let set = granted.iter().cloned().collect::<KeySet>().without(&hole);
        let member = |key| granted.iter().any(|range| has(range, key)) && !has(&hole, key);
        let within = || keys.iter().filter(|key| has(&asked, key));
        assert!(keys.iter().all(|key| set.contains(key) == member(key)), "{set:?}");
        assert_eq!(set.covers(&asked), within().all(member), "{set:?} {asked:?}");
        assert_eq!(set.overlaps(&asked), within().any(member), "{set:?} {asked:?}");
    }
}
