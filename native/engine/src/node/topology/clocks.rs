//! Has the leader compare the voters' wall clocks with its own.
//!
//! Consensus and TTLs do not depend on them. But every entry has its leader's time, which decides when schedules run,
//! when keys with a fixed expiry end, and which state a time in the past means.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_base::error::Failure;
use quorate_base::runtime::aligned;
use quorate_base::runtime::chance::wall_ms;
use tokio::time::Instant;

use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;
use crate::node::peers::members::Contact;
use crate::node::peers::{Call, Kind, members};

const INTERVAL: Duration = Duration::from_secs(5);
/// Clocks that are synchronized at all differ by far less.
const DIFFERENCE_MS_MAX: u64 = 1_000;

/// Asks a server for its wall-clock time, in ms since 1970.
pub struct ReadClock;

impl Call for ReadClock {
    const KIND: Kind = Kind::Clock;
    type Request = ();
    type Response = u64;
}

/// Answers [`ReadClock`].
pub fn answer() -> u64 {
    wall_ms()
}

/// Runs until dropped. Groups share their node's clock, and those of a simulation differ on purpose.
pub async fn run(core: &Core) {
    while core.config.group.is_none() && core.surroundings.is_none() {
        aligned::tick(INTERVAL).await;
        let differences = if core.leads() { compare_all(core).await } else { Vec::new() };
        if differences.is_empty() {
            core.problems.clear(Problem::Clock);
            continue;
        }
        let problem = Failure::invalid(format!(
            "The servers' clocks differ: {}. Schedules, :expires-at and exports at a time follow whichever server \
             leads. Synchronize the clocks, for example with NTP.",
            differences.join(", ")
        ));
        if !core.problems.has(Problem::Clock) {
            tracing::warn!("{problem}");
        }
        core.problems.update(Problem::Clock, problem);
    }
    std::future::pending().await
}

async fn compare_all(core: &Core) -> Vec<String> {
    let voters = members::other_voters(&core.config, &core.applier.membership());
    let comparisons = Vec::from_iter(voters.into_iter().map(|voter| compare(core, voter)));
    join_all(comparisons).await.into_iter().flatten().collect()
}

/// How the clock of `voter` differs, if it does. One that is down does not say.
async fn compare(core: &Core, voter: Contact) -> Option<String> {
    let name = &voter.name;
    let asked = Instant::now();
    let asked_ms = wall_ms();
    let answer = core.network.ask::<ReadClock>(voter.target(), (), core.call_timeout()).await;
    let its_ms = answer.inspect_err(|failure| tracing::trace!("{name} did not tell its time: {failure}")).ok()?;
    let difference = difference(asked_ms, asked_ms + asked.elapsed().as_millis() as u64, its_ms)?;
    Some(format!("{name} is {difference} {}", core.config.name))
}

/// It read its clock at some time between the question and the answer, so a slow link is no difference.
fn difference(asked_ms: u64, answered_ms: u64, its_ms: u64) -> Option<String> {
    let (ms, side) = match its_ms.checked_sub(answered_ms) {
        Some(ahead) => (ahead, "ahead of"),
        None => (asked_ms.saturating_sub(its_ms), "behind"),
    };
    (ms > DIFFERENCE_MS_MAX).then(|| format!("{} s {side}", ms.saturating_add(500) / 1_000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_round_trip_cannot_explain_is_a_difference() {
        let differences = [7_990, 9_000, 12_000, 16_000, 17_990].map(|its_ms| difference(10_000, 15_000, its_ms));
        assert_eq!(differences.map(Option::unwrap_or_default), ["2 s behind", "", "", "", "3 s ahead of"]);
    }
}
