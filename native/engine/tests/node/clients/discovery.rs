//! Clients that learn of new servers, and the time that a change of gateway takes.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::{BoxFuture, join_all};
use quorate_engine::client::Client;
use quorate_engine::kv::op::Read;
use quorate_engine::limits::CLIENT_READS_MAX;
use quorate_engine::session::Consistency;
use quorate_engine::transport::wire::{Duplex, Listener, Wire};

use super::support::{LAYOUTS, LONG, client_config, increment, lock, run};
use crate::support::Events;
use crate::support::fleet::{address, client_address, pause, until};
use crate::support::inline::NAMES;
use crate::support::network::APP;
use crate::support::store::number;

fn discovered(client: &Client) -> Vec<String> {
    client.report().discovered.unwrap_or_default()
}

fn addresses(names: &str) -> Vec<String> {
    names.chars().map(|name| client_address(&name.to_string())).collect()
}

#[test]
fn a_client_that_discovers_servers_survives_the_replacement_of_all_of_them() {
    run(LAYOUTS[0], async |fleet| {
        let client = fleet.connect_with(&["a"], |it| it.discover = true).await;
        let fixed = fleet.connect(&["a"]).await;
        let began = lock(&client).await;
        for (old, new, left) in [("a", "d", "bcd"), ("b", "e", "cde"), ("c", "f", "def")] {
            let mut config = fleet.config(new);
            config.servers = fleet.nodes.keys().map(|name| (name.clone(), address(name))).collect();
            config.servers.insert(new.into(), address(new));
            fleet.start(config).await;
            until(|| discovered(&client).contains(&client_address(new))).await;
            pause(3_000).await;
            fleet.node(new).remove_member(old, LONG).await.unwrap();
            fleet.close(old).await;
            until(|| discovered(&client) == addresses(left)).await;
        }
        assert_eq!(number(increment(&client).await), 1);
        assert_eq!((client.session_left().1, fleet.count_at("d", "lock").await), (began, 1));
        assert!(fixed.gateway().is_none() && discovered(&fixed).is_empty());

        fleet.close_each("def").await;
        pause(10_000).await;
        let problem = client.report().problem.unwrap();
        let tried = |name: &str| problem.contains(&client_address(name));
        assert!(tried("a") && tried("f") && !tried("b"), "the seed stays, and removed servers go: {problem}");
    });
}

#[test]
fn only_usable_addresses_are_discovered_and_an_unreachable_server_keeps_its_own() {
    run(
        |config| match config.name.as_str() {
            "b" => config.clients.as_mut().unwrap().advertise = Some("mapped.invalid:9".into()),
            "d" => config.clients = None,
            "e" => config.clients.as_mut().unwrap().advertise = Some("127.0.0.1:9".into()),
            _ => {}
        },
        async |fleet| {
            fleet.start_each("de").await;
            fleet.await_members("a b c d e").await;
            let client = fleet.connect_with(&["a"], |config| config.discover = true).await;
            let expected = [client_address("a"), "mapped.invalid:9".into(), client_address("c")];
            pause(3_000).await;
            assert_eq!(discovered(&client), expected);
            fleet.close_each("ab").await;
            pause(15_000).await;
            assert_eq!((client.gateway().as_deref(), discovered(&client)), (Some("c"), expected.into()));
        },
    );
}

#[test]
fn a_change_of_gateway_takes_three_seconds_at_most_however_many_servers_are_silent() {
    run(LAYOUTS[0], async |fleet| {
        fleet.start_each("de").await;
        fleet.await_members("a b c d e").await;
        // The gateway falls silent at each phase of its heartbeats.
        for _ in 0..8 {
            let clients = join_all((0..10).map(|_| fleet.connect(&["a", "b", "c", "d", "e"]))).await;
            pause(1_130).await;
            fleet.network.separate(APP, &["a", "b", "c", "d"]);
            pause(3_000).await;
            assert!(clients.iter().all(|client| client.gateway().as_deref() == Some("e")));
            fleet.network.heal();
        }
    });
}

/// Counts the attempts to connect.
struct Counting(Arc<dyn Wire>, AtomicUsize);

impl Wire for Counting {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Duplex>> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.connect(address)
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        self.0.listen(address)
    }
}

#[test]
fn a_client_backs_off_once_every_server_has_failed() {
    for silent in [false, true] {
        run(LAYOUTS[0], async |fleet| {
            let wire = Arc::new(Counting(fleet.network.wire(APP), AtomicUsize::new(0)));
            let client =
                Client::start_inline(client_config(&NAMES), Arc::new(Events::default()), wire.clone()).unwrap();
            until(|| client.gateway().is_some()).await;
            if silent {
                fleet.network.separate(APP, &NAMES);
            } else {
                fleet.close_each("abc").await;
            }
            pause(10_000).await;
            wire.1.store(0, Ordering::Relaxed);
            pause(60_000).await;
            let attempts = wire.1.load(Ordering::Relaxed);
            assert!((12..=2 * 3 * 60).contains(&attempts), "at most two a second for each server, not {attempts}");
        });
    }
}

#[test]
fn reads_beyond_the_window_wait_instead_of_being_refused() {
    for layout in LAYOUTS {
        run(layout, async |fleet| {
            let client = fleet.connect(&NAMES).await;
            let get = Read::Get { key: "k".into() }.encode();
            let read = |_| client.read(Consistency::Linearizable, get.clone().into(), LONG);
            assert!(join_all((0..3 * CLIENT_READS_MAX).map(read)).await.iter().all(Result::is_ok));
            assert_eq!(client.report().reconnects, 0);
        });
    }
}
