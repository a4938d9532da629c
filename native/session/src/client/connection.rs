//! Exchanges requests and responses with one gateway.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::mem;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::MutexGuard;
use quorate_base::error::{Code, Failure};
use tokio::time::{Instant, sleep, sleep_until};

use super::download::Download;
use super::probes::{is_probe, probe};
use super::reads::Reads;
use super::state::State;
use super::watches::Watches;
use super::writer::{Queue, Reply, Writer};
use crate::config::MachineKind;
use crate::pending::Due;
use crate::protocol::{Inbound, Outbound, PING, Query, Request, Response, VERSION_QUERIES, Written};

/// A gateway that sends nothing for this long is abandoned, so that the client has another within three seconds.
const SILENCE_MAX: Duration = Duration::from_millis(2_500);
/// A request that has waited for this long has its partitions probed.
const SLOW: Duration = Duration::from_secs(1);

struct Connection<'a> {
    state: &'a State,
    queue: &'a Queue,
    /// The writes in flight by partition and id, and when they were sent.
    writing: BTreeMap<(u16, u64), (Reply, Instant)>,
    last_sent: Instant,
    /// The client is one of an application's state machine, and the gateway is too old to answer its queries.
    lacks_queries: bool,
    /// Events that wait for the rest of their transactions. The gateway's budget bounds them.
    events: Vec<(u64, Bytes)>,
}

/// Returns when the client has closed in good order. Fails when it needs another gateway.
pub async fn run(state: &State, inbound: Inbound, outbound: Outbound, idle_max: Duration) -> Result<(), Failure> {
    *state.download.lock() = Download::new(inbound.received.clone());
    let queue = &Queue::default();
    let writers = state.for_each_window(|window| Writer { state, window, queue, idle_max }.run());
    let writing = BTreeMap::new();
    let events = Vec::new();
    let lacks_queries = state.config.machine == MachineKind::Hosted && inbound.version() < Some(VERSION_QUERIES);
    let connection = Connection { state, queue, writing, last_sent: Instant::now(), lacks_queries, events };
    tokio::select! {
        biased;
        closed = writers => closed,
        Err(failure) = connection.run(inbound, outbound) => Err(failure),
    }
}

