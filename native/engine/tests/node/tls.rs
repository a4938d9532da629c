//! Whole nodes that speak TLS, and a node that may not leave loopback.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use crate::support::certificates::Authority;
use crate::support::status::{has_problem, shows};
use crate::support::{Cluster, Events, LONG, block_on, code, eventually, says};
use quorate_engine::Code;
use quorate_engine::node::Node;
use quorate_engine::transport::relay::{Relay, Relayed};
use quorate_engine::transport::tls::Tls;
use quorate_engine::transport::wire::Wire;

fn start(cluster: &mut Cluster, name: &str, authority: &Authority, directory: &Path) {
    let mut config = cluster.config(name);
    config.tls = Some(authority.issue(&directory.join(name), &["127.0.0.1"]));
    let node = Node::start(config, Arc::new(Events::default())).unwrap();
    cluster.nodes.insert(name.to_string(), node);
}

#[test]
fn a_cluster_on_tls_changes_its_certificates_under_way_and_says_what_is_wrong_with_them() {
    let directory = tempfile::tempdir().unwrap();
    let (authority, successor) = (Authority::new(), Authority::new());
    let mut cluster = Cluster::new(&["a", "b", "c"]);
    for name in ["a", "b", "c"] {
        start(&mut cluster, name, &authority, directory.path());
    }
    cluster.settle();
    cluster.put("a", "k", "1").unwrap();
    let cert = directory.path().join("b/cert.pem");
    fs::write(&cert, "rubbish").unwrap();
    let complains = |complaining: bool| {
        eventually("a word about the file", || has_problem(&cluster.node("b").report(), "The file") == complaining);
    };
    complains(true);
    cluster.put("b", "k", "2").unwrap();
    // All three of another CA: connections that are open stay, and a node that comes back is let in by the new one.
    for name in ["a", "b"] {
        successor.issue(&directory.path().join(name), &["127.0.0.1"]);
    }
    complains(false);
    cluster.stop("c");
    cluster.put("a", "k", "3").unwrap();
    // "a" may notice its new files up to two seconds after "b". Until then it refuses "c", which keeps dialing.
    start(&mut cluster, "c", &successor, directory.path());
    cluster.sees("c", "k", "3");
}

#[test]
fn tls_runs_end_to_end_through_a_relay() {
    let (directory, authority) = (tempfile::tempdir().unwrap(), Authority::new());
    let mut cluster = Cluster::new(&["a", "b", "c"]);
    for name in ["a", "b", "c"] {
        start(&mut cluster, name, &authority, directory.path());
    }
    cluster.settle();
    cluster.put("b", "k", "1").unwrap();
    cluster.sees("c", "k", "1");
    let me = crate::relays::successor(cluster.node("c"));
    cluster.stop("c");
    let files = authority.issue(&directory.path().join("x"), &["127.0.0.1"]);
    let wire = Relayed::new(Arc::new(Tls::new(files, Box::new(|_| ())).unwrap()), move || me.clone());
    let relay =
        Relay { node: cluster.node("b").inspect().node, name: "b".into(), address: cluster.servers["b"].clone() };
    assert!(block_on(wire.probe(&cluster.servers["a"], Some(&relay), LONG)));
    // The relay does not vouch for the target.
    cluster.stop("a");
    start(&mut cluster, "a", &Authority::new(), directory.path());
    wire.set_relay(&cluster.servers["a"], Some(relay));
    let refusal = block_on(wire.connect(&cluster.servers["a"])).err().unwrap().to_string();
    assert!(refusal.starts_with(&format!("The server at {} is not trusted", cluster.servers["a"])), "{refusal}");
}

#[test]
fn a_member_beyond_loopback_is_not_even_dialled_in_plain_text() {
    let cluster = Cluster::start_all(&["a"]);
    let added = block_on(cluster.node("a").add_member("d", "192.0.2.1:7000", true, LONG));
    let failure = added.clone().unwrap_err();
    assert!(failure.message.contains("not on loopback") && failure.message.contains(":tls"), "{failure}");
    assert_eq!(code(added), Code::Refused);
}

/// The server adopted it silently, and the cluster stopped at the next restart of another one.
#[test]
fn a_renewed_certificate_that_the_ca_file_rejects_is_reported_and_not_used() {
    let (directory, authority, other) = (tempfile::tempdir().unwrap(), Authority::new(), Authority::new());
    let mut cluster = Cluster::new(&["a", "b"]);
    ["a", "b"].iter().for_each(|name| start(&mut cluster, name, &authority, directory.path()));
    cluster.settle();
    let foreign = other.issue(&directory.path().join("foreign"), &["127.0.0.1"]);
    let expired = authority.issue_until(&directory.path().join("expired"), &["127.0.0.1"], 2020);
    let misnamed = authority.issue(&directory.path().join("misnamed"), &["b.invalid"]);
    let wrong_host = "is not valid for this server's host 127.0.0.1";
    for (files, defect) in [(expired, "has expired"), (misnamed, wrong_host), (foreign, "is not signed by the CA")] {
        fs::copy(&files.cert, directory.path().join("a/cert.pem")).unwrap();
        fs::copy(&files.key, directory.path().join("a/key.pem")).unwrap();
        says(cluster.node("a"), &format!("has a certificate that {defect}"));
    }
    cluster.stop("b");
    start(&mut cluster, "b", &authority, directory.path());
    cluster.put("b", "k", "1").unwrap();

    // The same files are tried again.
    fs::write(directory.path().join("a/ca.pem"), authority.pem() + &other.pem()).unwrap();
    shows(cluster.node("a"), |status| !has_problem(status, "The file"));
    cluster.stop("b");
    start(&mut cluster, "b", &authority, directory.path());
    says(cluster.node("b"), &format!("The TLS handshake with {} fails: the peer's certificate", cluster.servers["a"]));
    says(cluster.node("a"), "fails: the peer did not accept this node's certificate");
}
