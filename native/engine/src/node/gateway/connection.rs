//! Serves the connection of an authenticated client.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::mem;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{
    CLIENT_BATCHES_IN_FLIGHT_MAX, CLIENT_READS_MAX, CLIENT_RESPONSE_BYTES_MAX, CLIENT_WATCH_BYTES_MAX,
};
use quorate_base::planted::{self, Defect};
use quorate_session::protocol::{Description, Inbound, Outbound, PING, Request, Response, Roster, Write};

use super::budget::Allowance;
use super::context::{Caller, Gateway};
use super::handshake::Credentials;
use super::outbox::Outbox;
use super::reads::Reads;
use super::watches::Watches;
use super::writes::{self, Destination};

/// The client is sent away after this many heartbeats without a leader. The lease covers only the root group.
const LEADERLESS_HEARTBEATS_MAX: u32 = 3;

struct Connection<'a> {
    gateway: &'a Gateway,
    caller: &'a Caller,
    outbox: &'a Outbox,
    reads: &'a Reads<'a>,
    watches: Watches<'a>,
    /// Writes and listings in progress.
    work: FuturesUnordered<BoxFuture<'a, ()>>,
    /// The partition and id of each write that has not been answered.
    writing: BTreeSet<(u16, u64)>,
    write_bytes: Allowance,
    /// Reads that have not been answered.
    reading: usize,
    heartbeat_due: bool,
    leaderless: u32,
    described: Description,
    roster: Option<Roster>,
}

/// Runs until the connection has to end, and fails with the reason.
pub async fn serve(
    gateway: &Gateway,
    caller: &Caller,
    mut credentials: Credentials,
    inbound: &mut Inbound,
    outbound: &mut Outbound,
) -> Result<Infallible, Failure> {
    let outbox = Outbox::new(gateway.responses.share(CLIENT_RESPONSE_BYTES_MAX), &gateway.outboxes);
    let consumer = caller.target.reads.consumers.register(caller.id);
    let reads = Reads::new(gateway, caller, outbox.clone());
    let mut connection = Connection::new(gateway, caller, &outbox, &reads);
    let mut heartbeat = gateway.heartbeat.subscribe();
    let mut leadership = caller.target.leadership.subscribe();
    let mut routes = caller.target.applier.links.subscribe();
    caller.roster(gateway).map_or(Ok(()), |roster| outbound.push(&Response::Roster(roster)))?;
    // A split may have been published since the handshake.
    outbox.wake.notify_one();
    loop {
        let mut requests = Vec::new();
        tokio::select! {
            biased;
            flushed = outbound.flush(), if outbound.unflushed() => flushed.map(|()| outbox.sent(&consumer))?,
            _ = heartbeat.changed() => connection.check_health(inbound)?,
            _ = leadership.changed() => connection.heartbeat_due = true,
            Some(()) = connection.work.next() => {}
            request = inbound.next() => requests.push(request?),
            () = outbox.wake.notified() => {}
            _ = routes.changed() => {}
            () = connection.watches.advanced() => {}
        }
        // If every round ends with something to flush, the select never gets as far as the heartbeat.
        if heartbeat.changed().now_or_never().is_some() {
            connection.check_health(inbound)?;
        }
        // Takes what has already arrived, so that the reads share a barrier. This also keeps a stream of watch events
        // from starving the requests.
        inbound.drain(&mut requests)?;
        tokio::select! {
            biased;
            confirmed = credentials.confirm(&gateway.core, caller) => confirmed?,
            Err(failure) = send_heartbeats(gateway, caller, outbound) => return Err(failure),
        }
        requests.into_iter().try_for_each(|request| connection.handle(request))?;
        connection.work.extend(reads.begin_queries());
        while let Some(Some(())) = connection.work.next().now_or_never() {}
        if !outbound.unflushed() {
            connection.respond(outbound)?;
        }
        tokio::task::consume_budget().await;
    }
}

/// Keeps the client while this server is behind with applying, and so with confirming the tokens. Under a heavy load,
/// every other server is too. The confirmation has its own time limit.
async fn send_heartbeats(gateway: &Gateway, caller: &Caller, outbound: &mut Outbound) -> Result<Infallible, Failure> {
    let mut heartbeat = gateway.heartbeat.subscribe();
    loop {
        heartbeat.changed().await.map_err(|_| Failure::closed())?;
        caller.target.check_serving()?;
        if caller.target.leadership.borrow().leader.is_some() {
            outbound.push(&Response::Heartbeat(None))?;
            outbound.flush().await?;
        }
    }
}

