//! Questions that a node's host answers: those of another node's host, and the queries of clients. The engine carries
//! questions and answers, and understands neither.

use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use openraft::async_runtime::WatchReceiver;
use quorate_base::codec::Reader;
use quorate_base::error::{Code, Failure};
use quorate_base::machine::Outcome;
use tokio::time::Instant;

use crate::node::core::Core;
use crate::node::machine::state::asks;
use crate::node::peers::members::Contact;
use crate::node::peers::{Body, Call, Kind, Pool, Raw, members};

/// Longest wait that a question of another node may ask for.
const WAIT_MAX: Duration = Duration::from_secs(24 * 3600);

/// Puts a question to a member's host, and returns its answer.
pub struct AskHost;

impl Call for AskHost {
    const KIND: Kind = Kind::Ask;
    const POOL: Pool = Pool::Bulk;
    type Request = Question;
    type Response = Raw;
}

/// The request of [`AskHost`]: `within u64 (ms) · text`.
pub struct Question {
    pub within: Duration,
    pub text: Bytes,
}

impl Body for Question {
    fn encode(self) -> Result<Bytes, Failure> {
        let mut body = BytesMut::with_capacity(8 + self.text.len());
        body.put_u64_le(self.within.as_millis() as u64);
        body.put_slice(&self.text);
        Ok(body.freeze())
    }

    fn decode(bytes: Bytes) -> Result<Question, Failure> {
        let mut reader = Reader::new(bytes);
        let within = Duration::from_millis(reader.u64()?).min(WAIT_MAX);
        Ok(Question { within, text: reader.take(reader.remaining())? })
    }
}

/// Asks the host of the member `server`, until `deadline`. Fails with `Unavailable`, `Timeout`, `StateMachine`, `TooLarge`.
pub async fn ask(core: &Arc<Core>, server: &str, question: Bytes, deadline: Instant) -> Outcome {
    let within = deadline.saturating_duration_since(Instant::now());
    if server == core.config.name {
        return serve(core, server, question, within).await;
    }
    let member = member(core, server)?;
    let answer = core.network.ask::<AskHost>(member.target(), Question { within, text: question }, within).await;
    answer.map(|Raw(answer)| answer).map_err(|failure| match failure.code {
        Code::Timeout | Code::StateMachine | Code::TooLarge => failure,
        _ => Failure::new(Code::Unavailable, failure.message),
    })
}

/// The member of that name.
fn member(core: &Core, server: &str) -> Result<Contact, Failure> {
    let membership = core.raft()?.server_metrics().borrow_watched().membership_config.clone();
    members::named(&core.config, &membership, server)
        .ok_or_else(|| Failure::new(Code::Unavailable, format!("There is no member {server:?} to ask.")))
}

/// Another node's question.
pub async fn receive(core: &Arc<Core>, from: &str, question: Question) -> Result<Raw, Failure> {
    asks::check(&question.text)?;
    serve(core, from, question.text, question.within).await.map(Raw)
}

/// Has this node's host run clients' `queries`, each with its deadline. They are one question, so that they share a
/// wakeup, but each has its own result, which is `Unavailable` after its deadline. Fails with `Overloaded`, `Closed`.
pub fn run_queries<'a>(
    core: &'a Core,
    queries: Vec<(Bytes, Instant)>,
) -> Result<Vec<impl Future<Output = Outcome> + use<'a>>, Failure> {
    let now = Instant::now();
    let mut question = BytesMut::new();
    let mut results = Vec::with_capacity(queries.len());
    for (query, deadline) in queries {
        let (open, answer) = core.asks.open()?;
        question.put_u64_le(open.ticket);
        question.put_u32_le((deadline - now).as_millis().try_into().unwrap_or(u32::MAX));
        question.put_u32_le(query.len() as u32);
        question.put_slice(&query);
        results.push(async move {
            let answered = tokio::time::timeout_at(deadline, answer).await;
            drop(open);
            answered.map_err(|_| late_query(core))?.map_err(|_| Failure::closed())?
        });
    }
    core.observer.asked(0, "", question.freeze())?;
    Ok(results)
}

fn late_query(core: &Core) -> Failure {
    let name = &core.config.name;
    let message = format!("The query did not finish in time on {name:?}. Allow more time, or make it cheaper.");
    Failure::new(Code::Unavailable, message)
}

/// Puts a question of `from` to this node's host and waits for the answer.
async fn serve(core: &Arc<Core>, from: &str, question: Bytes, within: Duration) -> Outcome {
    let (open, answer) = core.asks.open_for_peer()?;
    core.observer.asked(open.ticket, from, question)?;
    match tokio::time::timeout(within, answer).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(_)) => Err(Failure::closed()),
        Err(_) => {
            let message =
                format!("The host of {:?} did not answer within {} ms.", core.config.name, within.as_millis());
            Err(Failure::new(Code::Timeout, message))
        }
    }
}
