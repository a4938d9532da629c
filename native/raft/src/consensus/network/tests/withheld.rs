//! Followers that withhold answers: what a leader may take for a confirmation that it still leads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use quorate_base::command::Batch;
use quorate_base::error::Failure;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::node::Node;
use super::scripted::matching;
use super::{SOON, identity};
use crate::consensus::network::codec::{Request, decode, decode_request, encode, encode_answer};
use crate::consensus::network::messages::{AppendResponse, VoteRequest, VoteResponse};
use crate::consensus::network::{APPEND, LeaderState, PRE_VOTE, VOTE, confirm, hands_over};
use crate::raft_types::{LogId, Member};
use crate::transport::{Identity, Peer, Service, Transport};

/// What a [`Reserved`] follower answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Says {
    /// Everything.
    All,
    /// Append requests with entries only.
    Entries,
    /// No append request at all.
    Nothing,
}

/// A follower that votes for anybody, and answers append requests as far as it is told to.
struct Reserved {
    id: u64,
    says: watch::Sender<Says>,
    /// Entries that came, repetitions too.
    entries: AtomicUsize,
    /// The last entry that it has, and that the replication stream has reported as committed.
    committed: watch::Sender<Option<LogId>>,
}

impl Reserved {
    /// Waits until `request` may be answered, and gives it back.
    fn take(&self, request: Request) -> impl Future<Output = Request> + Send + 'static + use<> {
        self.entries.fetch_add(request.entries.len(), Ordering::SeqCst);
        let mut says = self.says.subscribe();
        let entries = !request.entries.is_empty();
        async move {
            let may = |says: &Says| *says == Says::All || (entries && *says == Says::Entries);
            drop(says.wait_for(may).await);
            request
        }
    }
}

struct Reservations(Arc<Reserved>);

impl Service for Reservations {
    fn identity(&self) -> Identity {
        identity(self.0.id)
    }

    fn call(&self, _: Peer, kind: u8, body: Bytes) -> BoxFuture<'static, Result<Bytes, Failure>> {
        if kind == APPEND {
            let taken = self.0.take(decode_request(body).unwrap());
            return Box::pin(async move {
                taken.await;
                encode(&AppendResponse::Success)
            });
        }
        assert!(matches!(kind, VOTE | PRE_VOTE), "call {kind}");
        let request: VoteRequest = decode(&body).unwrap();
        Box::pin(async move { encode(&VoteResponse { vote: request.vote, last_log_id: None, granted: true }) })
    }

    fn append_stream(&self, _: Peer, input: BoxStream<'static, Bytes>) -> BoxStream<'static, Bytes> {
        let reserved = self.0.clone();
        let taken = input.then(move |frame| reserved.take(decode_request(frame).unwrap()));
        let committed = self.0.committed.clone();
        let mut replicates = false;
        let answers = taken.map(move |request| {
            let answer = matching(&request);
            // Heartbeats have a stream of their own, which never carries entries.
            replicates |= !request.entries.is_empty();
            if replicates && let Ok(last) = answer {
                committed.send_replace(last.min(request.leader_commit));
            }
            encode_answer(&answer)
        });
        answers.boxed()
    }

    fn snapshot(
        &self,
        _: Peer,
        _: Bytes,
        _: BoxStream<'static, Result<Bytes, Failure>>,
    ) -> BoxFuture<'static, Result<Bytes, Failure>> {
        Box::pin(std::future::pending())
    }
}

/// A leader, node 2, and two such followers.
struct Scene {
    leader: Node,
    members: BTreeMap<u64, Member>,
    followers: [Arc<Reserved>; 2],
    _transports: Vec<Transport>,
}

