//! Clients over TLS, and the separation of the client port from the Raft port.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_engine::client::Client;
use quorate_engine::config::{ClientConfig, ClientPort, TlsFiles};
use quorate_engine::kv::op::Txn;
use quorate_engine::node::Node;
use quorate_engine::session::Consistency::Linearizable;
use quorate_engine::transport::tls::{ClientTls, LOOK_EVERY, Tls};
use quorate_engine::transport::wire::{LoopbackTcp, Wire};
use quorate_engine::transport::{CLUSTER_VERSION, Identity, Peers, ProcessInfo};
use quorate_engine::{Code, Failure};

use crate::support::certificates::Authority;
use crate::support::{Cluster, Events, LONG, block_on, code, eventually, says};

/// One server, and the address of its client port.
fn serve(tls: Option<&TlsFiles>) -> (Cluster, String) {
    let mut cluster = Cluster::new(&["a"]);
    let mut config = cluster.config("a");
    (config.tls, config.clients) = (tls.cloned(), Some(ClientPort::new("127.0.0.1:0")));
    let node = Node::start(config, Arc::new(Events::default())).unwrap();
    let address = node.client_address().unwrap();
    cluster.nodes.insert("a".into(), node);
    cluster.settle();
    (cluster, address)
}

fn connect(address: &str, ca: Option<&Path>) -> Result<Client, Failure> {
    let mut config = ClientConfig::new("client", vec![address.into()]);
    config.ca = ca.map(Path::to_owned);
    let client = Client::start(config, Arc::new(Events::default()))?;
    block_on(client.barrier(Linearizable, LONG)).map(|_| client)
}

#[test]
fn clients_still_connect_after_a_renewal_for_another_host() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new();
    let files = authority.issue(&directory.path().join("a"), &["127.0.0.1"]);
    let (cluster, address) = serve(Some(&files));
    authority.issue(&directory.path().join("a"), &["b.invalid"]);
    says(cluster.node("a"), "is not valid for this server's host 127.0.0.1");
    // Each port checks the files by itself, and would have adopted them by now.
    std::thread::sleep(LOOK_EVERY);
    connect(&address, Some(&files.ca)).unwrap();
}

#[test]
fn a_wrong_certificate_or_port_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new();
    let path = |name| directory.path().join(name);
    let files = authority.issue(&path("a"), &["127.0.0.1"]);
    let foreign = Authority::new().issue(&path("foreign"), &["127.0.0.1"]);
    let (_expired, expired_port) = serve(Some(&authority.issue_until(&path("old"), &["127.0.0.1"], 2001)));
    let (secure, secure_port) = serve(Some(&files));
    let (plain, plain_port) = serve(None);
    let ca = Some(files.ca.as_path());
    for (address, ca, reason) in [
        (&secure_port, Some(foreign.ca.as_path()), "not signed by the CA"),
        (&secure_port.replace("127.0.0.1", "localhost"), ca, "not valid for the dialled host"),
        (&expired_port, ca, "has expired"),
        (&secure_port, None, "Only one side uses TLS"),
        (&plain_port, ca, "does not speak TLS"),
        (&secure.servers["a"], ca, "Raft port"),
        (&plain.servers["a"], None, "Raft port"),
        (&secure.servers["a"], None, "Only one side uses TLS"),
    ] {
        let Failure { code, message } = connect(address, ca).err().unwrap();
        assert!(code == Code::Refused && message.contains(reason) && message.contains(address), "{reason}: {message}");
    }
    // A plaintext Raft port just hangs up, like a proxy whose server is starting, so a client keeps trying.
    let error = block_on(ClientTls::new(files.ca.clone()).unwrap().connect(&plain.servers["a"])).err().unwrap();
    assert!(error.to_string().contains("check that this is a client port"), "{error}");
    for (ca, reason) in [(&path("missing"), "cannot be read"), (&files.key, "no PEM certificate")] {
        let Failure { code, message } = connect(&secure_port, Some(ca)).err().unwrap();
        assert!(code == Code::Invalid && message.contains(reason), "{message}");
    }
}

#[test]
fn certificates_rotate_on_both_sides_without_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let successor = Authority::new();
    let files = Authority::new().issue(directory.path(), &["127.0.0.1"]);
    let (cluster, address) = serve(Some(&files));
    let trusted = directory.path().join("trusted.pem");
    fs::copy(&files.ca, &trusted).unwrap();
    let client = connect(&address, Some(&trusted)).unwrap();
    let wire = ClientTls::new(trusted.clone()).unwrap();
    let connects = || block_on(async { wire.connect(&address).await.is_ok() });

    fs::write(&trusted, "half written").unwrap();
    assert!(connects(), "the previous CA stays in use");
    successor.issue(directory.path(), &["127.0.0.1"]);
    eventually("the server's new certificate", || !connects());
    fs::write(&trusted, successor.pem()).unwrap();
    assert!(connects());

    let large = "x".repeat(3 << 20);
    block_on(client.write(Txn::put("k", large.clone()).encode().unwrap().into(), LONG)).unwrap();
    assert!(cluster.get("a", "k").unwrap() == Some(large));
}

fn newcomer() -> Identity {
    let process = ProcessInfo { cluster_version: CLUSTER_VERSION, incarnation: 1, run: 1 };
    Identity {
        cluster: None,
        group: None,
        node: 7,
        name: "b".into(),
        address: "127.0.0.1:0".into(),
        process,
        machine: None,
        required_version: 0,
    }
}

#[test]
fn the_client_port_serves_no_raft_call_even_to_a_member() {
    const ABOUT: u8 = 1;
    let directory = tempfile::tempdir().unwrap();
    let files = Authority::new().issue(directory.path(), &["127.0.0.1"]);
    let member: Arc<dyn Wire> = Arc::new(Tls::new(files.clone(), Box::new(drop)).unwrap());
    for (tls, wire) in [(Some(&files), member), (None, Arc::new(LoopbackTcp))] {
        let (cluster, address) = serve(tls);
        let peers = || Peers::over(wire.clone(), newcomer);
        block_on(async {
            peers().call(&cluster.servers["a"], None, ABOUT, Bytes::new(), LONG).await.unwrap();
            for kind in 0..64 {
                assert_eq!(code(peers().call(&address, None, kind, Bytes::new(), LONG).await), Code::Refused);
            }
            assert_eq!(code(peers().open_append(&address, 1, LONG).await.map(drop)), Code::Refused);
        });
    }
}
