//! Finds out how good a successor a voter would be, as thoroughly as the reason for the transfer calls for.

use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use quorate_base::error::{Code, Failure};
use quorate_base::planted::{self, Defect};
use tokio::time::{Instant, timeout};

use super::Reason;
use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::leadership::state::health::{Bottleneck, Grade};
use crate::node::leadership::{fitness, quorum, trial, watchdog};
use crate::node::peers::Target;
use crate::node::peers::calls::{Ping, RunTrial};
use crate::node::peers::messages::Trial;

/// An operator's candidate has this long to answer: a slow server must not be mistaken for a dead one.
const REQUESTED_TIMEOUT_MIN: Duration = Duration::from_secs(2);
const REQUESTED_TIMEOUT_MAX: Duration = Duration::from_secs(10);
/// How long a trial may take, in periods.
const TRIAL_PERIODS: u32 = 4;
/// A preferred leader must store this many entries in a row in time. One may be luck.
const PROBES: u32 = 3;
/// It may take a period divided by this longer than the quorum: half of what makes a leader slow (`bottleneck`).
const PROBE_SLACK_DIVISOR: u32 = 5;

/// The grade of the voter `id`. Fails with the objection to it if it has none.
pub async fn grade(core: &Core, raft: &RaftNode, reason: Reason, id: u64, address: &str) -> Result<Grade, Failure> {
    let asked = Instant::now();
    let grade = match reason {
        Reason::Slow(cause, trial) => return run_trial(core, id, address, trial, cause == Bottleneck::Link(id)).await,
        Reason::Requested => return grade_on_request(core, raft, id, address).await,
        _ => fitness::grade_of(core, id, address, Duration::from_millis(core.config.election_timeout_ms)).await,
    };
    let grade = grade.map_err(no_answer)?;
    if reason == Reason::Rebalancing && grade == Grade::Fit && !planted::is(Defect::FailbackWithoutEvidence) {
        let round_trip = asked.elapsed();
        for _ in 0..PROBES {
            probe(core, raft, id, round_trip).await?;
        }
        check_link(core, id, address).await?;
    }
    Ok(grade)
}

/// An operator may choose any server that answers and can store an entry, even one that has begun to close.
async fn grade_on_request(core: &Core, raft: &RaftNode, id: u64, address: &str) -> Result<Grade, Failure> {
    let within = core.call_timeout().clamp(REQUESTED_TIMEOUT_MIN, REQUESTED_TIMEOUT_MAX);
    let introduction = core.network.ask::<Ping>(Target::member(id, address), (), within);
    let (grade, introduction) = tokio::join!(biased; fitness::grade_of(core, id, address, within), introduction);
    let grade = grade.or(introduction.map(|()| Grade::Impaired)).map_err(no_answer)?;
    // If the leader cannot commit at all, a transfer may be the way out.
    if grade > Grade::Unfit
        && let Some(index) = write_test_entry(raft, within).await
        && !is_stored(raft, id, index, within).await
    {
        return Err(objection("does not store new entries: it is far behind, or its disk is stalled or failing."));
    }
    Ok(grade)
}

/// The `reporter` of a congested link is the last resort, because this server would then depend on that link.
async fn run_trial(core: &Core, id: u64, address: &str, trial: Trial, reporter: bool) -> Result<Grade, Failure> {
    let within = watchdog::period(core) * if reporter { 1 } else { TRIAL_PERIODS };
    match core.network.ask::<RunTrial>(Target::member(id, address), trial, within).await {
        Ok(true) if reporter => Ok(Grade::OnProbation),
        Ok(true) => Ok(Grade::Fit),
        Ok(false) | Err(_) => Err(objection("would not be much faster.")),
    }
}

/// Checks that the link to the voter `id` carries a load. Test entries are too small to show that it is narrow.
async fn check_link(core: &Core, id: u64, address: &str) -> Result<(), Failure> {
    let load = Bytes::from(vec![0; trial::BYTES_MIN]);
    match trial::try_link(core, id, address, watchdog::period(core), load).await {
        Some(_) => Ok(()),
        None => Err(objection("has a slow link to this server, or a slow disk. Check its network and its disk.")),
    }
}

/// Checks that the voter `id` stores a new entry about as fast as a quorum does. Its own grade cannot show that: a disk
/// with nothing to write looks fast.
async fn probe(core: &Core, raft: &RaftNode, id: u64, round_trip: Duration) -> Result<(), Failure> {
    let began = Instant::now();
    let Some(index) = write_test_entry(raft, core.call_timeout()).await else {
        return Err(objection("could not be tested, because the test entry was not committed."));
    };
    let allowed = began.elapsed() + round_trip + watchdog::period(core) / PROBE_SLACK_DIVISOR;
    if is_stored(raft, id, index, allowed).await {
        return Ok(());
    }
    Err(objection("stores entries much more slowly than the other servers. Check its disk and its network."))
}

/// Commits an entry without effect, and returns its log index.
async fn write_test_entry(raft: &RaftNode, within: Duration) -> Option<u64> {
    Some(timeout(within, raft.write_blank()).await.ok()?.ok()?.log_id.index)
}

/// Whether the voter `id` gets the log entry `index` onto its disk in time.
async fn is_stored(raft: &RaftNode, id: u64, index: u64, within: Duration) -> bool {
    let mut metrics = raft.data_metrics();
    let has_entry = || quorum::matched(raft).get(&id).is_some_and(|matched| *matched >= index);
    let stored = async { while !has_entry() && WatchReceiver::changed(&mut metrics).await.is_ok() {} };
    timeout(within, stored).await.is_ok() && has_entry()
}

fn no_answer(failure: Failure) -> Failure {
    objection(format!("does not answer. {failure}"))
}

/// What speaks against a successor with this `grade`.
pub fn objection_to(grade: Grade) -> Failure {
    objection(match grade {
        Grade::Unfit => "has a disk that is stalled or failing.",
        Grade::Impaired => "has a state machine that does not work; see its status.",
        Grade::Doubtful => "was slow or failing a moment ago.",
        Grade::OnProbation => "was slow as the leader, and has not recovered yet.",
        Grade::Fit => "would have no quorum without this server.",
    })
}

/// `text` continues a sentence that begins with the server's name.
fn objection(text: impl Into<String>) -> Failure {
    Failure::new(Code::Membership, text)
}
