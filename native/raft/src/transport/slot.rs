//! The state for one address: the connection for calls, the time of the next attempt, and statistics.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::runtime::panics::task_failure;
use tokio::time::{Duration, Instant};

use super::MEMBER_CALLS_FROM;
use super::RECONNECT;
use super::dialer::Dialer;
use super::handshake::{Host, MachineType, ProcessInfo, Purpose};
use super::link::Link;

/// Timeout for a connection attempt for calls, including the handshake.
const DIAL: Duration = Duration::from_secs(2);
/// Minimum interval between handshakes with a stranger: one of the two may have joined.
const REINTRODUCE: Duration = Duration::from_millis(250);

/// Statistics of the node at one address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStats {
    /// The address, `host:port`.
    pub address: String,
    /// The Raft id of the last node that answered there.
    pub node: Option<u64>,
    /// Its name.
    pub name: Option<String>,
    /// The life in which it answered.
    pub process: Option<ProcessInfo>,
    /// Whether a connection to it is open, for calls or for appends.
    pub connected: bool,
    /// The last error, as a sentence; it stays after a recovery.
    pub last_error: Option<String>,
    /// Smoothed round-trip time of the transport's own messages and of heartbeats, in microseconds, while connected.
    pub round_trip_us: Option<u64>,
    /// Progress of the snapshot that is being sent there: bytes sent, and total bytes.
    pub snapshot: Option<(u64, u64)>,
}

type Attempt = Shared<BoxFuture<'static, Result<Arc<Link>, Failure>>>;

enum Calls {
    Down { until: Instant },
    Dialing(Attempt),
    Up(Arc<Link>),
}

struct State {
    calls: Calls,
    failures: u32,
    last_error: Option<String>,
    host: Option<Host>,
    snapshot: Option<(u64, u64)>,
    /// When the last call ended, if it got no answer.
    unanswered: Option<Instant>,
    /// When the ping or the connection attempt that is under way began.
    probing_since: Option<Instant>,
    /// How long the last one took, and when it ended.
    probed: Option<(Duration, Instant)>,
}

impl State {
    fn end_probe(&mut self) {
        if let Some(since) = self.probing_since.take() {
            self.probed = Some((since.elapsed(), Instant::now()));
        }
    }
}

/// One address.
pub(super) struct Slot {
    address: String,
    state: Mutex<State>,
    streams: AtomicUsize,
    round_trip_us: AtomicU64,
}

/// Counts an append stream as open while it exists.
pub(super) struct OpenStream(Arc<Slot>);

impl OpenStream {
    pub(super) fn new(slot: Arc<Slot>) -> OpenStream {
        slot.streams.fetch_add(1, Ordering::Relaxed);
        OpenStream(slot)
    }

