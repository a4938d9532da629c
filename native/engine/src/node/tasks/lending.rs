//! Gives the state of a group, piece by piece, to the server that writes a backup.

use std::sync::Arc;

use openraft::ReadPolicy;
use tokio::time::timeout;

use crate::error::{Code, Failure};
use crate::machine::Outcome;
use crate::node::core::Core;
use crate::node::state::loans::Loans;
use crate::node::state::messages::encode;
use crate::node::tasks::reads;
use crate::partitions::backup::{self, Head};
use crate::runtime::durable::blocking;
use crate::surroundings::random_u64;

/// Lends a snapshot of `group` with all that it had committed: the id of the loan and a [`Head`], encoded. Fails with `Unavailable`,
/// `NotLeader`, `Overloaded`, and as a snapshot does.
pub async fn lend(loans: &Loans, group: Arc<Core>) -> Outcome {
    let confirmed = timeout(group.call_patience(), reads::barrier(&group, ReadPolicy::ReadIndex)).await;
    confirmed.map_err(|_| Failure::new(Code::Unavailable, "No majority answered in time."))??;
    // A snapshot that was begun is finished, even if the caller gives up.
    let taken = tokio::spawn(async move { group.snapshots.newest(&group.raft()?).await });
    let (snapshot, id) = (taken.await.map_err(|_| Failure::closed())??, random_u64()?);
    loans.keep(id, 0, snapshot.payload()?)?;
    encode(&(id, Head::of(snapshot)))
}

/// The piece of the loan `id` that begins at `offset`; the empty one ends it. Fails with `Unavailable`, `Overloaded`, `Corrupt`, `Io`.
pub async fn piece(loans: &Loans, id: u64, offset: u64) -> Outcome {
    let mut state = loans.take(id, offset)?;
    let (piece, state) = blocking(move || backup::cut_piece(&mut state).map(|piece| (piece, state))).await?;
    if !piece.is_empty() {
        loans.keep(id, offset + piece.len() as u64, state)?;
    }
    Ok(piece.into())
}
