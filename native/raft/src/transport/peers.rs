//! The client side of the transport.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::PEERS_MAX;
use tokio::time::{Duration, timeout};

use super::dialer::{Dialer, no_answer};
use super::handshake::{Identity, MachineType, strangers, wrong_node};
use super::peer_validator::{AcceptAll, PeerValidator};
use super::slot::{PeerStats, Slot};
use super::wire::{Tcp, Wire};

/// Connections to other nodes, opened on demand and kept. Clones share them.
#[derive(Clone)]
pub struct Peers {
    shared: Arc<SharedPeers>,
}

struct SharedPeers {
    dialer: Arc<Dialer>,
    /// See [`Peers::set_routes`].
    routes: Mutex<BTreeMap<u64, String>>,
    /// `None` once closed.
    slots: Mutex<Option<BTreeMap<String, Arc<Slot>>>>,
}

impl Peers {
    /// Connects over TCP with the identity that `identity` returns; it is called for every handshake.
    pub fn new(identity: impl Fn() -> Identity + Send + Sync + 'static) -> Peers {
        Peers::over(Arc::new(Tcp), identity)
    }

    /// [`Peers::new`] over any `wire`.
    pub fn over(wire: Arc<dyn Wire>, identity: impl Fn() -> Identity + Send + Sync + 'static) -> Peers {
        Peers::among(wire, identity, Arc::new(AcceptAll))
    }

    /// Like [`Peers::over`]; `peer_validator` accepts or rejects members.
    pub fn among(
        wire: Arc<dyn Wire>,
        identity: impl Fn() -> Identity + Send + Sync + 'static,
        validator: Arc<dyn PeerValidator>,
    ) -> Peers {
        let dialer = Arc::new(Dialer::new(wire, Box::new(identity), validator));
        Peers {
            shared: Arc::new(SharedPeers {
                dialer,
                routes: Mutex::default(),
                slots: Mutex::new(Some(BTreeMap::new())),
            }),
        }
    }

    /// This node's current identity.
    pub fn identity(&self) -> Identity {
        self.dialer().identity()
    }

    /// Calls the node at `address` (if `to` is given: only that node) and waits at most `within` for its answer.
    /// Calls to one address share a connection and do not wait for each other. Fails with the failure of the other
    /// node's service, or with
    /// - `Unavailable`: no connection, or it broke; then the call may have taken effect. Right after a failed
    ///   connection attempt, calls fail at once without trying.
    /// - `Timeout`: no answer in time; the call may have taken effect.
    /// - `Refused`: another cluster, another node than `to`, another protocol.
    /// - `TooLarge`: the body does not fit into a frame.
    /// - `Closed`: [`Peers::close`] was called.
    pub async fn call(
        &self,
        address: &str,
        to: Option<u64>,
        kind: u8,
        body: Bytes,
        within: Duration,
    ) -> Result<Bytes, Failure> {
        let routed = to.and_then(|to| self.route(to));
        let address = routed.as_deref().unwrap_or(address);
        let slot = self.slot(address)?;
        let call = async {
            let link = slot.link(self.dialer(), to, kind).await?;
            let host = link.host();
            match to {
                Some(to) if to != host.node => Err(wrong_node(address, &host.name, host.node, to)),
                _ => link.call(kind, body).await,
            }
        };
        let outcome = timeout(within, call).await.unwrap_or_else(|_| Err(no_answer(address, within)));
        slot.called(!matches!(&outcome, Err(Failure { code: Code::Timeout | Code::Unavailable, .. })));
        outcome
    }

    /// The addresses whose last call failed with `Timeout` or `Unavailable`, `within` this time.
    pub fn unanswered(&self, within: Duration) -> Vec<String> {
        let slots = self.shared.slots.lock();
        let unanswered = slots.iter().flatten().filter(|(_, slot)| slot.is_unanswered(within));
        unanswered.map(|(address, _)| address.clone()).collect()
    }

