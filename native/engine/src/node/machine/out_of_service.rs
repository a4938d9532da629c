//! Reports that a replica has gone out of service or has returned, and fails the commands that it cannot answer.

use quorate_base::error::{Code, Failure};
use quorate_session::delivery;
use quorate_session::observer::StateProblem;

use crate::node::core::Core;
use crate::node::monitoring::state::event_log::Kind;

impl Core {
    /// Fails with `Unavailable` if clients are better served elsewhere.
    pub fn check_serving(&self) -> Result<(), Failure> {
        self.applier.service.check()?;
        self.health.check_serving()
    }
}

/// Tells the log, the events and the application about each change. Runs until dropped.
pub async fn report(core: &Core) {
    let mut causes = core.applier.service.subscribe();
    let mut reported = None;
    loop {
        let refusal = causes.borrow_and_update().refusal();
        if refusal != reported {
            announce(core, refusal.as_ref());
            reported = refusal;
        }
        // `core` keeps the sender alive.
        let _changed = causes.changed().await;
    }
}

fn announce(core: &Core, refusal: Option<&Failure>) {
    let group = core.config.of_group();
    let name = &core.config.name;
    let text = refusal.map_or("This server is in service again.", |refusal| &refusal.message);
    let term = core.leadership.borrow().term;
    core.diagnostics.events.note(Kind::Problem, term, text.to_owned());
    if refusal.is_none() {
        return tracing::info!("{group}{name}: {text}");
    }
    tracing::error!("{group}{name}: {text}");
    delivery::contain("The observer", || core.observer.state_problem(StateProblem::OutOfService, text));
}

/// While this replica is out of service, fails the commands that it would have to answer. The proposer sends none of
/// them meanwhile, but cannot do this itself, since it does not run while the node is still starting.
pub fn fail_commands(core: &Core) {
    let Some(refusal) = core.applier.service.refusal() else { return };
    let unknown = format!("The command was sent and may still take effect, but its result is unknown. {refusal}");
    let mut due = core.pending.abandon_sent(&Failure::new(Code::Timeout, unknown));
    due.extend(core.pending.refuse_all_unsent(&refusal));
    delivery::deliver(due, core.observer.as_ref());
}
