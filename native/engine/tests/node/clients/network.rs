//! An in-memory network on which traffic can be held and connections cut.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_engine::transport::wire::{Duplex, Listener, Wire};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;

use crate::support::inline::Memory;

/// The host name of all clients.
pub const APP: &str = "app";

#[derive(Clone, Default)]
pub struct Network {
    memory: Memory,
    held: watch::Sender<BTreeSet<(String, String)>>,
    /// The delay of each piece of data between servers.
    pub latency: watch::Sender<Duration>,
    cuts: watch::Sender<()>,
}

impl Network {
    pub fn wire(&self, host: &str) -> Arc<dyn Wire> {
        Arc::new(Host(self.clone(), host.into()))
    }

    /// Delays all bytes in one direction until [`Network::heal`].
    pub fn hold(&self, from: &str, to: &str) {
        self.held.send_modify(|held| held.extend([(from.into(), to.into())]));
    }

    pub fn separate(&self, one: &str, others: &[&str]) {
        for other in others {
            self.hold(one, other);
            self.hold(other, one);
        }
    }

    pub fn heal(&self) {
        self.held.send_modify(BTreeSet::clear);
    }

    /// Ends the connections of all clients. Held bytes are lost.
    pub fn cut_clients(&self) {
        self.cuts.send_replace(());
    }

    async fn pump(&self, way: (String, String), mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
        let mut buffer = vec![0; 16 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            drop(self.held.subscribe().wait_for(|held| !held.contains(&way)).await);
            let latency = *self.latency.borrow();
            if !latency.is_zero() && way.0 != APP && way.1 != APP {
                tokio::time::sleep(latency).await;
            }
            if to.write_all(&buffer[..length]).await.is_err() {
                return;
            }
        }
    }
}

struct Host(Network, String);

impl Wire for Host {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Duplex>> {
        let (network, me, address) = (self.0.clone(), self.1.clone(), address.to_owned());
        Box::pin(async move {
            let (far, mut cuts) = (network.memory.connect(&address).await?, network.cuts.subscribe());
            let other = address.split('.').next().unwrap().to_owned();
            let (near, middle) = tokio::io::duplex(64 << 10);
            tokio::spawn(async move {
                let (reader, writer) = tokio::io::split(middle);
                tokio::select! {
                    biased;
                    _ = cuts.changed(), if me == APP => {}
                    () = network.pump((other.clone(), me.clone()), far.reader, writer) => {}
                    () = network.pump((me.clone(), other), reader, far.writer) => {}
                }
            });
            let (reader, writer) = tokio::io::split(near);
            Ok(Duplex { reader: Box::new(reader), writer: Box::new(writer), remote: address })
        })
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        self.0.memory.listen(address)
    }
}
