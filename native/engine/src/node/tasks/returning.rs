//! Handles a member whose data directory is a copy: it may lack entries and votes that the member once acknowledged. Before it
//! votes, stands for election or acknowledges anything, it asks all other members what they know about it. Meanwhile it
//! introduces itself as a node without a cluster.
//!
//! - A copy that was made after a clean shutdown, when the node was not started since, lacks nothing: the node continues with
//!   it.
//! - Otherwise, if the others are a majority without it, it joins again under a new id. It keeps its state, which only has
//!   committed entries, and sets its log aside.
//! - If all members run on such copies, the one with the newest log continues alone and adds the others again ([`survivor`]).
//! - Otherwise it waits, and names the members that it waits for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;

use crate::base::error::{Code, Failure};
use crate::datadir::NodeIdentity;
use crate::node::core::Core;
use crate::node::state::messages::{ABOUT, About, Claim, REMEMBERED, Remembered, Stage, decode, encode};
use crate::node::state::problems::Problem;
use crate::node::tasks::bootstrap;
use crate::node::tasks::standing::taken_out;
use crate::node::tasks::survivor;
use crate::raft_types::Member;

/// How long another member is given to answer.
const PATIENCE: Duration = Duration::from_secs(1);
const WAY_OUT: &str = "To join again without waiting, empty the data directory of this server.";

/// The former identity of this node.
struct Former {
    identity: NodeIdentity,
    /// The copy was made after a clean shutdown.
    closed: bool,
    /// How far log and state reach: term and log index.
    reach: (u64, u64),
}

/// What another member said.
#[derive(Clone, Debug)]
struct Other {
    name: String,
    address: String,
    about: Option<About>,
    /// `None` if its release is too old to answer this.
    remembered: Option<Remembered>,
}

impl Other {
    fn runs(&self) -> bool {
        self.about.as_ref().is_some_and(|about| about.stage == Stage::Member)
    }

    fn cluster(&self) -> Option<[u8; 16]> {
        self.about.as_ref()?.cluster
    }

    fn claim(&self) -> Option<&Claim> {
        self.remembered.as_ref()?.claim.as_ref()
    }

    /// It has neither a cluster nor data.
    fn is_empty(&self) -> bool {
        self.about.as_ref().is_some_and(|about| about.stage == Stage::Empty)
    }

