//! Connects to other nodes.

use std::sync::Arc;

use quorate_base::error::{Code, Failure};
use tokio::time::{Duration, Instant, timeout_at};

use super::frame::{FrameReader, FrameSink, failure_in};
use super::handshake::{Host, Identity, Purpose, introduce};
use super::peer_validator::PeerValidator;
use super::wire::Wire;

/// Opens connections and performs the client's handshake.
pub(super) struct Dialer {
    wire: Arc<dyn Wire>,
    identity: Box<dyn Fn() -> Identity + Send + Sync>,
    validator: Arc<dyn PeerValidator>,
}

impl Dialer {
    pub(super) fn new(
        wire: Arc<dyn Wire>,
        identity: Box<dyn Fn() -> Identity + Send + Sync>,
        validator: Arc<dyn PeerValidator>,
    ) -> Dialer {
        Dialer { wire, identity, validator }
    }

    pub(super) fn identity(&self) -> Identity {
        (self.identity)()
    }

    /// Connects to `address` and introduces `mine`, `within` the timeout. Fails with `Unavailable`, `Timeout`, or as
    /// the handshake and the [`PeerValidator`] do.
    pub(super) async fn connect(
        &self,
        address: &str,
        mine: &Identity,
        to: Option<u64>,
        purpose: Purpose,
        within: Duration,
    ) -> Result<(FrameReader, FrameSink, Host), Failure> {
        let deadline = Instant::now() + within;
        let connection = match timeout_at(deadline, self.wire.connect(address)).await {
            Ok(Ok(connection)) => connection,
            Ok(Err(error)) => {
                if let Some(refusal) = failure_in(&error) {
                    return Err(refusal.clone());
                }
                return Err(Failure::new(Code::Unavailable, format!("Cannot connect to {address}: {error}.")));
            }
            Err(_) => return Err(no_answer(address, within)),
        };
        let left = deadline.saturating_duration_since(Instant::now());
        let introduced = introduce(connection, mine, to, purpose, left).await;
        let (reader, sink, host) = introduced.inspect_err(|reason| self.validator.refused(address, reason))?;
        let peer = host.peer(mine, address);
        if !peer.stranger {
            self.validator.validate(peer).await?;
        }
        Ok((reader, sink, host))
    }
}

/// The failure when `address` did not answer in time.
pub(super) fn no_answer(address: &str, within: Duration) -> Failure {
    Failure::new(Code::Timeout, format!("{address} did not answer within {} ms.", within.as_millis()))
}
