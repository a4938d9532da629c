//! Requests that the real client never sends.

use bytes::Bytes;
use quorate_engine::client::Client;
use quorate_engine::command::{CLIENT_INCARNATIONS, UNNUMBERED};
use quorate_engine::kv::op::{ExpiryOp, Read, Txn, WalkAnswer};
use quorate_engine::limits::{CLIENT_CURSORS_MAX, FRAME_BYTES_MAX, GATEWAY_CURSORS_MAX, WALKS_MAX};
use quorate_engine::protocol::{
    self, Commands, Hello, Inbound, Opening, Options, Outbound, Query, Request, Response, VERSION, Welcome, Write,
    Written,
};
use quorate_engine::session::Consistency;
use quorate_engine::{Code, Failure};

use super::support::{LAYOUTS, LONG, TOKEN, increment, run};
use crate::support::fleet::{Fleet, client_address, pause};
use crate::support::network::APP;
use crate::support::store::{command, number};

pub struct Raw(Inbound, Outbound);

impl Raw {
    pub async fn connect(fleet: &Fleet, nonce: u8) -> Raw {
        Raw::connect_at(fleet, "a", nonce).await
    }

    pub async fn connect_at(fleet: &Fleet, gateway: &str, nonce: u8) -> Raw {
        let connection = fleet.network.wire(APP).connect(&client_address(gateway)).await.unwrap();
        let (mut inbound, mut outbound) = protocol::open(connection, FRAME_BYTES_MAX);
        let name = APP.into();
        let token = Some(TOKEN.into());
        let nonce = [nonce; 16];
        let hello = Hello { name, token, nonce, group: None, hosted: false, cluster: None };
        outbound.greet(VERSION, &Opening::Main(hello), Options::default()).unwrap();
        outbound.flush().await.unwrap();
        inbound.next::<Welcome>().await.unwrap();
        Raw(inbound, outbound)
    }

    pub async fn send(&mut self, request: Request) -> Result<(), Failure> {
        self.1.push(&request)?;
        self.1.flush().await
    }

    pub async fn write(&mut self, partition: u16, write: Write) -> Result<Written, Failure> {
        self.send(Request::Write(partition, write)).await?;
        loop {
            if let Response::Written(_, written) = self.0.next().await? {
                return written;
            }
        }
    }

    /// The next response to a pipelined write, and its id.
    pub async fn pipelined(&mut self) -> Result<(u64, Result<Written, Failure>), Failure> {
        loop {
            if let Response::Pipelined(_, id, written) = self.0.next().await? {
                return Ok((id, written));
            }
        }
    }

    pub async fn register(&mut self) -> u64 {
        let Ok(Written::Registered(incarnation)) = self.write(0, Write::Register).await else { panic!("refused") };
        incarnation
    }

    pub async fn execute(&mut self, incarnation: u64, sequence: u64, body: Bytes) -> Result<Written, Failure> {
        self.write(0, Write::Execute(Commands { incarnation, bodies: vec![(sequence, body)] })).await
    }
}

#[test]
fn a_command_replayed_after_expiry_has_no_effect() {
    run(
        |config| config.client_ttl_ms = 2_000,
        async |fleet| {
            let mut raw = Raw::connect(fleet, 1).await;
            let add = command(&Txn::add("n", 1));
            let old = raw.register().await;
            let first = raw.execute(old, 1, add.clone()).await.unwrap();
            assert_eq!(raw.execute(old, 1, add.clone()).await, Ok(first));
            fleet.await_registrations(0).await;
            assert_ne!(raw.register().await, old);
            assert_eq!(raw.execute(old, 1, add).await, Ok(Written::Expired));
            assert_eq!(number(increment(&fleet.connect(&["a"]).await).await), 2);
        },
    );
}

#[test]
fn ticks_long_sessions_misrouted_keys_and_foreign_ids_are_refused() {
    run(LAYOUTS[1], async |fleet| {
        let mut raw = Raw::connect(fleet, 1).await;
        let foreign = Raw::connect(fleet, 2).await.register().await;
        let own = raw.register().await;
        let before = fleet.nodes["a"].index();
        for (body, code) in [
            (ExpiryOp::Tick { term: 1, elapsed_ms: 1_000 }.encode(), Code::Denied),
            (ExpiryOp::Renew { last_ms: u64::MAX }.encode(), Code::Invalid),
            (command(&Txn::put("of a partition", "")), Code::Invalid),
            ("malformed".into(), Code::Invalid),
        ] {
            let Ok(Written::Executed(executed)) = raw.execute(own, 1, body).await else { panic!("no outcome") };
            assert_eq!(executed[0].2.as_ref().unwrap_err().code, code);
        }
        let put = command(&Txn::put("lock", ""));
        for incarnation in [0, 1, CLIENT_INCARNATIONS, foreign] {
            assert_eq!(raw.execute(incarnation, 1, put.clone()).await, Ok(Written::Expired));
        }
        assert_eq!(raw.execute(own, UNNUMBERED, put.clone()).await.unwrap_err().code, Code::Invalid);
        assert_eq!(raw.execute(own, u64::MAX, put).await.unwrap_err().code, Code::Invalid);
        raw.write(0, Write::Unregister(foreign)).await.unwrap();
        assert_eq!(raw.write(9, Write::Register).await.unwrap_err().code, Code::Invalid);
        pause(500).await;
        fleet.await_registrations(2).await;
        assert_eq!(fleet.nodes["a"].index(), before);
    });
}

