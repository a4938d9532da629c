//! The client through which openraft talks to one node.

use futures_util::Stream as Requests;
use futures_util::stream::{self, TryStreamExt};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Timeout};
use openraft::network::{Backoff, RPCOption, RPCTypes, RaftNetworkV2};
use openraft::raft::{SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse};
use quorate_base::error::{Code, Failure};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Duration, Instant, timeout};

use super::acknowledged::Acknowledged;
use super::appends::{Appends, BACKOFF};
use super::codec::{Answer, Request, decode, encode};
use super::errors::unreachable;
use super::pipeline::Pipeline;
use super::{PRE_VOTE, TRANSFER, VOTE, messages};
use crate::consensus::Snapshot;
use crate::raft_types::{TypeConfig, Vote};
use crate::snapshot::SnapshotFile;
use crate::transport::Peers;

/// A follower that does not answer on an append stream for this many heartbeat timeouts is considered dead.
const PATIENCE_HEARTBEATS: u32 = 4;
/// Lower limit for that: one write may well take a disk this long.
const PATIENCE_MIN: Duration = Duration::from_secs(1);
/// Timeout for a receiver that accepts no chunk of a snapshot or does not respond.
const SNAPSHOT_STALL: Duration = Duration::from_secs(10);

type RpcResult<T> = Result<T, RPCError<TypeConfig>>;

/// Talks to one node, for one of openraft's purposes.
pub struct Client {
    peers: Peers,
    me: u64,
    target: u64,
    address: String,
    appends: Appends,
    acknowledged: Acknowledged,
    /// Whether it sends only heartbeats.
    heartbeats: bool,
}

/// openraft passes the heartbeat timeout with append streams.
fn patience(option: &RPCOption) -> Duration {
    (option.hard_ttl() * PATIENCE_HEARTBEATS).max(PATIENCE_MIN)
}

impl Client {
    pub(super) fn new(
        peers: Peers,
        me: u64,
        target: u64,
        address: String,
        acknowledged: Acknowledged,
        appends: Appends,
        heartbeats: bool,
    ) -> Client {
        Client { peers, me, target, address, appends, acknowledged, heartbeats }
    }

    fn error(&self, failure: &Failure, action: RPCTypes, within: Duration) -> RPCError<TypeConfig> {
        match failure.code {
            Code::Timeout => RPCError::Timeout(Timeout { action, id: self.me, target: self.target, timeout: within }),
            _ => unreachable(failure),
        }
    }

    async fn ask<Q, A>(&self, kind: u8, action: RPCTypes, request: &Q, option: &RPCOption) -> RpcResult<A>
    where
        Q: Serialize,
        A: DeserializeOwned,
    {
        let within = option.soft_ttl();
        let call = async {
            let body = encode(request)?;
            decode(&self.peers.call(&self.address, Some(self.target), kind, body, within).await?)
        };
        let answer: Result<A, Failure> = call.await;
        answer.map_err(|failure| self.error(&failure, action, within))
    }

    /// Sends `input` on the append stream, and returns the answers.
    async fn append<S>(&mut self, input: S, option: &RPCOption) -> RpcResult<BoxStream<'_, RpcResult<Answer>>>
    where
        S: Requests<Item = Request> + Send + Unpin + 'static,
    {
        let patience = patience(option);
        let opened = self.appends.open(&self.peers, &self.address, self.target, patience).await;
        opened.map_err(|failure| unreachable(&failure))?;
        let pipeline = Pipeline::new(&mut self.appends, &self.address, input, patience);
        let answers = stream::unfold(pipeline, |mut pipeline| async move { Some((pipeline.next().await?, pipeline)) });
        Ok(Box::pin(answers.inspect_ok(|answer| self.acknowledged.note(answer))))
    }

