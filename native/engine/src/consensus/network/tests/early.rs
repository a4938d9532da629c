//! Early answers beside a real core, which must go on passing a request's own entries to the log.

use std::sync::Arc;

use bytes::BytesMut;
use openraft::storage::IOFlushed;
use openraft::type_config::TypeConfigExt;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::node::Node;
use super::scripted::{log_id, matching, request};
use super::{SOON, identity};
use crate::consensus::log::{Answerer, Reports};
use crate::consensus::network::codec::{decode_answer, encode_request};
use crate::consensus::network::early::Early;
use crate::raft_types::{Entry, TypeConfig};
use crate::transport::Peers;

#[tokio::test]
async fn the_leader_gets_openrafts_answer_without_waiting_for_it() {
    let node = Node::start(1).await;
    let (diverted, mut of_openraft) = mpsc::unbounded_channel();
    node.inbound.diverted.set(diverted).unwrap();
    let peers = Peers::new(|| identity(2));
    let (mut sender, mut receiver) = peers.open_append(node.transport.address(), 1, SOON).await.unwrap();
    let mut first = request(1, 2, 0);
    first.prev_log_id = None;
    first.entries.insert(0, Entry { log_id: log_id(0), ..first.entries[0].clone() });
    for requests in [vec![first], vec![request(2, 3, 1)], vec![request(3, 6, 2), request(6, 7, 2), request(6, 9, 2)]] {
        for request in &requests {
            sender.push(&encode_request(request, &mut BytesMut::new()).unwrap()).unwrap();
        }
        sender.flush().await.unwrap();
        for request in &requests {
            let early = timeout(SOON, receiver.next()).await.unwrap().unwrap().unwrap();
            assert_eq!(decode_answer(early.clone()).unwrap(), matching(request));
            assert_eq!(timeout(SOON, of_openraft.recv()).await.unwrap(), Some(early));
        }
    }
    node.kill().await;
}

/// Has always answered.
struct Prompt(Arc<Early>);

impl Answerer for Prompt {
    fn answer(&self, _: &dyn Fn(&Entry) -> bool) -> bool {
        true
    }

    fn is_awaited(&self) -> bool {
        self.0.is_awaited()
    }
}

#[test]
fn a_call_never_waits_for_a_postponed_report() {
    let reports = Arc::new(Reports::default());
    let prompt = Arc::new(Prompt(Early::new(reports.clone())));
    reports.begin_with(Arc::<Prompt>::downgrade(&prompt));
    let sync = || {
        let (done, report) = TypeConfig::oneshot();
        reports.synced(vec![IOFlushed::signal(done)], &|_| true);
        report
    };
    let mut before = sync();
    assert!(before.try_recv().is_err());
    let call = prompt.0.call();
    assert!(before.try_recv().is_ok());
    assert!(sync().try_recv().is_ok());
    drop(call);
    assert!(sync().try_recv().is_err());
}
