//! Sessions and small requests do not wait behind bulk data.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_engine::client::Client;
use quorate_engine::config::ClientConfig;
use quorate_engine::coordination::Notice;
use quorate_engine::kv::WatchSink;
use quorate_engine::kv::op::{Lifetime, Txn};
use quorate_engine::limits::{CLIENT_SESSION_MS_MAX, FRAME_BYTES_MAX, IN_FLIGHT_MAX};
use quorate_engine::node::Reply;
use quorate_engine::protocol::{self, Hello, Inbound, Opening, Outbound, Renew, RenewalResponse, VERSION, Welcome};
use quorate_engine::session::Consistency;
use quorate_engine::{Code, Failure};
use tokio::time::Instant;

use super::support::{LAYOUTS, LONG, TOKEN, acquire, increment, lock, run};
use crate::support::Events;
use crate::support::fleet::{Fleet, client_address, pass, pause};
use crate::support::inbox::Inbox;
use crate::support::network::APP;
use crate::support::store::{command, outcome};

/// 2 Mbit/s and 20 Mbit/s, in bytes.
const RATES: [u32; 2] = [250_000, 2_500_000];
/// Short, so that little data is enough to outlast it.
const TTL_MS: u64 = 2_000;
/// One key in the root group, and one in a partition if there are any.
const OWNED: [&str; 2] = ["lock", "owned"];

fn ephemeral(key: &'static str) -> Bytes {
    command(&Txn::put_for(key, "", Lifetime::Session))
}

/// Writes that keep a link of this `rate` busy for five seconds. They go to the partition of "owned".
fn bulk(rate: u32) -> impl Iterator<Item = Bytes> {
    std::iter::repeat_n(command(&Txn::put("rows", vec![0; rate as usize / 4])), 20)
}

/// A client of `gateway` with deep buffers on its way there.
async fn connect(fleet: &Fleet, gateway: &str) -> Client {
    fleet.network.set_latency(|host| Duration::from_millis(if host == APP { 10 } else { 0 }));
    let mut config = ClientConfig::new(APP, vec![client_address(gateway)]);
    (config.token, config.session_ms) = (Some(TOKEN.into()), TTL_MS);
    let client = Client::start_inline(config, Arc::new(Events::default()), fleet.network.wire(APP)).unwrap();
    client.barrier(Consistency::Linearizable, LONG).await.unwrap();
    client
}

async fn holder(fleet: &Fleet, gateway: &str) -> Client {
    let client = connect(fleet, gateway).await;
    for key in OWNED {
        client.write(ephemeral(key), LONG).await.unwrap();
    }
    pause(100).await;
    client
}

async fn assert_owned(fleet: &Fleet) {
    for key in OWNED {
        assert!(fleet.get(key).await.is_some(), "{key} has expired");
    }
}

/// For five seconds the client is certain of its session, and afterwards it has lost nothing.
async fn assert_held(fleet: &Fleet, client: &Client) {
    for _ in 0..50 {
        assert!(!client.session_left().0.is_zero());
        pause(100).await;
    }
    assert_owned(fleet).await;
    assert_eq!(client.report().reconnects, 0);
}

async fn assert_blames_the_link(client: &Client) {
    let failure = client.barrier(Consistency::Linearizable, Duration::from_millis(200)).await.unwrap_err();
    assert!(
        failure.message.contains("busy with this client's data") && !failure.message.contains("quorum"),
        "{failure}"
    );
}

#[test]
fn a_client_keeps_its_sessions_and_the_order_of_its_writes_while_it_uploads() {
    for (layout, rate) in [(LAYOUTS[0], RATES[1]), (LAYOUTS[1], RATES[0])] {
        run(layout, async |fleet| {
            let client = holder(fleet, fleet.roles()[1]).await;
            fleet.network.throttle(APP, rate);
            let writes = Vec::from_iter(bulk(rate).map(|write| client.write(write, LONG)));
            assert_blames_the_link(&client).await;
            assert_held(fleet, &client).await;
            let revisions = Vec::from_iter(join_all(writes).await.into_iter().map(|answer| outcome(answer).revision));
            assert!(revisions.is_sorted_by(|one, next| one < next), "{revisions:?}");
        });
    }
}

struct Discard;

impl WatchSink for Discard {
    fn event(&self, _: Vec<u8>) -> bool {
        true
    }
}

