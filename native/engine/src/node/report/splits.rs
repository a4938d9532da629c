//! Sizes and splits, as the map and the servers' last reports show them.

use std::collections::BTreeMap;

use quorate_session::partitions::splits::Phase;
use quorate_session::partitions::{ROOT_GROUP, group_name};

use crate::node::core::Core;
use crate::node::partitions::state::split_report::SplitReport;
use crate::node::report::partitions::{is_fresh, leader};
use crate::partitions::SplitStatus;

/// What `pick` finds in the reports of the servers that answer.
fn reported<T>(core: &Core, pick: impl Fn(&SplitReport) -> Option<T>) -> Vec<T> {
    let heard = core.applier.links.heard.lock();
    heard.values().filter(|heard| is_fresh(core, heard)).filter_map(|heard| pick(&heard.splits)).collect()
}

/// The live data of the largest replica of partition `number`; 0 until one has reported.
pub fn bytes(core: &Core, number: u16) -> u64 {
    reported(core, |report| report.bytes.get(&number).copied()).into_iter().max().unwrap_or(0)
}

/// The split in progress.
pub fn current(core: &Core) -> Option<SplitStatus> {
    let map = core.map()?;
    let plan = map.splits.current.as_ref()?;
    let child = map.partition(plan.child)?;
    let progress = reported(core, |report| (report.progress.id == plan.id).then(|| report.progress.clone()));
    let progress = progress.into_iter().max_by_key(|progress| progress.copied_bytes).unwrap_or_default();
    // Reports are up to half an election timeout old, but the phase and this server's own replica are current.
    let imported = core.groups.get(&group_name(plan.child)).and_then(|child| child.reader.as_ref()?.import_state());
    let imported = imported.filter(|state| state.cursor.attempt == plan.id).map_or(0, |state| state.cursor.bytes);
    let copied = progress.copied_bytes.max(imported);
    // Nobody reports the size of the root group, but every server has it.
    let root = core.reader.as_ref().filter(|_| plan.parent == ROOT_GROUP);
    let parent_bytes = || root.map_or_else(|| bytes(core, plan.parent), |root| root.usage().data_bytes);
    let total_bytes = progress.total_bytes.unwrap_or_else(parent_bytes).max(copied);
    let silent = || {
        let heard = core.applier.links.heard.lock();
        let is_silent = |server: &&String| heard.get(*server).is_some_and(|it| it.at.elapsed() > core.call_timeout());
        let voters = || child.servers.iter().filter(|server| !child.joining.contains(*server)).chain(&child.leaving);
        let silent: Vec<_> = voters().filter(is_silent).cloned().collect();
        // With a quorum, the election is merely under way.
        (!silent.is_empty() && silent.len() * 2 >= voters().count()).then(|| silent.join(", "))
    };
    let stalled = leader(core, core.links()?, plan.child).is_none().then(silent).flatten();
    let stalled = stalled.map(|names| {
        format!("The new partition {} has no leader: start {names}, or recover it if they are lost.", plan.child)
    });
    Some(SplitStatus {
        partition: plan.parent,
        child: plan.child,
        key: plan.key.clone(),
        phase: match plan.phase {
            Phase::Copying if child.cluster.is_none() => "starting",
            Phase::Copying => "copying",
            Phase::Sealing => "sealing",
            Phase::Purging => "purging",
            Phase::Clearing => "cancelling",
        },
        copied_bytes: if matches!(plan.phase, Phase::Sealing | Phase::Purging) { total_bytes } else { copied },
        total_bytes,
        problem: stalled.or(progress.problem),
    })
}

/// Why partitions stay above `:split-bytes`.
pub fn unsplittable(core: &Core) -> BTreeMap<u16, String> {
    if let Some((limit, reader)) = core.config.split_bytes.zip(core.reader.as_ref())
        && !core.is_partitioned()
        && reader.usage().data_bytes > limit
        && current(core).is_none()
    {
        let reason = "The first split of an unpartitioned store needs confirmation: split it once manually.";
        return [(ROOT_GROUP, reason.into())].into();
    }
    reported(core, |report| Some(report.unsplittable.clone())).into_iter().flatten().collect()
}
