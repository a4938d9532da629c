//! Exchanges digests between the members, and reports those whose states differ.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use quorate_base::error::{Code, Failure};
use quorate_base::runtime::aligned;
use quorate_base::runtime::durable::blocking;
use quorate_raft::raft_types::StoredMembership;
use quorate_session::delivery;
use quorate_session::observer::StateProblem;
use tokio::time::Instant;

use crate::node::apply::apply_queue::Work;
use crate::node::apply::raft_node::RaftNode;
use crate::node::apply::shared::Progress;
use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;
use crate::node::peers::messages::{decode, encode};
use crate::node::peers::{Body, Call, Kind, Target, members};
use crate::node::repair::rebuild;
use crate::node::repair::state::divergence::{Digest, Diverged, Range, Report};
use crate::node::topology::machine_check;

/// How often to check whether there is work; new digests are sent at once.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a member may take to answer.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Sends a member this node's digests, and returns that member's.
pub struct ExchangeDigests;

impl Call for ExchangeDigests {
    const KIND: Kind = Kind::Digests;
    type Request = Report;
    type Response = Report;
}

impl Body for Report {
    fn encode(self) -> Result<Bytes, Failure> {
        let fields = (self.digests, self.positions, self.machine_version, self.code_dependent, self.copied_at);
        match self.cluster_version {
            0 => encode(&fields),
            version => encode(&(fields, version, self.code_version)),
        }
    }

    fn decode(bytes: Bytes) -> Result<Report, Failure> {
        // Up to the baseline, it ends before the last two fields.
        let (fields, cluster_version, code_version) =
            decode(&bytes).or_else(|_| decode(&bytes).map(|fields| (fields, 0, 0)))?;
        let (digests, positions, machine_version, code_dependent, copied_at) = fields;
        let report =
            Report { digests, positions, machine_version, code_dependent, copied_at, cluster_version, code_version };
        let ascends = |digests: &[Digest]| digests.is_sorted_by(|one, next| one.index < next.index);
        if !ascends(&report.digests) || !ascends(&report.positions) {
            return Err(Failure::new(Code::Corrupt, "The digests are not in ascending order."));
        }
        Ok(report)
    }
}

/// Takes digests when writing stops, sends all digests to the others, and reports who differs. Runs until dropped.
pub async fn run(core: Arc<Core>, raft: RaftNode) {
    let own = core.applier.divergence.own.clone();
    // For each member the version of this node's digests that it has.
    let mut told: BTreeMap<u64, u64> = BTreeMap::new();
    let mut index = 0;
    let mut position = 0;
    let mut since = Instant::now();
    loop {
        // Check again in either case.
        let _timeout_or_digest = tokio::time::timeout_at(aligned::next(POLL_INTERVAL), own.news.notified()).await;
        let Progress { index: applied, next_log_index, .. } = *core.applier.progress.borrow();
        if std::mem::replace(&mut position, next_log_index) == next_log_index {
            own.reached(next_log_index, applied);
        }
        if applied != index {
            (index, since) = (applied, Instant::now());
        } else if own.is_due_in_quiet(index, since.elapsed()) {
            core.applier.queue.push(Work::Digest);
        }
        save_copy(&core).await;
        let membership = || raft.server_metrics().borrow_watched().membership_config.clone();
        tell(&core, &membership(), &mut told).await;
        // New members may have sent their digests meanwhile, and do not repeat them.
        evaluate(&core, &membership());
        save_verdict(&core).await;
        rebuild::step_down_if_diverged(&core).await;
    }
}

/// Sends this node's digests to the members that do not have them yet.
async fn tell(core: &Arc<Core>, membership: &StoredMembership, told: &mut BTreeMap<u64, u64>) {
    let me = core.identity.read().node;
    let (report, version) = core.applier.divergence.enter_own(me, core.config.machine_version);
    if version == 0 {
        return;
    }
    told.retain(|id, _| membership.get_node(id).is_some());
    let mut behind = members::all(&core.config, membership);
    behind.retain(|member| member.id != me && told.get(&member.id) != Some(&version));
    let calls = behind.into_iter().map(|member| {
        let report = report.clone();
        let before = core.applier.divergence.table.lock().spoke(member.id);
        async move { (member.id, before, exchange(core, member.id, &member.address, report).await) }
    });
    for (id, before, heard) in join_all(calls).await {
        match heard {
            Ok(report) => {
                told.insert(id, version);
                core.applier.divergence.enter_answer(id, before, &report);
            }
            // The next check sends them again.
            Err(failure) => tracing::debug!("Cannot send digests to {id:x}: {failure}"),
        }
    }
}