#[test]
fn a_client_keeps_its_sessions_while_it_watches_a_busy_key() {
    for layout in LAYOUTS {
        run(layout, async |fleet| {
            let client = holder(fleet, fleet.roles()[1]).await;
            client.watch(0, true, b"rows", Arc::new(Discard)).unwrap();
            pause(100).await;
            fleet.network.throttle(APP, RATES[0]);
            join_all(bulk(RATES[0]).map(|write| fleet.a().write(write, LONG))).await;
            pause(1_000).await;
            assert_blames_the_link(&client).await;
            assert_held(fleet, &client).await;
        });
    }
}

#[test]
fn a_client_that_is_far_behind_with_its_events_notices_that_a_lock_was_broken() {
    for layout in LAYOUTS {
        run(layout, async |fleet| {
            let client = connect(fleet, fleet.roles()[1]).await;
            let (coordinator, inbox) = Inbox::of(&client);
            let broken = acquire(&client, &coordinator, 1).await;
            let kept = acquire(&client, &coordinator, 2).await;
            client.watch(0, true, b"rows", Arc::new(Discard)).unwrap();
            pause(1_000).await;
            assert_eq!(inbox.take(), [Notice::Turn(1), Notice::Turn(2)]);
            fleet.network.throttle(APP, RATES[0]);
            join_all(bulk(RATES[0]).chain(bulk(RATES[0])).map(|write| fleet.a().write(write, LONG))).await;
            pause(1_500).await;
            let alive = || [broken.1, kept.1].map(|token| coordinator.is_alive(token, LONG));
            assert_eq!(alive(), [true, true]);
            fleet.write(Txn::delete(broken.0.clone())).await;
            pause(TTL_MS).await;
            assert_eq!((alive(), inbox.take()), ([false, true], vec![]), "the event has yet to arrive");
        });
    }
}

/// The first renewals overtake the write that creates the session, and find none.
#[test]
fn a_session_that_begins_in_the_middle_of_an_upload_is_renewed() {
    run(LAYOUTS[0], async |fleet| {
        let client = connect(fleet, "a").await;
        fleet.network.throttle(APP, RATES[0]);
        let writes = bulk(RATES[0]).chain(OWNED.map(ephemeral)).chain((0..3).flat_map(|_| bulk(RATES[0])));
        for answer in join_all(writes.map(|write| client.write(write, LONG))).await {
            outcome(answer);
        }
        assert_held(fleet, &client).await;
    });
}

/// It takes longer than either side waits for a sign of life.
#[test]
fn one_large_message_costs_neither_the_connection_nor_the_session() {
    run(LAYOUTS[0], async |fleet| {
        let client = holder(fleet, "a").await;
        client.watch(0, true, b"rows", Arc::new(Discard)).unwrap();
        fleet.network.throttle(APP, RATES[0] / 8);
        let began = Instant::now();
        client.write(command(&Txn::put("rows", vec![0; 1 << 20])), LONG * 2).await.unwrap();
        assert!(began.elapsed() > protocol::PING * 6);
        assert_held(fleet, &client).await;
    });
}

#[test]
fn the_end_of_a_session_does_not_overtake_earlier_writes() {
    run(LAYOUTS[0], async |fleet| {
        let client = holder(fleet, "a").await;
        fleet.network.throttle(APP, RATES[0]);
        let _upload = Vec::from_iter(bulk(RATES[0]).take(5).map(|write| client.write(write, LONG)));
        let last = client.write(ephemeral("last"), LONG);
        client.close_inline().await;
        last.await.unwrap();
        assert_eq!(fleet.count().await, 1, "only the rows are left");
    });
}

#[test]
fn a_member_keeps_its_sessions_while_it_floods_a_slow_link() {
    for layout in LAYOUTS {
        run(layout, async |fleet| {
            let mut config = fleet.config("d");
            config.session_ms = TTL_MS;
            fleet.start(config).await;
            fleet.await_members("a b c d").await;
            for key in OWNED {
                fleet.node("d").write(ephemeral(key), LONG).await.unwrap();
            }
            pass(1).await;
            fleet.network.throttle("d", RATES[1]);
            for answer in join_all(bulk(RATES[1]).map(|write| fleet.node("d").write(write, LONG))).await {
                outcome(answer);
            }
            assert_owned(fleet).await;
        });
    }
}

