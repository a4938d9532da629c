//! A host that says that it calls many callbacks, and then one of them waits for what it submitted.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::support::{LONG, free_address};
use bytes::Bytes;
use quorate_engine::codec::Reader;
use quorate_engine::kv::op::Txn;
use quorate_engine::node;
use quorate_engine::session::{Kind, Op, Polled, Queue, Session};
use quorate_engine::{Code, NodeConfig};

/// Type of the record of an answer.
const COMPLETION: u8 = 1;

/// Submits a put and waits for its answer on this thread.
fn put(session: &dyn Session) {
    let ticket = session.submit(Kind::Command, Txn::put("k", "v").encode().unwrap().into(), LONG).unwrap();
    let (mut out, end) = (vec![0; 64 << 10], Instant::now() + Duration::from_secs(10));
    while Instant::now() < end {
        let Polled::Bytes(bytes) = session.poll(Queue::Events, &mut out, 0, Duration::from_millis(50)) else {
            continue;
        };
        let mut records = Reader::new(Bytes::copy_from_slice(&out[..bytes]));
        while records.remaining() > 0 {
            let mut record = Reader::new(records.bytes().unwrap());
            if record.u8().unwrap() == COMPLETION && record.u64().unwrap() == ticket {
                return assert_eq!(record.u8().unwrap(), 0, "it took effect");
            }
        }
    }
    panic!("no answer");
}

#[test]
fn what_a_callback_submits_is_answered_before_the_last_callback_has_returned() {
    let dir = tempfile::tempdir().unwrap();
    let servers = BTreeMap::from([("a".to_string(), free_address())]);
    let session = node::start(NodeConfig::new("a", servers, dir.path())).unwrap();
    put(session.as_ref());
    // Until nothing else wakes the proposer.
    std::thread::sleep(Duration::from_millis(200));
    session.control(Op::Gather, Bytes::from_static(&[1])).unwrap();
    put(session.as_ref());
    session.control(Op::Gather, Bytes::from_static(&[0])).unwrap();
    put(session.as_ref());
    assert_eq!(session.control(Op::Gather, Bytes::new()).unwrap_err().code, Code::Corrupt);
    let bundle = session.control(Op::SubmitAll, Bytes::from_static(&[0; 4]));
    assert_eq!(bundle.unwrap_err().code, Code::Invalid, "the store checks each command");
    session.close();
}
