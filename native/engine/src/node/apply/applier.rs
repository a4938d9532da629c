//! The applying thread, the only one that touches the state machine; in a node without threads, the applying worker.
//!
//! It takes committed entries in log order, drops what already took effect, numbers the rest, has the machine apply them
//! together with the bookkeeping, and answers the callers on this node. When the machine fails (because of a full disk, for
//! example), the thread reports it and reopens the machine or retries; consensus continues meanwhile.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_base::command::{CommandId, UNNUMBERED};
use quorate_base::dedup::Verdict;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::REUSED_ITEMS_MAX;
use quorate_base::machine::{Applied as Answer, Committed, Note, Outcome, StateMachine};
use quorate_base::planted::{self, Defect};
use quorate_base::rope::Rope;
use quorate_base::runtime::delays::Stage;
use quorate_base::runtime::worker::Worker;
use quorate_raft::raft_types::{Entry, SnapshotMeta, StoredMembership};
use quorate_raft::snapshot::{OpenSnapshot, SnapshotDir};
use quorate_session::delivery::{contain, deliver, deliver_large};
use quorate_session::pending::{Due, Needs};

use self::large_outcomes::{LargeOutcomes, Untaken};
use self::revival::Revival;
use self::round::Round;
use crate::node::apply::apply_queue::{FrozenState, Hold, Replacement, Work};
use crate::node::apply::bookkeeping::{Applied, Books};
use crate::node::apply::machine_code::{InitialState, no_initial_state};
use crate::node::apply::placed::other_layout;
use crate::node::apply::shared::{Numbered, Shared};
use crate::node::apply::until_closed::UntilClosed;
use crate::node::monitoring::state::problems::Problem;
use crate::node::repair::state::divergence::BatchClock;
use crate::node::writes::state::result_cache::{self, Decided};

/// The commands that callbacks submit are sent after this many callbacks.
const ANSWERS_AT_ONCE: usize = 256;

/// The thread's own state.
pub struct Applier {
    machine: Box<dyn StateMachine>,
    books: Books,
    /// The membership before the present one.
    former: StoredMembership,
    shared: Arc<Shared>,
    revival: Option<Revival>,
    /// The last log index that was taken from the queue, in an entry or a snapshot.
    taken: Option<u64>,
    /// Failures since the last success.
    failures: u32,
    clock: BatchClock,
    /// Empty; its memory serves one round after the other.
    commands: Vec<Committed>,
    untaken: Untaken,
    /// How long the earlier rounds of the same backlog took. The watchdog judges their sum, or it would not notice a
    /// machine that is slow for each entry.
    backlog_time: Option<Duration>,
    /// The effective version that the machine knows of. `books` are ahead while a snapshot waits to be installed.
    machine_version: u32,
    initial_state: InitialState,
    /// The cluster version that the machine knows of.
    cluster_version: u16,
    /// See [`Progress::migrated_at`](crate::node::apply::shared::Progress::migrated_at).
    migrated_at: Option<u64>,
}

fn published_splits(books: &Books) -> usize {
    books.placed.map.as_ref().map_or(0, |map| map.splits.published.len())
}

impl Applier {
    /// Reads the bookkeeping of `machine`. If `snapshot` is newer than the machine's state, its bookkeeping counts, and the
    /// thread installs it first. Fails with `Corrupt` or `Io`.
    pub fn open(
        mut machine: Box<dyn StateMachine>,
        snapshot: Option<OpenSnapshot>,
        shared: Arc<Shared>,
    ) -> Result<Applier, Failure> {
        let books = Books::from_notes(&machine.load_notes()?)?;
        let taken = books.applied.log_id.map(|log_id| log_id.index);
        let former = StoredMembership::default();
        let (clock, commands, backlog_time) = (BatchClock::default(), Vec::new(), None);
        let mut applier = Applier {
            machine_version: books.machine_version(),
            machine,
            books,
            former,
            shared,
            revival: None,
            taken,
            failures: 0,
            clock,
            commands,
            untaken: Untaken::default(),
            backlog_time,
            initial_state: InitialState::Present,
            cluster_version: 0,
            migrated_at: None,
        };
        // Before the snapshot counts: nobody may read what is not installed yet.
        applier.shared.lineage.stored.lock().clone_from(&applier.books.lineage);
        applier.shared.clients.reset(applier.next_log_index(), &applier.books.clients);
        if applier.machine_version > 0 && applier.supports(applier.machine_version, "Its state") {
            applier.shared.divergence.own.forget_for(applier.machine_version);
        }
        applier.follow_cluster_version();
        applier.publish();
        if let Some(snapshot) = snapshot {
            applier.shared.has_snapshot(&snapshot);
            if snapshot.meta.last_log_id > applier.books.applied.log_id {
                applier.books = Books::from_notes(&snapshot.notes)?;
                applier.shared.queue.push(Work::Install(snapshot));
            }
        }
        Ok(applier)
    }

