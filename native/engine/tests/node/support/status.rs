//! What tests ask of a node's status.

use quorate_engine::node::{Node, Status};
use quorate_fixtures::await_value;

/// Whether any present or past problem in `status` contains `text`.
pub fn mentions(status: &Status, text: &str) -> bool {
    let partitions = status.placement.iter().flat_map(|placement| &placement.partitions);
    [&status.problem, &status.waiting_for, &status.writes_refused]
        .into_iter()
        .chain(status.split.iter().map(|split| &split.problem))
        .chain(status.peers.iter().map(|peer| &peer.last_error))
        .flatten()
        .chain(status.last_problems.iter().map(|(problem, _)| problem))
        .chain(partitions.flat_map(|partition| &partition.status.problems).map(|(_, problem)| problem))
        .chain(status.unsplittable.values())
        .any(|problem| problem.contains(text))
}

/// Whether the present problem in `status` begins with `text`.
pub fn has_problem(status: &Status, text: &str) -> bool {
    status.problem.as_ref().is_some_and(|problem| problem.starts_with(text))
}

/// Waits until `holds` for the status of `node`.
#[track_caller]
pub fn shows(node: &Node, holds: impl Fn(&Status) -> bool) {
    await_value("a status", || node.report(), |status| holds(status));
}

/// The last entry that `node` has purged from its log.
pub fn purged_index(node: &Node) -> Option<u64> {
    node.report().log?.purged_index
}