    pub(super) fn slot(&self) -> &Slot {
        &self.0
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.0.streams.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Slot {
    pub(super) fn new(address: &str) -> Slot {
        let calls = Calls::Down { until: Instant::now() };
        let (last_error, host, snapshot, unanswered, probing_since, probed) = Default::default();
        let state = State { calls, failures: 0, last_error, host, snapshot, unanswered, probing_since, probed };
        let (streams, round_trip_us) = (AtomicUsize::new(0), AtomicU64::new(0));
        Slot { address: address.to_owned(), state: Mutex::new(state), streams, round_trip_us }
    }

    /// The connection for a call of `kind` to node `to`: the current one, or a new one. Fails at once with
    /// `Unavailable` while it is too early to retry, else as dialling does.
    pub(super) async fn link(
        self: &Arc<Slot>,
        dialer: &Arc<Dialer>,
        to: Option<u64>,
        kind: u8,
    ) -> Result<Arc<Link>, Failure> {
        let attempt = {
            let mut state = self.state.lock();
            match &state.calls {
                Calls::Up(link) if link.alive() && !self.must_reintroduce(dialer, link, to, kind) => {
                    return Ok(link.clone());
                }
                Calls::Dialing(attempt) => attempt.clone(),
                Calls::Down { until } if Instant::now() < *until => {
                    return Err(self.unavailable(&state));
                }
                _ => {
                    let attempt = self.dial(dialer);
                    (state.calls, state.probing_since) = (Calls::Dialing(attempt.clone()), Some(Instant::now()));
                    attempt
                }
            }
        };
        attempt.await
    }

    /// Introductions may go to any node at this address, unless `to` names one. Two followers exchange no other
    /// calls, so without a new handshake they would keep each other's ids from before they joined.
    fn must_reintroduce(&self, dialer: &Dialer, link: &Link, to: Option<u64>, kind: u8) -> bool {
        (kind >= MEMBER_CALLS_FROM || to.is_some()) && link.outdated(dialer.identity().cluster, to, REINTRODUCE)
    }

    fn unavailable(&self, state: &State) -> Failure {
        let reason = state.last_error.as_deref().unwrap_or("It has not answered yet.");
        Failure::new(Code::Unavailable, format!("{} is unreachable. {reason}", self.address))
    }

    /// Dials in a separate task, so that a caller with a short timeout does not cancel the attempt for the others.
    fn dial(self: &Arc<Slot>, dialer: &Arc<Dialer>) -> Attempt {
        let (slot, dialer) = (self.clone(), dialer.clone());
        let task = tokio::spawn(async move {
            let mine = dialer.identity();
            let dialled = dialer.connect(&slot.address, &mine, None, Purpose::Calls, DIAL).await;
            let link = dialled.map(|(reader, sink, host)| {
                slot.met(&host);
                Arc::new(Link::start(&slot, reader, sink, mine.cluster, host))
            });
            slot.dialled(&link);
            link
        });
        let lost = |error| Failure::internal(format!("A connection attempt failed: {}.", task_failure(error)));
        async move { task.await.unwrap_or_else(|error| Err(lost(error))) }.boxed().shared()
    }

    fn dialled(&self, link: &Result<Arc<Link>, Failure>) {
        let mut state = self.state.lock();
        if !matches!(state.calls, Calls::Dialing(_)) {
            return; // closed meanwhile
        }
        match link {
            Ok(link) => {
                state.failures = 0;
                state.end_probe();
                state.calls = Calls::Up(link.clone());
            }
            Err(failure) => down(&mut state, &failure.message),
        }
    }

    /// The connection for calls ended without [`Slot::close`].
    pub(super) fn link_ended(&self, reason: &str) {
        let mut state = self.state.lock();
        // There may already be a new connection; then this one no longer matters.
        if matches!(&state.calls, Calls::Up(link) if !link.alive()) {
            down(&mut state, reason);
        }
    }

    /// Ends the connection for calls and any attempt at one.
    pub(super) fn close(&self) {
        let calls = std::mem::replace(&mut self.state.lock().calls, Calls::Down { until: Instant::now() });
        drop(calls);
        self.state.lock().probing_since = None;
    }

    pub(super) fn reset_backoff(&self) {
        if let Calls::Down { until } = &mut self.state.lock().calls {
            *until = Instant::now();
        }
    }

    /// Records which node answers at this address.
    pub(super) fn met(&self, host: &Host) {
        self.state.lock().host = Some(host.clone());
    }

    /// The cluster of the last node that answered at this address.
    pub(super) fn cluster(&self) -> Option<[u8; 16]> {
        self.state.lock().host.as_ref()?.cluster
    }

    /// The state machine of the last node that answered at this address.
    pub(super) fn machine(&self) -> Option<MachineType> {
        self.state.lock().host.as_ref()?.machine.clone()
    }

    /// Records an error of this address.
    pub(super) fn failed(&self, message: &str) {
        self.state.lock().last_error = Some(message.to_owned());
    }

    /// Records whether a call was answered.
    pub(super) fn called(&self, answered: bool) {
        self.state.lock().unanswered = (!answered).then(Instant::now);
    }

    /// Whether the last call got no answer, and ended `within` this time.
    pub(super) fn is_unanswered(&self, within: Duration) -> bool {
        self.state.lock().unanswered.is_some_and(|at| at.elapsed() < within)
    }

    /// Records that a ping was sent.
    pub(super) fn pinged(&self) {
        self.state.lock().probing_since.get_or_insert_with(Instant::now);
    }

    /// Records its answer.
    pub(super) fn ponged(&self) {
        let mut state = self.state.lock();
        if matches!(state.calls, Calls::Up(_)) {
            state.end_probe();
        }
    }

    /// See [`super::Peers::delay`].
    pub(super) fn delay(&self) -> Duration {
        let state = self.state.lock();
        let last = state.probed.filter(|(_, ended)| ended.elapsed() < DIAL).map(|(took, _)| took);
        last.max(state.probing_since.map(|since| since.elapsed())).unwrap_or_default()
    }

    /// Records the progress of a snapshot, `(bytes sent, total bytes)`; `None` when none is being sent.
    pub(super) fn snapshot_progress(&self, progress: Option<(u64, u64)>) {
        self.state.lock().snapshot = progress;
    }

    /// Smooths round-trip times as TCP does (RFC 6298: one eighth of each new sample).
    pub(super) fn round_trip(&self, sample: Duration) {
        let sample = sample.as_micros().clamp(1, u64::MAX as u128) as u64;
        let smoothed = match self.round_trip_us.load(Ordering::Relaxed) {
            0 => sample,
            old => (old * 7).saturating_add(sample).div_ceil(8),
        };
        self.round_trip_us.store(smoothed, Ordering::Relaxed);
    }

    /// Whether this slot is unused.
    pub(super) fn idle(&self) -> bool {
        self.streams.load(Ordering::Relaxed) == 0 && matches!(self.state.lock().calls, Calls::Down { .. })
    }

    pub(super) fn stats(&self) -> PeerStats {
        let state = self.state.lock();
        let calls = matches!(&state.calls, Calls::Up(link) if link.alive());
        let round_trip_us = self.round_trip_us.load(Ordering::Relaxed);
        let connected = calls || self.streams.load(Ordering::Relaxed) > 0;
        PeerStats {
            address: self.address.clone(),
            node: state.host.as_ref().map(|host| host.node),
            name: state.host.as_ref().map(|host| host.name.clone()),
            process: state.host.as_ref().map(|host| host.process),
            connected,
            last_error: state.last_error.clone(),
            round_trip_us: (connected && round_trip_us > 0).then_some(round_trip_us),
            snapshot: state.snapshot,
        }
    }
}

fn down(state: &mut State, reason: &str) {
    state.end_probe();
    state.failures = state.failures.saturating_add(1);
    state.last_error = Some(reason.to_owned());
    state.calls = Calls::Down { until: Instant::now() + RECONNECT.jittered(state.failures) };
}