    /// Lets the thread reopen a failed machine, if the machine supports it, and restore what it lacks from `snapshots` and the
    /// log.
    pub fn reviving(mut self, snapshots: SnapshotDir) -> Applier {
        self.revival = self.machine.reviver().map(|reviver| Revival { reviver, snapshots });
        self.attend();
        self
    }

    /// Queues a check when the machine reports a failure between two calls.
    fn attend(&mut self) {
        let queue = self.shared.queue.clone();
        self.machine.on_failure(Box::new(move || queue.push(Work::Check)));
    }

    /// The books as they are now.
    pub fn books(&self) -> &Books {
        &self.books
    }

    /// Runs as a worker until the queue is closed. Fails with `Io` when there can be no more threads.
    pub fn spawn(mut self, name: &str) -> Result<Worker, Failure> {
        Worker::start(&format!("quorate-machine-{name}"), async move {
            let queue = self.shared.queue.clone();
            while let Some(work) = queue.next().await {
                if AssertUnwindSafe(self.work(work)).catch_unwind().await.is_err() {
                    return self.give_up().await;
                }
            }
        })
    }

    /// After a panic the machine's state is not known: nothing more is applied, voting goes on.
    async fn give_up(&mut self) {
        let message = "The state machine panicked; this node applies nothing until it is restarted.";
        tracing::error!("{message}");
        self.shared.problems.set(Problem::Machine, Failure::internal(message));
        let queue = self.shared.queue.clone();
        while queue.next().await.is_some() {}
    }

    async fn work(&mut self, work: Work) {
        if let Some(refusal) = self.shared.service.stopped() {
            // The log keeps the entries for the next start.
            if let Work::Freeze(reply) = work {
                drop(reply.send(Err(refusal)));
            }
            return;
        }
        self.taken = self.taken.max(match &work {
            Work::Entries(entries) => entries.last().map(|entry| entry.log_id.index),
            Work::Range(_, last) => Some(*last),
            Work::Install(snapshot) => snapshot.meta.last_log_id.map(|log_id| log_id.index),
            Work::Hold(_) | Work::Freeze(_) | Work::Digest | Work::Check | Work::Mark | Work::TryMigration(..) => None,
        });
        match work {
            Work::Entries(entries) => self.apply_merged(entries).await,
            Work::Range(first, last) => self.apply_range(first, last).await,
            Work::Install(snapshot) => self.install(&snapshot).await,
            Work::Check => {
                let _timing = self.shared.queue.busy.start();
                // A machine that was reopened since has nothing to report.
                let _told = self.persistently("writing applied commands", |this| this.machine.apply(&[], &[])).await;
            }
            Work::Hold(hold) => self.hold(hold).await,
            Work::Mark => self.mark(),
            Work::Digest => self.take_digest(false),
            Work::TryMigration(change, done) => self.try_migration(change, done),
            Work::Freeze(reply) => {
                let _timing = self.shared.queue.busy.start();
                let frozen = self.freeze();
                // If the builder was dropped at close, this drops the view.
                drop(reply.send(frozen));
            }
        }
    }

