//! Compares the nodes' logs at intervals, and a new leader's log with the committed entries.

use std::collections::BTreeSet;

use quorate_engine::node::{EntryKind, Inspection, LogEntry, Role};

use crate::command::hash;
use crate::driver::Run;
use crate::invariants::log_matching::Entry;
use crate::invariants::{Violation, voters};

/// The result of the last look at a node's log.
#[derive(Clone, Copy, Debug, Default)]
pub struct Looked {
    life: u64,
    /// The last index that was compared. It is committed, so it cannot change.
    upto: u64,
    /// The term in which its log was checked as the leader's.
    led: u64,
}

impl Run<'_> {
    /// Checks every running node: with `deep` all new entries, else only new leaders and restarted nodes.
    pub(crate) fn look(&mut self, deep: bool) {
        for host in 0..self.hosts.len() {
            let leads = self.agenda.leads(host);
            let new = self.hosts[host].life.as_ref().is_some_and(|life| life.number != self.looked[host].life);
            if (deep || leads || new) && self.hosts[host].paused_until.max(self.hosts[host].suspended_until) <= self.now
            {
                self.look_at(host, deep);
            }
        }
        if deep {
            self.note_state();
        }
    }

    fn look_at(&mut self, host: usize, deep: bool) {
        let Some((life, seen)) = self.hosts[host].with(|life| (life.number, life.node.inspect())) else { return };
        let mut looked = self.looked[host];
        let diverged = self.hosts[host].with(|life| life.node.diverged()).unwrap_or_default();
        if !diverged.iter().all(|one| self.is_true_alarm(one)) {
            let what = format!("node {host} reports that states differ: {diverged:?}");
            self.shared.lock().judge.note(Err(Violation::new("states_agree", what)));
        }
        if seen.losses > 0 {
            let what = format!("node {host} reports that a follower lost entries which it had acknowledged");
            self.shared.lock().judge.note(Err(Violation::new("acknowledged", what)));
        }
        // A restarted node is checked as soon as its log is open, before a leader can repair it.
        let new = looked.life != life && seen.last.is_some();
        if new {
            looked = Looked { life, ..Looked::default() };
        }
        let deep = deep || new;
        // A deposed leader may already have voted in a newer term without knowing that it is no leader any more.
        let leads = seen.role == Role::Leader && seen.voted_for == Some(seen.node);
        let new_leader = leads && looked.led != seen.term;
        if deep || new_leader {
            let from = if new_leader { 0 } else { looked.upto };
            let (entries, members) = self.entries(host, from, &seen);
            let mut world = self.shared.lock();
            let judge = &mut world.judge;
            let holds = judge.logs.saw(host, &entries);
            judge.note(holds);
            if new_leader {
                let holds = judge.complete.leads(host, seen.term, &entries);
                judge.note(holds);
                looked.led = seen.term;
            }
            let known = committed(&entries, &seen);
            let holds = judge.complete.committed(seen.term, &entries[..known]);
            judge.note(holds);
            for (index, hash) in members
                .into_iter()
                .filter(|(index, _)| entries[..known].last().is_some_and(|last| *index <= last.index))
            {
                let holds = judge.members.committed(index, hash);
                judge.note(holds);
            }
            if let Some(membership) = voters::applied(&seen) {
                let holds = judge.voters.saw(0, None, membership);
                judge.note(holds);
            }
            // Both are unknown while the consensus core starts.
            if seen.role != Role::Waiting && seen.committed.is_some() {
                let upto = seen.next_log_index.saturating_sub(1);
                let holds = judge.members.goes_by(host, seen.membership.map(|id| id.index), upto);
                judge.note(holds);
            }
            looked.upto = entries[..known].last().map_or(looked.upto, |entry| entry.index);
        }
        self.looked[host] = looked;
    }

    /// The entries in the log of `host` from `from` on, and which of them are memberships. Leaves out entries that cannot be
    /// read now.
    fn entries(&self, host: usize, from: u64, seen: &Inspection) -> (Vec<Entry>, Vec<(u64, u64)>) {
        let none = (Vec::new(), Vec::new());
        let Some(last) = seen.last else { return none };
        let first = seen.purged.map_or(0, |id| id.index + 1).max(from);
        if first > last.index {
            return none;
        }
        let read = self.hosts[host].with(|life| life.node.log_entries(first, last.index));
        let entry = |entry: LogEntry| Entry {
            index: entry.log_id.index,
            term: entry.log_id.leader_id.term,
            content: hash(&entry.content),
        };
        let Some(Ok(read)) = read else { return none };
        let members = read.iter().filter(|entry| entry.kind == EntryKind::Membership);
        let members = members.map(|entry| (entry.log_id.index, hash(&entry.content))).collect();
        (read.into_iter().map(entry).collect(), members)
    }

    /// Checks that a node that accepts its damaged log has at least the entries that were committed when it was closed.
    pub(crate) fn look_at_damaged(&mut self) {
        for (host, committed) in self.agenda.damaged.clone() {
            let seen = self.hosts[host].with(|life| life.node.inspect());
            let Some(seen) = seen.filter(|seen| seen.role != Role::Waiting) else { continue };
            self.agenda.damaged.remove(&host);
            let last = seen.last.max(seen.snapshot).map_or(0, |id| id.index);
            if last < committed {
                let what =
                    format!("node {host} accepts its damaged log: it ends at {last}, but {committed} was committed");
                self.shared.lock().judge.note(Err(Violation::new("acknowledged", what)));
            }
        }
    }

    /// Whether every server has applied a membership whose voters are the running servers, at their present addresses.
    pub(crate) fn all_vote(&self) -> Result<(), String> {
        let mut all = Vec::new();
        for host in self.agenda.present.iter().map(|host| &self.hosts[*host]) {
            let seen = host.with(|life| life.node.inspect()).filter(|seen| voters::applied(seen).is_some());
            all.push((host, seen.ok_or_else(|| format!("node {} has no applied membership", host.index))?));
        }
        let running: BTreeSet<_> = all.iter().map(|(host, seen)| (&host.address, seen.node)).collect();
        all.iter().try_for_each(|(host, seen)| {
            let voters = seen.members.iter().filter(|(_, _, votes)| *votes);
            let voters: BTreeSet<_> = voters.map(|(id, member, _)| (&member.address, *id)).collect();
            match voters == running {
                true => Ok(()),
                false => Err(format!("node {} has the voters {voters:x?}, not {running:x?}", host.index)),
            }
        })
    }

    fn note_state(&self) {
        let state = |host: &crate::host::Host| match &host.life {
            Some(life) => format!("{}:{:x}", life.state.index(), life.state.hash()),
            None => "-".into(),
        };
        let states: Vec<String> = self.hosts.iter().map(state).collect();
        self.shared.lock().note("all", format_args!("applied {}", states.join(" ")));
    }
}

/// How many of `entries` are certainly committed. A follower may know its leader's commit index while it still has different
/// entries there.
fn committed(entries: &[Entry], seen: &Inspection) -> usize {
    let Some(committed) = seen.committed else { return 0 };
    let upto = entries.partition_point(|entry| entry.index <= committed.index);
    let same = |entry: &Entry| entry.index < committed.index || entry.term == committed.leader_id.term;
    let reached = entries[..upto].last().is_some_and(|last| last.index == committed.index && same(last));
    if reached { upto } else { 0 }
}
