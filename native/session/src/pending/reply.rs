//! How the caller of a command learns its outcome.

use futures_util::future::BoxFuture;
use quorate_base::error::Failure;
use quorate_base::machine::Outcome;
use tokio::sync::oneshot;

/// Where an outcome goes.
pub enum Reply {
    /// The node's observer, by ticket.
    Observer,
    /// A closure, called once on an engine thread: it must not block.
    Call(Box<dyn FnOnce(Outcome) + Send>),
}

/// An answer that left the window, to be delivered after its lock is released.
pub type Due = (u64, Reply, Outcome);

/// The outcome of the request that `submit` makes.
pub fn later(submit: impl FnOnce(Reply) -> Result<u64, Failure>) -> BoxFuture<'static, Outcome> {
    let (reply, answer) = oneshot::channel();
    // The caller may have dropped the future.
    let submitted = submit(Reply::Call(Box::new(move |outcome| drop(reply.send(outcome)))));
    Box::pin(async move {
        submitted?;
        answer.await.map_err(|_| Failure::closed())?
    })
}

/// What became of a submission, as [`super::Pending::outcome`] tells it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// Too old to know, hidden by a snapshot, or never submitted.
    Unknown,
    /// Not applied here yet; it may still be.
    Pending,
    /// It took effect at this user-visible index.
    Applied(u64),
    /// It will never take effect: the cluster has moved past it.
    Discarded,
}

impl Fate {
    /// The response to [`crate::session::Op::Outcome`].
    pub fn encode(self) -> Vec<u8> {
        match self {
            Fate::Unknown => vec![0],
            Fate::Pending => vec![1],
            Fate::Applied(index) => [&[2], &index.to_le_bytes()[..]].concat(),
            Fate::Discarded => vec![3],
        }
    }
}