    fn members(&self) -> impl Iterator<Item = &(u64, Member)> {
        self.about.iter().filter(|_| self.runs()).flat_map(|about| &about.members)
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// Nothing is missing.
    Resume,
    JoinAnew,
    /// Go on as the only voter.
    Survive,
    /// The others took this server out.
    Out,
    Wait(String),
}

/// Returns when this node may act under its identity: at once, unless its directory is a copy of a member's. Fails with `Io`,
/// `Corrupt`.
pub async fn run(core: &Arc<Core>) -> Result<(), Failure> {
    let Some(former) = former(core).await? else { return Ok(()) };
    let state = if former.closed { "closed" } else { "running" };
    tracing::warn!(
        "{} is a copy of the data directory of {}, made while that server was {state} (its LOCK file was replaced). Before \
         this node votes, it asks the other members whether the copy lacks anything.",
        core.config.data_dir.display(),
        former.identity.name
    );
    loop {
        let others = ask_all(core).await;
        let verdict = match twin(core, &former, &others).await {
            Some(sentence) => Verdict::Wait(sentence),
            None => judge(&former, &others),
        };
        let whole = lacks_nothing(&former, &others);
        *core.memory.claim.lock() = Some(Claim { node: former.identity.node, reach: former.reach, whole });
        match verdict {
            Verdict::Resume => {
                say_who_cannot_know(&others);
                tracing::info!(
                    "The copy lacks nothing that the other members know of: {} continues with it.",
                    former.identity.name
                );
                return resume(core, &former, &others);
            }
            Verdict::JoinAnew => {
                tracing::warn!(
                    "The copy may lack entries that this server acknowledged, so the server joins its cluster under a new id."
                );
                return bootstrap::adopt(core, former.identity.cluster);
            }
            Verdict::Survive => {
                let claims = others.iter().filter_map(|other| {
                    let member = Member { name: other.name.clone(), address: other.address.clone() };
                    Some((other.claim()?.node, member))
                });
                let last = survivor::go_on_alone(core, former.identity.node, claims.collect()).await?;
                let message = format!(
                    "All members of the cluster were started on copies of their data directories. The cluster continues \
                     from entry {} of term {}, the newest in any copy: what was written after the copies were made is missing.",
                    last.index, last.leader_id.term
                );
                let notice = Failure::new(Code::Unavailable, message);
                tracing::warn!("{notice}");
                core.problems.set(Problem::Copied, notice);
                return resume(core, &former, &others);
            }
            Verdict::Out => {
                let failure = taken_out(core, &names(others.iter().filter(|other| other.runs())));
                core.wait_for(failure.message.clone());
                core.refuse_unsent(&failure);
                core.problems.set(Problem::TakenOut, failure);
            }
            Verdict::Wait(sentence) => core.wait_for(sentence),
        }
        tokio::time::sleep(Duration::from_millis(core.config.retry_ms)).await;
    }
}

/// The former identity of this node, if its directory is a copy and its identity is undecided.
async fn former(core: &Arc<Core>) -> Result<Option<Former>, Failure> {
    if core.identity.read().cluster.is_some() {
        return Ok(None);
    }
    let (identity, closed) = {
        let data = core.data.lock();
        // If it was founding a cluster or joining again, its log may be gone.
        (data.identity().cloned(), data.was_closed() && data.load_forming()?.is_none())
    };
    let Some(identity) = identity else { return Ok(None) };
    let reach = survivor::reach(core).await;
    Ok(Some(Former { identity, closed, reach }))
}

/// Asks every node that may be a member now.
async fn ask_all(core: &Arc<Core>) -> Vec<Other> {
    let configured = core.config.peers().map(|(name, address)| (name.clone(), address.clone()));
    let mut asked: BTreeMap<String, String> = core.memory.met().into_iter().chain(configured).collect();
    asked.remove(&core.config.name);
    let mut others = ask_each(core, &asked).await;
    let members: BTreeMap<String, String> = others
        .iter()
        .flat_map(Other::members)
        .map(|(_, member)| (member.name.clone(), core.config.reach(&member.name, &member.address).to_owned()))
        .filter(|(name, _)| *name != core.config.name)
        .collect();
    if others.iter().any(Other::runs) {
        let unasked = members.iter().filter(|(name, _)| !asked.contains_key(*name));
        others.extend(ask_each(core, &unasked.map(|(name, address)| (name.clone(), address.clone())).collect()).await);
        others.retain(|other| members.contains_key(&other.name));
    }
    others
}

async fn ask_each(core: &Arc<Core>, whom: &BTreeMap<String, String>) -> Vec<Other> {
    join_all(whom.iter().map(|(name, address)| ask(core, name, address))).await
}

async fn ask(core: &Arc<Core>, name: &str, address: &str) -> Other {
    let about = core.peers.call(address, None, ABOUT, Bytes::new(), PATIENCE).await;
    let about = about.and_then(|answer| decode::<About>(&answer)).ok();
    let mut other = Other { name: name.into(), address: address.into(), about, remembered: None };
    let stats = core.peers.stats();
    let level =
        stats.iter().find(|peer| peer.address == address).and_then(|peer| peer.life).map_or(0, |life| life.level);
    let former = core.data.lock().identity().map(|identity| identity.node);
    if let (Some(_), Some(former), 1..) = (&other.about, former, level) {
        let asked = async { core.peers.call(address, None, REMEMBERED, encode(&former)?, PATIENCE).await };
        match asked.await.and_then(|answer| decode(&answer)) {
            Ok(remembered) => other.remembered = Some(remembered),
            // Without this answer, the first one does not count.
            Err(_) => other.about = None,
        }
    }
    other
}

/// A sentence that says so, if the server that the directory was copied from is running.
async fn twin(core: &Arc<Core>, former: &Former, others: &[Other]) -> Option<String> {
    let (node, mine) = (former.identity.node, core.config.address());
    let (_, known) =
        others.iter().flat_map(Other::members).find(|(id, member)| *id == node && member.address != mine)?;
    let address = core.config.reach(&known.name, &known.address);
    let answer = core.peers.call(address, None, ABOUT, Bytes::new(), PATIENCE).await.ok()?;
    let alive = decode::<About>(&answer).ok().filter(|about| about.node == node)?;
    Some(format!(
        "This data directory is a copy of that of the server {:?}, which runs at {address}. Stop one of the two.",
        alive.name
    ))
}

/// The newest start of this node that any member has seen.
fn newest(others: &[Other]) -> u64 {
    others.iter().filter_map(|other| other.remembered.as_ref()).map(|one| one.incarnation).max().unwrap_or(0)
}

fn lacks_nothing(former: &Former, others: &[Other]) -> bool {
    former.closed && others.iter().all(|other| other.about.is_some()) && newest(others) <= former.identity.incarnation
}

fn judge(former: &Former, others: &[Other]) -> Verdict {
    let strangers = others.iter().filter(|other| other.cluster().is_some_and(|one| one != former.identity.cluster));
    let strangers = names(strangers);
    if !strangers.is_empty() {
        return Verdict::Wait(format!(
            "This data directory is a copy and belongs to another cluster than {strangers}. To keep the copy, stop {strangers}, \
             empty their data directories and restart them while this server runs. To join them instead, empty this data directory."
        ));
    }
    let whole = others.iter().filter(|other| other.runs() || other.claim().is_some_and(|claim| claim.whole)).count();
    if lacks_nothing(former, others) && (whole + 1) * 2 > others.len() + 1 {
        return Verdict::Resume;
    }
    if have_majority(others) {
        let NodeIdentity { node, name, .. } = &former.identity;
        let known = others.iter().flat_map(Other::members).any(|(id, member)| id == node || member.name == *name);
        return if known { Verdict::JoinAnew } else { Verdict::Out };
    }
    let silent = || others.iter().filter(|other| other.about.is_none());
    if silent().next().is_some() {
        return Verdict::Wait(format!(
            "This data directory is a copy that may lack entries this server acknowledged. Waiting for {} to answer. {WAY_OUT}",
            names(silent())
        ));
    }
    if let Some(running) = others.iter().find(|other| !other.is_empty() && other.claim().is_none()) {
        return Verdict::Wait(format!(
            "This data directory is a copy that may lack entries this server acknowledged. {} runs, but is not a majority of the \
             cluster; waiting for more members. If all others run on copies, stop {0}, copy its data directory and start it \
             on that copy: the server with the newest log then continues.",
            running.name
        ));
    }
    let mine = (former.reach, former.identity.node);
    let further = others.iter().filter(|other| other.claim().is_some_and(|claim| (claim.reach, claim.node) > mine));
    match further.max_by_key(|other| other.claim().map(|claim| (claim.reach, claim.node))) {
        None => Verdict::Survive,
        Some(furthest) => Verdict::Wait(format!(
            "All members were started on copies of their data directories. Waiting for {}, which has the newest log, to continue.",
            furthest.name
        )),
    }
}

/// Whether the running members can elect a leader without this node.
fn have_majority(others: &[Other]) -> bool {
    let running: BTreeSet<u64> =
        others.iter().filter(|one| one.runs()).flat_map(|one| &one.about).map(|about| about.node).collect();
    let voters: BTreeSet<u64> =
        others.iter().filter_map(|other| other.remembered.as_ref()).flat_map(|one| one.voters.clone()).collect();
    // Older releases do not report which members are voters.
    let voters =
        if voters.is_empty() { others.iter().flat_map(Other::members).map(|(id, _)| *id).collect() } else { voters };
    running.intersection(&voters).count() * 2 > voters.len()
}

fn names<'a>(others: impl Iterator<Item = &'a Other>) -> String {
    others.map(|other| other.name.as_str()).collect::<Vec<_>>().join(", ")
}

