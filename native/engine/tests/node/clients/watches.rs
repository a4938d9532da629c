//! Watches never skip a change silently, and never repeat one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use quorate_engine::client::Client;
use quorate_engine::config::ClientConfig;
use quorate_engine::kv::WatchSink;
use quorate_engine::kv::op::{Event, Txn, Write};
use quorate_engine::limits::CLIENT_RESPONSE_BYTES_MAX;
use quorate_engine::session::Consistency;
use tokio::time::Instant;

use super::support::{LAYOUTS, LONG, TOKEN, get_locally, increment, run};
use crate::support::Events;
use crate::support::fleet::{client_address, pause, until};
use crate::support::inline::NAMES;
use crate::support::network::APP;
use crate::support::store::{command, number, outcome};

#[derive(Default)]
pub struct Seen {
    events: Mutex<Vec<Event>>,
    full: AtomicBool,
}

impl WatchSink for Seen {
    fn event(&self, event: Vec<u8>) -> bool {
        let room = !self.full.load(Ordering::Relaxed);
        self.events.lock().extend(room.then(|| Event::decode(event.into()).unwrap()));
        room
    }

    fn wants_progress(&self) -> bool {
        true
    }
}

impl Seen {
    pub fn watching(client: &Client, keys: &[&str]) -> Arc<Seen> {
        let seen = Arc::new(Seen::default());
        for key in keys {
            client.watch(0, true, key.as_bytes(), seen.clone()).unwrap();
        }
        seen
    }

    /// The revisions of the puts, with 0 for a gap.
    pub fn changes(&self) -> Vec<u64> {
        let revision = |event: &Event| match event {
            Event::Put { revision, .. } => Some(*revision),
            Event::Compacted { .. } => Some(0),
            _ => None,
        };
        self.events.lock().iter().filter_map(revision).collect()
    }
}

fn puts(keys: impl IntoIterator<Item = &'static str>) -> bytes::Bytes {
    let writes = keys.into_iter().map(|key| Write::Put { key: key.into(), value: "".into() }).collect();
    command(&Txn { writes, ..Txn::put("", "") })
}

#[test]
fn a_watch_that_is_cut_before_its_first_event_misses_nothing_and_sees_transactions_whole() {
    for layout in LAYOUTS {
        run(layout, async |fleet| {
            let client = fleet.connect(&NAMES).await;
            fleet.network.separate(APP, &NAMES);
            let seen = Seen::watching(&client, &["x", "y"]);
            let revision = outcome(fleet.nodes["a"].write(puts(["x", "y"]), LONG).await).revision;
            fleet.network.cut(APP);
            fleet.network.heal();
            until(|| seen.changes().len() == 2).await;
            assert!(matches!(
                seen.events.lock()[..],
                [Event::Put { .. }, Event::Put { .. }, Event::Progress { .. }, _]
            ));
            fleet.network.cut(APP);
            let next = outcome(client.write(puts(["x"]), LONG).await).revision;
            assert_eq!(seen.changes(), [revision, revision, next], "the watch has a write before its response");
        });
    }
}

#[test]
fn a_lagging_server_takes_neither_reads_nor_events_back() {
    for layout in LAYOUTS {
        run(layout, async |fleet| {
            let [leader, lagging, _] = fleet.roles();
            let client = fleet.connect_at(leader, &[leader, lagging]).await;
            let seen = Seen::watching(&client, &["x"]);
            fleet.network.separate(lagging, &NAMES);
            let revision = outcome(client.write(puts(["x"]), LONG).await).revision;
            fleet.network.separate(APP, &[leader]);
            fleet.network.cut(APP);
            let (found, ()) = tokio::join!(get_locally(&client, "x"), async {
                pause(500).await;
                fleet.network.heal();
                fleet.network.separate(APP, &[leader]);
            });
            assert_eq!((client.gateway().unwrap(), found.found.unwrap().modified), (lagging.into(), revision));
            let next = outcome(client.write(puts(["x"]), LONG).await).revision;
            assert_eq!(seen.changes(), [revision, next]);
        });
    }
}

#[test]
fn unrelated_writes_compact_only_a_disconnected_watch() {
    run(LAYOUTS[0], async |fleet| {
        let connected = fleet.connect(&["a"]).await;
        let away = fleet.connect(&["b"]).await;
        let seen = [&connected, &away].map(|client| Seen::watching(client, &["x"]));
        fleet.network.separate(APP, &["b"]);
        for _ in 0..200 {
            fleet.nodes["a"].write(puts(["other"; 1_000]), LONG).await.unwrap();
        }
        pause(1_100).await;
        fleet.network.cut(APP);
        fleet.network.heal();
        let revision = fleet.put_at("a", "x").await;
        until(|| seen.iter().all(|seen| seen.changes().contains(&revision))).await;
        assert_eq!(seen.map(|seen| seen.changes()), [vec![revision], vec![0, revision]]);
    });
}

#[test]
fn a_write_outside_the_watched_keys_waits_for_no_timer() {
    for layout in LAYOUTS {
        run(layout, async |fleet| {
            let client = fleet.connect(&NAMES).await;
            Seen::watching(&client, &["x"]);
            increment(&client).await.unwrap();
            // Simulated time, in which a sync takes 3 ms.
            let began = Instant::now();
            for _ in 0..10 {
                increment(&client).await.unwrap();
            }
            assert!(began.elapsed() < Duration::from_millis(200), "{:?}", began.elapsed());
        });
    }
}

