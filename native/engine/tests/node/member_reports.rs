//! Members report their status and their advertised URL to each other.

use bytes::Bytes;
use quorate_engine::Code;
use quorate_engine::session::{Kind, Op};

use crate::support::host::Host;
use crate::support::{Cluster, LONG, code, eventually};

fn reports(host: &Host) -> String {
    let ticket = host.session.submit(Kind::MemberReports, Bytes::new(), LONG).unwrap();
    String::from_utf8(host.wait(ticket).unwrap().into()).unwrap()
}

#[test]
fn members_are_reported_with_or_without_a_quorum() {
    let cluster = Cluster::new(&["a", "b"]);
    let a = Host::start(cluster.config("a"));
    assert_eq!(reports(&a), "[]");

    let b = Host::start(cluster.config("b"));
    let advertise = |url: &[u8]| b.session.control(Op::Advertise, Bytes::copy_from_slice(url));
    let shows = |text: &str| eventually(text, || reports(&a).contains(text));
    advertise(b"http://127.0.0.1:1/\"b").unwrap();
    assert_eq!(code(advertise(&[b'x'; 2049])), Code::Invalid);
    assert_eq!(code(advertise(&[0xff])), Code::Invalid);
    shows(r#"[{:name "b" :reachable true :url "http://127.0.0.1:1/\"b" :status "{"#);
    advertise(b"").unwrap();
    shows(":url nil");

    b.session.close();
    shows(r#"[{:name "b" :reachable false}]"#);
}