    /// False when the entries were not applied: the node closes, they are in the queue again, or they wait in the log
    /// for the initial state.
    async fn apply_round(&mut self, entries: impl Iterator<Item = Entry>) -> bool {
        let mut round = Round { commands: std::mem::take(&mut self.commands), ..Round::default() };
        for entry in entries {
            // Entries that a snapshot already covers come again after a restart.
            if Some(entry.log_id) <= self.books.applied.log_id {
                continue;
            }
            if self.must_wait_for_initial_state(&entry) {
                self.initial_state = InitialState::Needed;
                self.finish(round).await;
                return false;
            }
            if let Some(change) = self.version_change_in(&entry) {
                if !self.finish(std::mem::take(&mut round)).await || !self.raise_version(change, entry).await {
                    return false;
                }
                continue;
            }
            let splits = published_splits(&self.books);
            if let Err(failure) = self.enter(entry, &mut round) {
                return self.stop_applying("applying a committed entry", &failure).await;
            }
            self.mark();
            if self.books.cluster_version() != self.cluster_version {
                let ends_period = round.ends_period;
                if !self.finish(std::mem::take(&mut round)).await {
                    return false;
                }
                round.ends_period = ends_period;
                self.follow_cluster_version();
            }
            if std::mem::take(&mut round.ends_period) {
                if !self.finish(std::mem::take(&mut round)).await {
                    return false;
                }
                self.shared.divergence.own.reached(self.next_log_index(), self.books.applied.index);
                self.take_digest(true);
            }
            // New routes must be known before any later command shows, such as the release of a lock.
            if published_splits(&self.books) > splits && !self.finish(std::mem::take(&mut round)).await {
                return false;
            }
        }
        self.finish(round).await
    }

    /// What cannot be decoded or encoded once never can be: applying stops until the node closes, voting continues. Gives false.
    async fn stop_applying(&mut self, doing: &str, failure: &Failure) -> bool {
        while self.bear(doing, failure).await.is_some() {}
        false
    }

    fn enter(&mut self, entry: Entry, round: &mut Round) -> Result<(), Failure> {
        self.books.applied.log_id = Some(entry.log_id);
        match entry.payload {
            openraft::EntryPayload::Blank => Ok(()),
            openraft::EntryPayload::Membership(membership) => {
                self.former = self.books.membership.clone();
                self.books.enter_membership(entry.log_id, membership);
                Ok(())
            }
            openraft::EntryPayload::Normal(batch) => {
                let decoded = batch.decode_header()?;
                round.ends_period = self.clock.passes(decoded.time_ms, self.shared.divergence.own.period_ms());
                self.books.raise(decoded.cluster_version)?;
                round.commands.reserve(decoded.commands.count());
                round.clients.reserve(if self.books.clients.all.is_empty() { 0 } else { decoded.commands.count() });
                decoded.commands.for_each(|command| {
                    let numbered = !self.books.is_unnumbered(&command);
                    let local = numbered && self.is_local(&command.id);
                    let verdict = self.books.admit(&command);
                    if verdict == Verdict::Stale && local && self.books.is_early(&command) {
                        round.has_early = true;
                        return;
                    }
                    if numbered && command.id.is_client() {
                        round.note_client(&command, verdict, &self.books);
                    }
                    match verdict {
                        Verdict::New => round.commands.push(Committed {
                            id: command.id,
                            local,
                            index: self.books.applied.index,
                            term: entry.log_id.leader_id.term,
                            time_ms: decoded.time_ms,
                            stamp_ms: decoded.stamp_ms,
                            cluster_version: self.books.cluster_version(),
                            seed: decoded.seed,
                            body: command.body,
                        }),
                        Verdict::Stale if local => round.stale.push(command.id.sequence),
                        Verdict::Repeated if self.books.placed.users.ids.contains(&command.id.node) => {
                            round.repeated.push(command.id)
                        }
                        Verdict::Stale | Verdict::Repeated => {}
                    }
                })
            }
        }
    }

