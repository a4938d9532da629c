//! Decides whether a host may show its state, and act as the leader.
//!
//! After a start, the state passes through the past until the log is replayed. A watch that saw it would repeat effects
//! that were settled long ago, and so would a leader that has not applied its predecessor's entries.

use quorate_base::edn::Edn;
use quorate_session::delivery;

use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;

/// With any of these, a server does not get through its log by itself.
const OBSTACLES: [Problem; 6] =
    [Problem::Bootstrap, Problem::Consensus, Problem::Machine, Problem::TakenOut, Problem::Copied, Problem::Twice];

/// Why a state must not be shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hidden {
    /// The server is about to have it, without anybody's help.
    Starting,
    /// It needs other servers, or an operator.
    Waiting,
    /// It is out of service, with a state that is wrong or from the past. That may still be read for diagnosis.
    OutOfService,
}

/// What a host may do with the state that it has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Visibility {
    /// Why it must not show it, with a message for its callers.
    pub hidden: Option<(Hidden, String)>,
    /// The term whose leader may act on it; 0 for none.
    pub term: u64,
}

impl Visibility {
    /// Of the state after the command `applied`.
    pub fn of(core: &Core, applied: u64) -> Visibility {
        let marks = *core.applier.marks.borrow();
        let refusal = core.applier.service.refusal();
        let is_replayed = marks.replayed_at.is_some_and(|index| applied >= index);
        let has_state = marks.has_state || !core.config.has_initial_state();
        let is_shown = is_replayed && has_state && !core.applier.service.has_diverged();
        let leads = is_shown && refusal.is_none() && applied >= marks.term_began_at;
        let hidden = match refusal {
            _ if is_shown => None,
            Some(refusal) => Some((Hidden::OutOfService, refusal.message)),
            None => Some(unfinished(core, is_replayed, applied)),
        };
        Visibility { hidden, term: if leads { marks.term } else { 0 } }
    }

    /// See [`quorate_session::session::Op::Visibility`].
    pub fn edn(&self) -> String {
        let name = |hidden| match hidden {
            Hidden::Starting => "starting",
            Hidden::Waiting => "waiting",
            Hidden::OutOfService => "out-of-service",
        };
        let edn = Edn::map().raw("term", self.term);
        edn.with(self.hidden.as_ref(), |edn, (hidden, why)| edn.keyword("hidden", name(*hidden)).text("message", why))
            .end()
    }
}

fn unfinished(core: &Core, is_replayed: bool, applied: u64) -> (Hidden, String) {
    let progress = *core.applier.progress.borrow();
    let is_blocked = OBSTACLES.iter().any(|part| core.problems.has(*part)) || progress.initial_state.is_missing();
    let is_replaying = !is_replayed && core.cluster().is_some();
    let is_alone = core.config.servers.len() == 1
        && !(core.config.join_only || core.config.read_replica)
        && core.applier.membership().nodes().count() <= 1;
    let is_founding = is_alone && core.config.has_initial_state();
    let hidden = if !is_blocked && (is_replaying || is_founding) { Hidden::Starting } else { Hidden::Waiting };
    let cause = if is_replaying {
        format!("This server is still replaying its log, and has reached entry {applied}.")
    } else {
        "This server does not have the cluster's state yet; its status says what it waits for.".into()
    };
    (hidden, format!("{cause} Retry later, or wait for it with a linearizable read."))
}

/// Tells the host whenever it has passed the marks, or is in service again. Runs until dropped.
pub async fn announce(core: &Core) {
    if core.host.is_none() {
        return std::future::pending().await;
    }
    let mut marks = core.applier.marks.subscribe();
    let mut causes = core.applier.service.subscribe();
    let mut applied = core.host_applied.subscribe();
    loop {
        let now = *marks.borrow_and_update();
        drop(causes.borrow_and_update());
        // `core` keeps the senders alive.
        for index in [now.replayed_at.unwrap_or(0), now.last_index()] {
            drop(applied.wait_for(|applied| *applied >= index).await);
            delivery::contain("The observer", || core.observer.caught_up());
        }
        tokio::select! {
            biased;
            _ = marks.changed() => {}
            _ = causes.changed() => {}
        }
    }
}
