//! The calls between members and the client protocol have the bytes that 0.6.0 gave them. postcard is positional, so a
//! field or a variant that moves would break a rolling upgrade without any error from the compiler.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_base::command::Batch;
use quorate_base::error::{Code, Failure};
use quorate_base::machine::VersionChange;
use quorate_raft::raft_types::{Member, MemberKind, SnapshotMeta, StoredMembership};
use quorate_session::access::Tokens;
use quorate_session::partitions::map::Control;
use quorate_session::partitions::recovery::Survivor;
use quorate_session::partitions::{Layout, Routes};
use quorate_session::protocol::{
    self, Advertised, Commands, Description, Hello, Opening, Options, Pipelined, Query, RenewalResponse, Renewed,
    Response, Roster, Subscription, Welcome, Write, Written,
};
use quorate_store::kv::op::Shortage;
use quorate_store::kv::remote_watch;

use crate::node::backup::snapshot_export::Step;
use crate::node::leadership::fitness::{self, Grades};
use crate::node::leadership::state::health::{Fitness, Grade};
use crate::node::machine::state::upgrade::Readiness;
use crate::node::machine::{self, asking, newcomers};
use crate::node::partition_service::staging::{NewGroup, Source};
use crate::node::partition_service::{Reading, Request};
use crate::node::partitions::state::links;
use crate::node::partitions::state::split_report::{SplitProgress, SplitReport};
use crate::node::peers::Body;
use crate::node::peers::calls::{LogIndex, MemberReport, ReadIndexRequest};
use crate::node::peers::messages::{
    About, Accept, Ballot, Change, Congestion, CopyState, Facts, Invite, Prepare, Promise, Recalled, Stage, Trial,
};
use crate::node::repair::rebuild;
use crate::node::repair::state::divergence::{self, Digest};
use crate::node::space::reclaiming::members;
use crate::node::space::state::capacity::Headroom;
use crate::node::writes::renewals::{Owner, Renewal};
use crate::partitions::backup::Head;

const RECORDED: &str = include_str!("../../../../tests/released/8e558ffa/messages.txt");

