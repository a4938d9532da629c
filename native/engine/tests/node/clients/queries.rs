//! A client's queries of an application's state machine, and the grants for querying and submitting.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_engine::client::Client;
use quorate_engine::config::{ClientConfig, ClientPort, MachineKind};
use quorate_engine::limits::{ASKS_MAX, FRAME_BYTES_MAX};
use quorate_engine::protocol::{self, Opening, Options, Request, Response, VERSION_QUERIES, Welcome};
use quorate_engine::session::Consistency::{Linearizable, Local};
use quorate_engine::{Code, Failure};

use super::support::{LONG, RECORD, client_config};
use crate::machine_versions::counter::{self, version};
use crate::support::Events;
use crate::support::fleet::{Fleet, client_address, pause, until};
use crate::support::network::APP;

const READER: &str = r#"{:hash "3d0941964aa3ebdcb00ccef58b1bb399f9f898465e9886d5aec7f31090a0fb30" :query? true}"#;
const WRITER: &str = r#"{:hash "b93006774cbdd4b299389a03ac3d88c3a76b460d538795bc12718011a909fba5" :submit? true}"#;

fn run(test: impl AsyncFnOnce(&mut Fleet)) {
    counter::run(async |fleet| {
        fleet.tune = |config| {
            let tokens = [RECORD, READER, WRITER].map(String::from).into();
            config.clients = Some(ClientPort { tokens, ..ClientPort::new(client_address(&config.name)) });
        };
        fleet.deploy("abc", version(1)).await;
        fleet.add("a").await;
        test(fleet).await;
    });
}

fn client(fleet: &Fleet, gateway: &str, token: &str) -> Client {
    let config = ClientConfig { machine: MachineKind::Hosted, token: Some(token.into()), ..client_config(&[gateway]) };
    Client::start_inline(config, Arc::new(Events::default()), fleet.network.wire(APP)).unwrap()
}

async fn connect(fleet: &Fleet, gateway: &str, token: &str) -> Client {
    let client = client(fleet, gateway, token);
    client.barrier(Linearizable, LONG).await.unwrap();
    client
}

/// Acts as the host of `gateway`: waits for `count` queries, and answers each with itself.
async fn echo(fleet: &Fleet, gateway: &str, count: usize) {
    until(|| fleet.events.2.lock().len() == count).await;
    for (ticket, query) in fleet.events.2.lock().drain(..) {
        fleet.node(gateway).answer(ticket, Ok(query)).unwrap();
    }
}

#[test]
fn the_host_of_the_gateway_answers_queries_without_a_log_entry() {
    run(async |fleet| {
        let client = connect(fleet, "b", "reader").await;
        pause(3_000).await;
        let last = || fleet.node("b").report().log.map(|log| log.last_index);
        let before = last();
        let queries = Vec::from_iter((0..2 * ASKS_MAX).map(|n| Bytes::from(n.to_string())));
        let answers = Vec::from_iter(queries.iter().map(|query| client.read(Linearizable, query.clone(), LONG)));
        echo(fleet, "b", queries.len()).await;
        for (query, answer) in queries.into_iter().zip(answers) {
            assert_eq!(answer.await, Ok(query));
        }
        assert_eq!(last(), before);

        let unanswered = client.read(Linearizable, "q".into(), Duration::from_secs(1)).await.unwrap_err();
        assert_eq!(unanswered.code, Code::Unavailable);
        assert!(unanswered.message.contains("did not finish in time on \"b\""), "{unanswered}");
    });
}

#[test]
fn a_query_that_lingers_for_company_does_not_wait_for_slow_ones() {
    run(async |fleet| {
        let client = connect(fleet, "b", "reader").await;
        let _slow = [(); 8].map(|()| client.read(Local, "slow".into(), LONG));
        pause(1).await;
        let _later = client.read(Local, "later".into(), LONG);
        pause(100).await;
        assert_eq!(fleet.events.2.lock().len(), 9);
    });
}

#[test]
fn only_a_local_query_reaches_the_host_before_a_quorum_has_confirmed_its_state() {
    run(async |fleet| {
        let client = connect(fleet, "b", "reader").await;
        fleet.network.separate("b", &["a", "c"]);
        let strict = client.read(Linearizable, "strict".into(), Duration::from_secs(3));
        let local = client.read(Local, "local".into(), LONG);
        echo(fleet, "b", 1).await;
        assert_eq!(local.await.unwrap(), "local");
        assert_eq!(strict.await.unwrap_err().code, Code::Unavailable);
        assert!(fleet.events.2.lock().is_empty());
    });
}

#[test]
fn querying_and_submitting_each_need_their_own_grant() {
    run(async |fleet| {
        let reader = connect(fleet, "a", "reader").await;
        let writer = connect(fleet, "a", "writer").await;
        let refusals = [reader.write(Bytes::new(), LONG).await, writer.read(Local, "q".into(), LONG).await];
        for (refusal, grant) in refusals.map(Result::unwrap_err).into_iter().zip([":submit?", ":query?"]) {
            assert!(refusal.code == Code::Denied && refusal.message.contains(grant), "{refusal}");
        }
        assert!(fleet.events.2.lock().is_empty());
        assert_eq!(writer.write(Bytes::new(), LONG).await.unwrap()[..], 2_u64.to_le_bytes());
        let audited = Vec::from_iter(fleet.events.1.lock().iter().map(|(_, entry)| entry.clone()));
        assert!(audited[0].contains("submitCommand") && audited[1].contains("runQuery"), "{audited:?}");
    });
}

/// Serves one client as 0.6.0 does, in the version before queries, by passing its messages on to the gateway of a.
async fn old_gateway(fleet: &Fleet) -> Result<(), Failure> {
    let old = VERSION_QUERIES - 1;
    let mut listener = fleet.network.wire("old").listen(&client_address("old")).await.unwrap();
    let (mut from_client, mut to_client, opening, options) = loop {
        let (mut inbound, mut outbound) = protocol::open(listener.accept().await.unwrap(), FRAME_BYTES_MAX);
        let (opening, options) = inbound.next::<(Opening, Options)>().await?;
        outbound.speak(old);
        if inbound.version() == Some(old) {
            break (inbound, outbound, opening, options);
        }
        outbound.goodbye(&Failure::new(Code::Refused, "This version is not supported.")).await?;
    };
    let connection = fleet.network.wire(APP).connect(&client_address("a")).await.unwrap();
    let (mut from_server, mut to_server) = protocol::open(connection, FRAME_BYTES_MAX);
    to_server.greet(old, &opening, options)?;
    to_server.flush().await?;
    to_client.push(&from_server.next::<Welcome>().await?)?;
    assert_eq!(from_server.version(), Some(old));
    loop {
        to_client.flush().await?;
        to_server.flush().await?;
        tokio::select! {
            biased;
            request = from_client.next::<Request>() => to_server.push(&request?)?,
            response = from_server.next::<Response>() => to_client.push(&response?)?,
        }
    }
}

#[test]
fn the_previous_protocol_still_carries_entries_and_a_query_says_what_it_needs() {
    run(async |fleet| {
        let using = async {
            let client = connect(fleet, "old", "secret").await;
            let refusal = client.read(Linearizable, "q".into(), LONG).await.unwrap_err();
            assert!(refusal.message.contains("\"a\" runs a release without queries"), "{refusal}");
            assert_eq!(client.write(Bytes::new(), LONG).await.unwrap()[..], 2_u64.to_le_bytes());
        };
        tokio::select! {
            biased;
            ended = old_gateway(fleet) => panic!("{ended:?}"),
            () = using => {}
        }
    });
}
