//! A client leaves a gateway that is slow but not stalled, and only for a faster one.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_engine::client::Client;
use quorate_engine::surroundings::Stage;
use tokio::time::Instant;

use super::support::{LAYOUTS, increment, run};
use crate::support::fleet::{Fleet, logged, pass, pause, put};
use crate::support::inline::NAMES;
use crate::support::slow_disk::Disk;
use crate::support::store::number;

/// Neither a stall, nor so slow that the gateway's lease on the tokens runs out.
const SLOW: Option<(Stage, Duration)> = Some((Stage::Apply, Duration::from_millis(600)));

/// Restarts the servers `names` on one disk whose speed the test controls, and lets a lead.
async fn share_disk(fleet: &mut Fleet, names: &[&str]) -> Disk {
    let disk = Disk::default();
    for name in names {
        fleet.close(name).await;
        fleet.start_delayed(fleet.config(name), Arc::new(disk.clone())).await;
        pass(3).await;
    }
    fleet.lead("a").await;
    disk
}

/// Increments the counter for `seconds`, beside another writer. Returns how long the last increment took.
async fn work(fleet: &Fleet, client: &Client, seconds: u64) -> Duration {
    let others = async {
        loop {
            put(fleet.node("a")).await;
            pause(100).await;
        }
    };
    let own = async {
        let end = Instant::now() + Duration::from_secs(seconds);
        let mut count = number(increment(client).await);
        loop {
            let began = Instant::now();
            count += 1;
            assert_eq!(number(increment(client).await), count);
            if Instant::now() >= end {
                return began.elapsed();
            }
            pause(100).await;
        }
    };
    tokio::select! { biased; took = own => took, never = others => never }
}

#[test]
fn a_client_moves_once_from_a_gateway_that_stays_behind() {
    run(LAYOUTS[0], async |fleet| {
        let disk = share_disk(fleet, &["c"]).await;
        let client = fleet.connect_at("c", &NAMES).await;
        increment(&client).await.unwrap();
        disk.set(SLOW);
        let log = logged(work(fleet, &client, 8).map(drop)).await;
        assert!(log.contains("It is slow for the root group, and "), "{log}");
        assert!(work(fleet, &client, 10).await < Duration::from_millis(100), "{}", client.status());
        assert_eq!(client.report().reconnects, 1);
        assert!(!fleet.node("c").report().stalled);
        disk.set(None);
    });
}

#[test]
fn a_client_stays_when_it_knows_no_faster_gateway() {
    for (slow, known) in [(&NAMES[..], &NAMES[..]), (&["c"], &["c"])] {
        run(LAYOUTS[0], async |fleet| {
            let disk = share_disk(fleet, slow).await;
            let client = fleet.connect_at("c", known).await;
            disk.set(SLOW);
            assert!(work(fleet, &client, 20).await >= Duration::from_millis(600));
            assert_eq!(client.report().reconnects, 0);
            disk.set(None);
        });
    }
}

#[test]
fn a_client_keeps_its_gateway_while_every_server_is_behind_with_applying() {
    run(LAYOUTS[0], async |fleet| {
        // The gateway then waits for its lease on the tokens for longer than a client bears silence.
        fleet.tune = |config| config.election_timeout_ms = 2_000;
        let disk = share_disk(fleet, &NAMES).await;
        let client = fleet.connect_at("c", &NAMES).await;
        increment(&client).await.unwrap();
        disk.set(Some((Stage::Apply, Duration::from_secs(5))));
        put(fleet.node("a")).await;
        disk.set(None);
        pass(7).await;
        increment(&client).await.unwrap();
        assert_eq!(client.report().reconnects, 0, "{}", client.status());
    });
}