    async fn finish(&mut self, mut round: Round) -> bool {
        if planted::is(Defect::ApplyOutOfOrder) {
            round.disorder();
        }
        let timing = self.shared.queue.busy.resume(self.backlog_time.unwrap_or_default());
        if self.backlog_time.is_none() {
            self.shared.pace.clone().pass(Stage::Apply).await;
        }
        // Before the machine sees the commands: a host may answer at once.
        self.shared.clients.update(self.next_log_index(), &self.books.clients, &round.clients);
        self.shared.clients.note_gaps(&round.gaps);
        self.publish_numbered();
        let notes = match self.books.changes() {
            Ok(notes) => notes,
            Err(failure) => return self.stop_applying("recording what was applied", &failure).await,
        };
        let answer = loop {
            let applied =
                self.persistently("applying committed commands", |this| this.call_machine(&mut round, &notes));
            match applied.await {
                None => return false,
                Some(Answer::Full) if self.shared.queue.is_closed() => return false,
                Some(Answer::Full) => self.refuse_to_cover(),
                Some(answer) => break answer,
            }
        };
        self.backlog_time = Some(self.shared.queue.busy.elapsed());
        drop(timing);
        // Note what took effect before publishing the low-water mark: otherwise it would look discarded.
        self.keep(&round, &answer);
        if let Answer::Now(outcomes) = &answer {
            self.shared.renewals.applied(&round.commands, outcomes);
        }
        let results = round.client_results(&answer);
        let (due, large) = self.resolve(&mut round, answer);
        self.publish();
        self.shared.clients.fill(results);
        self.answer(due, large);
        if round.commands.capacity() <= REUSED_ITEMS_MAX {
            self.commands = round.commands;
            self.commands.clear();
        }
        true
    }

    fn call_machine(&mut self, round: &mut Round, notes: &[Note]) -> Result<Answer, Failure> {
        let mut large = LargeOutcomes::new(&self.books, &self.shared.clients, &self.untaken);
        let answer =
            self.machine.apply_keeping(&round.commands, notes, &mut |command, one| large.keep(command, one))?;
        round.large = large.into_local();
        Ok(answer)
    }

    /// A snapshot for a starting core would wait behind the entries that have no room, and so would the last resort
    /// that can make some.
    fn refuse_to_cover(&self) {
        if self.shared.covering.load(Ordering::Acquire)
            && let Some(lack) = self.shared.problems.of(Problem::Headroom)
        {
            self.shared.queue.refuse_freezes(&lack);
        }
    }

    /// Updates the marks. Call it after each entry, before the machine sees a later one.
    fn mark(&self) {
        let Applied { log_id, index } = self.books.applied;
        let term = log_id.map_or(0, |log_id| log_id.leader_id.term);
        let has_state = (index > 0 || self.books.machine_version() > 0) && !self.initial_state.is_missing();
        self.shared.marks.send_if_modified(|marks| {
            let before = *marks;
            if marks.replay_end.is_some_and(|end| self.next_log_index() >= end) {
                marks.replayed_at.get_or_insert(index);
            }
            if term > marks.term {
                marks.term = term;
                marks.term_began_at = index;
            }
            marks.has_state = has_state;
            *marks != before
        });
    }

    /// Starts a digest of the current state, if one is due.
    fn take_digest(&mut self, ends_period: bool) {
        if let Some(done) = self.shared.divergence.own.begin(self.books.applied.index, ends_period) {
            self.machine.digest(done);
        }
    }

    /// Answers in groups: the commands that one group's callbacks submit are sent while the next group is answered.
    /// `large` has the real outcomes of some, by ticket.
    fn answer(&self, due: Vec<Due>, mut large: BTreeMap<u64, Rope>) {
        let observer = self.shared.observer.as_ref();
        let mut due = due.into_iter();
        while due.len() > 0 {
            let group = due.by_ref().take(ANSWERS_AT_ONCE);
            self.shared.pending.gather(|| {
                if large.is_empty() {
                    return deliver(group, observer);
                }
                for (ticket, reply, outcome) in group {
                    match large.remove(&ticket) {
                        Some(outcome) => deliver_large(ticket, reply, outcome, observer),
                        None => deliver([(ticket, reply, outcome)], observer),
                    }
                }
            });
        }
    }

