//! Asks the other members of a group how much data they have, and whether they are in service. Needs no consensus core.

use std::sync::atomic::Ordering;

use quorate_base::error::Failure;
use quorate_base::runtime::chance::is_inline;
use quorate_raft::raft_types::{Member, StoredMembership};
use quorate_session::partitions::group_name;
use quorate_store::kv::KvReader;
use serde::{Deserialize, Serialize};

use super::footprint::live_bytes;
use crate::node::core::Core;
use crate::node::peers::{Call, Kind};

/// Asks a member how much data it has, and whether it is out of service to free disk space.
pub struct AskUsage;

impl Call for AskUsage {
    const KIND: Kind = Kind::Reclaiming;
    type Request = ();
    type Response = Report;
}

/// The response to [`AskUsage`].
#[derive(Serialize, Deserialize)]
pub struct Report {
    /// The next log index that it applies.
    pub applied: u64,
    /// About the size of its snapshot.
    pub live_bytes: u64,
    /// It is out of service for a last resort.
    pub busy: bool,
    /// Its consensus core runs, and its store is readable.
    pub serving: bool,
    /// The free space beyond its server's reserve, if that is known.
    pub usable_bytes: Option<u64>,
    /// From the root group: the `live_bytes` of the server's other groups, by name.
    pub groups: Vec<(String, u64)>,
}

impl Report {
    /// Whether it can write a snapshot without using its reserve.
    pub fn has_room(&self) -> bool {
        self.usable_bytes.is_none_or(|usable| usable > self.live_bytes)
    }
}

/// This member's response to [`AskUsage`].
pub fn report(core: &Core) -> Report {
    let applied = core.applier.progress.borrow().next_log_index;
    let groups = if core.config.group.is_none() { core.groups.all() } else { Vec::new() };
    Report {
        applied,
        live_bytes: live_bytes(core),
        busy: core.reclaiming.busy.load(Ordering::Acquire),
        serving: core.raft().is_ok() && core.reader.as_ref().is_none_or(KvReader::is_readable),
        usable_bytes: core.space.free_bytes().map(|free| free.saturating_sub(core.space.reserve_bytes())),
        groups: groups.iter().filter_map(|group| Some((group.config.group.clone()?, live_bytes(group)))).collect(),
    }
}

/// Fails with `Invalid` if one of `servers` is known to have no space for a snapshot and a store of partition `number`.
pub async fn check_move(core: &Core, number: u16, servers: &[String]) -> Result<(), Failure> {
    // A simulated disk holds no store.
    if is_inline() {
        return Ok(());
    }
    let others = ask(core).await.into_iter().map(|other| (other.member.name, other.report));
    let reports: Vec<_> = others.chain([(core.config.name.clone(), report(core))]).collect();
    let name = group_name(number);
    let size = |report: &Report| report.groups.iter().find(|(group, _)| *group == name).map(|(_, bytes)| *bytes);
    let needed = 2 * reports.iter().filter_map(|(_, report)| size(report)).max().unwrap_or(0);
    for (server, report) in reports.iter().filter(|(server, report)| servers.contains(server) && size(report).is_none())
    {
        if let Some(usable) = report.usable_bytes.filter(|usable| *usable < needed) {
            let missing = (needed - usable).div_ceil(1 << 20);
            return Err(Failure::invalid(format!(
                "The disk of {server:?} has no room for partition {number} beside its reserve. Delete data or add at \
                 least {missing} MiB, or choose another server."
            )));
        }
    }
    Ok(())
}

/// Another member's response.
pub struct MemberReport {
    pub id: u64,
    pub member: Member,
    pub report: Report,
}

/// The reports of those that answer.
pub async fn ask(core: &Core) -> Vec<MemberReport> {
    let members = core.applier.membership();
    ask_among(core, &members).await
}

/// [`ask`] with the given `members`.
pub async fn ask_among(core: &Core, members: &StoredMembership) -> Vec<MemberReport> {
    let me = core.identity.read().node;
    let others = Vec::from_iter(members.nodes().filter(|(id, _)| **id != me));
    let targets = Vec::from_iter(others.iter().map(|(id, member)| core.target(**id, member)));
    let responses = core.network.ask_all::<AskUsage>(targets, &(), core.call_timeout()).await;
    others
        .into_iter()
        .zip(responses)
        .filter_map(|((id, member), it)| Some(MemberReport { id: *id, member: member.clone(), report: it.ok()? }))
        .collect()
}
