//! A node's current problems, at most one for each of its parts, and its last few past ones, for the status.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::PROBLEMS_KEPT_MAX;
use quorate_base::runtime::repetitions::Repetitions;
use tokio::time::Instant;

use crate::node::leadership::state::loss::Loss;

/// The part of a node that has a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Problem {
    /// The log was deleted while the replica ran: it accepts no entries.
    LogDeleted,
    /// Finding or joining a cluster.
    Bootstrap,
    /// This server declined an invitation, because the cluster has another kind of state machine.
    Invitation,
    /// The other members removed this server: it refuses everything.
    TakenOut,
    /// The cluster refuses this server as a read replica.
    ReadReplica,
    /// Two servers run under one identity.
    Twice,
    /// The data directory is a copy that is not known to be up to date.
    Copied,
    /// Configured servers belong to another cluster.
    ForeignPeers,
    /// The leader leaves the cluster version below the baseline.
    Baseline,
    /// Only one of several members votes.
    SingleVoter,
    /// The state machine: nothing is applied while it lasts.
    Machine,
    /// The state machine applies nothing more until the server is restarted.
    Stopped,
    /// The state machine in the host does not finish an entry or a migration.
    Stuck,
    /// Taking snapshots.
    Snapshot,
    /// The certificates on disk cannot be used; the former ones stay in use.
    Tls,
    /// The consensus core.
    Consensus,
    /// Round trips are too slow for the election timeout.
    RoundTrip,
    /// This node's state differs from the other members'.
    Diverged,
    /// The tasks that run partitions.
    Partitions,
    /// A certificate expires soon or is not valid.
    Certificate,
    /// A log sync or an apply has been pending for several election timeouts.
    Stall,
    /// This server reaches another only through a relay.
    Relay,
    /// This replica has lately handed over its leadership, because its disk or its links were slow.
    Slow,
    /// This leader has a quorum, but its commits take many election timeouts.
    Replication,
    /// The store, a snapshot or a compaction has no room on the disk.
    Headroom,
    /// This server has reached its disk reserve or its quota.
    Space,
    /// The file system can hold few more files, or none.
    Inodes,
    /// Connections to other servers fail in the TLS handshake.
    Handshake,
    /// The clocks of some voters differ from this leader's.
    Clock,
    /// The history is retained, but an export of it would not fit on the disk.
    Export,
    /// This leader refuses requests, because its successor has not taken over.
    Transfer,
}

#[derive(Default)]
struct Known {
    present: BTreeMap<Problem, Failure>,
    /// There is no leader with a majority.
    loss: Option<Loss>,
    /// Newest last, each with the time when it was last reported.
    past: VecDeque<(String, Instant)>,
}

impl Known {
    /// The same sentence again is the same problem, later.
    fn remember(&mut self, sentence: String) {
        self.past.retain(|(message, _)| *message != sentence);
        if self.past.len() >= PROBLEMS_KEPT_MAX {
            self.past.pop_front();
        }
        self.past.push_back((sentence, Instant::now()));
    }
}

/// Current and recent problems. Each part reports and withdraws its own.
#[derive(Default)]
pub struct Problems {
    known: Mutex<Known>,
    /// Keeps retried operations from logging the same line again and again.
    pub said: Repetitions,
}

impl Problems {
    /// Reports a problem of `part`, replacing its former one.
    pub fn set(&self, part: Problem, failure: Failure) {
        // The application's messages may quote its state, and the status needs no token.
        let withheld =
            |what| Failure::new(Code::StateMachine, format!("The state machine {what}; see the server's log."));
        let failure = match (part, failure.code) {
            (Problem::Snapshot, Code::StateMachine) => withheld("did not write its snapshot"),
            (Problem::Machine, Code::StateMachine) => withheld("could not load a snapshot or apply an entry"),
            _ => failure,
        };
        let mut known = self.known.lock();
        known.remember(failure.message.clone());
        known.present.insert(part, failure);
    }

    /// As [`Problems::set`], for a sentence with figures that change: only its last version is remembered.
    pub fn update(&self, part: Problem, failure: Failure) {
        let mut known = self.known.lock();
        let message = failure.message.clone();
        if let Some(former) = known.present.insert(part, failure) {
            known.past.retain(|(past, _)| *past != former.message);
        }
        known.remember(message);
    }

