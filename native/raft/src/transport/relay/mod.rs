//! Connections through another member, around a broken link.
//!
//! [`Relayed`] is a [`Wire`] that knows, for each address, whether to connect directly or through a relay. The relay
//! only copies bytes (`splice`): TLS and the handshake run end to end, and the target sees an ordinary connection.
//! A relay always connects directly, so there is at most one hop.

mod splice;
mod traffic;

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::RELAYED_CONNECTIONS_MAX;
use quorate_base::runtime::watch;
use tokio::sync::Semaphore;
use tokio::time::{Duration, timeout};

pub use self::splice::Onward;
pub(super) use self::splice::serve_relay;
pub use self::traffic::Traffic;
use self::traffic::{Counters, CountingListener};
use super::handshake::{Identity, Purpose, introduce};
use super::validity::Validity;
use super::wire::{Duplex, Listener, Wire};

/// A member that can relay connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Relay {
    /// Its Raft id in the root group.
    pub node: u64,
    /// Its name.
    pub name: String,
    /// Its address.
    pub address: String,
}

/// The relay of each address that has one.
pub type Relays = BTreeMap<String, Relay>;

/// The wire of a server and all its groups. Clones share it.
#[derive(Clone)]
pub struct Relayed(Arc<Shared>);

struct Shared {
    direct: Arc<dyn Wire>,
    identity: Box<dyn Fn() -> Identity + Send + Sync>,
    relays: watch::Sender<Relays>,
    /// Limits the connections that this server relays for others.
    room: Arc<Semaphore>,
    /// By address, while a connection to it is open.
    counters: Mutex<BTreeMap<String, Weak<Counters>>>,
    /// For all accepted connections.
    accepted: Arc<Counters>,
}

impl Relayed {
    /// Connects over `direct`. It introduces itself to relays as `identity`, which must be the root group's.
    pub fn new(direct: Arc<dyn Wire>, identity: impl Fn() -> Identity + Send + Sync + 'static) -> Relayed {
        let identity = Box::new(identity);
        let room = Arc::new(Semaphore::new(RELAYED_CONNECTIONS_MAX));
        let (relays, counters, accepted) = Default::default();
        Relayed(Arc::new(Shared { direct, identity, relays, room, counters, accepted }))
    }

    /// The relays in use.
    pub fn relays(&self) -> Relays {
        self.0.relays.borrow().clone()
    }

    /// Reaches `address` through `relay` from now on, or directly. A change ends the connections to it, so that their
    /// users reconnect. Returns whether it is a change.
    pub fn set_relay(&self, address: &str, relay: Option<Relay>) -> bool {
        self.0.relays.send_if_modified(|relays| match relay {
            Some(relay) => relays.insert(address.to_owned(), relay.clone()) != Some(relay),
            None => relays.remove(address).is_some(),
        })
    }

    /// The traffic on the connections that this server has opened to `address`. It restarts when all are closed.
    pub fn traffic(&self, address: &str) -> Traffic {
        self.0.counters.lock().get(address).and_then(Weak::upgrade).map(|counters| counters.read()).unwrap_or_default()
    }

    /// The traffic on the connections that this server has accepted.
    pub fn accepted(&self) -> Traffic {
        self.0.accepted.read()
    }

    /// Whether a server at `address` completes a handshake `within` the timeout, through `relay` or directly.
    pub async fn probe(&self, address: &str, relay: Option<&Relay>, within: Duration) -> bool {
        // As a stranger, so that the answer does not wait for the server's disk.
        let me = Identity { cluster: None, required_version: 0, ..(self.0.identity)() };
        let handshake = async {
            let connection = self.open(address, relay).await.ok()?;
            introduce(connection, &me, None, Purpose::Calls, within).await.ok()
        };
        timeout(within, handshake).await.is_ok_and(|answer| answer.is_some())
    }

    /// Opens this relay's connection to `address`. Fails with `Overloaded`, `Unavailable`.
    pub async fn onward(&self, address: &str) -> Result<Onward, Failure> {
        let Ok(permit) = self.0.room.clone().try_acquire_owned() else {
            let message = format!("The limit of {RELAYED_CONNECTIONS_MAX} relayed connections is reached.");
            return Err(Failure::new(Code::Overloaded, message));
        };
        match self.0.direct.connect_plain(address).await {
            Ok(connection) => Ok(Onward { connection, _permit: permit }),
            Err(error) => Err(Failure::new(Code::Unavailable, format!("Cannot connect to {address}: {error}."))),
        }
    }

    async fn open(&self, address: &str, relay: Option<&Relay>) -> io::Result<Duplex> {
        let direct = &self.0.direct;
        let Some(relay) = relay else { return direct.connect(address).await };
        let spliced = async {
            let hop = direct.connect(&relay.address).await.map_err(|error| error.to_string())?;
            let me = (self.0.identity)();
            splice::request(hop, &me, relay.node, address).await.map_err(|failure| failure.message)
        };
        // Not a `Failure`: the relay's refusal must not pass for the target's.
        let failed = |why: String| io::Error::other(format!("via {}: {}", relay.name, why.trim_end_matches('.')));
        direct.secure(spliced.await.map_err(failed)?, address).await
    }

    /// Completes when `address` no longer has `relay`.
    fn changed(&self, address: &str, relay: Option<Relay>) -> BoxFuture<'static, ()> {
        let mut relays = self.0.relays.subscribe();
        let address = address.to_owned();
        Box::pin(async move { drop(relays.wait_for(|relays| relays.get(&address) != relay.as_ref()).await) })
    }

    fn counters(&self, address: &str) -> Arc<Counters> {
        let mut all = self.0.counters.lock();
        all.get(address).and_then(Weak::upgrade).unwrap_or_else(|| {
            let counters = Arc::default();
            all.retain(|_, counters| counters.strong_count() > 0);
            all.insert(address.to_owned(), Arc::downgrade(&counters));
            counters
        })
    }
}

impl Wire for Relayed {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Duplex>> {
        let wire = self.clone();
        let address = address.to_owned();
        Box::pin(async move {
            loop {
                let relay = wire.0.relays.borrow().get(&address).cloned();
                let mut changed = wire.changed(&address, relay.clone());
                let connection = tokio::select! {
                    biased;
                    () = &mut changed => continue,
                    opened = wire.open(&address, relay.as_ref()) => opened?,
                };
                return Ok(wire.counters(&address).wrap(connection, changed));
            }
        })
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let listening = self.0.direct.listen(address);
        let counters = self.0.accepted.clone();
        Box::pin(async move { Ok(Box::new(CountingListener(listening.await?, counters)) as Box<dyn Listener>) })
    }

    fn certificates(&self) -> Vec<Validity> {
        self.0.direct.certificates()
    }

    fn failed_handshakes(&self) -> Vec<String> {
        self.0.direct.failed_handshakes()
    }
}