    /// In a partition: keeps the outcomes for those who submitted the commands.
    fn keep(&self, round: &Round, answer: &Answer) {
        let users = &self.books.placed.users.ids;
        let (Answer::Now(outcomes), false) = (answer, users.is_empty()) else { return };
        let low =
            |user: &u64| self.books.sessions.window(*user).map(|window| (*user, (window.incarnation, window.low)));
        let decided = |(command, outcome): (&Committed, &Outcome)| -> (CommandId, Decided) {
            (command.id, (command.index, outcome.clone()))
        };
        let repeated = round.repeated.iter().map(|id| (*id, result_cache::unknown()));
        let numbered = round.commands.iter().zip(outcomes).filter(|(command, _)| command.id.sequence < UNNUMBERED);
        self.shared.kept.keep(&users.iter().filter_map(low).collect(), numbered.map(decided).chain(repeated));
    }

    /// The answers for this node's callers, and the large outcomes among them by ticket.
    fn resolve(&self, round: &mut Round, answer: Answer) -> (Vec<Due>, BTreeMap<u64, Rope>) {
        let pending = &self.shared.pending;
        let large = pending.by_ticket(std::mem::take(&mut round.large));
        let mut due = match answer {
            Answer::Now(outcomes) => {
                let local = round.commands.iter().zip(outcomes).filter(|(command, _)| command.local);
                pending.resolve(local.map(|(command, outcome)| (command.id.sequence, command.index, outcome)))
            }
            Answer::Later | Answer::Full => {
                let local = round.commands.iter().filter(|command| command.local);
                pending.hand_over(local.map(|command| (command.id.sequence, command.index)));
                Vec::new()
            }
        };
        if round.has_early {
            pending.rewind(0);
        }
        if !round.stale.is_empty() {
            let astray =
                self.books.placed.map.is_some() && pending.identity().is_some_and(|(me, _)| self.books.is_member(me));
            due.extend(
                pending.discard(round.stale.iter().copied(), &if astray { other_layout() } else { no_member() }),
            );
        }
        (due, large)
    }

    async fn install(&mut self, snapshot: &OpenSnapshot) {
        if snapshot.meta.last_log_id < self.books.applied.log_id && !planted::is(Defect::OlderSnapshotInstalled) {
            return;
        }
        let books = self.persistently("installing a snapshot", |this| {
            // A newer snapshot replaces it anyway.
            if this.shared.queue.is_superseded() {
                return Ok(None);
            }
            let books = Books::from_notes(&snapshot.notes)?;
            if !this.supports(books.machine_version(), "The newest snapshot") {
                return Ok(None);
            }
            let mut payload = UntilClosed { stream: snapshot.payload()?, queue: this.shared.queue.clone() };
            this.announce_routes(&books);
            this.machine.install(snapshot.index, &mut payload, &snapshot.notes)?;
            Ok(Some(books))
        });
        let Some(Some(books)) = books.await else { return };
        if !self.adopt_version(books.machine_version()).await {
            return;
        }
        self.books = books;
        if std::mem::take(&mut self.initial_state) == InitialState::Needed {
            self.shared.queue.put_back(None, self.taken.map(|last| (self.next_log_index(), last)));
        }
        self.follow_cluster_version();
        self.mark();
        self.shared.divergence.own.forget_for(self.machine_version);
        self.shared.has_snapshot(snapshot);
        self.shared.lineage.stored.lock().clone_from(&self.books.lineage);
        self.shared.clients.reset(self.next_log_index(), &self.books.clients);
        let due = self.skip();
        self.publish();
        deliver(due, self.shared.observer.as_ref());
    }

    /// Applies nothing until the state is replaced, or the requester gives up.
    async fn hold(&mut self, hold: Hold) {
        if hold.held.send(self.next_log_index()).is_err() {
            return;
        }
        let queue = self.shared.queue.clone();
        let replacement = tokio::select! {
            biased;
            replacement = hold.replacement => replacement.ok(),
            () = queue.closed() => None,
        };
        let Some(Replacement { snapshot, installed }) = replacement else { return };
        self.taken = self.taken.max(snapshot.meta.last_log_id.map(|log_id| log_id.index));
        self.shared.divergence.own.note_copy(snapshot.index);
        self.install(&snapshot).await;
        // The requester may have given up.
        let _told = installed.send(());
    }

