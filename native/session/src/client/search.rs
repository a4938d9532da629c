//! Looks for a gateway that reaches the partitions which the current one does not, or that is much faster.
//!
//! Candidates are probed over a second connection while the first keeps working. A partition that is down or slow
//! everywhere therefore costs the client neither its connection nor its cursors.

use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use quorate_base::error::Failure;
use quorate_base::runtime::backoff::Backoff;
use quorate_base::runtime::cooldown::Cooldown;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::dial::{Dialer, Dialled};
use super::probes::{PROBE_TIMEOUT, numbers, probe};
use super::state::State;
use crate::partitions::ROOT_GROUP;
use crate::protocol::{Request, Response, Write};

/// After a search without a result.
const PAUSE: Backoff = Backoff { first: Duration::from_secs(1), longest: Duration::from_secs(30) };
/// A candidate must be this many times as fast as a slow gateway.
const MARGIN: u32 = 3;
/// It must be so this many times in a row. One probe may be lucky, and find a busy server between two batches.
const FAST_ROUNDS: u32 = 3;

/// After leaving a slow gateway, a client stays with the next one for the first of these. That doubles up to the second
/// while it keeps moving: on a saturated cluster, every gateway looks slower than the one that was idle a moment ago.
const STAY_MIN: Duration = Duration::from_secs(30);
const STAY_MAX: Duration = Duration::from_secs(600);

/// A partition that keeps losing its quorum answers any server now and then. So a client that has recently left a
/// gateway for an unreachable partition does so again only if a candidate answers for this long while the
/// gateway does not.
const CONFIRMATION: Duration = PROBE_TIMEOUT.saturating_mul(2);

/// A client's recent moves, which make the next ones rarer. They outlive the connections.
pub struct Moves {
    /// How soon it may next leave a gateway that is merely slow.
    slow: Cooldown,
    /// When it last left one that could not reach a partition.
    unreachable: Option<Instant>,
}

impl Default for Moves {
    fn default() -> Moves {
        Moves { slow: Cooldown::new(STAY_MIN, STAY_MAX), unreachable: None }
    }
}

impl Moves {
    fn moved(&mut self, now: Instant) {
        if self.slow.end().is_some_and(|end| now >= end + STAY_MAX) {
            self.slow.reset();
        }
        self.slow.start(now);
    }
}

/// What is wrong with some partitions at the current gateway.
#[derive(Clone, Copy)]
enum Symptom {
    Unreachable,
    Slow,
}

impl Symptom {
    /// The partitions that have it.
    fn partitions(self, state: &State) -> u128 {
        match self {
            Symptom::Unreachable => state.probes.lock().unreachable(),
            // A client that is behind its own data would only have to transfer it again.
            Symptom::Slow if state.is_busy() || !state.has_leader() => 0,
            Symptom::Slow => state.probes.lock().slow(),
        }
    }
}

/// A gateway to move to.
pub struct Better {
    pub address: String,
    /// What is wrong with the current one.
    pub reason: String,
}

/// Returns once the client needs a better gateway and there is one.
pub async fn better_gateway(state: &State, dialer: &Dialer<'_>, moves: &mut Moves) -> Better {
    let stay_until = moves.slow.end().unwrap_or_else(Instant::now);
    let confirm_until = moves.unreachable.map(|moved| moved + STAY_MAX);
    tokio::select! {
        biased;
        address = search(state, dialer, Symptom::Unreachable, confirm_until) => {
            moves.unreachable = Some(Instant::now());
            Better { address, reason: state.probes.lock().problem().unwrap_or_default() }
        }
        address = sleep_until(stay_until).then(|()| search(state, dialer, Symptom::Slow, None)) => {
            moves.moved(Instant::now());
            let groups = names(state.probes.lock().slow());
            let reason = format!("It is slow for {groups}, and {address} answers much faster.");
            Better { address, reason }
        }
    }
}

/// The groups in `partitions`, for a message.
fn names(partitions: u128) -> String {
    let name = |number| if number == ROOT_GROUP { "the root group".into() } else { format!("partition {number}") };
    numbers(partitions).map(name).collect::<Vec<String>>().join(", ")
}

/// Before `confirm_until`, a candidate needs a [`CONFIRMATION`].
async fn search(state: &State, dialer: &Dialer<'_>, symptom: Symptom, confirm_until: Option<Instant>) -> String {
    let mut searches = 1;
    loop {
        let idle_since = Instant::now();
        while symptom.partitions(state) == 0 {
            state.probed.notified().await;
        }
        // The symptoms of an overloaded cluster come and go, and all its clients have them.
        if idle_since.elapsed() > PAUSE.after(searches) {
            searches = 1;
        }
        // One address may stand for all members.
        let members = state.view.borrow().gateway().map_or(0, |welcome| welcome.description.members.len());
        let addresses = dialer.addresses();
        let confirmation = if confirm_until > Some(Instant::now()) { CONFIRMATION } else { Duration::ZERO };
        // All at once, so that silent servers do not delay the others.
        let mut trials = FuturesUnordered::new();
        for turn in 0..addresses.len().max(members) {
            let index = turn % addresses.len();
            let trial = is_better(state, dialer, &addresses[index], symptom, confirmation);
            trials.push(trial.map(move |better| better.then_some(index)));
        }
        while let Some(found) = trials.next().await {
            if let Some(index) = found {
                return addresses[index].clone();
            }
        }
        sleep(PAUSE.after(searches)).await;
        searches += 1;
    }
}