impl Scene {
    async fn start() -> Scene {
        let leader = Node::start(2).await;
        let mut members = BTreeMap::from([(2, leader.member())]);
        let mut transports = Vec::new();
        let followers = [1, 3].map(|id| {
            let says = watch::Sender::new(Says::All);
            let committed = watch::Sender::new(None);
            Arc::new(Reserved { id, says, entries: AtomicUsize::new(0), committed })
        });
        for follower in &followers {
            let transport = Transport::listen("127.0.0.1:0", Arc::new(Reservations(follower.clone()))).await.unwrap();
            let name = format!("server{}", follower.id);
            members.insert(follower.id, Member::new(name, transport.address().to_owned()));
            transports.push(transport);
        }
        leader.raft.initialize(members.clone()).await.unwrap();
        leader.raft.trigger().elect(false).await.unwrap();
        let wait = leader.raft.wait(Some(SOON));
        wait.metrics(|metrics| metrics.current_leader == Some(2), "leads").await.unwrap();
        // Until a quorum has answered it, it takes no writes.
        leader.raft.ensure_linearizable(ReadPolicy::ReadIndex).await.unwrap();
        let first = leader.write(b"first".to_vec()).await;
        // The commit index follows in a request of its own. If that were withheld, it would block the stream.
        for follower in &followers {
            let mut committed = follower.committed.subscribe();
            let settled = committed.wait_for(|last| last.is_some_and(|last| last.index == first));
            timeout(SOON, settled).await.expect("both followers learn of the commit").unwrap();
        }
        Scene { leader, members, followers, _transports: transports }
    }

    /// The leader's vote and quorums.
    fn leader_state(&self) -> LeaderState {
        let addresses = self.members.iter().map(|(id, member)| (*id, member.address.clone())).collect();
        let vote = self.leader.raft.metrics().borrow_watched().vote;
        LeaderState { vote, committed: None, quorums: vec![BTreeSet::from([1, 2, 3])], addresses }
    }

    fn say(&self, first: Says, second: Says) {
        self.followers[0].says.send_replace(first);
        self.followers[1].says.send_replace(second);
    }
}

/// An answer about entries may have been given before a read came in, so it confirms nothing for that read.
#[tokio::test]
async fn an_answer_confirms_the_request_that_it_answers_and_no_later_one() {
    let scene = Scene::start().await;
    scene.say(Says::Nothing, Says::Nothing);
    let before = scene.followers.each_ref().map(|follower| follower.entries.load(Ordering::SeqCst));
    let writer = scene.leader.raft.clone();
    let write = tokio::spawn(async move { writer.client_write(Batch(Bytes::from_static(b"second"))).await });
    let sent = async {
        while scene.followers.iter().zip(before).any(|(one, before)| one.entries.load(Ordering::SeqCst) == before) {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(SOON, sent).await.unwrap();
    // Whatever the followers say about the second entry, they may have said before the read came in.
    let peers = scene.leader.peers.clone();
    let leader_state = scene.leader_state();
    let mut confirmed =
        tokio::spawn(async move { confirm(&peers, &leader_state, &Default::default(), SOON).await.map(drop) });
    sleep(Duration::from_millis(50)).await;
    scene.say(Says::Nothing, Says::Entries);
    timeout(SOON, write).await.unwrap().unwrap().unwrap();
    sleep(Duration::from_millis(50)).await;
    scene.say(Says::Entries, Says::Entries);
    sleep(Duration::from_millis(50)).await;
    assert!(!confirmed.is_finished(), "nobody answered anything that was sent after the read came in");
    scene.say(Says::All, Says::Nothing);
    timeout(SOON, &mut confirmed).await.unwrap().unwrap().unwrap();
    scene.leader.kill().await;
}

/// Voters that are asked to confirm a leader vote for nobody else; one that hands over must not ask them, or the
/// cluster takes no writes.
#[tokio::test]
async fn a_leader_knows_that_it_was_told_to_hand_over() {
    let scene = Scene::start().await;
    assert!(!hands_over(&scene.leader.raft).await);
    scene.say(Says::Nothing, Says::Nothing);
    sleep(Duration::from_millis(300)).await;
    assert!(!hands_over(&scene.leader.raft).await, "it only has no majority");
    scene.leader.raft.trigger().transfer_leader(3).await.unwrap();
    assert!(hands_over(&scene.leader.raft).await);
    scene.leader.kill().await;
}
