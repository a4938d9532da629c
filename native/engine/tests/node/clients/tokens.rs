//! Clients whose token changes.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_engine::Code;
use quorate_engine::client::Client;
use quorate_engine::config::{ClientConfig, TokenSource};
use quorate_engine::coordination::Notice;
use quorate_engine::kv::op::{Txn, Write};
use quorate_engine::machine::Outcome;
use quorate_engine::node::{LeaderEvent, Observer};
use ring::digest::{SHA256, digest};

use super::support::{LAYOUTS, LONG, TOKEN, acquire, client_config, increment, lock, run};
use super::watches::Seen;
use crate::support::fleet::{Fleet, logged, pause, until};
use crate::support::inbox::Inbox;
use crate::support::inline::NAMES;
use crate::support::network::APP;
use crate::support::store::{command, number};

const ADMIN: &str = ":admin? true";

async fn create(fleet: &Fleet, secret: &str, rights: &str) {
    let hash: String = digest(&SHA256, secret.as_bytes()).as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    fleet.write(Txn::put(format!("\x02_tokens/{}", secret.len()), format!("{{:hash {hash:?} {rights}}}"))).await;
}

async fn revoke(fleet: &Fleet, secret: &str) {
    let key = format!("\x02_tokens/{}", secret.len()).into();
    fleet.write(Txn { writes: vec![Write::Delete { key }], ..Txn::put("", "") }).await;
    pause(2_000).await;
}

async fn connect_with_file(fleet: &Fleet, secret: &str) -> Client {
    fs::write(fleet.dir("token"), format!("{secret}\n")).unwrap();
    let source = Some(TokenSource::File(fleet.dir("token")));
    fleet.connect_with(&NAMES, |config| (config.token, config.token_source) = (None, source)).await
}

#[test]
fn a_rotation_costs_neither_the_session_nor_a_write_in_flight() {
    run(LAYOUTS[0], async |fleet| {
        create(fleet, "hush-1", ADMIN).await;
        let client = connect_with_file(fleet, "hush-1").await;
        let began = lock(&client).await;
        assert_eq!(number(increment(&client).await), 1);
        create(fleet, "hush-22", ADMIN).await;
        fs::write(fleet.dir("token"), "hush-22").unwrap();
        fleet.network.hold(&client.gateway().unwrap(), APP);
        let unanswered = increment(&client);
        pause(100).await;
        revoke(fleet, "hush-1").await;
        fleet.network.cut(APP);
        fleet.network.heal();
        assert_eq!(number(unanswered.await), 2, "its retry is recognised");
        pause(30_000).await;
        assert_eq!((client.session_left().1, fleet.count_at("a", "lock").await), (began, 1));
        assert_eq!(number(increment(&client).await), 3);
    });
}

#[test]
fn a_client_outlasts_a_time_without_a_valid_token_and_never_shows_one() {
    run(LAYOUTS[0], async |fleet| {
        create(fleet, "hush-1", ADMIN).await;
        let client = connect_with_file(fleet, "hush-1").await;
        let log = logged(async {
            revoke(fleet, "hush-1").await;
            for (text, problem) in [("hush-1", "revoked"), ("hush\nhush", "gave no token"), ("", "gave no token")] {
                fs::write(fleet.dir("token"), text).unwrap();
                pause(40_000).await;
                let status = client.status();
                assert!(status.contains(problem) && !status.contains("hush"), "{status}");
            }
            fs::remove_file(fleet.dir("token")).unwrap();
            until(|| client.status().contains("cannot be read")).await;
        });
        let log = log.await;
        assert!(log.contains("gave no token") && !log.contains("hush"), "{log}");
        fs::write(fleet.dir("token"), TOKEN).unwrap();
        assert_eq!(number(increment(&client).await), 1);
    });
}

#[test]
fn a_new_token_that_is_denied_does_not_replace_one_that_works() {
    run(LAYOUTS[0], async |fleet| {
        let client = connect_with_file(fleet, TOKEN).await;
        fs::write(fleet.dir("token"), "not-created-yet").unwrap();
        fleet.network.cut(APP);
        assert_eq!(number(increment(&client).await), 1);
    });
}