    /// How long the latest ping or connection attempt to `address` took, or has taken so far. Unlike a call, it waits
    /// only for the data ahead of it.
    pub fn delay(&self, address: &str) -> Duration {
        let slots = self.shared.slots.lock();
        slots.as_ref().and_then(|slots| slots.get(address)).map_or(Duration::ZERO, |slot| slot.delay())
    }

    /// Sets the current addresses of nodes, by Raft id. They replace the address that a caller gives together with an id:
    /// openraft keeps using the one that it started replication with.
    pub fn set_routes(&self, routes: BTreeMap<u64, String>) {
        *self.shared.routes.lock() = routes;
    }

    /// The address that [`Peers::set_routes`] has set for node `to`.
    pub fn route(&self, to: u64) -> Option<String> {
        self.shared.routes.lock().get(&to).cloned()
    }

    /// Whether there is an open connection to a node of this node's cluster at `address`.
    pub fn reaches_member(&self, address: &str) -> bool {
        let slot = self.shared.slots.lock().as_ref().and_then(|slots| slots.get(address).cloned());
        slot.is_some_and(|slot| slot.stats().connected && !strangers(self.identity().cluster, slot.cluster()))
    }

    /// The state machine of the last node that answered at `address`, if it named one.
    pub fn machine_at(&self, address: &str) -> Option<MachineType> {
        let slot = self.shared.slots.lock().as_ref()?.get(address)?.clone();
        slot.machine()
    }

    /// Statistics of every address that was ever called, ordered by address.
    pub fn stats(&self) -> Vec<PeerStats> {
        let slots = self.shared.slots.lock();
        slots.iter().flat_map(BTreeMap::values).map(|slot| slot.stats()).collect()
    }

    /// Statistics of node `to`, wherever a call to it at `address` is routed.
    pub fn stats_of(&self, address: &str, to: u64) -> Option<PeerStats> {
        let routed = self.route(to);
        let slot = self.shared.slots.lock().as_ref()?.get(routed.as_deref().unwrap_or(address))?.clone();
        Some(slot.stats()).filter(|stats| stats.node == Some(to))
    }

    /// Lets the next call to each address dial at once, however many attempts have failed.
    pub fn reset_backoff(&self) {
        self.shared.slots.lock().iter().flat_map(BTreeMap::values).for_each(|slot| slot.reset_backoff());
    }

    /// Ends the connection for calls to `address` and deletes its statistics; for a removed member.
    pub fn forget(&self, address: &str) {
        let slot = self.shared.slots.lock().as_mut().and_then(|slots| slots.remove(address));
        if let Some(slot) = slot {
            slot.close();
        }
    }

    /// Ends every connection for calls; waiting callers get `Unavailable`, later calls `Closed`. Streams end when
    /// their owners drop them.
    pub fn close(&self) {
        let slots = self.shared.slots.lock().take();
        slots.into_iter().flatten().for_each(|(_, slot)| slot.close());
    }

    pub(super) fn dialer(&self) -> &Arc<Dialer> {
        &self.shared.dialer
    }

    /// The slot of `address`; created when absent. Fails with `Closed`, and with `Overloaded` when [`PEERS_MAX`]
    /// addresses are in use.
    pub(super) fn slot(&self, address: &str) -> Result<Arc<Slot>, Failure> {
        let mut slots = self.shared.slots.lock();
        let slots = slots.as_mut().ok_or_else(Failure::closed)?;
        if let Some(slot) = slots.get(address) {
            return Ok(slot.clone());
        }
        if slots.len() >= PEERS_MAX {
            slots.retain(|_, slot| !slot.idle());
        }
        if slots.len() >= PEERS_MAX {
            let message = format!(
                "Cannot connect to {address}: connections to {PEERS_MAX} addresses are open, which is the limit."
            );
            return Err(Failure::new(Code::Overloaded, message));
        }
        let slot = Arc::new(Slot::new(address));
        slots.insert(address.to_owned(), slot.clone());
        Ok(slot)
    }
}