#[test]
fn a_watch_whose_sink_was_full_is_told() {
    run(LAYOUTS[0], async |fleet| {
        let client = fleet.connect(&NAMES).await;
        let seen = Seen::watching(&client, &["x"]);
        seen.full.store(true, Ordering::Relaxed);
        let lost = outcome(client.write(puts(["x"]), LONG).await).revision;
        seen.full.store(false, Ordering::Relaxed);
        until(|| *seen.events.lock() == [Event::Compacted { oldest: lost + 1 }]).await;
    });
}

#[test]
fn a_client_that_does_not_read_costs_bounded_memory_and_is_told_of_the_gap() {
    run(LAYOUTS[0], async |fleet| {
        let client = fleet.connect(&["a"]).await;
        let seen = Seen::watching(&client, &["x"; 40]);
        get_locally(&client, "x").await;
        fleet.network.hold("a", APP);
        for _ in 0..5 {
            fleet.nodes["a"].write(command(&Txn::put("x", vec![0; 1 << 20])), LONG).await.unwrap();
        }
        let (answers, ()) = tokio::join!(join_all((0..8).map(|_| get_locally(&client, "x"))), async {
            pause(500).await;
            fleet.network.heal();
        });
        assert!(answers.iter().all(|answer| answer.found.is_some()), "reads wait for room");
        let gaps = seen.changes().iter().filter(|revision| **revision == 0).count();
        assert_eq!(gaps, 40);
        assert!(seen.changes().len() - gaps <= CLIENT_RESPONSE_BYTES_MAX >> 20);
    });
}

#[test]
fn a_gateway_with_too_many_watches_refuses_new_ones_and_keeps_its_clients() {
    run(LAYOUTS[0], async |fleet| {
        let clients = join_all((0..4).map(|_| fleet.connect(&["a"]))).await;
        let key = "k".repeat(64_000);
        for client in &clients {
            Seen::watching(client, &[key.as_str(); 120]);
        }
        pause(1_100).await;
        let refusal = clients[0].watch(0, true, b"x", Arc::new(Seen::default())).unwrap_err();
        assert!(refusal.message.contains("too many watches"), "{refusal}");
        fleet.network.cut(APP);
        assert_eq!(number(increment(&clients[0]).await), 1);
    });
}

#[test]
fn the_events_of_one_transaction_may_exceed_a_frame() {
    run(LAYOUTS[0], async |fleet| {
        let client = fleet.connect(&NAMES).await;
        let seen = Seen::watching(&client, &["x"; 100]);
        let revision = outcome(client.write(command(&Txn::put("x", vec![0; 1 << 20])), LONG).await).revision;
        assert_eq!(seen.changes(), [revision; 100]);
    });
}

#[test]
fn stalled_clients_lose_their_backlogs_before_another_loses_an_event() {
    run(LAYOUTS[0], async |fleet| {
        let healthy = fleet.connect(&["a"]).await;
        let mut stalled = Vec::new();
        for _ in 0..4 {
            let mut config = ClientConfig::new("stalled", vec![client_address("a")]);
            config.token = Some(TOKEN.into());
            let wire = fleet.network.wire("stalled");
            let client = Client::start_inline(config, Arc::new(Events::default()), wire).unwrap();
            get_locally(&client, "x").await;
            let seen = Seen::watching(&client, &["x"; 25]);
            get_locally(&client, "x").await;
            stalled.push((client, seen));
        }
        let seen = Seen::watching(&healthy, &["y"]);
        let mut written = Vec::new();
        let mut last = 0;
        fleet.network.hold("a", "stalled");
        for _ in 0..5 {
            last = fleet.write(Txn::put("x", vec![0; 1 << 20])).await.revision;
            written.push(fleet.write(Txn::put("y", vec![0; 5_000])).await.revision);
        }
        fleet.network.heal();
        for (client, seen) in &stalled {
            get_locally(client, "x").await;
            let told = |event: &&Event| !matches!(event, Event::Progress { .. }) && event.next_revision() > last;
            assert_eq!(seen.events.lock().iter().filter(told).count(), 25, "each has the last change, or a gap");
        }
        assert!(stalled.iter().any(|(_, seen)| seen.changes().contains(&0)));
        assert_eq!(seen.changes(), written);
    });
}

struct Values(bool, Mutex<Vec<Bytes>>);

impl WatchSink for Values {
    fn event(&self, event: Vec<u8>) -> bool {
        if let Event::Put { value, .. } = Event::decode(event.into()).unwrap() {
            self.1.lock().push(value);
        }
        true
    }

    fn wants_values(&self) -> bool {
        self.0
    }
}

#[test]
fn a_watch_that_needs_no_values_is_sent_none() {
    for layout in LAYOUTS {
        run(layout, async |fleet| {
            let client = fleet.connect(&["b"]).await;
            let put = async || outcome(client.write(command(&Txn::put("x", "payload")), LONG).await).revision;
            let past = put().await;
            let sinks = [true, false].map(|wanted| Arc::new(Values(wanted, Mutex::default())));
            for sink in &sinks {
                client.watch(past, true, b"x", sink.clone()).unwrap();
            }
            client.barrier(Consistency::Linearizable, LONG).await.unwrap();
            put().await;
            until(|| sinks.iter().all(|sink| sink.1.lock().len() == 2)).await;
            assert_eq!(sinks.map(|sink| sink.1.lock().concat()), [b"payloadpayload".to_vec(), Vec::new()]);
        });
    }
}
