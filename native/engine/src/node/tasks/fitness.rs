//! Asks the other voters how fit they are. The call touches neither their disks nor their consensus cores, and renews
//! no promise to a leader.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use crate::base::error::{Code, Failure};
use crate::base::machine::Outcome;
use crate::node::core::Core;
use crate::node::state::health::Fitness;
use crate::node::state::messages::{CAN_LEAD, FITNESS, decode, encode};
use crate::node::tasks::handover;
use crate::node::tasks::quorum::Voters;

/// An unfit member's report counts for this many election timeouts. It repeats it at least every three.
const REPORT_TIMEOUTS: u32 = 4;

/// The fitness of the voters that answered, by their ids.
pub type Survey = BTreeMap<u64, Fitness>;

/// The body of [`FITNESS`]. The response is a [`Survey`] that includes the responder.
#[derive(Serialize, Deserialize)]
struct Question {
    /// The caller's own fitness.
    caller: Fitness,
    /// Voters that the caller cannot reach, and that the responder should ask in its place.
    relay_to: Vec<u64>,
}

/// Answers [`FITNESS`] from the member `from`.
pub async fn answer(core: &Core, from: u64, body: &[u8]) -> Outcome {
    let (question, raft): (Question, _) = (decode(body)?, core.raft()?);
    let (voters, timeout) = (Voters::of(core, &raft), Duration::from_millis(core.config.election_timeout_ms));
    if question.caller == Fitness::Unfit && voters.addresses().any(|(id, _)| id == from) {
        core.health.note_unfit(from, timeout * REPORT_TIMEOUTS);
    }
    let own = match (handover::is_eligible(core)?, core.health.fitness()) {
        (false, Fitness::Fit) => Fitness::Doubtful,
        (_, fitness) => fitness,
    };
    let mut survey = ask(core, &voters, |id| question.relay_to.contains(&id), &[], timeout / 2).await;
    survey.insert(*raft.node_id(), own);
    encode(&survey)
}

/// Asks all other voters. Takes up to an election timeout.
pub async fn survey(core: &Core, voters: &Voters) -> Survey {
    ask(core, voters, |_| true, &[], Duration::from_millis(core.config.election_timeout_ms)).await
}

/// Asks the fit voters in `direct` about those that are missing from it. Takes up to an election timeout.
pub async fn survey_indirectly(core: &Core, voters: &Voters, direct: &Survey) -> Survey {
    let missing: Vec<u64> = voters.addresses().map(|(id, _)| id).filter(|id| !direct.contains_key(id)).collect();
    if missing.is_empty() {
        return Survey::new();
    }
    let within = Duration::from_millis(core.config.election_timeout_ms);
    let mut survey = ask(core, voters, |id| direct.get(&id) == Some(&Fitness::Fit), &missing, within).await;
    survey.retain(|id, _| missing.contains(id));
    survey
}

async fn ask(core: &Core, voters: &Voters, whom: impl Fn(u64) -> bool, relay_to: &[u64], within: Duration) -> Survey {
    let asked: Vec<_> = voters.addresses().filter(|(id, _)| whom(*id)).collect();
    let mut calls = Vec::new();
    for (id, address) in asked {
        calls.push(ask_one(core, id, address, relay_to, within));
    }
    // A voter that does not answer is left out.
    join_all(calls).await.into_iter().flatten().flatten().collect()
}

async fn ask_one(core: &Core, id: u64, address: &str, relay_to: &[u64], within: Duration) -> Result<Survey, Failure> {
    let question = encode(&Question { caller: core.health.fitness(), relay_to: relay_to.to_vec() })?;
    match core.network.peers.call(address, Some(id), FITNESS, question, within).await {
        // An older release knows only whether its state machine has failed.
        Err(failure) if failure.code == Code::Invalid => {
            let response = core.network.peers.call(address, Some(id), CAN_LEAD, Bytes::new(), within).await;
            Ok(Survey::from([(id, if handover::fitness(response)? { Fitness::Fit } else { Fitness::Doubtful })]))
        }
        response => decode(&response?),
    }
}
