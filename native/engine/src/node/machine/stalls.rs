//! Reports a state machine in the host that does not finish an entry or a migration. Consensus goes on meanwhile, so
//! nothing else would show why requests time out.

use std::time::Duration;

use quorate_base::error::{Code, Failure};
use quorate_base::runtime::aligned;
use quorate_session::delivery;
use quorate_session::observer::StateProblem;

use crate::hosted::Activity;
use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Longer than a garbage collection, and than a request waits by default.
const ENTRY_PATIENCE: Duration = Duration::from_secs(10);
/// All servers migrate at once, so the whole cluster is silent meanwhile.
const MIGRATION_PATIENCE: Duration = Duration::from_secs(3);

/// Runs until dropped.
pub async fn run(core: &Core) {
    let Some(host) = &core.host else { return std::future::pending().await };
    let mut reported = None;
    loop {
        aligned::tick(POLL_INTERVAL).await;
        // A server that is out of service has a more precise report.
        let stall = host.activity().filter(|(activity, still)| *still >= patience(*activity));
        let stuck = stall.map(|(activity, _)| activity).filter(|_| !core.applier.service.is_out());
        if std::mem::replace(&mut reported, stuck) != stuck {
            report(core, stuck);
        }
    }
}

fn patience(activity: Activity) -> Duration {
    match activity {
        Activity::Applying(_) => ENTRY_PATIENCE,
        Activity::Migrating(_) => MIGRATION_PATIENCE,
    }
}

/// The problem has no duration in it, so that it is recorded once. The status adds that.
fn report(core: &Core, stuck: Option<Activity>) {
    let group = core.config.of_group();
    let name = &core.config.name;
    let message = match stuck {
        None => {
            core.problems.clear(Problem::Stuck);
            return tracing::info!("{group}The state machine of {name} is no longer stuck.");
        }
        Some(activity @ Activity::Applying(_)) => format!(
            "The state machine of {name} is stuck {activity}; its log shows where. Restart it with code that gets past \
             that entry (see docs/operations.md)."
        ),
        Some(activity @ Activity::Migrating(_)) => format!(
            "The state machine of {name} is {activity}, and applies no entries meanwhile. Wait: a restart begins the \
             migration again."
        ),
    };
    tracing::warn!("{group}{message} {}", core.slow_activity().unwrap_or_default());
    core.problems.set(Problem::Stuck, Failure::new(Code::Unavailable, message.clone()));
    delivery::contain("The observer", || core.observer.state_problem(StateProblem::Stuck, &message));
}
