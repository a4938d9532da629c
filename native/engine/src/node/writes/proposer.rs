//! Brings submitted commands to the leader: proposes them here when this node leads, forwards them otherwise.
//!
//! One Raft entry carries the commands that queued up while the entry before it was in flight ([`Pace`]). A command that finds none in
//! flight is sent at once. Commands that may have been lost are sent again, and replicas drop duplicates. [`SendOrder`]
//! keeps later ones from overtaking them.

use std::fmt::Display;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{FuturesUnordered, StreamExt};
use openraft::impls::ProgressResponder;
use openraft::raft::WriteOption;
use quorate_base::command::{Batch, BatchBuilder};
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX};
use quorate_base::runtime::chance::{random_u64, wall_ms};
use quorate_session::delivery;
use quorate_session::pace::Pace;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::leadership::state::view::{Leader, View};
use crate::node::monitoring::state::problems::Problem;
use crate::node::peers::calls::Forward;
use crate::node::peers::{Call, Raw, Target, ask_via};
use crate::node::topology::foreign;
use crate::node::writes::send_order::{SendOrder, Sent};
use crate::node::writes::spreading;
use crate::node::writes::state::forwarded::ForwardQueue;
use crate::node::writes::ticker::Ticker;

/// Commands without an answer are sent again after this many election timeouts.
const STALE_ELECTIONS: u32 = 4;
/// Forwarding gets one more second for this many bytes in flight. On a slow link, copies would queue behind them.
const BYTES_PER_EXTRA_SECOND: usize = 512 << 10;
const EXTRA_SECONDS_MAX: usize = 30;

/// A batch in flight; resolves to this node's own commands in it, if any, and whether they were committed.
type Flight = BoxFuture<'static, Option<(Sent, bool)>>;

/// Tells the sender of queued commands whether they were committed.
type Committed = oneshot::Sender<Result<(), Failure>>;

/// Where commands come from.
#[derive(Clone, Copy)]
enum Source {
    Own,
    Members,
    Clients,
}

struct Proposer {
    sources: [Source; 3],
    /// Whether the last batch consisted of renewals.
    renewed: bool,
    core: Arc<Core>,
    raft: RaftNode,
    flights: FuturesUnordered<Flight>,
    pace: Pace,
    order: SendOrder,
    seed: u64,
    ticker: Ticker,
}

/// Runs until the node closes; `raft` is the consensus core that is proposed to.
pub async fn run(core: Arc<Core>, raft: RaftNode) {
    foreign::first_probes(&core).await;
    // Without random numbers, the time will do.
    let seed = random_u64().unwrap_or_else(|_| wall_ms()) | 1;
    let sources = [Source::Own, Source::Members, Source::Clients];
    let (flights, order) = (FuturesUnordered::new(), SendOrder::default());
    let ticker = Ticker::new(&core);
    let mut proposer =
        Proposer { ticker, sources, renewed: false, core, raft, flights, pace: Pace::default(), order, seed };
    let mut leadership = proposer.core.leadership.subscribe();
    let mut office = (0, None);
    let mut tick = tokio::time::interval(Duration::from_millis(proposer.core.config.heartbeat_ms));
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let known = leadership.borrow_and_update().clone();
        // A leader that loses its majority for a while continues where it was: its proposals are in its log.
        let pauses = known.leader.is_none() && known.term == office.0;
        if !pauses && (known.term, known.leader_id()) != office {
            // Commands in flight to the former leader may be lost.
            proposer.flights.clear();
            proposer.order = SendOrder::default();
            proposer.core.pending.rewind(0);
            office = (known.term, known.leader_id());
        }
        proposer.send(&known).await;
        let forwarding = matches!(known.leader, Some(Leader::Other { .. })) && proposer.core.pending.in_flight().0 > 0;
        tokio::select! {
            biased;
            changed = leadership.changed() => if changed.is_err() { return },
            () = proposer.ticker.due(&proposer.core, known.term), if known.leader == Some(Leader::Me) => {}
            // A leader's own proposals are in its log: they commit or fail, and a stale one is no reason to log it twice.
            _ = tick.tick(), if forwarding => {
                proposer.core.pending.rewind_stale(Instant::now(), proposer.forward_timeout(0));
            }
            // Checked before new submissions, however many: finished batches make room for them, and each turn of the loop
            // sends them.
            Some(own) = proposer.flights.next(), if !proposer.flights.is_empty() => match own {
                Some((sent, true)) => proposer.order.committed(sent),
                Some((sent, false)) => {
                    proposer.order.failed();
                    proposer.core.pending.rewind(sent.first);
                }
                None => {}
            },
            () = proposer.order.backoff() => {}
            _ = proposer.core.pending.wake.notified() => {}
            () = proposer.pace.gathered() => {}
        }
    }
}