/// Warns about members of the first release, which do not remember the others' starts.
fn say_who_cannot_know(others: &[Other]) {
    let old = names(others.iter().filter(|other| other.remembered.is_none()));
    if !old.is_empty() {
        tracing::warn!("{old} cannot tell whether the copy lacks acknowledged entries: an older release runs there.");
    }
}

/// Continues under the former identity, with a newer incarnation than any member has seen.
fn resume(core: &Core, former: &Former, others: &[Other]) -> Result<(), Failure> {
    let incarnation = former.identity.incarnation.max(newest(others)) + 1;
    // In this order, see `bootstrap::settle`.
    let mut data = core.data.lock();
    let mut identity = core.identity.write();
    let stored = NodeIdentity { incarnation, ..former.identity.clone() };
    bootstrap::become_member(core, &mut data, &mut identity, &stored)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: [u8; 16] = [1; 16];

    fn former(closed: bool, reach: (u64, u64)) -> Former {
        let identity = NodeIdentity { cluster: CLUSTER, node: 2, name: "s2".into(), incarnation: 5 };
        Former { identity, closed, reach }
    }

    fn other(node: u64, stage: Stage, remembered: Option<Remembered>) -> Other {
        let member = |id| (id, Member { name: format!("s{id}"), address: String::new() });
        let members = if stage == Stage::Member { (1..=3).map(member).collect() } else { Vec::new() };
        let name = format!("s{node}");
        let about = About { name: name.clone(), node, cluster: Some(CLUSTER), stage, servers: Vec::new(), members };
        Other { name, address: String::new(), about: Some(about), remembered }
    }

    fn runs(node: u64, incarnation: u64) -> Other {
        other(node, Stage::Member, Some(Remembered { incarnation, voters: vec![1, 2, 3], claim: None }))
    }

    fn copied(node: u64, reach: (u64, u64), whole: bool) -> Other {
        let claim = Some(Claim { node, reach, whole });
        other(node, Stage::Joining, Some(Remembered { incarnation: 5, voters: Vec::new(), claim }))
    }

    fn silent(node: u64) -> Other {
        Other { about: None, ..other(node, Stage::Empty, None) }
    }

    fn waits(verdict: Verdict, whom: &str) -> bool {
        matches!(verdict, Verdict::Wait(sentence) if sentence.contains(whom))
    }

    #[test]
    fn a_copy_goes_on_only_when_every_other_member_knows_nothing_newer() {
        let closed = former(true, (2, 9));
        assert_eq!(judge(&closed, &[runs(1, 5), runs(3, 0)]), Verdict::Resume);
        assert_eq!(judge(&closed, &[runs(1, 6), runs(3, 0)]), Verdict::JoinAnew);
        assert_eq!(judge(&former(false, (2, 9)), &[runs(1, 5), runs(3, 5)]), Verdict::JoinAnew);
        assert!(waits(judge(&closed, &[silent(1), runs(3, 5)]), "Waiting for s1 to answer"));
        assert_eq!(judge(&closed, &[copied(1, (9, 9), true), copied(3, (9, 9), true)]), Verdict::Resume);
        // Members of a release that does not remember the others' starts.
        let old = [1, 3].map(|node| other(node, Stage::Member, None));
        assert_eq!(judge(&closed, &old), Verdict::Resume);
        assert_eq!(judge(&former(false, (2, 9)), &old), Verdict::JoinAnew);
    }

    #[test]
    fn who_founded_another_cluster_since_the_copy_was_made_is_no_member_of_this_one() {
        let mut founded = [runs(1, 5), runs(3, 0)];
        founded.iter_mut().flat_map(|other| &mut other.about).for_each(|about| about.cluster = Some([2; 16]));
        for closed in [true, false] {
            assert!(waits(judge(&former(closed, (2, 9)), &founded), "another cluster than s1, s3"));
        }
    }

    #[test]
    fn of_copies_alone_the_one_that_reaches_furthest_goes_on() {
        let others = |one, three| [copied(1, one, false), copied(3, three, false)];
        let torn = former(false, (2, 9));
        assert_eq!(judge(&torn, &others((2, 8), (1, 50))), Verdict::Survive);
        assert_eq!(judge(&torn, &others((2, 9), (1, 50))), Verdict::Survive, "the larger id of two that reach as far");
        assert!(waits(judge(&torn, &others((2, 9), (2, 9))), "Waiting for s3"));
        assert!(waits(judge(&torn, &others((3, 1), (2, 10))), "Waiting for s1"));
        assert!(waits(judge(&torn, &[copied(1, (1, 1), false), silent(3)]), "Waiting for s3 to answer"));
        assert!(waits(judge(&torn, &[copied(1, (1, 1), false), runs(3, 5)]), "s3 runs, but is not a majority"));
        assert_eq!(judge(&torn, &[copied(1, (1, 1), false), other(3, Stage::Empty, None)]), Verdict::Survive);
    }

    #[test]
    fn who_was_taken_out_does_not_come_back_by_a_copy() {
        let mut gone = former(false, (2, 9));
        (gone.identity.node, gone.identity.name) = (7, "s7".into());
        assert_eq!(judge(&gone, &[runs(1, 5), runs(2, 5), runs(3, 5)]), Verdict::Out);
    }
}
