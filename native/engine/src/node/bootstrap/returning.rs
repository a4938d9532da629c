//! Starts a member whose data directory is a copy, which may lack entries and votes that the member once acknowledged.
//!
//! Until it has decided, the node introduces itself as one without a cluster, so it neither votes nor acknowledges
//! anything. It collects what the other servers know ([`evidence`]), and then resumes, joins under a new id, or waits
//! ([`verdict`]). None of these changes the voters without a committed membership change.

pub mod evidence;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod verdict;

use std::sync::Arc;
use std::time::Duration;

use quorate_base::datadir::NodeIdentity;
use quorate_base::error::{Code, Failure};
use quorate_base::planted::{self, Defect};
use quorate_session::partitions::GROUP_PREFIX;
use tokio::time::{Instant, sleep};

use self::evidence::{Answer, Former};
use self::verdict::{Doubt, Verdict};
use crate::node::bootstrap::{startup, survivor};
use crate::node::core::Core;
use crate::node::membership::removal_check::removed_error;
use crate::node::monitoring::state::problems::Problem;

/// How long a missing proof is waited for when there is a way to continue without it. Longer than the backoff of a
/// connection, so that one failed attempt does not cost a server its id.
const GRACE: Duration = Duration::from_secs(3);

/// Returns when this node has an identity: at once, unless its directory is a copy of a member's. Fails with `Io`.
pub async fn run(core: &Arc<Core>) -> Result<(), Failure> {
    let Some(mut former) = Former::read(core).await? else { return Ok(()) };
    core.problems.clear(Problem::Bootstrap);
    tracing::warn!(
        "{} is a copy of the data directory of {} (its LOCK file was replaced). Before this server votes, it checks \
         with the other members that the copy is up to date.",
        core.config.data_dir.display(),
        former.identity.name
    );
    // A partition has no configuration of its own from which to tell that it is part of a clone.
    let undecided = |server: Arc<Core>| server.identity.read().cluster.is_none();
    while core.config.is_partition() && core.parent.upgrade().is_some_and(undecided) {
        sleep(Duration::from_millis(core.config.retry_ms)).await;
    }
    let mut possible_since: Option<Instant> = None;
    loop {
        let answers = evidence::collect(core, &mut former).await;
        let verdict = match verdict::decide(&former, &answers) {
            Verdict::Removed(_) if core.config.read_replica => Verdict::Rejoin,
            verdict => verdict,
        };
        // Answers are given at different moments, so a member that resumes in between looks outdated for one round.
        let may_pass = matches!(verdict::doubt(&former, &answers), Some(Doubt::Silent(_) | Doubt::Unreliable(_)));
        let possible = may_pass && !matches!(verdict, Verdict::Wait(_));
        possible_since = possible.then(|| possible_since.unwrap_or_else(Instant::now));
        let premature = possible_since.is_some_and(|since| since.elapsed() < GRACE);
        match verdict {
            _ if premature => {}
            Verdict::Resume => break resume(core, &former, &answers).await?,
            Verdict::Rejoin => {
                tracing::warn!("The copy may lack entries that this server acknowledged, so it joins under a new id.");
                break startup::adopt(core, former.identity.cluster)?;
            }
            Verdict::Removed(members) => {
                let failure = removed_error(core, &members);
                core.wait_for(failure.message.clone());
                core.refuse_unsent(&failure);
                core.problems.clear(Problem::Copied);
                core.problems.set(Problem::TakenOut, failure);
            }
            Verdict::Wait(doubt) => {
                let sentence = explain(core, &doubt);
                core.problems.set(Problem::Copied, Failure::new(Code::Unavailable, sentence.clone()));
                core.wait_for(sentence);
            }
        }
        sleep(Duration::from_millis(core.config.retry_ms)).await;
    }
    core.problems.clear(Problem::Copied);
    core.problems.clear(Problem::TakenOut);
    Ok(())
}

/// Why the server waits, and the commands with which the operator can continue.
fn explain(core: &Arc<Core>, doubt: &Doubt) -> String {
    let server = core.parent.upgrade().unwrap_or_else(|| core.clone());
    let directory = server.config.data_dir.display();
    let confirm = format!(
        "If it was copied while its server was stopped, and the original has not been started since, stop this server, \
         run `quorate confirm-copy {directory} --force` and start it again. Otherwise restart"
    );
    let (reason, first) = match doubt {
        Doubt::Twin(address) => {
            return format!(
                "This data directory is a copy of that of the server {:?}, which runs at {address}. Stop one of \
                 the two.",
                core.config.name
            );
        }
        Doubt::Unlisted(addresses) => {
            return format!(
                "This data directory was copied from a cluster that runs at {addresses}, which this server's \
                 configuration does not list. To replace the member {:?} of that cluster, list those servers and \
                 restart. To create a separate cluster, use `quorate backup` and `quorate restore`.",
                core.config.name
            );
        }
        Doubt::Outdated => ("It is out of date or incomplete, so it needs a majority of the others.".into(), "Restart"),
        Doubt::Unclean => ("It was not made after a clean shutdown.".into(), &*confirm),
        Doubt::Silent(names) => (format!("Waiting for {names} to answer, with the data they had."), &*confirm),
        Doubt::Unreliable(names) => (format!("{names} cannot tell: their copies may be out of date."), &*confirm),
        Doubt::OnlyReplica => ("There is no other replica to compare it with.".into(), &*confirm),
    };
    let last_resort = match core.config.group.as_ref().and_then(|group| group.strip_prefix(GROUP_PREFIX)) {
        Some(number) => format!("`quorate recover --partition {number}`"),
        None => format!("`quorate recover {directory} --force`, on the one server that has the newest log"),
    };
    // Whatever has resumed is newer than its original, so the advice covers only what still waits.
    let newest = match core.config.group {
        Some(_) => format!("with an up-to-date copy of {}, and confirm that", core.config.data_dir.display()),
        None => "on the directory that it last ran on".into(),
    };
    format!(
        "This data directory is a copy that may lack entries this server acknowledged. {reason} {first} this server \
         {newest}. If there is none, stop all servers and create a new cluster with {last_resort}."
    )
}

/// Continues under the former identity.
async fn resume(core: &Arc<Core>, former: &Former, answers: &[Answer]) -> Result<(), Failure> {
    let NodeIdentity { node, name, incarnation, .. } = &former.identity;
    if planted::is(Defect::CopyContinuesAlone) && answers.iter().all(|one| one.copy.is_some() && one.node < *node) {
        let members = former.membership.nodes().map(|(id, member)| (*id, member.clone()));
        survivor::force_single_voter(core, *node, members.collect()).await?;
    }
    tracing::info!("The copy is up to date; {name} is resuming from it.");
    // In this order, see `startup::settle`.
    let mut data = core.data.lock();
    let mut identity = core.identity.write();
    let stored = NodeIdentity { incarnation: incarnation + 1, ..former.identity.clone() };
    startup::become_member(core, &mut data, &mut identity, &stored)
}