impl Proposer {
    async fn send(&mut self, view: &View) {
        if let Some(failure) = self.core.write_refusal() {
            self.core.forwarded.refuse_all(&failure);
            self.core.clients.relayed.refuse_all(&failure);
            return self.core.refuse_unsent(&failure);
        }
        delivery::deliver(self.core.pending.refuse_growth(), self.core.observer.as_ref());
        match &view.leader {
            Some(Leader::Me) => self.propose(view.term).await,
            Some(Leader::Other { id, address, .. }) => {
                self.core.forwarded.refuse_all(&Failure::not_leader());
                if !self.core.config.forward {
                    self.core.refuse_unsent(&Failure::not_leader());
                }
                self.forward(*id, address);
            }
            None => {
                self.core.forwarded.refuse_all(&Failure::not_leader());
                self.core.clients.relayed.refuse_all(&Failure::not_leader());
                if let Some(failure) = self.core.problems.of(Problem::TakenOut) {
                    self.core.refuse_unsent(&failure);
                }
            }
        }
    }

    async fn propose(&mut self, term: u64) {
        while self.core.has_baseline() && self.core.gate.is_open() && self.pace.may_go(self.flights.len()) {
            let (mut batch, stamp) = (BatchBuilder::default(), self.ticker.stamp());
            let tick = stamp.and_then(|stamp_ms| self.ticker.add_to(&self.core, &mut batch, term, stamp_ms, self.seed));
            let (batch, own, mut replies) = self.next_batch(batch, true);
            replies.extend(tick);
            if batch.is_empty() {
                return;
            }
            let (batch, charge) = match self.core.write_budget.charge(batch) {
                Ok(charged) => charged,
                Err(failure) => return self.flights.push(Box::pin(ready(conclude(Err(failure), own, replies)))),
            };
            self.pace.gone(&batch);
            let batch = self.finish(batch, stamp);
            let timer = self.core.diagnostics.commit_latency.start();
            let store = self.core.reader.as_ref();
            let parts = store.map_or(Ok(Vec::new()), |store| spreading::parts(&batch, |body| store.footprint(body)));
            let committed = match parts {
                Ok(parts) if parts.is_empty() => write(&self.raft, batch).await.left_future(),
                Ok(parts) => {
                    let parts = parts.into_iter().map(|part| self.finish(part, stamp)).collect();
                    write_all(&self.raft, parts).await.right_future()
                }
                Err(failure) => return self.flights.push(Box::pin(ready(conclude(Err(failure), own, replies)))),
            };
            self.flights.push(Box::pin(async move {
                // tokio's cooperative budget starves receivers when very many are ready at once.
                let outcome = tokio::task::unconstrained(committed).await;
                drop(charge);
                conclude(outcome.map(|()| timer.stop()), own, replies)
            }));
        }
    }

    fn finish(&mut self, batch: BatchBuilder, stamp: Option<u64>) -> Batch {
        match stamp {
            Some(stamp_ms) => batch.finish_stamped(wall_ms(), self.next_seed(), stamp_ms),
            None => batch.finish(wall_ms(), self.next_seed()),
        }
    }

    /// Fills `batch`. Returns it, this node's own commands in it, and the senders of the others.
    fn next_batch(&mut self, mut batch: BatchBuilder, leads: bool) -> (BatchBuilder, Option<Sent>, Vec<Committed>) {
        let (mut own, mut replies) = (None, Vec::new());
        // Unnumbered renewals go first, but not twice in a row while other commands wait.
        if leads && !std::mem::take(&mut self.renewed) && self.add_renewals(&mut batch, &mut replies) {
            return (batch, own, replies);
        }
        // A leader that is out of service still proposes the commands of the other members.
        let sends_own =
            (leads || self.core.config.forward) && self.order.may_send() && !self.core.applier.service.is_out();
        // The sources take turns to go first. Otherwise a busy one would starve the others' large batches.
        self.sources.rotate_left(1);
        for source in self.sources {
            match source {
                Source::Own if sends_own && batch.body_bytes() < BATCH_BYTES_MAX => {
                    let (count, bytes) = (BATCH_COMMANDS_MAX - batch.len(), BATCH_BYTES_MAX - batch.body_bytes());
                    let first = self.core.pending.take_in_order(count, bytes, Instant::now(), &mut batch);
                    own = first.map(|first| self.order.sent(first));
                }
                Source::Members if leads => add_queued(&self.core.forwarded, &mut batch, &mut replies),
                Source::Clients => add_queued(&self.core.clients.relayed, &mut batch, &mut replies),
                Source::Own | Source::Members => {}
            }
        }
        if leads && batch.is_empty() {
            self.add_renewals(&mut batch, &mut replies);
        }
        (batch, own, replies)
    }

