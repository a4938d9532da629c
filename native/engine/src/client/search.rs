//! Looks for a gateway that reaches the partitions which the current one does not.
//!
//! Candidates are probed over a second connection while the first keeps working. A partition that is down everywhere
//! therefore costs the client neither its connection nor its cursors.

use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::time::{sleep, timeout};

use super::dial::{Dialer, Dialled};
use super::probes::{PROBE_TIMEOUT, numbers, probe};
use super::state::State;
use crate::base::error::Failure;
use crate::protocol::{Request, Response};

/// The pause after a search without a result doubles from the first of these to the second.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Returns the address of a better gateway, once the client needs one and there is one.
pub async fn better_gateway(state: &State, dialer: &Dialer<'_>) -> String {
    let mut pause = PAUSE_MIN;
    loop {
        if unreachable(state) == 0 {
            pause = PAUSE_MIN;
            state.probed.notified().await;
            continue;
        }
        // One address may stand for all members.
        let members = state.view.borrow().gateway().map_or(0, |welcome| welcome.description.members.len());
        let addresses = dialer.addresses();
        // All at once, so that silent servers do not delay the others.
        let mut trials = FuturesUnordered::new();
        for turn in 0..addresses.len().max(members) {
            let index = turn % addresses.len();
            trials.push(is_better(state, dialer, &addresses[index]).map(move |better| better.then_some(index)));
        }
        while let Some(found) = trials.next().await {
            if let Some(index) = found {
                return addresses[index].clone();
            }
        }
        sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

fn unreachable(state: &State) -> u128 {
    state.probes.lock().unreachable()
}

/// The partitions in which the client has watches, a session or requests.
fn in_use(state: &State) -> u128 {
    let written = state.windows().filter(|one| *one.session_writes.borrow() > 0 || one.pending.in_flight().0 > 0);
    let written: u128 = written.map(|window| 1u128 << window.partition).sum();
    let (routes, watched) = (state.routes(), state.watches.lock().partitions());
    written | watched | state.reads.lock().waiting_for(&routes, Duration::ZERO)
}

/// A candidate must not lose a partition that works here, or the client would go back and forth.
async fn is_better(state: &State, dialer: &Dialer<'_>, address: &str) -> bool {
    let current = state.view.borrow().gateway().map(|welcome| welcome.server.clone());
    let trial = async {
        let candidate = dialer.dial(address).await?;
        if current.as_ref() == Some(&candidate.2.server) {
            return Ok(false);
        }
        let asked = (unreachable(state) | in_use(state)) & !1;
        let reached = reached(state, candidate, asked).await?;
        // Looked up again, because a partition that has just elected a leader is no reason to move.
        sleep(if reached & unreachable(state) == 0 { Duration::ZERO } else { PAUSE_MIN }).await;
        let missing = unreachable(state);
        Ok::<_, Failure>(reached & missing != 0 && asked & !missing & !reached == 0)
    };
    match timeout(PROBE_TIMEOUT * 2, trial).await {
        Ok(Ok(better)) => return better,
        Ok(Err(failure)) => tracing::debug!("{address} cannot replace the gateway: {failure}"),
        Err(_) => tracing::debug!("{address} cannot replace the gateway: it did not answer in time."),
    }
    false
}

/// Those of the partitions `asked` that answer through `candidate`.
async fn reached(state: &State, candidate: Dialled, asked: u128) -> Result<u128, Failure> {
    let (mut inbound, mut outbound, welcome) = candidate;
    let (mut open, mut reached) = (0, 0);
    for query in numbers(asked).filter_map(|number| probe(&welcome.routes, state.id, number)) {
        outbound.push(&Request::Read(query))?;
        open += 1;
    }
    outbound.flush().await?;
    while open > 0 {
        let response: Response = inbound.next().await?;
        if let Response::Read(id, outcome) = response {
            open -= 1;
            let number = numbers(asked).find(|number| u64::from(*number) == id && matches!(outcome, Some(Ok(_))));
            reached |= number.map_or(0, |number| 1u128 << number);
        }
    }
    Ok(reached)
}