    fn next_log_index(&self) -> u64 {
        self.books.applied.log_id.map_or(0, |log_id| log_id.index + 1)
    }

    /// Answers the commands of this node that an installed snapshot covers. They took effect, or came while this node was not a
    /// member; which of the two, and their results, are unknown here.
    fn skip(&self) -> Vec<Due> {
        let own = self.shared.pending.identity().and_then(|(node, incarnation)| {
            self.books.sessions.window(node).filter(|window| window.incarnation == incarnation)
        });
        let Some(window) = own else { return Vec::new() };
        let failure = Failure::new(
            Code::Timeout,
            "The cluster processed the command, but this node does not know the result: it caught up from a snapshot.",
        );
        self.shared.pending.skip(window.low, |sequence| window.contains(sequence), &failure)
    }

    fn freeze(&mut self) -> Result<FrozenState, Failure> {
        if self.initial_state.is_missing() {
            return Err(no_initial_state());
        }
        self.books.belong_to(*self.shared.lineage.own.lock());
        let old = planted::is(Defect::SnapshotOldMembership);
        let last_membership = if old { self.former.clone() } else { self.books.membership.clone() };
        let meta = SnapshotMeta { last_log_id: self.books.applied.log_id, last_membership };
        Ok(FrozenState {
            meta,
            index: self.books.applied.index,
            notes: self.books.to_notes()?,
            view: self.machine.freeze()?,
        })
    }

    fn announce_routes(&self, books: &Books) {
        if let Some(map) = &books.placed.map
            && published_splits(books) > self.shared.links.routes().splits().len()
        {
            contain("The observer", || self.shared.observer.routes(&map.routes()));
        }
    }

    fn publish_placed(&self) {
        let placed = &self.books.placed;
        if placed.version() > 0 && placed.version() > self.shared.placed.borrow().version() {
            if let Some(map) = &placed.map {
                self.announce_routes(&self.books);
                self.shared.links.follow(map);
            }
            self.shared.placed.send_modify(|known| *known = placed.clone());
            if placed.map.is_some() {
                self.shared.pending.reach(Needs::MAP);
            }
        }
    }

    fn publish_numbered(&self) {
        let mut numbered = self.shared.numbered.lock();
        *numbered = Numbered { next_log_index: self.next_log_index(), index: self.books.applied.index }.max(*numbered);
    }

    fn publish(&self) {
        self.publish_numbered();
        // Before the progress, by which others know that the map is up to date.
        self.publish_placed();
        let own_low = self.shared.pending.identity().and_then(|(node, incarnation)| {
            let window = self.books.sessions.window(node)?;
            (window.incarnation == incarnation).then_some(window.low)
        });
        let (next, cluster_version) = (self.next_log_index(), self.books.cluster_version());
        let (mut raised, data_bytes) = (false, self.machine.data_bytes());
        self.shared.progress.send_modify(|progress| {
            // A reopened machine may be behind for a while, but published progress never goes back.
            if next >= progress.next_log_index {
                progress.next_log_index = next;
                progress.index = self.books.applied.index;
                progress.machine_version = self.machine_version;
                progress.migrated_at = self.migrated_at;
                progress.initial_state = self.initial_state;
                progress.data_bytes = data_bytes;
                raised = cluster_version > progress.cluster_version;
                progress.cluster_version = cluster_version;
                progress.own_low = own_low.unwrap_or(0);
            }
        });
        if raised {
            self.shared.pending.reach(Needs::version(cluster_version));
        }
    }

    fn is_local(&self, id: &CommandId) -> bool {
        self.shared.pending.identity() == Some((id.node, id.incarnation))
    }
}

fn no_member() -> Failure {
    Failure::new(
        Code::Membership,
        "This node is no longer a member of the cluster; the command has no effect. Add the node again, or close it.",
    )
}

mod backlog;
mod large_outcomes;
mod revival;
mod round;
#[cfg(test)]
mod tests;
mod versions;
