//! Decides what a member does with a copied data directory.
//!
//! A member records each start of another before they exchange anything. So a copy made after a clean shutdown lacks
//! nothing if no member has seen a later start, provided that their own records are up to date. Servers exchange
//! these facts and no conclusions, so the order in which they start makes no difference.

use std::collections::{BTreeMap, BTreeSet};

use quorate_raft::raft_types::StoredMembership;

use super::evidence::{Answer, Former};

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Continue under the former id.
    Resume,
    /// The running voters have a quorum, and hence everything that was committed: join them under a new id.
    Rejoin,
    /// These members have removed this server.
    Removed(String),
    Wait(Doubt),
}

/// Why a copy is not known to be up to date.
#[derive(Debug, PartialEq, Eq)]
pub enum Doubt {
    /// The same member runs at this address.
    Twin(String),
    /// This server has a new address, and its configuration lists none of the members that run at these addresses.
    Unlisted(String),
    /// It is known not to be.
    Outdated,
    /// The server may have gone on running after the copy was made.
    Unclean,
    /// These members do not answer under their ids.
    Silent(String),
    /// These members run on copies that are unclean or outdated.
    Unreliable(String),
    /// The only member of a group depends on its server's proof, and there is none.
    OnlyReplica,
}

pub fn decide(former: &Former, answers: &[Answer]) -> Verdict {
    let Some(doubt) = doubt(former, answers) else { return Verdict::Resume };
    let me = former.identity.node;
    let newest = newest(former, answers);
    match doubt {
        Doubt::Twin(_) | Doubt::Unlisted(_) => Verdict::Wait(doubt),
        Doubt::Silent(_) | Doubt::Unreliable(_)
            if former.confirmed && is_quorum(newest, |id| id == me || answers.iter().any(|one| one.node == id)) =>
        {
            Verdict::Resume
        }
        _ if !is_quorum(newest, |id| answers.iter().any(|one| one.node == id && one.copy.is_none())) => {
            Verdict::Wait(doubt)
        }
        // A server that was copied before it got any entry has yet to join.
        _ if former.membership.log_id().is_none() => Verdict::Rejoin,
        _ if newest.nodes().any(|(_, member)| member.name == former.identity.name) => Verdict::Rejoin,
        _ => Verdict::Removed(names(newest.nodes().map(|(_, member)| member.name.as_str()))),
    }
}

/// `None` if the copy is proved to be up to date.
pub fn doubt(former: &Former, answers: &[Answer]) -> Option<Doubt> {
    let me = former.identity.node;
    let newest = newest(former, answers);
    if let Some(twin) = answers.iter().find(|one| one.node == me) {
        return Some(Doubt::Twin(twin.address.clone()));
    }
    // A clone that was meant for a second cluster finds the first one through the addresses in its log.
    let running = || answers.iter().filter(|one| one.copy.is_none());
    if former.moved && running().next().is_some() && !running().any(|one| one.configured) {
        return Some(Doubt::Unlisted(names(running().map(|one| one.address.as_str()))));
    }
    let ran_after = |node: u64, incarnation: u64| {
        let mut records = answers.iter().map(|one| &one.seen).chain([&former.seen]);
        records.any(|seen| seen.get(&node).is_some_and(|start| *start > incarnation))
    };
    // Members forget the starts of one that has left.
    if !former.intact || ran_after(me, former.identity.incarnation) || newest.get_node(&me).is_none() {
        return Some(Doubt::Outdated);
    }
    let members = former.membership.nodes().chain(newest.nodes()).filter(|(id, _)| **id != me);
    let needed: BTreeMap<u64, &str> = members.map(|(id, member)| (*id, member.name.as_str())).collect();
    if needed.is_empty() && !former.silent_peers.is_empty() {
        // They may have joined since the copy was made.
        return Some(Doubt::Silent(former.silent_peers.join(", ")));
    }
    if needed.is_empty() {
        return (!former.server_resumed && !former.confirmed).then_some(Doubt::OnlyReplica);
    }
    if !former.closed && !former.confirmed {
        return Some(Doubt::Unclean);
    }
    let lacking = |counts: &dyn Fn(&Answer) -> bool| {
        let lacking = needed.iter().filter(|(id, _)| !answers.iter().any(|one| one.node == **id && counts(one)));
        Some(names(lacking.map(|(_, name)| *name))).filter(|names| !names.is_empty())
    };
    let reliable = |one: &Answer| one.copy.is_none_or(|copy| copy.clean && !ran_after(one.node, copy.incarnation));
    lacking(&|_| true).map(Doubt::Silent).or_else(|| lacking(&reliable).map(Doubt::Unreliable))
}

/// The most recent membership that anybody has; of equally recent ones, another server's.
fn newest<'a>(former: &'a Former, answers: &'a [Answer]) -> &'a StoredMembership {
    let others = answers.iter().map(|one| &one.membership);
    others.fold(&former.membership, |best, other| std::cmp::max_by_key(best, other, |one| *one.log_id()))
}

fn is_quorum(membership: &StoredMembership, counts: impl Fn(u64) -> bool) -> bool {
    let sets = membership.membership().get_joint_config();
    !sets.is_empty() && sets.iter().all(|set| set.iter().filter(|id| counts(**id)).count() * 2 > set.len())
}

fn names<'a>(names: impl Iterator<Item = &'a str>) -> String {
    Vec::from_iter(BTreeSet::from_iter(names)).join(", ")
}
