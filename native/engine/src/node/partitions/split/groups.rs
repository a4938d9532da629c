//! Sends a split's commands and queries to a partition or the root group.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_base::error::{Code, Failure};
use quorate_base::machine::Outcome;
use quorate_session::partitions::Piece;
use quorate_session::pending::Needs;
use quorate_store::kv::op::{KeyRange, Span, SpanSize, SplitOp, SplitQuery, unpack};
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

use crate::node::core::Core;
use crate::node::partition_service::{Request, splits};
use crate::node::partitions::calls;

/// Generous, because a page can be as large as the largest value, and starting over never helps on a slow network.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Other queries may read a whole partition.
const SCAN_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The keys of `ranges`.
pub fn span(ranges: Vec<Piece>) -> Span {
    ranges.into_iter().map(|range| KeyRange { from: range.from, to: range.to }).collect()
}

/// A partition, or the root group.
#[derive(Clone, Copy)]
pub struct Group<'a> {
    pub core: &'a Arc<Core>,
    pub number: u16,
}

impl Group<'_> {
    /// Commits `body`. After a failure it may still take effect.
    pub async fn submit(self, body: Bytes) -> Outcome {
        let pending = self.core.link(self.number).map_or(&*self.core.pending, |link| &link.pending);
        pending.call(body, Needs::NOTHING, TIMEOUT).await
    }

    /// Commits `op`, and returns its outcome.
    pub async fn execute<T: DeserializeOwned>(self, op: &SplitOp) -> Result<T, Failure> {
        unpack(&self.submit(op.encode()?).await?)
    }

    /// Repeats `op`, which works in batches, until it is done.
    pub async fn complete(self, op: &SplitOp) -> Result<(), Failure> {
        while !self.execute::<bool>(op).await? {}
        Ok(())
    }

    /// Makes sure that this parent is never sealed for `attempt`; false if it already is.
    pub async fn untrack(self, attempt: u64) -> Result<bool, Failure> {
        match self.complete(&SplitOp::Untrack { attempt }).await {
            Err(failure) if failure.code == Code::Invalid => Ok(false),
            outcome => outcome.map(|()| true),
        }
    }

    /// The size of `span`. Retries until it is known.
    pub async fn measure(self, span: Span) -> SpanSize {
        let query = SplitQuery::Size { span };
        loop {
            match self.query(&query).await {
                Ok(size) => return size,
                Err(failure) => tracing::debug!("The size of the split is not known yet: {failure}"),
            }
            sleep(self.core.call_timeout()).await;
        }
    }

    /// Answers `query` from the group's current state.
    pub async fn query<T: DeserializeOwned>(self, query: &SplitQuery) -> Result<T, Failure> {
        let within = match query {
            SplitQuery::Export { cursor, .. } if cursor.step > 0 => TIMEOUT,
            _ => SCAN_TIMEOUT,
        };
        unpack(&self.read(query.encode()?, within).await?)
    }

    /// Answers any read of the store.
    pub async fn read(self, read: Bytes, within: Duration) -> Outcome {
        let Group { core, number } = self;
        let Some(link) = core.link(number) else { return splits::query(core, read).await };
        let leader = timeout(core.call_timeout(), calls::leader(link)).await.map_err(|_| calls::no_leader(link))?;
        calls::call_leader(core, link, &leader, Request::SplitQuery(number, read), within).await
    }
}
