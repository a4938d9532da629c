//! Byte streams over datagrams that the *host* carries, for users with their own network layer.
//!
//! The engine gives datagrams to the host and receives those that arrive. They may be lost, duplicated, delayed and
//! reordered. Each connection restores the order of its two streams, retransmits what is missing, and fails when the
//! peer is silent. The address of a server is its name. Incoming datagrams are checked first (version, checksum,
//! addressee). All buffers are limited: each connection has a window in each direction, and the number of connections
//! has a limit. The connections to one peer share a congestion window, which keeps the host's queue short.
//!
//! The retransmission is implemented here. The `kcp` crate does not fit: it numbers datagrams in 32 bits with
//! unchecked arithmetic, panics on unexpected input, asks a closed window for room only every seven seconds, and
//! leaves opening, closing and liveness to its user.
//!
//! While the host is paused (a stopped JVM, say), nothing is carried: heartbeats stop, and an election may follow.

mod connection;
mod datagram;
mod halves;
mod hub;
mod path;
mod receiving;
mod sending;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_base::error::Failure;
use tokio::sync::mpsc;

pub use hub::Carrier;

use self::halves::opened;
use self::hub::Hub;
use super::wire::{Duplex, Listener, Wire};

/// Statistics of a [`Carried`] wire.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CarriedStats {
    /// Datagrams handed to the carrier.
    pub sent: u64,
    /// Datagrams that the carrier refused.
    pub dropped: u64,
    /// Datagrams received.
    pub received: u64,
    /// Delivered data that was not a valid datagram for this node.
    pub rubbish: u64,
    /// Current number of connections.
    pub connections: usize,
}

/// A [`Wire`] over a host's transport. Clones share it.
#[derive(Clone)]
pub struct Carried(Arc<Hub>);

impl Carried {
    /// A wire for the server `name`. `carrier` is called with each datagram; it must not block, and may drop it.
    pub fn new(name: impl Into<String>, carrier: Box<Carrier>) -> Carried {
        Carried(Arc::new(Hub::new(name.into(), carrier)))
    }

    /// Retransmits lost data and detects silent peers. Runs until dropped; connections need it to recover from
    /// losses.
    pub async fn run(&self) {
        self.0.run().await;
    }

    /// Processes a datagram from another server's carrier; callable from any thread, never blocks. Fails with
    /// `Invalid` when it is not a datagram for this server; it is then dropped and counted.
    pub fn deliver(&self, datagram: Bytes) -> Result<(), Failure> {
        self.0.deliver(datagram)
    }

    /// Ends every connection and notifies the peers.
    pub fn close(&self) {
        self.0.close();
    }

    /// Counts of datagrams and connections.
    pub fn stats(&self) -> CarriedStats {
        let counters = &self.0.counters;
        CarriedStats {
            sent: counters.sent.load(Ordering::Relaxed),
            dropped: counters.dropped.load(Ordering::Relaxed),
            received: counters.received.load(Ordering::Relaxed),
            rubbish: counters.rubbish.load(Ordering::Relaxed),
            connections: self.0.connections(),
        }
    }
}

impl Wire for Carried {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Duplex>> {
        let (hub, address) = (self.0.clone(), address.to_owned());
        Box::pin(async move {
            let connection = hub.attempt(&address)?;
            let (reader, writer) = opened(&hub, connection).await?;
            Ok(Duplex { reader: Box::new(reader), writer: Box::new(writer), remote: address })
        })
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let (hub, address) = (self.0.clone(), address.to_owned());
        Box::pin(async move {
            let accepted = hub.listen()?;
            Ok(Box::new(CarriedListener { address, accepted }) as Box<dyn Listener>)
        })
    }
}

struct CarriedListener {
    address: String,
    accepted: mpsc::Receiver<Duplex>,
}

impl Listener for CarriedListener {
    fn address(&self) -> String {
        self.address.clone()
    }

    fn accept(&mut self) -> BoxFuture<'_, io::Result<Duplex>> {
        Box::pin(async move {
            match self.accepted.recv().await {
                Some(connection) => Ok(connection),
                // Closed: no more connections will come.
                None => std::future::pending().await,
            }
        })
    }
}