    /// Fills an empty `batch` with the renewals that wait. False if there are none.
    fn add_renewals(&mut self, batch: &mut BatchBuilder, replies: &mut Vec<Committed>) -> bool {
        add_queued(&self.core.applier.renewals.queue, batch, replies);
        self.renewed = !batch.is_empty();
        self.renewed
    }

    fn forward(&mut self, leader: u64, address: &str) {
        while self.core.has_baseline() && self.pace.may_go(self.flights.len()) {
            let (batch, own, replies) = self.next_batch(BatchBuilder::default(), false);
            if batch.is_empty() {
                return;
            }
            self.pace.gone(&batch);
            let body = batch.finish(0, 0).0;
            let timeout = self.forward_timeout(body.len());
            let timer = self.core.diagnostics.commit_latency.start();
            let (peers, address) = (self.core.network.pool(Forward::POOL).clone(), address.to_string());
            self.flights.push(Box::pin(async move {
                let outcome = ask_via::<Forward>(&peers, Target::member(leader, &address), Raw(body), timeout).await;
                conclude(outcome.map(|_| timer.stop()), own, replies)
            }));
        }
    }

    /// How long the leader has to commit a forwarded batch of `bytes`, which may wait behind this node's other commands.
    fn forward_timeout(&self, bytes: usize) -> Duration {
        let extra = (bytes.max(self.core.pending.in_flight().1) / BYTES_PER_EXTRA_SECOND).min(EXTRA_SECONDS_MAX);
        Duration::from_millis(self.core.config.election_timeout_ms) * STALE_ELECTIONS
            + Duration::from_secs(extra as u64)
    }

    /// A xorshift step: the seed only has to differ from batch to batch, replicas read it from the log.
    fn next_seed(&mut self) -> u64 {
        self.seed ^= self.seed << 13;
        self.seed ^= self.seed >> 7;
        self.seed ^= self.seed << 17;
        self.seed
    }
}

/// Hands `batch` to the consensus core. The result waits for its commit.
async fn write(raft: &RaftNode, batch: Batch) -> impl Future<Output = Result<(), Failure>> + use<> {
    let (responder, answer) = ProgressResponder::complete_only();
    let accepted = raft.write(batch).responder(responder).await;
    async move {
        accepted.map_err(core_stopped)?;
        let answer = answer.await.map_err(|_| Failure::new(Code::Unavailable, "The proposal was dropped."))?;
        answer.map(drop).map_err(|_| Failure::not_leader())
    }
}

/// [`write()`] in one step, so that the log never has one of the `batches` without those before it.
async fn write_all(raft: &RaftNode, batches: Vec<Batch>) -> impl Future<Output = Result<(), Failure>> + use<> {
    let accepted = raft.client_write_many(batches, WriteOption::default()).await;
    async move {
        let mut answers = accepted.map_err(core_stopped)?;
        while let Some(answer) = answers.next().await {
            answer.map_err(core_stopped)?.map_err(|_| Failure::not_leader())?;
        }
        Ok(())
    }
}

fn core_stopped(error: impl Display) -> Failure {
    Failure::new(Code::Unavailable, format!("The consensus core stopped: {error}"))
}

/// Adds the commands in `queue` as far as they fit.
fn add_queued(queue: &ForwardQueue, batch: &mut BatchBuilder, replies: &mut Vec<Committed>) {
    let (mut count, mut bytes, mut groups) = (batch.len(), batch.body_bytes(), Vec::new());
    // A group that is larger than a batch by itself still goes, alone.
    let room = |count, bytes| if count == 0 { usize::MAX } else { BATCH_BYTES_MAX.saturating_sub(bytes) };
    while let Some(group) = queue.pop(BATCH_COMMANDS_MAX - count, room(count, bytes)) {
        count += group.commands.len();
        bytes += group.commands.iter().map(|command| command.body.len()).sum::<usize>();
        groups.push(group);
    }
    if !groups.is_empty() {
        batch.reserve(count - batch.len(), bytes - batch.body_bytes());
    }
    for group in groups {
        group.commands.iter().for_each(|command| batch.push(&command.id, command.low_water, &command.body));
        replies.push(group.reply);
    }
}

/// Reports the `outcome` of a batch to the other senders, and returns the output of its [`Flight`].
fn conclude(outcome: Result<(), Failure>, own: Option<Sent>, replies: Vec<Committed>) -> Option<(Sent, bool)> {
    replies.into_iter().for_each(|reply| drop(reply.send(outcome.clone())));
    own.map(|sent| (sent, outcome.is_ok()))
}