/// `message` has the bytes that were recorded under `name`, and those can be read.
fn check<T: Body>(name: &str, message: T) {
    let bytes = message.encode().unwrap();
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(RECORDED.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')), Some(&*hex), "{name}");
    assert_eq!(T::decode(bytes.clone()).unwrap().encode().unwrap(), bytes, "{name}");
}

fn member() -> Member {
    Member::new("a".into(), "h:1".into())
}

fn layout() -> Layout {
    Layout { replicas: 3, split_keys: vec![b"m".into()], everywhere: vec![b"_".into()] }
}

fn commands() -> Commands {
    Commands { incarnation: 300, bodies: vec![(5, "x".into())] }
}

#[test]
fn calls_on_founding_and_membership() {
    let servers = || vec![("a".to_string(), "h:1".to_string())];
    let ballot = Ballot { round: 3, proposer: 300 };
    let cluster = [7; 16];
    let members = vec![(1, member())];
    let about =
        About { name: "a".into(), node: 2, cluster: Some(cluster), stage: Stage::Member, servers: servers(), members };
    check("about", about);
    check("stages", [Stage::Empty, Stage::Joining, Stage::Member]);
    check("prepare", Prepare { ballot, servers: servers() });
    check("accept", Accept { ballot, cluster, servers: servers() });
    check("promise", Promise { agreed: true, promised: ballot, accepted: Some((ballot, cluster)) });
    check("invite", Invite { cluster, name: "a".into() });
    let replica = Member { kind: MemberKind::ReadReplica { ttl_ms: 9 }, ..member() };
    let changes = [
        Change::Add { name: "a".into(), address: "h:1".into(), voter: true },
        Change::Join { id: 1, member: member() },
        Change::Readdress { id: 2, member: member() },
        Change::Remove { name: "b".into() },
        Change::Transfer { name: "c".into() },
        Change::JoinReplica { id: 3, member: replica, if_member: true, applied: None },
        Change::EvictReplica { id: 4 },
        Change::Replace { member: member(), former: 5 },
    ];
    check("changes", changes);
    let copy = Some(CopyState { incarnation: 4, clean: true });
    let facts = Facts { node: 1, copy, seen: [(2, 3)].into(), membership: StoredMembership::default() };
    check("recalled", Recalled { unused: (5, vec![1, 2], false), facts: Some(facts) });
    check("member-report", MemberReport { url: Some("u".into()), status: "{}".into() });
}

#[test]
fn calls_on_leadership_reads_and_sessions() {
    check("fitness-question", fitness::Question { caller: Fitness::Unfit, relay_to: vec![300] });
    let grades = [Grade::Unfit, Grade::Impaired, Grade::Doubtful, Grade::OnProbation, Grade::Fit];
    let grades: BTreeMap<u64, Grade> = (1..).zip(grades).collect();
    let unused = grades.iter().map(|(id, grade)| (*id, Fitness::from(*grade))).collect();
    check("grades", Grades { unused, grades });
    let trial = Trial { delay: Duration::from_millis(1500), bytes: 300 };
    check("congestion", Congestion { target: 1, reporter: 2, trial });
    check("read-index", ReadIndexRequest { by_lease: true });
    check("log-index", LogIndex(300));
    let owners = [Owner::Member { node: 1, incarnation: 2 }, Owner::Client(3)];
    check("renewals", owners.map(|owner| Renewal { partition: 4, owner, ttl_ms: 300 }));
}

#[test]
fn calls_on_state_machines_and_disks() {
    use Readiness::*;
    use machine::Question::*;
    check("ask-host", asking::Question { within: Duration::from_millis(300), text: "q".into() });
    let change = VersionChange { from: 1, to: 2, migrate: true };
    check("machine-questions", [Version, Prepare(change), Newcomer, Readers, Applied, Started]);
    check("readiness", [Ready, Checking, Behind, MigrationFailed, SnapshotFailed, OutOfService]);
    let origins = [newcomers::Origin::Log, newcomers::Origin::NewestSnapshot, newcomers::Origin::OldestSnapshot];
    check("newcomers", origins.map(|origin| newcomers::Newcomer { machine_version: 7, origin }));
    let digests = vec![Digest { index: 1, hash: 2 }];
    let positions = vec![Digest { index: 3, hash: 4 }];
    let report = divergence::Report { digests, positions, code_dependent: vec![6], ..Default::default() };
    check("digests", divergence::Report { machine_version: 5, copied_at: 7, ..report });
    check("give-state", rebuild::Wanted { token: 1, next: 2 });
    let shortages = [Shortage::Disk, Shortage::Quota];
    check("headroom", shortages.map(|shortage| Headroom { bytes: 5, shortage, recheck_bytes: 6 }));
    let groups = vec![("g".into(), 4)];
    let usable_bytes = Some(3);
    check("usage", members::Report { applied: 1, live_bytes: 2, busy: true, serving: false, usable_bytes, groups });
}

#[test]
fn calls_on_partitions() {
    let cluster = Some([7; 16]);
    let wanted = || remote_watch::Wanted::decode(Bytes::from_static(&[9, 1, 1, 1, b'k'])).unwrap();
    let reading = Reading { consistency: 1, operation: "r".into(), least: 2, run: Some(3), within_ms: 300 };
    let requests = [
        Request::Layout,
        Request::Control(Control::Drain { server: "a".into(), drains: true }),
        Request::Leads(1),
        Request::Changes(2, wanted()),
        Request::Piece { id: 3, offset: 4 },
        Request::Execute(5, cluster, Batch("b".into())),
        Request::Client(6, 7, Write::Execute(commands())),
        Request::Backup(8, 9, Step::Check),
        Request::Inspect(10, cluster),
        Request::SplitQuery(11, "q".into()),
        Request::OpenAround(b"k".into()),
        Request::Reports,
        Request::Read(12, 13, reading),
        Request::PastChanges(14, cluster, wanted()),
    ];
    check("partition-requests", requests);
    let group = NewGroup { partition: 1, cluster: [7; 16], reached: 2, revision: Some(3) };
    let sources = [Source::Replica, Source::FormerReplica, Source::Empty, Source::Withdrawn];
    check("stage", sources.map(|source| Request::Stage(group, source)));
    let freeze = Step::Freeze { pause_ms: 300 };
    check("backup-steps", [Step::Check, freeze, Step::Confirm, Step::Write, Step::Renew, Step::Close]);
    check("backup-head", Head { meta: SnapshotMeta::default(), index: 1, notes: vec![(vec![2], vec![3])] });
    check("layout", Some(layout()));
    let problem = Some("p".to_string());
    let progress = SplitProgress { id: 1, copied_bytes: 2, total_bytes: Some(3), problem: problem.clone() };
    let splits = SplitReport { bytes: [(4, 5)].into(), unsplittable: [(6, "u".into())].into(), progress };
    let report = links::Report { id: 1, term: 2, leads: true, ready: false, revision: 3, keys: 4, problem };
    check("partition-reports", (BTreeMap::from([(1_u16, report)]), splits));
    let survivor = Survivor { server: "a".into(), term: 1, last_entry: 2, revision: 3, keys: 4, outdated: true };
    check("survivor", (false, Some(survivor)));
}

#[test]
fn messages_of_a_client() {
    use protocol::Request;
    let token = Some("t".into());
    let group = Some("g".into());
    let hello = Hello { name: "n".into(), token, nonce: [1; 16], group, hosted: true, cluster: Some([2; 16]) };
    let options = Options { changes_token: true, discovers: false, rejoins: false };
    check("opening", (Opening::Main(hello.clone()), options));
    let options = Options { changes_token: false, discovers: true, rejoins: false };
    check("opening-for-renewals", (Opening::Renewals(hello), options));
    let subscription = Subscription { id: 1, from: 2, exact: true, progress: false, key: "k".into() };
    let requests = [
        Request::Ping,
        Request::Write(1, Write::Register),
        Request::Write(2, Write::Unregister(3)),
        Request::Write(4, Write::Execute(commands())),
        Request::Write(5, Write::Pipelined(Pipelined { after: 6, low_water: 7 }, commands())),
        Request::Read(Query { id: 8, consistency: 1, timeout_ms: 300, barrier: true, body: "b".into() }),
        Request::Unwatch(9, 10),
        Request::Watch(11, vec![(subscription, true)]),
    ];
    check("client-requests", requests);
    check("client-renewal", protocol::Renew { partition: 1, ttl_ms: 300, keys: vec!["k".into()] });
}

#[test]
fn messages_of_a_gateway() {
    let members = vec![("a".into(), "h:1".into(), true)];
    let description = Description { leader: Some("a".into()), term: 3, version: 4, watches_full: true, members };
    let welcome = Welcome {
        server: "a".into(),
        cluster: [7; 16],
        routes: Routes::of(&layout()),
        rights: Tokens::new(0, Vec::new(), &[]).unwrap().authenticate(None, true).unwrap().for_client(),
        machine: Some("m".into()),
        registration_ttl_ms: 300,
        revisions: vec![1, 2, 3],
        description: description.clone(),
    };
    check("welcome", welcome);
    let advertised = [Advertised::Unknown, Advertised::Nothing, Advertised::At("h:2".into())];
    let servers = advertised.map(|address| ("a".to_string(), address)).into();
    let events = || vec![(1, Bytes::from("e"))];
    let responses = [
        Response::Heartbeat(Some(description)),
        Response::Written(1, Ok(Written::Registered(2))),
        Response::Written(3, Ok(Written::Expired)),
        Response::Read(4, Some(Err(Failure::new(Code::Denied, "x")))),
        Response::Changes(5, protocol::Changes { revision: 6, covered: 7, upto: 8, events: events() }),
        Response::Events(events()),
        Response::Routes(Routes::of(&layout())),
        Response::Roster(Roster { servers, ancestors: vec![[2; 16]] }),
        Response::Pipelined(9, 10, Ok(Written::Executed(vec![(11, 12, Ok("r".into()))]))),
    ];
    check("gateway-responses", responses);
    let renewed = RenewalResponse::Renewed(1, Ok(Renewed { began: 2, tokens: vec![3] }));
    check("gateway-renewals", [RenewalResponse::Heartbeat, renewed]);
}
