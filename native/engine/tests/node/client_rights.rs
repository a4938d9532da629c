//! What a token allows on the client port.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_engine::access::TOKENS_PREFIX;
use quorate_engine::client::Client;
use quorate_engine::codec::put_bytes;
use quorate_engine::config::{ClientConfig, ClientPort};
use quorate_engine::kv::WatchSink;
use quorate_engine::kv::layout::{Log, Queue, State};
use quorate_engine::kv::op::{
    Append, Condition, CountAnswer, Due, Enqueue, Event, Guard, JobRef, Lifetime, LogOp, Measure, QueueOp, Read,
    ScanAnswer, Schedule, Settlement, Txn, WalkAnswer, Write,
};
use quorate_engine::machine::Outcome;
use quorate_engine::session::Consistency::Linearizable;
use quorate_engine::{Code, Failure};
use quorate_fuzz::Rng;
use ring::digest::{SHA256, digest};

use crate::support::{Cluster, Events, LONG, block_on, code, eventually};

/// Raw prefixes for which the token has both rights, one of them, or none.
const BOTH: &str = "\x02b/";
const READABLE: &str = "\x02r/";
const WRITABLE: &str = "\x02w/";
const NEITHER: &str = "\x02n/";
const RAW_GRANTS: &str = r#":read ["b/" "r/"], :write ["b/" "w/"]"#;

const MAIL: Queue = Queue(b"\x20mail\0");
const OTHER: Queue = Queue(b"\x20other\0");
const LOCKS: &str = "\x01\x30\x21\x02quorate.locks\0line\0";
const TICKETS: &str = "\x01\x30\x21\x02quorate.data\0turn\0";

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn typed_grants(read: &[Vec<u8>], write: &[Vec<u8>]) -> String {
    let list = |prefixes: &[Vec<u8>]| prefixes.iter().map(|one| format!("{:?} ", hex(one))).collect::<String>();
    format!(":read-hex [{}], :write-hex [{}]", list(read), list(write))
}

fn token_key(name: &str) -> Vec<u8> {
    [TOKENS_PREFIX, name.as_bytes()].concat()
}

struct Server(Cluster);

impl Server {
    fn start() -> Server {
        let mut cluster = Cluster::new(&["a"]);
        cluster.tune = |config| config.clients = Some(ClientPort::new("127.0.0.1:0"));
        cluster.start("a");
        cluster.settle();
        Server(cluster)
    }

    fn write(&self, writes: impl IntoIterator<Item = Write>) {
        let txn = Txn { writes: writes.into_iter().collect(), ..Txn::default() };
        block_on(self.0.node("a").write(txn.encode().unwrap().into(), LONG)).unwrap();
    }

    fn connect(&self, token: Option<&str>) -> Result<Client, Failure> {
        let mut config = ClientConfig::new("client", vec![self.0.node("a").client_address().unwrap()]);
        config.token = token.map(str::to_owned);
        let client = Client::start(config, Arc::new(Events::default()))?;
        block_on(client.barrier(Linearizable, LONG)).map(|_| client)
    }

    /// Stores a token whose secret is its `name`, and connects with it.
    fn client(&self, name: &str, grants: &str) -> Client {
        let hash = hex(digest(&SHA256, name.as_bytes()).as_ref());
        self.write([put(token_key(name), format!("{{{grants}, :hash \"{hash}\"}}"))]);
        self.connect(Some(name)).unwrap()
    }
}

fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Write {
    Write::Put { key: key.into(), value: value.into() }
}

fn put_aside(key: impl Into<Bytes>, home: impl Into<Bytes>) -> Write {
    Write::PutAside { key: key.into(), value: "".into(), ms: 600_000, home: home.into() }
}

fn append(prefix: impl Into<Bytes>, aside: Option<Bytes>) -> Write {
    Write::Append(Append { prefix: prefix.into(), aside: aside.map(|aside| (aside, 600_000)), ..Append::default() })
}

fn take(prefix: impl Into<Bytes>, aside: impl Into<Bytes>) -> Write {
    Write::Take { prefix: prefix.into(), aside: aside.into(), max: 1 }
}

fn delete_range(from: impl Into<Bytes>, to: impl Into<Bytes>) -> Write {
    Write::DeleteRange { from: from.into(), to: to.into(), limit: 0 }
}

fn on_queue(queue: Queue, op: QueueOp) -> Write {
    Write::Queue { name: queue.0.to_vec().into(), op }
}

fn hourly() -> Schedule {
    Schedule { recurrence: [&[1][..], &3_600_000u64.to_le_bytes(), &[0; 8]].concat().into(), ..Schedule::default() }
}

