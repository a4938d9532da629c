//! Keeps a server out of a cluster whose entries or snapshots its state machine would misread.
//!
//! Only newcomers are refused. Releases before 0.5.0 did not check, so members may differ already; disconnecting them
//! could cost the cluster its quorum in the middle of an upgrade. A peer that names no state machine is accepted.

use quorate_base::error::{Code, Failure};
use quorate_raft::transport::{MachineType, Peer};
use quorate_session::config::REDUCER;

use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;

/// The name of the key-value store.
pub const KEY_VALUE: &str = "key-value store";
/// The name of a hosted machine that has none of its own.
pub const HOSTED: &str = "hosted state machine";
/// The JVM's machine that manages its own snapshots. Unlike a [`REDUCER`], it has them only if it names their format.
pub const STATE_MACHINE: &str = "state machine";
/// The supported way to change the kind, for error messages.
pub const HOW_TO_SWITCH: &str = "A cluster cannot change its kind of state machine one server at a time: start a new \
                                 cluster and submit the old state to it (see docs/changing-a-reducer.md).";

/// This node's state machine. Partitions are no kind of their own: their layout is checked separately.
pub fn own(core: &Core) -> Option<MachineType> {
    let name = match (&core.reader, &core.config.machine_name, &core.host) {
        (Some(_), _, _) => KEY_VALUE,
        (None, Some(name), _) => name,
        (None, None, Some(_)) => HOSTED,
        (None, None, None) => return None,
    };
    let has_snapshot = core.applier.progress.borrow().snapshot_log_id.is_some();
    Some(MachineType { name: name.into(), snapshot_format: core.config.snapshot_format.clone(), has_snapshot })
}

/// Fails with `Refused` if this node cannot get its state from `server`, which has the machine `theirs`.
pub fn join(core: &Core, server: &str, theirs: Option<&MachineType>) -> Result<(), Failure> {
    check(core, (&core.config.name, own(core).as_ref()), (server, theirs))
}

/// Like [`join`] for a leader's invitation. An empty node also reports the refusal as its problem, until it joins.
pub fn follow(core: &Core, leader: &Peer) -> Result<(), Failure> {
    join(core, &leader.name, leader.machine.as_ref()).inspect_err(|refusal| {
        if core.cluster().is_none() {
            core.problems.set(Problem::Invitation, refused(core, refusal.clone()));
        }
    })
}

/// Fails with `Refused` if `newcomer` cannot get its state from this node.
pub fn admit(core: &Core, newcomer: &Peer) -> Result<(), Failure> {
    check(core, (&newcomer.name, newcomer.machine.as_ref()), (&core.config.name, own(core).as_ref()))
        .inspect_err(|refusal| warn(core, refusal.message.clone()))
}

/// Logs that this node cannot join, and gives that as the reason for failing requests. Returns `refusal`.
pub fn refused(core: &Core, refusal: Failure) -> Failure {
    if let Some(line) = core.problems.said.line("refused machine", refusal.message.clone()) {
        tracing::error!("{}{line}", core.config.of_group());
    }
    *core.diagnostics.waiting_for.lock() = Some(refusal.message.clone());
    refusal
}

/// Warns if `member`, of this node's cluster, has a different state machine.
pub fn warn_if_different(core: &Core, member: &Peer) {
    let (Some(mine), Some(theirs)) = (own(core), &member.machine) else { return };
    if (&mine.name, &mine.snapshot_format) != (&theirs.name, &theirs.snapshot_format) {
        let difference = difference((&core.config.name, &mine), (&member.name, theirs));
        let advice = "A member that falls behind cannot install the other's snapshot. Give all members the same kind.";
        warn(core, format!("{difference} {advice}"));
    }
}

/// Logs a warning, but not the same one within a minute.
pub fn warn(core: &Core, line: String) {
    if let Some(line) = core.problems.said.line("machine", line) {
        tracing::warn!("{}{line}", core.config.of_group());
    }
}

fn check(
    core: &Core,
    newcomer: (&str, Option<&MachineType>),
    member: (&str, Option<&MachineType>),
) -> Result<(), Failure> {
    let (Some(joining), Some(present)) = (newcomer.1, member.1) else { return Ok(()) };
    let readable = match (&joining.snapshot_format, &present.snapshot_format) {
        (Some(one), Some(other)) => one == other,
        // Without snapshots it needs the whole log.
        (None, Some(_)) => !present.has_snapshot,
        // Snapshot functions can be added one server at a time.
        (_, None) => true,
    };
    // These mixes worked before 0.5.0, since the newcomer gets its state from the log alone.
    let replays = match (joining.name.as_str(), present.name.as_str()) {
        (REDUCER, STATE_MACHINE) => present.snapshot_format.is_none(),
        (STATE_MACHINE, REDUCER) => joining.snapshot_format.is_none() && !present.has_snapshot,
        _ => false,
    };
    if (joining.name == present.name && readable) || (replays && !core.config.strict_kind) {
        return Ok(());
    }
    let difference = difference((newcomer.0, joining), (member.0, present));
    let message = format!("{difference} All servers of a cluster need the same kind. {HOW_TO_SWITCH}");
    Err(Failure::new(Code::Refused, message))
}

fn difference(one: (&str, &MachineType), other: (&str, &MachineType)) -> String {
    let describe = |machine: &MachineType| match &machine.snapshot_format {
        Some(format) => format!("{} with {format} snapshots", machine.name),
        None if one.1.name == other.1.name => format!("{} without snapshots", machine.name),
        None => machine.name.clone(),
    };
    format!("The server {:?} has a {}, but {:?} has a {}.", one.0, describe(one.1), other.0, describe(other.1))
}
