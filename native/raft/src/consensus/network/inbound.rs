//! Handles consensus messages from other nodes.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::{AbortHandle, BoxFuture, abortable, ready};
use futures_util::stream::{self, BoxStream};
use openraft::Raft;
use openraft::raft::{
    AppendError, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::storage::RaftStateMachine;
use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::SEND_QUEUE_BYTES;
use quorate_base::memory::{self, ENTRIES};
use tokio::sync::{Semaphore, mpsc};

use super::codec::{Answer, Request, check_leadership, decode, decode_request, encode, encode_answer};
use super::messages::{self, AppendResponse, SnapshotHead, TransferRequest, TransferResponse};
use super::receive::{SnapshotSink, receive};
use super::{APPEND, PRE_VOTE, TRANSFER, VOTE};
use crate::consensus::Snapshot;
use crate::raft_types::{LogId, SnapshotMeta, TypeConfig, Vote};
use crate::snapshot::SnapshotFile;
use crate::transport::Peer;

/// Passes consensus messages to a running core, whatever its state machine.
pub struct RaftInbound {
    core: Arc<dyn Core>,
    sink: Arc<dyn SnapshotSink>,
    receiving: Mutex<Option<AbortHandle>>,
}

impl RaftInbound {
    /// Passes messages to `raft`; incoming snapshots are written to `sink`.
    pub fn new<M>(raft: Raft<TypeConfig, M>, sink: Arc<dyn SnapshotSink>) -> RaftInbound
    where
        M: RaftStateMachine<TypeConfig, SnapshotData = SnapshotFile>,
    {
        RaftInbound { core: Arc::new(raft), sink, receiving: Mutex::new(None) }
    }

    /// Answers a call of a kind that [`super::is_consensus_call`] accepts. Fails with `Corrupt` on a malformed body, with
    /// `Invalid` on an unknown kind, with `Unavailable` when the core has stopped.
    pub fn call(&self, _from: Peer, kind: u8, body: Bytes) -> BoxFuture<'static, Result<Bytes, Failure>> {
        let core = self.core.clone();
        Box::pin(async move {
            match kind {
                VOTE => encode(&vote(&*core, &decode(&body)?).await?),
                PRE_VOTE => encode(&pre_vote(&*core, &decode(&body)?).await?),
                TRANSFER => {
                    let request: TransferRequest = decode(&body)?;
                    encode(&TransferResponse::from(core.transfer_leader(request.into()).await?))
                }
                APPEND => encode(&AppendResponse::from(core.append(decode_request(body)?).await?)),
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
        let answers = stream::once(stream_append(self.core.clone(), requests.boxed())).flatten();
        answers.map(|answer| encode_answer(&answer)).boxed()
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

/// Each founder starts its log with the membership, under its own log id, so the first leader's probe conflicts with
/// it. openraft would drop that entry at once, and without a membership nobody could succeed a leader that failed just
/// then. So the conflict is reported here, and the entry stays until the leader's own replaces it.
async fn stream_append(core: Arc<dyn Core>, mut requests: BoxStream<'static, Request>) -> BoxStream<'static, Answer> {
    let Some(first) = requests.next().await else { return stream::empty().boxed() };
    if let Some(probed) = first.prev_log_id.filter(|previous| previous.index == 0) {
        match core.would_empty_log(first.vote, probed).await {
            Ok(false) => {}
            Ok(true) => return stream::iter([Err(AppendError::Conflict { log_id: probed, hint: None })]).boxed(),
            Err(_stopped) => return stream::empty().boxed(),
        }
    }
    core.stream_append(stream::iter([first]).chain(requests).boxed())
}

async fn vote(core: &dyn Core, request: &messages::VoteRequest) -> Result<messages::VoteResponse, Failure> {
    // If the own vote changes in between, openraft no longer takes the request for a transfer.
    let request = request.for_voter(core.own_vote().await?);
    Ok(core.vote(request).await?.into())
}

/// openraft lets the leader that a node follows have its vote despite the lease, but not its pre-vote. Granting that
/// too lets a restarted leader be elected again at once.
async fn pre_vote(core: &dyn Core, request: &messages::VoteRequest) -> Result<messages::VoteResponse, Failure> {
    let response = core.pre_vote(VoteRequest::new(request.vote, request.last_log_id)).await?;
    let mut response = messages::VoteResponse::from(response);
    let leader = response.vote.leader_id;
    let candidate = request.vote.leader_id;
    let is_own_leader = response.vote.committed && candidate.node_id == leader.node_id && candidate.term > leader.term;
    response.granted |= is_own_leader && request.last_log_id >= response.last_log_id;
    Ok(response)
}

async fn take_in(
    core: Arc<dyn Core>,
    sink: Arc<dyn SnapshotSink>,
    head: Bytes,
    chunks: BoxStream<'static, Result<Bytes, Failure>>,
) -> Result<Bytes, Failure> {
    let SnapshotHead { leader: vote, meta: announced } = decode(&head)?;
    check_snapshot(&vote, &announced, core.committed().await?)?;
    let (meta, snapshot) = receive(sink, chunks).await?;
    if meta != announced {
        return Err(Failure::new(Code::Corrupt, "The snapshot file does not match its announcement."));
    }
    check_snapshot(&vote, &meta, core.committed().await?)?;
    let installed = core.install(vote, Snapshot { meta, snapshot }).await?;
    encode(&messages::SnapshotResponse { vote: installed.vote })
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
    fn append(&self, request: Request) -> Asked<'_, Answer>;
    fn vote(&self, request: VoteRequest<TypeConfig>) -> Asked<'_, VoteResponse<TypeConfig>>;
    fn pre_vote(&self, request: VoteRequest<TypeConfig>) -> Asked<'_, VoteResponse<TypeConfig>>;
    fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Asked<'_, TransferLeaderResponse<TypeConfig>>;
    fn own_vote(&self) -> Asked<'_, Vote>;
    fn committed(&self) -> Asked<'_, Option<LogId>>;
    /// Whether the probe of a current `leader` conflicts with the only entry of the log.
    fn would_empty_log(&self, leader: Vote, probed: LogId) -> Asked<'_, bool>;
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

    fn append(&self, request: Request) -> Asked<'_, Answer> {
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

    fn own_vote(&self) -> Asked<'_, Vote> {
        Box::pin(async move { self.with_raft_state(|state| *state.vote_ref()).await.map_err(stopped) })
    }

    fn committed(&self) -> Asked<'_, Option<LogId>> {
        Box::pin(async move { self.with_raft_state(|state| state.local_committed().copied()).await.map_err(stopped) })
    }

    fn would_empty_log(&self, leader: Vote, probed: LogId) -> Asked<'_, bool> {
        let conflicts = self.with_raft_state(move |state| {
            let only_entry = state.log_ids.last().filter(|last| last.index == 0);
            leader >= *state.vote_ref() && only_entry.is_some_and(|entry| *entry != probed)
        });
        Box::pin(async move { conflicts.await.map_err(stopped) })
    }

    fn install(&self, vote: Vote, snapshot: Snapshot) -> Asked<'_, SnapshotResponse<TypeConfig>> {
        Box::pin(async move { self.install_full_snapshot(vote, snapshot).await.map_err(stopped) })
    }
}
