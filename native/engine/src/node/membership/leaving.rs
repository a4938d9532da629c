//! A server that is removed from a cluster also leaves the groups that run on its nodes. A dead voter that stayed there
//! would cost each group a part of its majority.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_base::error::Failure;
use tokio::time::Instant;

use crate::node::core::Core;
use crate::node::membership::{change, no_such_member};
use crate::node::peers::messages::Change;

/// Groups are given up this long before the request's deadline, so that its answer can name them.
const MARGIN: Duration = Duration::from_millis(100);

/// Removes the server `name` from the cluster of `core`, then from the groups that run beside it; if `core` is a group,
/// from that alone. A repeated call does what is left. Fails as [`change`]; the failure of a group names it.
pub async fn remove(core: &Arc<Core>, name: &str, deadline: Instant) -> Result<(), Failure> {
    let removed = remove_from(core, name, deadline).await? | leave_groups(core, name, deadline).await?;
    match removed {
        true => Ok(()),
        false => Err(no_such_member(name)),
    }
}

/// Removes `name` from the named groups beside `core`; false if it was in none. Partitions follow their map instead.
pub async fn leave_groups(core: &Core, name: &str, deadline: Instant) -> Result<bool, Failure> {
    let mut groups = core.groups.all();
    let mut removed = false;
    groups.retain(|group| core.config.group.is_none() && !group.config.is_partition());
    let outcomes = join_all(groups.iter().map(|group| remove_from(group, name, deadline - MARGIN))).await;
    for (group, outcome) in groups.iter().zip(outcomes) {
        removed |= outcome.map_err(|failure| still_in(group, name, &failure))?;
    }
    Ok(removed)
}

/// False if the leader knows no such member.
async fn remove_from(core: &Arc<Core>, name: &str, deadline: Instant) -> Result<bool, Failure> {
    match change(core, Change::Remove { name: name.into() }, deadline).await {
        Err(failure) if failure == no_such_member(name) => Ok(false),
        outcome => outcome.map(|()| true),
    }
}

fn still_in(group: &Core, name: &str, failure: &Failure) -> Failure {
    let group = group.config.of_group();
    let why = &failure.message;
    let message =
        format!("{name:?} has left the cluster, but may still belong to a group: remove it again. {group}{why}");
    Failure::new(failure.code, message)
}