/// Sends this node's digests to one member and returns that member's.
async fn exchange(core: &Core, id: u64, address: &str, own: Report) -> Result<Report, Failure> {
    core.network.ask::<ExchangeDigests>(Target::member(id, address), own, TIMEOUT).await
}

/// Accepts the digests of another member and returns this node's. Fails with `Unavailable` if this node does not know
/// it as a member yet; the other one then sends them again.
pub fn hear(core: &Core, from: u64, report: &Report) -> Result<Report, Failure> {
    if core.raft()?.server_metrics().borrow_watched().membership_config.get_node(&from).is_none() {
        return Err(Failure::new(Code::Unavailable, format!("This node does not know {from:x} as a member.")));
    }
    // First, so that `report` is compared with this node's current machine version.
    let (own, _) = core.applier.divergence.enter_own(core.identity.read().node, core.config.machine_version);
    core.applier.divergence.enter(from, report);
    Ok(own)
}

/// Puts this node back into service after its wrong state was replaced by another member's.
pub async fn state_replaced(core: &Arc<Core>) {
    let me = core.identity.read().node;
    core.applier.divergence.enter(me, &Report::default());
    *core.applier.divergence.wrong_at.lock() = None;
    set_service(core, None);
    save_verdict(core).await;
}

/// Recalls whether this node's state was a copy, or known to be wrong, when it stopped. Fails with `Io`.
pub fn recall_verdict(core: &Core) -> Result<(), Failure> {
    let copied_at = core.data.lock().load_copied_at()?;
    core.applier.divergence.own.note_copy(copied_at);
    core.applier.divergence.saved_copied_at.store(copied_at, Ordering::Relaxed);
    let wrong_at = core.data.lock().load_diverged()?;
    *core.applier.divergence.wrong_at.lock() = wrong_at;
    // Nothing else runs yet.
    if let Ok(mut saved) = core.applier.divergence.saved_wrong_at.try_lock() {
        *saved = wrong_at;
    }
    set_service(core, wrong_at);
    Ok(())
}

/// After a failure, the next evaluation tries again.
async fn save_verdict(core: &Arc<Core>) {
    let mut saved = core.applier.divergence.saved_wrong_at.lock().await;
    let wrong_at = *core.applier.divergence.wrong_at.lock();
    if *saved == wrong_at {
        return;
    }
    let owner = core.clone();
    match blocking(move || owner.data.lock().save_diverged(wrong_at)).await {
        Ok(()) => *saved = wrong_at,
        Err(failure) => {
            let line = format!("Cannot record whether this server's state is wrong: {failure}");
            if let Some(line) = core.problems.said.line("diverged marker", line) {
                tracing::warn!("{}{line}", core.config.of_group());
            }
        }
    }
}

/// After a failure, the next check tries again.
async fn save_copy(core: &Arc<Core>) {
    let divergence = &core.applier.divergence;
    let copied_at = divergence.own.copied_at();
    if divergence.saved_copied_at.load(Ordering::Relaxed) == copied_at {
        return;
    }
    let owner = core.clone();
    match blocking(move || owner.data.lock().save_copied_at(copied_at)).await {
        Ok(()) => divergence.saved_copied_at.store(copied_at, Ordering::Relaxed),
        Err(failure) => {
            let line = format!("Cannot record that this server's state is a copy: {failure}");
            if let Some(line) = core.problems.said.line("copy marker", line) {
                tracing::warn!("{}{line}", core.config.of_group());
            }
        }
    }
}

fn set_service(core: &Core, wrong_at: Option<u64>) {
    let cause = wrong_at.map(|_| format!("Its state differs from the majority's. {}", remedy(core)));
    core.applier.service.set_diverged(cause.as_deref());
}

fn evaluate(core: &Core, membership: &StoredMembership) {
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    let names: BTreeMap<u64, &str> = membership.nodes().map(|(id, member)| (*id, member.name.as_str())).collect();
    let members: BTreeSet<u64> = names.keys().copied().collect();
    let mut evaluated = core.applier.divergence.table.lock().evaluate(&voters, &members, Instant::now());
    evaluated.extend(misnumbered(core, &voters, &members));
    let name = |(node, Range { from, to, certain }): (u64, Range)| {
        let server = names.get(&node).copied().unwrap_or_default().to_string();
        Diverged { node, server, from, to, certain }
    };
    let diverged: Vec<Diverged> = evaluated.into_iter().map(name).collect();
    let former = std::mem::replace(&mut *core.applier.divergence.diverged.lock(), diverged.clone());
    if former != diverged {
        report(core, &former, &diverged);
    }
    if core.is_store() || core.applier.divergence.can_confirm(core.config.has_initial_state()) {
        let me = core.identity.read().node;
        set_service(core, core.applier.divergence.judge_own(me, &voters));
    }
}

