//! Handles consensus messages from other nodes.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::{AbortHandle, BoxFuture, abortable, ready};
use futures_util::stream::BoxStream;
use openraft::Raft;
use openraft::raft::{
    AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::storage::RaftStateMachine;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Duration;

use crate::base::error::{Code, Failure};
use crate::base::limits::SEND_QUEUE_BYTES;
use crate::base::memory::{self, ENTRIES};
use crate::consensus::Snapshot;
use crate::raft_types::{LogId, SnapshotMeta, TypeConfig, Vote};
use crate::snapshot::SnapshotFile;
use crate::transport::Peer;

use super::codec::{Answer, Request, check_leadership, decode, decode_request, encode, encode_answer};
use super::promise::{Promise, allows};
use super::receive::{SnapshotSink, receive};
use super::{APPEND, PRE_VOTE, TRANSFER, VOTE};

/// Passes consensus messages to a running core, whatever its state machine.
pub struct RaftInbound {
    core: Arc<dyn Core>,
    sink: Arc<dyn SnapshotSink>,
    receiving: Mutex<Option<AbortHandle>>,
    promise: Arc<Promise>,
}

impl RaftInbound {
    /// Passes messages to `raft`; incoming snapshots are written to `sink`.
    pub fn new<M>(raft: Raft<TypeConfig, M>, sink: Arc<dyn SnapshotSink>) -> RaftInbound
    where
        M: RaftStateMachine<TypeConfig, SnapshotData = SnapshotFile>,
    {
        // openraft's lease has the same length.
        let promise = Arc::new(Promise::new(Duration::from_millis(raft.config().election_timeout_max)));
        RaftInbound { core: Arc::new(raft), sink, receiving: Mutex::new(None), promise }
    }

    /// Whether this node may still owe its vote to the leader it had before its restart. Then it must not stand for
    /// election either.
    pub fn owes_its_vote(&self) -> bool {
        self.promise.binds()
    }

    /// The leader that this node had before its restart is no longer the leader.
    pub fn is_released(&self) {
        self.promise.release();
    }

    /// Answers a call of a kind that [`super::is_consensus_call`] accepts. Fails with `Corrupt` on a malformed body, with
    /// `Invalid` on an unknown kind, with `Unavailable` when the core has stopped.
    pub fn call(&self, _from: Peer, kind: u8, body: Bytes) -> BoxFuture<'static, Result<Bytes, Failure>> {
        let (core, promise) = (self.core.clone(), self.promise.clone());
        Box::pin(async move {
            match kind {
                VOTE | PRE_VOTE => encode(&vote(&*core, &promise, decode(&body)?, kind == VOTE).await?),
                TRANSFER => encode(&core.transfer_leader(decode(&body)?).await?),
                APPEND => encode(&core.append(decode_request(body)?).await?),
                _ => Err(Failure::invalid(format!("Unknown kind of consensus call: {kind}."))),
            }
        })
    }

    /// Answers a stream of append requests, in order. Ends after a malformed request, after any answer other than a
    /// match, and when the core stops.
    pub fn append_stream(&self, from: Peer, input: BoxStream<'static, Bytes>) -> BoxStream<'static, Bytes> {
        if memory::budget().is_none() {
            return self.answer_appends(from, input);
        }
        // openraft takes 64 requests of any size ahead of the disk. So the next one waits while the unanswered ones
        // fill this replica's share of the budget; a larger one goes alone. Heartbeats and votes come separately.
        let bytes_max = memory::fair_share(ENTRIES).clamp(SEND_QUEUE_BYTES, 1 << 30);
        let (room, (taken, mut unanswered)) = (Arc::new(Semaphore::new(bytes_max)), mpsc::unbounded_channel());
        let admitted = input.then(move |request| {
            let (permit, taken) = (room.clone().acquire_many_owned(request.len().min(bytes_max) as u32), taken.clone());
            async move {
                drop(taken.send(permit.await));
                request
            }
        });
        self.answer_appends(from, admitted.boxed()).inspect(move |_| drop(unanswered.try_recv())).boxed()
    }

    fn answer_appends(&self, from: Peer, input: BoxStream<'static, Bytes>) -> BoxStream<'static, Bytes> {
        let requests = input.map(decode_request).scan((), move |(), request| {
            if let Err(failure) = &request {
                tracing::warn!("Append stream of node \"{}\" closed. {failure}", from.name);
            }
            ready(request.ok())
        });
        self.core.stream_append(requests.boxed()).map(|answer| encode_answer(&answer)).boxed()
    }

    /// Receives a snapshot, writes it to disk and installs it. A newer snapshot from any node replaces one that is
    /// still being received. Fails as the sink and the network do, with `Corrupt` on a snapshot that no leader could
    /// have sent, and with `Unavailable` when the core has stopped.
    pub fn snapshot(
        &self,
        from: Peer,
        head: Bytes,
        chunks: BoxStream<'static, Result<Bytes, Failure>>,
    ) -> BoxFuture<'static, Result<Bytes, Failure>> {
        let (work, handle) = abortable(take_in(self.core.clone(), self.sink.clone(), head, chunks));
        if let Some(former) = self.receiving.lock().replace(handle) {
            former.abort();
        }
        Box::pin(async move {
            let replaced = || Failure::new(Code::Unavailable, "A newer snapshot replaced this one.");
            let outcome = work.await.unwrap_or_else(|_| Err(replaced()));
            if let Err(failure) = &outcome {
                tracing::warn!("A snapshot from node \"{}\" was not installed. {failure}", from.name);
            }
            outcome
        })
    }
}

/// Answers a candidate. One that must not get this node's vote only gets the current state.
async fn vote(
    core: &dyn Core,
    promise: &Promise,
    request: VoteRequest<TypeConfig>,
    really: bool,
) -> Result<VoteResponse<TypeConfig>, Failure> {
    let owed = if promise.binds() { core.leader().await? } else { None };
    let may = owed.is_none_or(|owed| allows(&owed, &request));
    if may && really {
        return core.vote(request).await;
    }
    let mut answer = core.pre_vote(request).await?;
    answer.vote_granted &= may;
    Ok(answer)
}

async fn take_in(
    core: Arc<dyn Core>,
    sink: Arc<dyn SnapshotSink>,
    head: Bytes,
    chunks: BoxStream<'static, Result<Bytes, Failure>>,
) -> Result<Bytes, Failure> {
    let (vote, announced): (Vote, SnapshotMeta) = decode(&head)?;
    check_snapshot(&vote, &announced, core.committed().await?)?;
    let (meta, snapshot) = receive(sink, chunks).await?;
    if meta != announced {
        return Err(Failure::new(Code::Corrupt, "The snapshot file does not match its announcement."));
    }
    check_snapshot(&vote, &meta, core.committed().await?)?;
    encode(&core.install(vote, Snapshot { meta, snapshot }).await?)
}

/// openraft panics on snapshots that no node of a working cluster can send; they are rejected here.
fn check_snapshot(vote: &Vote, meta: &SnapshotMeta, committed: Option<LogId>) -> Result<(), Failure> {
    if !vote.committed {
        return Err(Failure::new(Code::Corrupt, "The sender of a snapshot is not the leader."));
    }
    check_leadership(vote, meta.last_log_id.as_ref())?;
    match (meta.last_log_id, committed) {
        (Some(last), Some(committed)) if last > committed && last.index <= committed.index => {
            let message = format!("A snapshot up to {last} contradicts the committed entry {committed}.");
            Err(Failure::new(Code::Corrupt, message))
        }
        _ => Ok(()),
    }
}

/// The functions of a core, without the type of its state machine.
trait Core: Send + Sync {
    fn stream_append(&self, requests: BoxStream<'static, Request>) -> BoxStream<'static, Answer>;
    fn append(&self, request: Request) -> Asked<'_, AppendEntriesResponse<TypeConfig>>;
    fn vote(&self, request: VoteRequest<TypeConfig>) -> Asked<'_, VoteResponse<TypeConfig>>;
    fn pre_vote(&self, request: VoteRequest<TypeConfig>) -> Asked<'_, VoteResponse<TypeConfig>>;
    fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Asked<'_, TransferLeaderResponse<TypeConfig>>;
    /// This node's last vote, if it is for another node that was elected.
    fn leader(&self) -> Asked<'_, Option<Vote>>;
    fn committed(&self) -> Asked<'_, Option<LogId>>;
    fn install(&self, vote: Vote, snapshot: Snapshot) -> Asked<'_, SnapshotResponse<TypeConfig>>;
}

type Asked<'a, T> = BoxFuture<'a, Result<T, Failure>>;

fn stopped(reason: impl std::fmt::Display) -> Failure {
    Failure::new(Code::Unavailable, format!("The consensus core of this node has stopped: {reason}."))
}

impl<M> Core for Raft<TypeConfig, M>
where
    M: RaftStateMachine<TypeConfig, SnapshotData = SnapshotFile>,
{
    fn stream_append(&self, requests: BoxStream<'static, Request>) -> BoxStream<'static, Answer> {
        Raft::stream_append(self, requests).scan((), |(), answer| ready(answer.ok())).boxed()
    }

    fn append(&self, request: Request) -> Asked<'_, AppendEntriesResponse<TypeConfig>> {
        Box::pin(async move { Raft::append_entries(self, request).await.map_err(stopped) })
    }

    fn vote(&self, request: VoteRequest<TypeConfig>) -> Asked<'_, VoteResponse<TypeConfig>> {
        Box::pin(async move { Raft::vote(self, request).await.map_err(stopped) })
    }

    fn pre_vote(&self, request: VoteRequest<TypeConfig>) -> Asked<'_, VoteResponse<TypeConfig>> {
        Box::pin(async move { Raft::pre_vote(self, request).await.map_err(stopped) })
    }

    fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Asked<'_, TransferLeaderResponse<TypeConfig>> {
        Box::pin(async move { self.handle_transfer_leader(request).await.map_err(stopped) })
    }

    fn leader(&self) -> Asked<'_, Option<Vote>> {
        let me = *self.node_id();
        let other = move |vote: &Vote| vote.committed && vote.leader_id.node_id != me;
        Box::pin(async move {
            self.with_raft_state(move |state| Some(*state.vote_ref()).filter(other)).await.map_err(stopped)
        })
    }

    fn committed(&self) -> Asked<'_, Option<LogId>> {
        Box::pin(async move { self.with_raft_state(|state| state.local_committed().copied()).await.map_err(stopped) })
    }

    fn install(&self, vote: Vote, snapshot: Snapshot) -> Asked<'_, SnapshotResponse<TypeConfig>> {
        Box::pin(async move { self.install_full_snapshot(vote, snapshot).await.map_err(stopped) })
    }
}