fn end(prefix: &[u8]) -> Bytes {
    [prefix, b"~"].concat().into()
}

/// The store may still reject what the token allows.
fn passed<T>(outcome: Result<T, Failure>) -> bool {
    match outcome {
        Ok(_) | Err(Failure { code: Code::NoNumber | Code::Invalid, .. }) => true,
        Err(Failure { code: Code::Denied, .. }) => false,
        Err(failure) => panic!("{failure:?}"),
    }
}

fn run(client: &Client, txn: Txn) -> Outcome {
    block_on(client.write(txn.encode().unwrap().into(), LONG))
}

/// Whether `write` is allowed, which must not depend on its branch.
fn may(client: &Client, write: Write) -> bool {
    let allowed = passed(run(client, Txn { writes: vec![write.clone()], ..Txn::default() }));
    assert_eq!(passed(run(client, Txn { else_writes: vec![write.clone()], ..Txn::default() })), allowed, "{write:?}");
    allowed
}

fn read(client: &Client, read: Read) -> Outcome {
    block_on(client.read(Linearizable, read.encode().into(), LONG))
}

fn scan(client: &Client, prefix: &'static str, limit: u32) -> Result<Vec<Bytes>, Failure> {
    let mut keys = Vec::new();
    loop {
        let request = Read::Scan { prefix: prefix.into(), after: keys.last().cloned(), limit, keys_only: false };
        let page = ScanAnswer::decode(read(client, request)?)?;
        assert!(!page.more || !page.entries.is_empty(), "a page without a cursor");
        keys.extend(page.entries.into_iter().map(|entry| entry.key));
        if !page.more {
            return Ok(keys);
        }
    }
}

fn walk(client: &Client, prefix: &'static str) -> Vec<Bytes> {
    let mut request = Read::Walk { from: prefix.into(), to: end(prefix.as_bytes()), descending: false };
    let mut keys = Vec::new();
    loop {
        let WalkAnswer { part, walk } = WalkAnswer::decode(read(client, request).unwrap()).unwrap();
        keys.extend(part.entries.into_iter().map(|entry| entry.key));
        if !part.more {
            return keys;
        }
        request = Read::Next { walk };
    }
}

#[derive(Default)]
struct Changed(Mutex<Vec<Bytes>>);

impl WatchSink for Changed {
    fn event(&self, event: Vec<u8>) -> bool {
        if let Event::Put { key, .. } | Event::Delete { key, .. } = Event::decode(event.into()).unwrap() {
            self.0.lock().push(key);
        }
        true
    }
}

fn watch(client: &Client, exact: bool, key: &str) -> Result<Arc<Changed>, Failure> {
    let changed = Arc::new(Changed::default());
    client.watch(1, exact, key.as_bytes(), changed.clone()).map(|_| changed)
}

fn blind_writes(key: Bytes) -> Vec<Write> {
    vec![
        put(key.clone(), ""),
        Write::PutFor { key: key.clone(), value: "".into(), life: Lifetime::Session },
        Write::PutKeeping { key: key.clone(), value: "".into(), life: None },
        Write::Delete { key: key.clone() },
        Write::Undeclare { prefix: key.clone() },
        delete_range(key.clone(), end(&key)),
        put_aside(BOTH, key.clone()),
        append(key.clone(), None),
        append(BOTH, Some(key.clone())),
        take(BOTH, key),
    ]
}

fn revealing_writes(key: Bytes) -> Vec<Write> {
    vec![
        Write::Add { key: key.clone(), number: 0 },
        Write::AddFor { key: key.clone(), number: 0, keep: true, life: None },
        put_aside(key.clone(), BOTH),
        take(key, BOTH),
    ]
}

fn reads(key: Bytes) -> Vec<Read> {
    vec![
        Read::Get { key: key.clone() },
        Read::Expiry { key: key.clone() },
        Read::Scan { prefix: key.clone(), after: None, limit: 0, keys_only: true },
        Read::Declared { prefix: key.clone(), after: None, limit: 0 },
        Read::Count { prefix: key.clone() },
        Read::Total { prefix: key.clone() },
        Read::Walk { to: end(&key), from: key, descending: true },
    ]
}