impl Connection<'_> {
    async fn run(mut self, mut inbound: Inbound, mut outbound: Outbound) -> Result<Infallible, Failure> {
        let mut silence = pin!(sleep(SILENCE_MAX));
        loop {
            if !outbound.unflushed() {
                self.send(&mut outbound)?;
            }
            let reads_due = self.state.reads.lock().due_at().filter(|_| !outbound.unflushed());
            let mut responses = Vec::new();
            tokio::select! {
                biased;
                flushed = outbound.flush(), if outbound.unflushed() => flushed?,
                response = inbound.next() => responses.push(response?),
                () = &mut silence => {
                    if inbound.heard_at().elapsed() >= SILENCE_MAX {
                        return Err(Failure::new(Code::Unavailable, "The server stopped sending heartbeats."));
                    }
                    silence.as_mut().reset(inbound.heard_at() + SILENCE_MAX);
                }
                () = self.state.outgoing.notified() => {}
                () = sleep_until(reads_due.unwrap_or_else(Instant::now)), if reads_due.is_some() => {}
            }
            let drained = inbound.drain(&mut responses);
            let mut due = Vec::new();
            let received = responses.into_iter().try_for_each(|response| self.receive(response, &mut due));
            self.state.answer(due);
            received.and(drained)?;
            tokio::task::consume_budget().await;
        }
    }

    fn watches_and_reads(&self) -> (MutexGuard<'_, Watches>, MutexGuard<'_, Reads>) {
        let mut watches = self.state.watches.lock();
        let mut reads = self.state.reads.lock();
        if watches.take_moved() {
            reads.watches_moved();
        }
        (watches, reads)
    }

    fn send(&mut self, outbound: &mut Outbound) -> Result<(), Failure> {
        // Watches are taken last and sent first, so that they precede whatever was submitted after them.
        let writes = mem::take(&mut *self.queue.lock());
        let routes = self.state.routes();
        let (reads, mut requests, (held, writes)) = {
            let (mut watches, mut reads) = self.watches_and_reads();
            let writes: (Vec<_>, Vec<_>) = writes.into_iter().partition(|(to, ..)| watches.is_expected_in(*to));
            (reads.take(&routes, &self.state.requests), watches.take_requests(), writes)
        };
        self.queue.lock().extend(held);
        for (partition, write, reply) in writes {
            self.writing.insert((partition, write.id()), (reply, Instant::now()));
            requests.push(Request::Write(partition, write));
        }
        for query in reads {
            match self.lacks_queries && !query.barrier {
                true => self.refuse(&query),
                false => requests.push(Request::Read(query)),
            }
        }
        let probe = |partition| probe(&routes, self.state.config.machine, self.state.id, partition);
        requests.extend(self.state.probes.lock().take(probe).into_iter().map(Request::Read));
        if self.last_sent.elapsed() >= PING {
            requests.push(Request::Ping);
        }
        if !requests.is_empty() {
            self.last_sent = Instant::now();
        }
        requests.iter().try_for_each(|request| outbound.push(request))
    }

    fn refuse(&self, query: &Query) {
        let state = self.state;
        let server = state.view.borrow().welcome.as_ref().map(|welcome| welcome.server.clone()).unwrap_or_default();
        let message = format!(
            "The server {server:?} runs a release without queries (client protocol {VERSION_QUERIES}). Upgrade the \
             servers, and submit the query as an entry until then."
        );
        state.reads.lock().answered(query.id, |_| false);
        state.answer(Vec::from_iter(state.requests.finish(query.id, Err(Failure::new(Code::Unavailable, message)))));
        // Others may have been waiting for its place in the window.
        state.outgoing.notify_one();
    }

    fn written(&mut self, partition: u16, id: u64, result: Result<Written, Failure>) -> Result<(), Failure> {
        let write = self.writing.remove(&(partition, id));
        let (reply, sent) = write.ok_or_else(|| Failure::invalid("The server answered an unknown write."))?;
        if sent.elapsed() >= SLOW {
            self.state.probes.lock().suspect(1 << partition);
        }
        if matches!(&result, Ok(Written::Executed(all)) if all.iter().any(|(_, index, _)| *index > 0)) {
            self.state.probes.lock().written(partition);
        }
        // The writer waits for as long as this connection lasts.
        drop(reply.send(result));
        Ok(())
    }

    fn receive(&mut self, response: Response, due: &mut Vec<Due>) -> Result<(), Failure> {
        let state = self.state;
        match response {
            Response::Heartbeat(description) => {
                state.heartbeat.notify_waiters();
                state.download.lock().heartbeat();
                state.watches.lock().settle();
                if state.watches.lock().problem().is_some() {
                    state.token.lacks_right();
                }
                let routes = state.routes();
                let watched = state.watches.lock().partitions();
                let writes = self.writing.iter().filter(|(_, (_, sent))| sent.elapsed() >= SLOW);
                let reads = state.reads.lock().waiting_for(&routes, SLOW);
                state.probes.lock().heartbeat(writes.fold(reads, |set, ((number, _), _)| set | 1 << number), watched);
                state.probed.notify_waiters();
                if let Some(description) = description {
                    state.announce("election", |view| {
                        view.welcome.iter_mut().for_each(|welcome| welcome.description = description.clone());
                    });
                }
            }
            Response::Written(partition, result) => self.written(partition, 0, result)?,
            Response::Pipelined(partition, id, result) => self.written(partition, id, result)?,
            Response::Read(id, outcome) if is_probe(id) => {
                state.probes.lock().answered(id, outcome);
                state.probed.notify_waiters();
            }
            Response::Read(id, None) => state.reads.lock().retry(id),
            Response::Read(id, Some(outcome)) => {
                if outcome.as_ref().is_err_and(|failure| failure.code == Code::Unavailable) {
                    let routes = state.routes();
                    let suspects = state.reads.lock().suspects(&routes, id);
                    state.probes.lock().suspect(suspects);
                }
                let (watches, mut reads) = self.watches_and_reads();
                if reads.answered(id, |query| watches.would_overtake(query) && state.requests.deadline(id).is_some()) {
                    due.extend(state.requests.finish(id, outcome));
                }
            }
            Response::Routes(routes) => {
                routes.validate()?;
                if !state.watches.lock().can_follow(&routes) {
                    return Err(Failure::invalid("The server's partition layout is inconsistent."));
                }
                state.watches.lock().follow(&routes);
                state.set_routes(routes);
            }
            Response::Roster(roster) => {
                state.lineage.lock().learn(&roster.ancestors);
                state.discovered.lock().update(&state.config, roster.servers);
            }
            Response::Events(events) => self.events.extend(events),
            Response::Changes(partition, mut changes) => {
                changes.events.splice(..0, mem::take(&mut self.events));
                let upto = changes.upto;
                state.watches.lock().deliver(partition, changes)?;
                state.probes.lock().watched(partition, upto);
            }
        }
        Ok(())
    }
}