/// The partitions in which the client has watches, a session or requests.
fn in_use(state: &State) -> u128 {
    let written = state.windows().filter(|one| *one.session_writes.borrow() > 0 || one.pending.in_flight().0 > 0);
    let written: u128 = written.map(|window| 1u128 << window.partition).sum();
    let routes = state.routes();
    let watched = state.watches.lock().partitions();
    written | watched | state.reads.lock().waiting_for(&routes, Duration::ZERO)
}

/// A candidate must not lose a partition that works here, or the client would go back and forth.
async fn is_better(
    state: &State,
    dialer: &Dialer<'_>,
    address: &str,
    symptom: Symptom,
    confirmation: Duration,
) -> bool {
    let current = state.view.borrow().gateway().map(|welcome| welcome.server.clone());
    let trial = async {
        let mut candidate = dialer.dial(address).await?;
        if current.as_ref() == Some(&candidate.2.server) {
            return Ok(false);
        }
        let (asked, limit) = match symptom {
            Symptom::Unreachable => ((symptom.partitions(state) | in_use(state)) & !1, PROBE_TIMEOUT * 2),
            Symptom::Slow => (symptom.partitions(state) | in_use(state), state.probes.lock().latency() / MARGIN),
        };
        let rounds = if matches!(symptom, Symptom::Slow) { FAST_ROUNDS } else { 1 };
        let mut reached = asked;
        for _ in 0..rounds {
            reached = answered(state, &mut candidate, reached, Instant::now() + limit).await?;
            // A late answer could be taken for one of the next round.
            if reached != asked {
                break;
            }
        }
        // Looked up again, because a partition that has just elected a leader is no reason to move.
        sleep(if reached & symptom.partitions(state) == 0 { Duration::ZERO } else { PAUSE.first }).await;
        let affected = symptom.partitions(state);
        let working = asked & !affected & !Symptom::Unreachable.partitions(state);
        let mut gained = if working & !reached == 0 { reached & affected } else { 0 };
        let confirmed_at = Instant::now() + confirmation;
        while gained != 0 && Instant::now() < confirmed_at {
            gained = answered(state, &mut candidate, gained, Instant::now() + limit).await?;
            sleep(PAUSE.first).await;
            gained &= symptom.partitions(state);
        }
        Ok::<_, Failure>(gained != 0)
    };
    match timeout(PROBE_TIMEOUT * 2 + confirmation, trial).await {
        Ok(Ok(better)) => return better,
        Ok(Err(failure)) => tracing::debug!("{address} cannot replace the gateway: {failure}"),
        Err(_) => tracing::debug!("{address} cannot replace the gateway: it did not answer in time."),
    }
    false
}

/// Those of the partitions `asked` that answer through `candidate` before `deadline`. Where the client's writes fail,
/// only a write counts: it refreshes its registration.
async fn answered(state: &State, candidate: &mut Dialled, asked: u128, deadline: Instant) -> Result<u128, Failure> {
    let (inbound, outbound, welcome) = candidate;
    let written = asked & state.probes.lock().unwritable();
    let writes = numbers(written).map(|number| Request::Write(number, Write::Register));
    let read = |number| probe(&welcome.routes, state.config.machine, state.id, number).map(Request::Read);
    let mut open = 0;
    for request in writes.chain(numbers(asked & !written).filter_map(read)) {
        outbound.push(&request)?;
        open += 1;
    }
    outbound.flush().await?;
    let mut reached = 0;
    while open > 0
        && let Ok(response) = timeout_at(deadline, inbound.next::<Response>()).await
    {
        let (id, succeeded) = match response? {
            Response::Read(id, outcome) => (id, matches!(outcome, Some(Ok(_)))),
            Response::Written(number, result) => (u64::from(number), result.is_ok()),
            _ => continue,
        };
        open -= 1;
        let number = numbers(asked).find(|number| u64::from(*number) == id && succeeded);
        reached |= number.map_or(0, |number| 1u128 << number);
    }
    Ok(reached)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_keeps_moving_stays_ever_longer_until_it_has_settled() {
        let mut moves = Moves::default();
        let mut now = Instant::now();
        for (idle, stay) in [(0, 30), (5, 60), (0, 120), (0, 240), (599, 480), (0, 600), (0, 600), (600, 30)] {
            now += Duration::from_secs(idle);
            moves.moved(now);
            assert_eq!(moves.slow.end().unwrap() - now, Duration::from_secs(stay));
            now += Duration::from_secs(stay);
        }
    }
}