#[test]
fn a_gateway_that_is_short_of_room_for_reads_refuses_those_of_its_largest_users() {
    run(LAYOUTS[0], async |fleet| {
        let [leader, gateway, _] = fleet.roles();
        let mut raws = Vec::new();
        for nonce in 1..=5 {
            raws.push(Raw::connect_at(fleet, gateway, nonce).await);
        }
        // No read can finish, so each keeps its room.
        fleet.network.hold(gateway, leader);
        let body = Bytes::from(Read::Get { key: vec![b'k'; 60_000].into() }.encode());
        let counts = [200, 200, 200, 200, 10];
        let consistency = Consistency::Linearizable as u8;
        for (raw, count) in raws.iter_mut().zip(counts) {
            for id in 0..count {
                let query = Query { id, consistency, timeout_ms: 60_000, barrier: false, body: body.clone() };
                raw.1.push(&Request::Read(query)).unwrap();
            }
            raw.1.flush().await.unwrap();
            pause(1).await;
        }
        fleet.network.heal();
        for (raw, count) in raws.iter_mut().zip(counts) {
            let mut served = Vec::new();
            while served.len() < count as usize {
                if let Response::Read(_, outcome) = raw.0.next().await.unwrap() {
                    served.push(outcome.map(Result::unwrap).is_some());
                }
            }
            assert_eq!(served.contains(&false), count == 200);
        }
    });
}

async fn walk(client: &Client, read: Read) -> Result<WalkAnswer, Failure> {
    WalkAnswer::decode(client.read(Consistency::Local, read.encode().into(), LONG).await?)
}

#[test]
fn cursors_belong_to_their_connection_and_end_with_it() {
    run(LAYOUTS[0], async |fleet| {
        let owner = fleet.connect(&["a"]).await;
        let other = fleet.connect(&["a"]).await;
        let writes = (0..5_000).flat_map(|key| Txn::put(format!("k{key}"), "").writes).collect();
        owner.write(command(&Txn { writes, ..Txn::put("", "") }), LONG).await.unwrap();
        let all = || Read::Walk { from: "k".into(), to: "l".into(), descending: false };
        let first = walk(&owner, all()).await.unwrap();
        for id in [first.walk, 1] {
            assert_eq!(walk(&other, Read::Next { walk: id }).await.unwrap_err().code, Code::Compacted);
        }
        let second = walk(&owner, Read::Next { walk: first.walk }).await.unwrap();
        assert!(second.part.entries[0].key > first.part.entries.last().unwrap().key);
        for _ in 0..=WALKS_MAX / CLIENT_CURSORS_MAX {
            fleet.network.cut(APP);
            for _ in 0..CLIENT_CURSORS_MAX {
                walk(&owner, all()).await.unwrap();
            }
            assert_eq!(walk(&owner, all()).await.unwrap_err().code, Code::Overloaded);
        }
        assert_eq!(walk(&owner, Read::Next { walk: first.walk }).await.unwrap_err().code, Code::Compacted);
    });
}

#[test]
fn when_a_gateway_runs_out_of_cursors_the_client_with_the_most_loses_its_oldest() {
    run(LAYOUTS[0], async |fleet| {
        let writes = (0..5_000).flat_map(|key| Txn::put(format!("k{key}"), "").writes).collect();
        fleet.write(Txn { writes, ..Txn::default() }).await;
        let all = || Read::Walk { from: "k".into(), to: "l".into(), descending: false };
        let mut holders = Vec::new();
        assert_eq!(1 + 64 + 63 + 63 + 1, GATEWAY_CURSORS_MAX);
        for count in [1, 64, 63, 63, 1, 1] {
            let client = fleet.connect(&["a"]).await;
            let mut cursors = Vec::new();
            for _ in 0..count {
                cursors.push(walk(&client, all()).await.unwrap().walk);
            }
            holders.push((client, cursors));
        }
        assert_eq!(walk(&holders[2].0, all()).await.unwrap_err().code, Code::Overloaded, "nobody has more");
        for (number, (client, cursors)) in holders.iter().enumerate() {
            let failure = walk(client, Read::Next { walk: cursors[0] }).await.err();
            assert_eq!(failure.map(|failure| failure.code), (number == 1).then_some(Code::Compacted));
        }
        walk(&holders[1].0, Read::Next { walk: holders[1].1[1] }).await.unwrap();
    });
}