    /// Reports that no leader has a majority or, with `None`, that this is over. Returns the previous report. Its sentence
    /// contains durations, so only the last version is remembered.
    pub fn lose(&self, loss: Option<Loss>) -> Option<Loss> {
        let mut known = self.known.lock();
        let over = match (&known.loss, &loss) {
            (Some(_), None) => true,
            (Some(before), Some(present)) => !before.majority_answers() && present.majority_answers(),
            (None, _) => false,
        };
        let before = std::mem::replace(&mut known.loss, loss);
        if let Some(before) = before.as_ref().filter(|_| over) {
            known.remember(before.sentence());
        }
        before
    }

    /// The silent voters, while no leader has a majority.
    pub fn loss(&self) -> Option<Loss> {
        self.known.lock().loss.clone()
    }

    /// The problem of `part` is over.
    pub fn clear(&self, part: Problem) {
        self.known.lock().present.remove(&part);
    }

    /// A callback that sets the problem of `part`, or clears it.
    pub fn reporter(self: &Arc<Self>, part: Problem) -> Box<dyn Fn(Option<Failure>) + Send + Sync> {
        let problems = self.clone();
        Box::new(move |problem| match problem {
            Some(failure) => problems.set(part, failure),
            None => problems.clear(part),
        })
    }

    /// Withdraws the problem of `part` unless it was reported within the last `patience`.
    pub fn settle(&self, part: Problem, patience: Duration) {
        let mut known = self.known.lock();
        let message = known.present.get(&part).map(|failure| failure.message.clone());
        if !known.past.iter().any(|(past, at)| Some(past) == message.as_ref() && at.elapsed() < patience) {
            known.present.remove(&part);
        }
    }

    /// The problem of `part`.
    pub fn of(&self, part: Problem) -> Option<Failure> {
        self.known.lock().present.get(&part).cloned()
    }

    /// Whether `part` has a problem.
    pub fn has(&self, part: Problem) -> bool {
        self.known.lock().present.contains_key(&part)
    }

    /// The problems of the parts, but not that there is no majority, whose sentence has durations.
    pub fn present(&self) -> Vec<String> {
        self.known.lock().present.values().map(|failure| failure.message.clone()).collect()
    }

    /// All present problems as one sentence each. A removed server knows nothing of the others' leader.
    pub fn sentences(&self) -> Vec<String> {
        let known = self.known.lock();
        let removed = known.present.contains_key(&Problem::TakenOut);
        let loss = known.loss.as_ref().filter(|_| !removed).map(Loss::sentence);
        known.present.values().map(|failure| failure.message.clone()).chain(loss).collect()
    }

    /// The last [`PROBLEMS_KEPT_MAX`] different problems, newest first, each with how long ago it was last reported.
    pub fn past(&self) -> Vec<(String, Duration)> {
        self.known.lock().past.iter().rev().map(|(message, at)| (message.clone(), at.elapsed())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_over_is_remembered_once_newest_first_and_only_so_much_of_it() {
        let problems = Problems::default();
        let report = |message: String| problems.set(Problem::Machine, Failure::internal(message));
        report("early".into());
        (0..PROBLEMS_KEPT_MAX - 1).for_each(|number| report(format!("p{number}")));
        report("early".into());
        assert_eq!(problems.sentences(), ["early"]);
        problems.clear(Problem::Machine);
        assert!(problems.sentences().is_empty());
        let past: Vec<String> = problems.past().into_iter().map(|(message, _)| message).collect();
        assert_eq!((past.len(), past[0].as_str(), past[1].as_str()), (PROBLEMS_KEPT_MAX, "early", "p14"));
        report("one more".into());
        assert_eq!((problems.past().len(), problems.past()[0].0.as_str()), (PROBLEMS_KEPT_MAX, "one more"));
        assert!(problems.past().iter().all(|(message, _)| message != "p0"));
    }

    #[test]
    fn a_removed_server_says_nothing_of_a_missing_leader() {
        let problems = Problems::default();
        problems.lose(Some(Loss { since: Instant::now(), silent: Vec::new(), lacking: 0 }));
        assert_eq!(problems.sentences().len(), 1);
        problems.set(Problem::TakenOut, Failure::internal("removed"));
        assert_eq!(problems.sentences(), ["removed"]);
        problems.clear(Problem::TakenOut);
        assert_eq!(problems.sentences().len(), 1);
    }
}