    /// Sends the one request of `input`, and waits for its answer for the time that `option` allows. The stream stays
    /// open after a timeout.
    async fn append_one<S>(&mut self, input: S, option: &RPCOption) -> RpcResult<Answer>
    where
        S: Requests<Item = Request> + Send + Unpin + 'static,
    {
        let within = option.hard_ttl();
        let late = Timeout { action: RPCTypes::AppendEntries, id: self.me, target: self.target, timeout: within };
        let answer = async {
            let answer = self.append(input, option).await?.try_next().await?;
            answer.ok_or_else(|| unreachable(&Failure::closed()))
        };
        timeout(within, answer).await.unwrap_or(Err(RPCError::Timeout(late)))
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
        option: &RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, Failure> {
        self.appends.silence.pass().await?;
        send_snapshot(&self.peers, &self.address, self.target, vote, snapshot, option.hard_ttl()).await
    }
}

/// Has the node `target` install `snapshot` from the leader with `vote`. Gives up after `patience` without progress.
pub async fn send_snapshot(
    peers: &Peers,
    address: &str,
    target: u64,
    vote: Vote,
    snapshot: Snapshot,
    patience: Duration,
) -> Result<SnapshotResponse<TypeConfig>, Failure> {
    let head = encode(&messages::SnapshotHead { leader: vote, meta: snapshot.meta })?;
    let sending = peers.send_snapshot(address, target, head, snapshot.snapshot, SNAPSHOT_STALL.min(patience));
    // That limit is not enough: a receiver whose disk hangs after the last chunk still sends signs of life.
    let sent = || peers.stats_of(address, target)?.snapshot;
    let answer = while_progressing(sending, sent, patience).await.ok_or_else(|| {
        let message = format!("Sending a snapshot made no progress for {} ms.", patience.as_millis());
        Failure::new(Code::Timeout, message)
    })?;
    decode(&answer?).map(|response: messages::SnapshotResponse| SnapshotResponse::new(response.vote))
}

/// Waits for `work`; `None` once `progress` has not changed for about `limit`.
async fn while_progressing<T, P: PartialEq>(
    work: impl Future<Output = T>,
    progress: impl Fn() -> P,
    limit: Duration,
) -> Option<T> {
    tokio::pin!(work);
    let (mut seen, mut moved) = (progress(), Instant::now());
    while moved.elapsed() < limit {
        if let Ok(done) = timeout(limit / 10, &mut work).await {
            return Some(done);
        }
        let now = progress();
        if now != seen {
            (seen, moved) = (now, Instant::now());
        }
    }
    None
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = SnapshotFile;

    async fn append_entries(&mut self, request: Request, option: RPCOption) -> RpcResult<Answer> {
        self.append_one(stream::iter([request]), &option).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<Answer>>>>
    where
        S: Requests<Item = Request> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            if !self.heartbeats {
                return self.append(input, &option).await;
            }
            // openraft sends no further heartbeat until this one has ended. A follower whose answers are late
            // would meanwhile stand for election.
            let answer = self.append_one(input, &option).await?;
            let answers: BoxStream<'s, RpcResult<Answer>> = Box::pin(stream::iter([Ok(answer)]));
            Ok(answers)
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let request = messages::VoteRequest::from(request);
        self.ask::<_, messages::VoteResponse>(VOTE, RPCTypes::Vote, &request, &option).await.map(Into::into)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let request = messages::VoteRequest::from(request);
        self.ask::<_, messages::VoteResponse>(PRE_VOTE, RPCTypes::PreVote, &request, &option).await.map(Into::into)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let answer = tokio::select! {
            biased;
            closed = cancel => return Err(StreamingError::Closed(closed)),
            answer = self.send_snapshot(vote, snapshot, &option) => answer,
        };
        answer.map_err(|failure| self.error(&failure, RPCTypes::InstallSnapshot, option.hard_ttl()).into())
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<TypeConfig>> {
        let request = messages::TransferRequest::from(request);
        let response = self.ask::<_, messages::TransferResponse>(TRANSFER, RPCTypes::TransferLeader, &request, &option);
        response.await.map(Into::into)
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new((1..=u32::MAX).map(|failures| BACKOFF.after(failures))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_transfer_times_out_only_without_progress() {
        let limit = Duration::from_secs(600);
        for (stalls_after, outcome, took) in [(9, Some(()), 5), (2, None, 3)] {
            let began = Instant::now();
            let progress = || began.elapsed().min(limit * stalls_after);
            assert_eq!(while_progressing(tokio::time::sleep(limit * 5), progress, limit).await, outcome);
            assert_eq!(began.elapsed(), limit * took);
        }
    }
}