/// Tries every guard, write, read and watch on `key`.
fn assert_rights(client: &Client, key: &'static str, readable: bool, writable: bool) {
    use Condition::{Absent, AtMost, CreateRevision, Exists, ModRevision, Unchanged, Value};
    let at_most = AtMost(Measure::Count, 1);
    for condition in [Exists, Absent, Value("".into()), ModRevision(1), CreateRevision(1), Unchanged(1), at_most] {
        let txn = Txn { guards: vec![Guard { key: key.into(), condition }], ..Txn::default() };
        assert_eq!(passed(run(client, txn.clone())), readable, "{txn:?}");
    }
    for (writes, allowed) in [
        (blind_writes(key.into()), writable),
        (revealing_writes(key.into()), readable && writable),
        (vec![Write::Declare { prefix: key.into() }], readable || writable),
        (vec![Write::Get { key: key.into() }], readable),
    ] {
        writes.iter().for_each(|write| assert_eq!(may(client, write.clone()), allowed, "{write:?}"));
    }
    reads(key.into()).iter().for_each(|one| assert_eq!(passed(read(client, one.clone())), readable, "{one:?}"));
    assert_eq!([true, false].map(|exact| passed(watch(client, exact, key))), [readable; 2], "{key:?}");
}

#[test]
fn every_operation_needs_its_rights() {
    let server = Server::start();
    let client = server.client("shop", RAW_GRANTS);
    assert_rights(&client, BOTH, true, true);
    assert_rights(&client, READABLE, true, false);
    assert_rights(&client, WRITABLE, false, true);
    assert_rights(&client, NEITHER, false, false);
    assert_rights(&client, "\x02b", false, false);
    assert!(may(&client, delete_range(BOTH, "\x02b0")) && !may(&client, delete_range(BOTH, "\x02b0\0")));
    assert!(!may(&client, delete_range(BOTH, "\x02w/z")), "both ends are granted, but not the middle");

    let mixed = Txn { writes: vec![put("\x02b/new", ""), put(NEITHER, "")], ..Txn::default() };
    let message = run(&client, mixed).unwrap_err().message;
    assert!(message.contains("token shop is not allowed to write the key #x026e2f"), "{message}");
    assert_eq!(server.0.get("a", "\x02b/new"), Ok(None));
}