/// The members that reached another index than the others at the same log entry, each with a range of its own indexes.
fn misnumbered(core: &Core, voters: &BTreeSet<u64>, members: &BTreeSet<u64>) -> Vec<(u64, Range)> {
    let known = core.applier.divergence.diverged();
    let mut positions = core.applier.divergence.positions.lock();
    let evaluated = positions.evaluate(voters, members, Instant::now());
    let in_indexes = |(node, entries): (u64, Range)| {
        let index = |entry| positions.hash(node, entry).unwrap_or(0);
        // Old positions are dropped, so a range stays as it was first reported.
        let known = known.iter().find(|one| one.node == node).map(|one| (one.from, one.to));
        let (from, to) = known.unwrap_or_else(|| (index(entries.from), index(entries.to)));
        (node, Range { from, to, ..entries })
    };
    evaluated.into_iter().map(in_indexes).collect()
}

fn report(core: &Core, former: &[Diverged], diverged: &[Diverged]) {
    for one in diverged.iter().filter(|one| !former.contains(one)) {
        tracing::error!("{}{}", core.config.of_group(), sentence(one, remedy(core)));
    }
    for one in former.iter().filter(|one| !diverged.iter().any(|still| still.node == one.node)) {
        tracing::info!("The state of the server {:?} matches the other members' again.", one.server);
    }
    let me = core.identity.read().node;
    let Some(mine) = diverged.iter().find(|one| one.node == me) else { return core.problems.clear(Problem::Diverged) };
    let message = sentence(mine, remedy(core));
    core.problems.set(Problem::Diverged, Failure::new(Code::StateMachine, message.clone()));
    if former.iter().all(|one| one.node != me) {
        delivery::contain("The observer", || core.observer.state_problem(StateProblem::Diverged, &message));
    }
}

/// How a server of this group gets rid of a wrong state.
fn remedy(core: &Core) -> &'static str {
    if core.config.is_partition() {
        "To replace the replica, move the partition off that server with kv/move! or `quorate move`. If no other \
         server can take it, replace the server."
    } else if core.is_store() {
        "To replace a wrong state by another member's, call (quorate.raft/rebuild! node) on its server. Replace a \
         standalone server instead: stop it, move its data directory aside, and start it again."
    } else if core.config.machine_name.as_deref() == Some(machine_check::STATE_MACHINE) {
        "With a :state-machine, close that node, move its directory and its state aside, and start it again."
    } else {
        "To replace a wrong state by another member's, call (quorate.raft/rebuild! node) on its server."
    }
}

fn sentence(one: &Diverged, remedy: &str) -> String {
    let Diverged { server, from, to, certain, .. } = one;
    let range = match from {
        0 => format!("it differed at index {to}"),
        from => format!("it matched at index {from} and differed at {to}"),
    };
    if *certain {
        return format!("The state of the server {server:?} differs from the majority's: {range}. {remedy}");
    }
    format!(
        "The state of the server {server:?} differs from another member's: {range}, and no majority shows which is \
         right. This state may be the correct one: start any voters that are down, or compare the states yourself, \
         before you replace one. {remedy}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_reports() {
        let digests = vec![Digest { index: 3, hash: 9 }, Digest { index: 4, hash: 1 }];
        let report = Report { digests, code_dependent: vec![3], cluster_version: 5, ..Report::default() };
        assert_eq!(Report::decode(report.clone().encode().unwrap()).as_ref(), Ok(&report));
        let allowance = quorate_fuzz::Allowance { fixed: 4 << 20, per_byte: 64 };
        let samples = [report.encode().unwrap().to_vec()];
        quorate_fuzz::fuzz("digests", &samples, &[], allowance, |body| drop(Report::decode(body.into())));
    }

    #[test]
    fn the_sentence_says_who_since_when_and_what_to_do() {
        let one = Diverged { node: 1, server: "c".into(), from: 10, to: 30, certain: true };
        let said = sentence(&one, "Rebuild it.");
        let start =
            "The state of the server \"c\" differs from the majority's: it matched at index 10 and differed at 30.";
        assert!(said.starts_with(start), "{said}");
        let said = sentence(&Diverged { from: 0, certain: false, ..one }, "");
        assert!(said.contains("another member's: it differed at index 30, and no majority"), "{said}");
        assert!(said.contains("may be the correct one: start any voters that are down"), "{said}");
    }
}
