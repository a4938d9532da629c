//! How good a leader each voter would be: this replica's own grade, and the calls that ask for another's. They touch
//! neither its disk nor its consensus core, and renew no promise to a leader.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_base::error::{Code, Failure};
use serde::{Deserialize, Serialize};

use crate::node::core::Core;
use crate::node::leadership::quorum::Voters;
use crate::node::leadership::state::health::{Fitness, Grade};
use crate::node::monitoring::state::problems::Problem;
use crate::node::peers::{Call, Kind, Target};

/// An unfit member's report counts for this many election timeouts. It repeats it at least every three.
const REPORT_TIMEOUTS: u32 = 4;
/// A host that makes no progress for this long is stuck: far longer than any garbage collection.
const STUCK_HOST: Duration = Duration::from_secs(60);

/// The grades of the voters that answered, by their ids.
pub type Survey = BTreeMap<u64, Grade>;

/// Asks a voter for its grade, and for those of voters that the caller cannot reach.
pub struct AskFitness;

impl Call for AskFitness {
    const KIND: Kind = Kind::Fitness;
    type Request = Question;
    type Response = Grades;
}

/// The request of [`AskFitness`].
#[derive(Serialize, Deserialize)]
pub struct Question {
    /// The caller's own fitness.
    pub caller: Fitness,
    /// Voters that the caller cannot reach, and that the responder should ask in its place.
    pub relay_to: Vec<u64>,
}

/// The response to [`AskFitness`].
#[derive(Serialize, Deserialize)]
pub struct Grades {
    /// 0.6.0 sends and expects this field, but nobody reads it.
    pub unused: BTreeMap<u64, Fitness>,
    /// Of the responder, and of the voters that it has asked.
    pub grades: Survey,
}

/// This replica's grade. Fails if it is closing or not running.
pub fn grade(core: &Core) -> Result<Grade, Failure> {
    if core.shutdown.leaving.load(Ordering::Acquire) || core.is_closing() {
        return Err(Failure::new(Code::Unavailable, format!("{} is closing.", core.config.name)));
    }
    core.raft()?;
    let has_problem =
        [Problem::Machine, Problem::Diverged, Problem::LogDeleted].into_iter().any(|part| core.problems.has(part));
    let ceiling = if has_problem || core.applier.service.is_out() || is_host_stuck(core) {
        Grade::Impaired
    } else if core.health.probation().is_some() {
        Grade::OnProbation
    } else {
        Grade::Fit
    };
    Ok(Grade::from(core.health.fitness()).min(ceiling))
}

/// Whether the state machine in the host has spent a long time on one entry or migration.
pub fn is_host_stuck(core: &Core) -> bool {
    core.host.as_ref().and_then(|host| host.activity()).is_some_and(|(_, still)| still >= STUCK_HOST)
}

/// Answers [`AskFitness`] from the member `from`.
pub async fn answer(core: &Core, from: u64, question: Question) -> Result<Grades, Failure> {
    let raft = core.raft()?;
    let voters = Voters::of(core, &raft);
    if question.caller == Fitness::Unfit && voters.addresses().any(|(id, _)| id == from) {
        core.health.note_unfit(from, election_timeout(core) * REPORT_TIMEOUTS);
    }
    let own = grade(core)?;
    let mut grades = ask(core, &voters, |id| question.relay_to.contains(&id), &[], election_timeout(core) / 2).await;
    grades.insert(*raft.node_id(), own);
    Ok(Grades { unused: BTreeMap::new(), grades })
}

/// The grade of the voter `id`. Fails if it is unreachable or closing.
pub async fn grade_of(core: &Core, id: u64, address: &str, within: Duration) -> Result<Grade, Failure> {
    let grade = ask_one(core, id, address, &[], within).await?.remove(&id);
    grade.ok_or_else(|| Failure::new(Code::Corrupt, format!("{address} did not say how fit it is.")))
}

/// Asks all other voters. Takes up to an election timeout.
pub async fn survey(core: &Core, voters: &Voters) -> Survey {
    ask(core, voters, |_| true, &[], election_timeout(core)).await
}

/// Asks the working voters in `direct` about those that are missing from it. Takes up to an election timeout.
pub async fn survey_indirectly(core: &Core, voters: &Voters, direct: &Survey) -> Survey {
    let missing: Vec<u64> = voters.addresses().map(|(id, _)| id).filter(|id| !direct.contains_key(id)).collect();
    if missing.is_empty() {
        return Survey::new();
    }
    let works = |id| direct.get(&id).is_some_and(|grade| *grade >= Grade::OnProbation);
    let mut survey = ask(core, voters, works, &missing, election_timeout(core)).await;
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
    let target = Target::member(id, address);
    let question = Question { caller: core.health.fitness(), relay_to: relay_to.to_vec() };
    Ok(core.network.ask::<AskFitness>(target, question, within).await?.grades)
}

fn election_timeout(core: &Core) -> Duration {
    Duration::from_millis(core.config.election_timeout_ms)
}
