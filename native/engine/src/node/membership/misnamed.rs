//! Keeps a misnamed server from joining beside the voter that was meant to be it.
//!
//! A majority bootstraps the cluster with all configured names. One that no server bears is a voter that never votes.

use quorate_base::error::{Code, Failure};
use quorate_raft::raft_types::{Member, Membership};

use crate::node::core::Core;
use crate::node::monitoring::state::event_log::Kind;
use crate::node::peers::ids;
use crate::node::topology::addresses;

/// Checks a server that asks to join under a new name while a bootstrapped voter has never answered this leader. Fails
/// with `Membership` if that voter's address leads to it. Otherwise it may really be an additional server, so this
/// only warns.
pub(super) async fn check(core: &Core, present: &Membership, id: u64, newcomer: &Member) -> Result<(), Failure> {
    let name = &newcomer.name;
    let mut voters = present.voter_ids().filter_map(|voter| present.get_node(&voter));
    if core.config.group.is_some() || voters.any(|known| known.name == *name) {
        return Ok(());
    }
    let me = core.identity.read().node;
    for (voter, absent) in present.nodes() {
        if *voter == me || *voter != ids::hash(&absent.name) || core.memory.newest(*voter) > 0 {
            continue;
        }
        let listed = &absent.name;
        let address = &absent.address;
        // Calls to an absent voter have failed for a while, so the next one would not even be tried.
        core.network.probes.reset_backoff();
        if addresses::probe(core, core.config.reach(listed, address)).await.is_some_and(|about| about.node == id) {
            let message = format!(
                "The address of the voter {listed:?}, {address}, leads to {name:?}, which would leave that voter \
                 absent for good. Restart it as {listed:?} with an empty data directory, or remove {listed:?} first."
            );
            return Err(Failure::new(Code::Membership, message));
        }
        let warning = format!(
            "{name} is joining while the voter {listed} at {address} has never answered, and counts as failed. If \
             {name} was meant to be {listed}, remove {listed} from the cluster."
        );
        if let Some(line) = core.problems.said.line("misnamed", warning) {
            tracing::warn!("{line}");
            let term = core.leadership.borrow().term;
            core.diagnostics.events.note(Kind::Members, term, line);
        }
    }
    Ok(())
}
