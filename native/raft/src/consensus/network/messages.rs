//! The bodies of consensus calls and snapshot transfers, and their translation to and from openraft's types.
//!
//! Every release sends the same bytes, so never change their fields or the order of their variants.

use openraft::raft::{self, AppendError, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse};
use serde::{Deserialize, Serialize};

use super::codec::Answer;
use crate::raft_types::{LogId, SnapshotMeta, TypeConfig, Vote, encoding};

/// The body of [`super::VOTE`] and [`super::PRE_VOTE`].
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct VoteRequest {
    #[serde(with = "encoding")]
    pub vote: Vote,
    #[serde(with = "encoding")]
    pub last_log_id: Option<LogId>,
    /// The candidate is the successor in a leadership transfer.
    pub transfer: bool,
}

impl VoteRequest {
    /// The request for a voter whose own vote is `held`. The message does not say who transferred the leadership, but
    /// a successor stands in the term after that leader's, and a term has only one leader.
    pub fn for_voter(&self, held: Vote) -> raft::VoteRequest<TypeConfig> {
        let is_predecessor = held.committed && held.leader_id.term.checked_add(1) == Some(self.vote.leader_id.term);
        let leadership_transfer_from = (self.transfer && is_predecessor).then_some(held);
        raft::VoteRequest { vote: self.vote, last_log_id: self.last_log_id, leadership_transfer_from }
    }
}

impl From<raft::VoteRequest<TypeConfig>> for VoteRequest {
    fn from(request: raft::VoteRequest<TypeConfig>) -> VoteRequest {
        let transfer = request.leadership_transfer_from.is_some();
        VoteRequest { vote: request.vote, last_log_id: request.last_log_id, transfer }
    }
}

/// The answer to a [`VoteRequest`].
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct VoteResponse {
    /// The voter's own vote.
    #[serde(with = "encoding")]
    pub vote: Vote,
    pub granted: bool,
    #[serde(with = "encoding")]
    pub last_log_id: Option<LogId>,
}

impl From<raft::VoteResponse<TypeConfig>> for VoteResponse {
    fn from(response: raft::VoteResponse<TypeConfig>) -> VoteResponse {
        VoteResponse { vote: response.vote, granted: response.vote_granted, last_log_id: response.last_log_id }
    }
}

impl From<VoteResponse> for raft::VoteResponse<TypeConfig> {
    fn from(response: VoteResponse) -> Self {
        raft::VoteResponse::new(response.vote, response.last_log_id, response.granted)
    }
}

/// The body of [`super::TRANSFER`].
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TransferRequest {
    #[serde(with = "encoding")]
    pub leader: Vote,
    pub successor: u64,
    #[serde(with = "encoding")]
    pub last_log_id: Option<LogId>,
}

impl From<TransferLeaderRequest<TypeConfig>> for TransferRequest {
    fn from(request: TransferLeaderRequest<TypeConfig>) -> TransferRequest {
        TransferRequest {
            leader: *request.from_leader(),
            successor: *request.to_node_id(),
            last_log_id: request.last_log_id().copied(),
        }
    }
}

impl From<TransferRequest> for TransferLeaderRequest<TypeConfig> {
    fn from(request: TransferRequest) -> Self {
        TransferLeaderRequest::new(request.leader, request.successor, request.last_log_id)
    }
}

/// The answer to a [`TransferRequest`].
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum TransferResponse {
    Accepted,
    Refused(TransferRefusal),
}

/// Why a successor does not stand for election.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum TransferRefusal {
    VoteChanged {
        #[serde(with = "encoding")]
        expected: Vote,
        #[serde(with = "encoding")]
        actual: Vote,
    },
    LogNotFlushed {
        #[serde(with = "encoding")]
        expected: Option<LogId>,
        #[serde(with = "encoding")]
        actual: Option<LogId>,
    },
}

impl From<TransferLeaderResponse<TypeConfig>> for TransferResponse {
    fn from(response: TransferLeaderResponse<TypeConfig>) -> TransferResponse {
        match response {
            Ok(()) => TransferResponse::Accepted,
            Err(TransferLeaderError::VoteChanged { expected, actual }) => {
                TransferResponse::Refused(TransferRefusal::VoteChanged { expected, actual })
            }
            Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
                TransferResponse::Refused(TransferRefusal::LogNotFlushed { expected, actual })
            }
        }
    }
}

impl From<TransferResponse> for TransferLeaderResponse<TypeConfig> {
    fn from(response: TransferResponse) -> Self {
        match response {
            TransferResponse::Accepted => Ok(()),
            TransferResponse::Refused(TransferRefusal::VoteChanged { expected, actual }) => {
                Err(TransferLeaderError::VoteChanged { expected, actual })
            }
            TransferResponse::Refused(TransferRefusal::LogNotFlushed { expected, actual }) => {
                Err(TransferLeaderError::LogNotFlushed { expected, actual })
            }
        }
    }
}

/// The answer to [`super::APPEND`].
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum AppendResponse {
    Success,
    /// Never sent; it keeps the numbers of the other variants.
    PartialSuccess(#[serde(with = "encoding")] Option<LogId>),
    Conflict,
    HigherVote(#[serde(with = "encoding")] Vote),
}

impl From<Answer> for AppendResponse {
    fn from(answer: Answer) -> AppendResponse {
        match answer {
            Ok(_) => AppendResponse::Success,
            Err(AppendError::Conflict { .. }) => AppendResponse::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendResponse::HigherVote(vote),
        }
    }
}

/// Precedes the chunks of a snapshot.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SnapshotHead {
    #[serde(with = "encoding")]
    pub leader: Vote,
    #[serde(with = "encoding")]
    pub meta: SnapshotMeta,
}

/// The answer to a snapshot.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SnapshotResponse {
    /// The receiver's own vote.
    #[serde(with = "encoding")]
    pub vote: Vote,
}