#[test]
fn narrower_rights_suspend_the_watches_that_they_do_not_cover() {
    run(LAYOUTS[0], async |fleet| {
        create(fleet, "hush-1", ADMIN).await;
        create(fleet, "hush-22", r#":read ["open"]"#).await;
        let client = connect_with_file(fleet, "hush-1").await;
        let open = Seen::watching(&client, &["\x02open"]);
        let closed = Seen::watching(&client, &["\x02closed"]);
        fs::write(fleet.dir("token"), "hush-22").unwrap();
        revoke(fleet, "hush-1").await;
        let visible = fleet.put("\x02open", "").await;
        fleet.put("\x02closed", "").await;
        pause(10_000).await;
        assert_eq!((open.changes(), closed.changes()), (vec![visible], vec![0]));
        let status = client.report();
        assert!(status.connected && status.reconnects == 1 && status.problem.unwrap().contains("may not read"));

        fs::write(fleet.dir("token"), TOKEN).unwrap();
        revoke(fleet, "hush-22").await;
        let later = fleet.put("\x02closed", "").await;
        pause(2_000).await;
        assert_eq!((closed.changes(), client.report().problem), (vec![0, 0, later], None));
    });
}

#[test]
fn a_lock_is_lost_with_the_right_to_read_it_and_a_corrected_token_is_picked_up() {
    run(LAYOUTS[0], async |fleet| {
        create(fleet, "hush-1", ADMIN).await;
        create(fleet, "hush-22", r#":read ["open"]"#).await;
        let client = connect_with_file(fleet, "hush-1").await;
        let (coordinator, inbox) = Inbox::of(&client);
        acquire(&client, &coordinator, 1).await;
        pause(1_000).await;
        fs::write(fleet.dir("token"), "hush-22").unwrap();
        revoke(fleet, "hush-1").await;
        pause(2_000).await;
        assert_eq!(inbox.take(), [Notice::Turn(1), Notice::Lost(1)]);
        coordinator.forget(1);
        pause(10_000).await;
        assert_eq!(client.report().reconnects, 1, "the source still has the same token");

        fs::write(fleet.dir("token"), TOKEN).unwrap();
        assert_eq!(increment(&client).await.unwrap_err().code, Code::Denied);
        pause(3_000).await;
        acquire(&client, &coordinator, 2).await;
        pause(1_000).await;
        assert_eq!((inbox.take(), client.report().reconnects), (vec![Notice::Turn(2)], 2));
    });
}

/// Counts the requests for a token.
#[derive(Default)]
struct Host(AtomicUsize);

impl Observer for Host {
    fn completed(&self, _outcomes: Vec<(u64, Outcome)>) {}

    fn leader(&self, _event: &LeaderEvent) {}

    fn token_wanted(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn a_host_that_hangs_or_fails_is_asked_again_with_backoff_and_delays_no_failover() {
    run(LAYOUTS[0], async |fleet| {
        let config = ClientConfig { token: None, token_source: Some(TokenSource::Host), ..client_config(&NAMES) };
        let host = Arc::new(Host::default());
        let client = Client::start_inline(config, host.clone(), fleet.network.wire(APP)).unwrap();
        pause(10_000).await;
        assert!(client.status().contains("did not answer"), "{}", client.status());
        assert!((2..=4).contains(&host.0.swap(0, Ordering::Relaxed)));
        let mut requests = 0;
        for _ in 0..6_000 {
            pause(10).await;
            if host.0.swap(0, Ordering::Relaxed) > 0 {
                requests += 1;
                client.supply_token(Err("threw"));
            }
        }
        assert!((25..70).contains(&requests) && client.status().contains("The token supplier threw."), "{requests}");
        client.supply_token(Ok(TOKEN));
        until(|| client.gateway().is_some()).await;
        client.write(command(&Txn::put("k", "")), LONG).await.unwrap();

        pause(5_000).await;
        fleet.network.cut(APP);
        pause(300).await;
        assert!(client.report().connected && client.report().reconnects == 1);
    });
}