#[test]
fn reserved_keys_are_denied_and_hidden_even_for_admins() {
    for (name, grants) in [("admin", ":admin? true"), ("wide", r#":read ["" "_tokens/"], :write ["" "_"]"#)] {
        let server = Server::start();
        let client = server.client(name, grants);
        assert_rights(&client, "\x02_tokens/", false, false);
        assert_rights(&client, "\x02_", false, false);
        for write in [delete_range("\x02^", "\x02`"), take("\x02", BOTH), take(BOTH, "\x02"), append("\x02", None)] {
            let message = run(&client, Txn { writes: vec![write], ..Txn::default() }).unwrap_err().message;
            assert!(message.contains("reserved"), "{message}");
        }
        let visible = ["\x02^", "\x02`"];
        let changed = watch(&client, false, "\x02").unwrap();
        server.write([put("\x02_x", ""), put(visible[0], ""), put("\x02_y", ""), put(visible[1], "")]);
        (0..4).for_each(|limit| assert_eq!(scan(&client, "\x02", limit).unwrap(), visible));
        assert_eq!(walk(&client, "\x02"), visible);
        let counted = read(&client, Read::Count { prefix: "\x02".into() }).and_then(CountAnswer::decode);
        assert_eq!(counted.unwrap().count, 2);
        eventually("the events", || changed.0.lock().len() >= 2);
        assert_eq!(*changed.0.lock(), visible);
    }
}

#[test]
fn grants_stay_in_their_keyspace() {
    let server = Server::start();
    let old = server.client("old", r#":read ["" "_queues/"], :write ["" "_queues/"], :admin? false"#);
    assert_rights(&old, "\x01\x20a\0", false, false);
    assert_rights(&old, LOCKS, false, false);
    assert!(!may(&old, on_queue(MAIL, QueueOp::Purge)) && !passed(scan(&old, "", 0)));
    let typed = server.client("typed", &typed_grants(&[vec![1]], &[vec![1]]));
    assert_rights(&typed, "\x02a", false, false);
    assert!(may(&old, put("\x02a", "")) && may(&typed, put("\x01\x20a\0", "")));
}

#[test]
fn listings_of_locks_show_exactly_those_granted() {
    let server = Server::start();
    let mut rng = Rng::new(1);
    let lock = |number: u64| format!("{LOCKS}\x20{number:02}\0").into_bytes();
    // The last is the key of another lock, whose name goes on after a zero.
    let keys = |number| [&b""[..], b"\x24a", b"\x24b", b"\xffx\0"].map(|end| [&lock(number), end].concat());
    server.write((0..12).flat_map(keys).map(|key| put(key, vec![0; 100_000])));
    for round in 0..8 {
        let granted: Vec<u64> = (0..12).filter(|number| *number == round || rng.chance(20)).collect();
        let prefixes: Vec<_> = granted.iter().map(|number| lock(*number)).chain([lock(99)]).collect();
        let client = server.client(&format!("t{round}"), &typed_grants(&prefixes, &[]));
        let expected: Vec<_> = granted.iter().flat_map(|number| keys(*number).into_iter().take(3)).collect();
        assert_eq!(scan(&client, LOCKS, round as u32).unwrap(), expected);
        assert_eq!(walk(&client, LOCKS), expected);
        assert_eq!(code(read(&client, Read::Count { prefix: LOCKS.into() })), Code::Denied);
    }
}

#[test]
fn queue_and_log_commands_need_rights_to_their_own() {
    let server = Server::start();
    let granted = [MAIL.prefix(), Log(MAIL.0).prefix()];
    let worker = server.client("worker", &typed_grants(&granted, &granted));
    let producer = server.client("producer", &typed_grants(&[], &granted));
    let observer = server.client("observer", &typed_grants(&granted, &[]));
    let allowed = |write: Write| [&worker, &producer, &observer].map(|client| may(client, write.clone()));
    assert_eq!(allowed(Write::Declare { prefix: MAIL.prefix().into() }), [true, true, false]);
    let strangers = [OTHER, Queue(b"\x20mail"), Queue(b"\x20mail\0\xffx\0")];
    for (op, blind) in [
        (QueueOp::Enqueue(Enqueue::default()), true),
        (QueueOp::Schedule(hourly()), true),
        (QueueOp::Claim(1), false),
        (QueueOp::Settle { place: "p".into(), settlement: Settlement::Done }, false),
        (QueueOp::Cancel(JobRef::default()), true),
        (QueueOp::Reschedule(JobRef::default(), Due::Now), true),
        (QueueOp::ReleaseExcept(Vec::new()), true),
        (QueueOp::Purge, true),
        (QueueOp::Delete, true),
    ] {
        assert_eq!(allowed(on_queue(MAIL, op.clone())), [true, blind, false], "{op:?}");
        assert!(!strangers.iter().any(|queue| may(&worker, on_queue(*queue, op.clone()))), "{op:?}");
    }
    let append = LogOp::Append { options: "".into(), weight: 0, value: "".into() };
    for op in [append, LogOp::Refresh { create: true, options: "".into() }, LogOp::Delete] {
        assert_eq!(allowed(Write::Log { name: MAIL.0.into(), op: op.clone() }), [true, true, false], "{op:?}");
        assert!(!strangers.iter().any(|log| may(&worker, Write::Log { name: log.0.into(), op: op.clone() })));
    }
}

fn letter(source: Queue, job: &[u8]) -> Bytes {
    let mut letter = vec![5, 0, 0, 0, 0];
    [source.0, b"place", b"reason"].iter().for_each(|field| put_bytes(&mut letter, field));
    [&letter, job].concat().into()
}

/// Commands on [`MAIL`] that make jobs end up in `target`.
fn redirections(target: Queue) -> Vec<Write> {
    let options = Bytes::from(format!("\x01{{:attempts 1, :dead \"{}\"}}", hex(target.0)));
    let value = letter(MAIL, &letter(target, b"\x01:job"));
    vec![
        put(MAIL.options(), options.clone()),
        on_queue(MAIL, QueueOp::Enqueue(Enqueue { options: options.clone(), ..Enqueue::default() })),
        on_queue(MAIL, QueueOp::Schedule(Schedule { options, ..hourly() })),
        on_queue(MAIL, QueueOp::Enqueue(Enqueue { value: value.clone(), ..Enqueue::default() })),
        on_queue(MAIL, QueueOp::Schedule(Schedule { value, ..hourly() })),
    ]
}

#[test]
fn a_queue_is_no_way_into_another() {
    let server = Server::start();
    let shared = Queue(b"\x20shared\0");
    let options = MAIL.options();
    let schedule = MAIL.schedule(b"\x02");
    let job = MAIL.job(State::Ready, b"p");
    let granted = [MAIL.prefix(), options[..options.len() - 1].to_vec(), schedule.clone(), shared.prefix()];
    let client = server.client("mail", &format!("{RAW_GRANTS}, {}", typed_grants(&granted, &granted)));
    let producer = server.client("producer", &typed_grants(&[shared.prefix()], &granted));
    let admin = server.client("admin", ":admin? true");
    assert!(redirections(shared).into_iter().all(|write| may(&client, write)));
    assert!(!redirections(shared).into_iter().take(3).any(|write| may(&producer, write)));

    let mut denied = redirections(OTHER);
    for key in [&options, &schedule, &job] {
        denied.extend([put_aside(BOTH, key.clone()), take(BOTH, key.clone()), append(key.clone(), None)]);
    }
    denied.extend([schedule, job].map(|key| Write::PutKeeping { key: key.into(), value: "".into(), life: None }));
    let enqueue = |id: &'static [u8], value: &'static str| {
        on_queue(MAIL, QueueOp::Enqueue(Enqueue { id: id.into(), value: value.into(), ..Enqueue::default() }))
    };
    denied.extend([enqueue(b"", "\x04wrapped"), enqueue(b"", "\x05cut")]);
    for write in denied {
        assert!(!may(&client, write.clone()) && may(&admin, write.clone()), "{write:?}");
    }
    assert!(!may(&client, enqueue(b"\xffx\0", "")));
}

#[test]
fn turn_tickets_are_small_and_short_lived() {
    let server = Server::start();
    let writer = server.client("writer", &typed_grants(&[TICKETS.into()], &[b"\x01\x20a".into()]));
    let reader = server.client("reader", &typed_grants(&[TICKETS.into()], &[]));
    let ticket = |bytes, life| Write::PutFor { key: TICKETS.into(), value: vec![0; bytes].into(), life };
    for write in [ticket(5, Lifetime::Ttl(2_000)), Write::Delete { key: TICKETS.into() }] {
        assert!(may(&writer, write.clone()) && !may(&reader, write));
    }
    let abuses = [ticket(500, Lifetime::Ttl(2_000)), ticket(5, Lifetime::Ttl(60_000)), ticket(5, Lifetime::Session)];
    assert!(!abuses.into_iter().chain([put(TICKETS, "")]).any(|write| may(&writer, write)));
}

#[test]
fn cursors_belong_to_their_client() {
    let server = Server::start();
    let owner = server.client("owner", RAW_GRANTS);
    let other = server.client("other", RAW_GRANTS);
    server.write((0..7).map(|number| put(format!("{BOTH}{number}"), vec![0; 1 << 20])));
    let first = read(&owner, Read::Walk { from: BOTH.into(), to: end(BOTH.as_bytes()), descending: false });
    let WalkAnswer { part, walk } = first.and_then(WalkAnswer::decode).unwrap();
    assert!(part.more);
    for walk in (0..4).chain([walk]) {
        assert_eq!(code(read(&other, Read::Next { walk })), Code::Compacted);
        read(&other, Read::End { walk }).unwrap();
    }
    read(&owner, Read::Next { walk }).unwrap();
}

#[test]
fn revoking_a_token_ends_its_client_and_its_watch() {
    let server = Server::start();
    let revoked = server.client("revoked", RAW_GRANTS);
    let kept = server.client("kept", RAW_GRANTS);
    let [ended, open] = [&revoked, &kept].map(|client| watch(client, false, BOTH).unwrap());
    run(&revoked, Txn::put("\x02b/before", "")).unwrap();
    server.write([Write::Delete { key: token_key("revoked").into() }]);
    // The lease, which a server waits out before it acknowledges a revocation.
    std::thread::sleep(std::time::Duration::from_millis(1_050));
    run(&kept, Txn::put("\x02b/after", "")).unwrap();
    eventually("the client's failure", || revoked.failure().is_some());
    assert_eq!(code(run(&revoked, Txn::put(BOTH, ""))), Code::Denied);
    assert_eq!(*ended.0.lock(), ["\x02b/before"]);
    assert_eq!(*open.0.lock(), ["\x02b/before", "\x02b/after"]);
}

#[test]
fn even_a_malformed_token_ends_anonymous_access() {
    let server = Server::start();
    let anonymous = server.connect(None).unwrap();
    assert_rights(&anonymous, "\x02_tokens/", false, false);
    server.write([put(token_key("broken"), "{:admin? true")]);
    eventually("the client's failure", || anonymous.failure().is_some());
    for (token, reason) in [(None, "requires a token"), (Some("broken"), "invalid or has been revoked")] {
        let failure = server.connect(token).err().unwrap();
        assert!(failure.code == Code::Denied && failure.message.contains(reason), "{failure}");
    }
    // More than one page of tokens.
    let filler = format!("{{:hash \"{}\", :note \"{}\"}}", hex(&[0; 32]), "x".repeat(1 << 20));
    server.write((0..5).map(|number| put(token_key(&format!("filler{number}")), filler.clone())));
    assert!(may(&server.client("last", RAW_GRANTS), put(BOTH, "")));
}
