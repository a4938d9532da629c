//! Serves a client's second connection, which carries nothing but session renewals.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use bytes::Bytes;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{RENEWAL_KEY_BYTES_MAX, RENEWAL_KEYS_MAX};
use quorate_base::machine::Outcome;
use quorate_session::coordination::LOCKS;
use quorate_session::coordination::keepalive::TIMEOUT;
use quorate_session::pending::Reply;
use quorate_session::protocol::{Inbound, Outbound, PING, Renew, RenewalResponse, Renewed, Welcome};
use quorate_session::requests::Effect;
use quorate_session::session::Consistency;
use quorate_store::kv::op::{GetAnswer, Read};
use tokio::sync::oneshot;

use super::context::{Caller, Gateway};
use super::handshake::Credentials;
use super::writes::check_session_ttl;
use crate::node::partitions::reading::{self, Question};
use crate::node::partitions::writing;
use crate::node::writes::renewals::{self, Owner};

/// The connections for renewals, at most one for each client. Dropping a sender ends its connection.
#[derive(Default)]
pub struct Connections(Mutex<BTreeMap<u64, oneshot::Sender<()>>>);

impl Connections {
    /// They have a limit of their own, since a load balancer may send a client's two connections to different servers.
    /// This gateway's own clients always get in.
    fn admit(&self, gateway: &Gateway, client: u64) -> Result<oneshot::Receiver<()>, Failure> {
        let mut all = self.0.lock();
        let max = gateway.port.max;
        all.remove(&client);
        if all.len() >= max {
            all.retain(|_, connection| !connection.is_closed());
        }
        if all.len() >= max {
            let own: BTreeSet<u64> = gateway.core.clients.connections.lock().values().map(|one| one.id).collect();
            let other = all.keys().copied().find(|other| !own.contains(other)).filter(|_| own.contains(&client));
            let full = || Failure::new(Code::Overloaded, format!("The server renews for {max} clients already."));
            all.remove(&other.ok_or_else(full)?);
        }
        let (evict, evicted) = oneshot::channel();
        all.insert(client, evict);
        Ok(evicted)
    }
}

/// Runs until the connection has to end, and fails with the reason.
pub async fn serve(
    gateway: &Gateway,
    caller: &Caller,
    mut credentials: Credentials,
    (inbound, outbound): (&mut Inbound, &mut Outbound),
    welcome: &Welcome,
) -> Result<Infallible, Failure> {
    let mut evicted = gateway.renewing.admit(gateway, caller.id)?;
    inbound.allow(2 * RENEWAL_KEY_BYTES_MAX);
    outbound.push(welcome)?;
    let mut heartbeat = gateway.heartbeat.subscribe();
    let mut work = FuturesUnordered::new();
    let mut unanswered = BTreeSet::new();
    loop {
        outbound.flush().await?;
        tokio::select! {
            biased;
            _ = &mut evicted => return Err(Failure::new(Code::Unavailable, "Another connection has taken its place.")),
            Some((partition, renewed)) = work.next() => {
                unanswered.remove(&partition);
                outbound.push(&RenewalResponse::Renewed(partition, renewed))?;
            }
            _ = heartbeat.changed() => {
                if inbound.heard_at().elapsed() > PING * 3 {
                    return Err(Failure::new(Code::Unavailable, "The client stopped sending renewals."));
                }
                outbound.push(&RenewalResponse::Heartbeat)?;
            }
            request = inbound.next::<Renew>() => {
                let request = request?;
                credentials.confirm(&gateway.core, caller).await?;
                caller.check_partition(request.partition)?;
                if !unanswered.insert(request.partition) {
                    return Err(Failure::invalid("Too many requests are in flight."));
                }
                let partition = request.partition;
                work.push(renew(gateway, caller, request).map(move |renewed| (partition, renewed)));
            }
        }
    }
}

async fn renew(gateway: &Gateway, caller: &Caller, request: Renew) -> Result<Renewed, Failure> {
    let Renew { partition, ttl_ms, keys } = request;
    check_session_ttl(ttl_ms)?;
    if keys.len() > RENEWAL_KEYS_MAX {
        return Err(Failure::invalid(format!("A renewal may name at most {RENEWAL_KEYS_MAX} keys.")));
    }
    let mut lookups = Vec::new();
    for key in keys {
        lookups.push(token_of(gateway, caller, key));
    }
    let tokens = try_join_all(lookups).await?;
    let core = caller.target.clone();
    let owner = Owner::Client(caller.id);
    let renewing = async move {
        match core.link(partition) {
            Some(link) => writing::renew(&core, link, owner, ttl_ms).await,
            None => renewals::renew(&core, owner, ttl_ms).await,
        }
    };
    Ok(Renewed { began: gateway.on_core(renewing.boxed()).await?, tokens })
}

/// The creation revision of the lock key `key`; 0 if it does not exist, or if the client may not read it.
async fn token_of(gateway: &Gateway, caller: &Caller, key: Bytes) -> Result<u64, Failure> {
    let is_lock = key.starts_with(LOCKS);
    let read = Read::Get { key };
    if !is_lock || !caller.target.is_store() || caller.rights.check_read(&read).is_err() {
        return Ok(0);
    }
    let (reply, answer) = oneshot::channel();
    let token = |found: Outcome| Ok(GetAnswer::decode(found?)?.found.map_or(0, |entry| entry.create));
    let reply = Reply::Call(Box::new(move |found| drop(reply.send(token(found)))));
    // As a user of its own, so that it does not wait for the client's other reads.
    let ticket = caller.target.requests.open_reserved(!caller.id, TIMEOUT, reply, Effect::None)?;
    reading::begin(&caller.target, &gateway.handle, ticket, Consistency::Lease, Question::Read(read.encode().into()));
    answer.await.map_err(|_| Failure::closed())?
}