#[test]
fn a_member_whose_window_is_full_keeps_its_session() {
    run(
        |config| config.session_ms = TTL_MS,
        async |fleet| {
            let member = fleet.node(fleet.roles()[1]);
            member.write(ephemeral("lock"), LONG).await.unwrap();
            pass(1).await;
            fleet.network.throttle(fleet.roles()[1], RATES[0]);
            let filler = command(&Txn::delete("x".repeat(50)));
            let fill = || member.submit(filler.clone(), LONG, Reply::Call(Box::new(drop))).is_ok();
            assert!((0..=IN_FLIGHT_MAX).any(|_| !fill()));
            for _ in 0..40 {
                pause(100).await;
                while fill() {}
            }
            assert_eq!(fleet.count_at(fleet.roles()[0], "lock").await, 1);
        },
    );
}

#[test]
fn a_small_write_overtakes_the_large_ones_of_other_clients() {
    run(LAYOUTS[0], async |fleet| {
        let gateway = fleet.roles()[1];
        let quiet = connect(fleet, gateway).await;
        let others = join_all((0..30).map(|_| connect(fleet, gateway))).await;
        join_all(others.iter().chain([&quiet]).map(increment)).await;
        let large = command(&Txn::put("rows", vec![0; 300_000]));
        fleet.network.delay_bulk(Duration::from_millis(2));
        let writes = join_all(others.iter().map(|client| client.write(large.clone(), LONG)));
        pause(20).await;
        let small = outcome(increment(&quiet).await).revision;
        let later = writes.await.into_iter().map(outcome).filter(|large| large.revision > small).count();
        assert!(later >= 10, "it overtook only {later}");
    });
}

/// A connection for renewals, without a client.
struct Renewer(Inbound, Outbound);

impl Renewer {
    async fn connect(fleet: &Fleet, token: &str, nonce: u8) -> Result<Renewer, Failure> {
        let connection = fleet.network.wire(APP).connect(&client_address("a")).await.unwrap();
        let (mut inbound, mut outbound) = protocol::open(connection, FRAME_BYTES_MAX);
        let name = APP.into();
        let token = Some(token.into());
        let nonce = [nonce; 16];
        let hello = Hello { name, token, nonce, group: None, hosted: false, cluster: None };
        outbound.greet(VERSION, &Opening::Renewals(hello), Default::default())?;
        outbound.flush().await?;
        inbound.next::<Welcome>().await?;
        Ok(Renewer(inbound, outbound))
    }

    async fn renew(&mut self, partition: u16, ttl_ms: u64) -> Result<u64, Failure> {
        self.1.push(&Renew { partition, ttl_ms, keys: Vec::new() })?;
        self.1.flush().await?;
        loop {
            if let RenewalResponse::Renewed(_, renewed) = self.0.next().await? {
                return renewed.map(|renewed| renewed.began);
            }
        }
    }
}

#[test]
fn a_renewal_needs_a_token_and_concerns_only_its_own_client() {
    run(LAYOUTS[0], async |fleet| {
        let client = fleet.connect(&["a"]).await;
        lock(&client).await;
        assert_eq!(Renewer::connect(fleet, "wrong", 1).await.err().unwrap().code, Code::Denied);
        let mut raw = Renewer::connect(fleet, TOKEN, 1).await.unwrap();
        assert_eq!(raw.renew(0, TTL_MS).await, Ok(0));
        assert_eq!(raw.renew(0, CLIENT_SESSION_MS_MAX + 1).await.unwrap_err().code, Code::Invalid);
        assert_eq!(raw.renew(9, TTL_MS).await.unwrap_err().code, Code::Invalid);
    });
}

#[test]
fn a_connected_client_renews_although_the_gateway_has_reached_its_limits() {
    run(
        |config| config.clients.as_mut().unwrap().max = 1,
        async |fleet| {
            let client = holder(fleet, "a").await;
            let mut other = Renewer::connect(fleet, TOKEN, 1).await.unwrap();
            assert_eq!(Renewer::connect(fleet, TOKEN, 2).await.err().unwrap().code, Code::Overloaded);
            fleet.network.throttle(APP, RATES[0]);
            let _upload = Vec::from_iter(bulk(RATES[0]).map(|write| client.write(write, LONG)));
            assert_held(fleet, &client).await;
            assert_eq!(other.renew(0, TTL_MS).await.unwrap_err().code, Code::Unavailable);
        },
    );
}