impl<'a> Connection<'a> {
    fn new(gateway: &'a Gateway, caller: &'a Caller, outbox: &'a Arc<Outbox>, reads: &'a Reads<'a>) -> Connection<'a> {
        Connection {
            gateway,
            caller,
            outbox,
            reads,
            watches: Watches::new(caller, outbox.clone(), gateway.watches.share(CLIENT_WATCH_BYTES_MAX)),
            work: FuturesUnordered::new(),
            writing: BTreeSet::new(),
            write_bytes: gateway.writes.allowance(),
            reading: 0,
            heartbeat_due: false,
            leaderless: 0,
            described: Description::default(),
            roster: None,
        }
    }

    fn check_health(&mut self, inbound: &Inbound) -> Result<(), Failure> {
        let led = self.caller.target.leadership.borrow().leader.is_some();
        self.leaderless = if led { 0 } else { self.leaderless + 1 };
        self.heartbeat_due = true;
        self.reads.cursors.evict_idle();
        self.caller.target.check_serving()?;
        if self.leaderless > LEADERLESS_HEARTBEATS_MAX || self.caller.target.is_closing() {
            return Err(Failure::new(Code::Unavailable, "The server has no leader."));
        }
        if inbound.heard_at().elapsed() > PING * 3 {
            return Err(Failure::new(Code::Unavailable, "The client stopped sending pings."));
        }
        Ok(())
    }

    fn has_room_for(&self, partition: u16, write: &Write) -> bool {
        let in_flight = self.writing.range((partition, 0)..=(partition, u64::MAX)).count();
        in_flight < CLIENT_BATCHES_IN_FLIGHT_MAX && !self.writing.contains(&(partition, write.id()))
    }

    fn handle(&mut self, request: Request) -> Result<(), Failure> {
        match request {
            Request::Ping => {}
            Request::Write(partition, write) if self.has_room_for(partition, &write) => {
                self.caller.check_partition(partition)?;
                self.writing.insert((partition, write.id()));
                let to = Destination { partition, watched: self.watches.any_in(partition) };
                match self.write_bytes.hold(writes::size(&write)) {
                    Some(held) => {
                        let serving = writes::serve(self.gateway, self.caller, self.outbox, to, write);
                        self.work.push(serving.map(move |()| drop(held)).boxed());
                    }
                    None => self.outbox.push(Response::written(partition, write.id(), Err(writes::no_room()))),
                }
            }
            Request::Read(query) if self.reading < CLIENT_READS_MAX => {
                self.reading += 1;
                self.work.extend(self.reads.begin(query));
            }
            Request::Write(..) | Request::Read(_) => return Err(Failure::invalid("Too many requests are in flight.")),
            Request::Unused => return Err(Failure::invalid("This request is not part of the client protocol.")),
            Request::Watch(partition, subscriptions) => self.watches.add(partition, &subscriptions)?,
            Request::Unwatch(partition, id) => self.watches.remove(partition, id),
        }
        Ok(())
    }

    fn respond(&mut self, outbound: &mut Outbound) -> Result<(), Failure> {
        // Ending the connection makes the client repeat its requests elsewhere, which a refusal of each would not.
        self.caller.target.applier.service.check()?;
        // Taken before the events and sent after them, so that a watch has a change before its writer is answered.
        let responses = self.outbox.take_responses();
        let due = self.heartbeat_due || !responses.is_empty() || self.outbox.has_events() || self.watches.is_urgent();
        if due && (responses.is_empty() || !planted::is(Defect::ClientReplyBeforeEvents)) {
            self.watches.send(outbound)?;
        }
        for response in responses {
            match response {
                Response::Written(partition, _) => drop(self.writing.remove(&(partition, 0))),
                Response::Pipelined(partition, id, _) => drop(self.writing.remove(&(partition, id))),
                Response::Read(..) => self.reading -= 1,
                _ => {}
            }
            outbound.push(&response)?;
        }
        if mem::take(&mut self.heartbeat_due) {
            let before = mem::replace(&mut self.described, self.caller.describe(self.gateway));
            outbound.push(&Response::Heartbeat((before != self.described).then(|| self.described.clone())))?;
            if let Some(roster) = self.caller.roster(self.gateway).filter(|new| self.roster.as_ref() != Some(new)) {
                outbound.push(&Response::Roster(self.roster.insert(roster).clone()))?;
            }
        }
        Ok(())
    }
}
