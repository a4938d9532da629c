//! Which of the listed servers a new cluster needs, and which may take part in founding it.

use quorate_session::config::NodeConfig;

use crate::node::core::Core;
use crate::node::topology::machine_check::STATE_MACHINE;

/// Whether every listed server must answer. A partition's founders may be down, and its map already rules out a second
/// group. Programs written for fluree/raft, which has no groups, expect a majority to be enough.
pub fn needs_all(core: &Core) -> bool {
    match core.config.group {
        Some(_) => !core.config.is_partition(),
        None => core.config.machine_name.as_deref() != Some(STATE_MACHINE),
    }
}

/// The configuration that a named group inherits from `node`. The first server of a cluster that has grown may list
/// only itself, and would otherwise found a second copy of a group that the others already have.
pub fn with_voters(node: &Core) -> NodeConfig {
    let mut config = NodeConfig::clone(&node.config);
    // Such a node has grown over the host's transport, and cannot list others.
    if config.address().is_empty() {
        return config;
    }
    let membership = node.applier.membership();
    for voter in membership.voter_ids().filter_map(|id| membership.get_node(&id)) {
        config.servers.entry(voter.name.clone()).or_insert_with(|| voter.address.clone());
    }
    config
}

/// Whether this node takes no part in founding.
///
/// A named group inherits that setting, which says nothing about whether the group exists. So the answers of its
/// servers decide instead, provided that it knows them all.
pub fn only_joins(core: &Core) -> bool {
    let config = &core.config;
    let node = core.parent.upgrade().filter(|_| !config.is_partition() && !config.read_replica);
    config.join_only && !node.is_some_and(|node| knows_its_servers(core, &node))
}

/// A group has its own list of servers or its node's, and a node that joins may list as few as itself.
fn knows_its_servers(group: &Core, node: &Core) -> bool {
    let membership = node.applier.membership();
    let mut voters = membership.voter_ids().filter_map(|id| membership.get_node(&id)).peekable();
    group.config.servers != node.config.servers
        || voters.peek().is_some() && voters.all(|voter| group.config.servers.contains_key(&voter.name))
}
