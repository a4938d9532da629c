//! The append stream to one node: opened at first use, kept, and reopened after a failure.

use quorate_base::error::Failure;
use quorate_base::runtime::backoff::Backoff;
use tokio::time::Duration;

use super::hold::{AwaitedCommit, Hold};
use super::silence::Silence;
use super::stream::{Opening, Stream};
use crate::transport::Peers;

/// The pause after a node could not be reached.
pub(super) const BACKOFF: Backoff = Backoff { first: Duration::from_millis(50), longest: Duration::from_millis(500) };

/// State that is kept from one `stream_append` to the next.
#[derive(Default)]
pub(super) struct Appends {
    /// The open stream.
    pub(super) stream: Option<Stream>,
    /// Statistics about holding requests back.
    pub(super) hold: Hold,
    /// How long a request without entries waits to be merged into one with entries.
    pub(super) hold_for: Duration,
    /// Ends a hold early.
    pub(super) awaited: AwaitedCommit,
    /// The commit index in the last request that was sent.
    pub(super) sent_commit: Option<u64>,
    /// Passed from a stream that has stalled to the next one.
    pub(super) stalls: u32,
    pub(super) silence: Silence,
    opening: Option<Opening>,
    /// Consecutive attempts that gave no stream, or one without any answer.
    useless_openings: u32,
}

impl Appends {
    pub(super) fn new(hold_for: Duration, awaited: AwaitedCommit, silence: Silence) -> Appends {
        Appends { hold_for, awaited, silence, ..Appends::default() }
    }

    /// Ensures that a stream to node `target` at `address` is open.
    pub(super) async fn open(
        &mut self,
        peers: &Peers,
        address: &str,
        target: u64,
        patience: Duration,
    ) -> Result<(), Failure> {
        self.silence.pass().await?;
        if self.stream.as_mut().is_some_and(|stream| stream.renew(patience)) {
            return Ok(());
        }
        if self.stream.take().is_some_and(|stream| stream.useful) {
            self.useless_openings = 0;
        }
        let pause = match self.useless_openings {
            0 => Duration::ZERO,
            failures => BACKOFF.after(failures),
        };
        let open = || Opening::new(peers, address, target, patience, pause);
        let opened = self.opening.get_or_insert_with(open).done(self.stalls).await;
        self.opening = None;
        // Counts as useless until the peer answers on it.
        self.useless_openings = self.useless_openings.saturating_add(1);
        self.stream = Some(opened?);
        Ok(())
    }

    /// Records that the peer has answered.
    pub(super) fn answered(&mut self) {
        self.stalls = 0;
        self.useless_openings = 0;
    }
}
