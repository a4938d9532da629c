//! The wire of a single server that has no address, and cannot know yet by which transport it will grow.

use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::carried::Carried;
use super::wire::{Duplex, Listener, Wire};
use crate::transport::address::check_address;

/// Connects to a `host:port` by TCP, and to any other name through the host. Listens only through the host.
pub struct Either {
    pub tcp: Arc<dyn Wire>,
    pub carried: Carried,
}

impl Either {
    fn to(&self, address: &str) -> &dyn Wire {
        match check_address(address) {
            Ok(()) => self.tcp.as_ref(),
            Err(_) => &self.carried,
        }
    }
}

impl Wire for Either {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Duplex>> {
        self.to(address).connect(address)
    }

    fn connect_plain(&self, address: &str) -> BoxFuture<'static, io::Result<Duplex>> {
        self.to(address).connect_plain(address)
    }

    fn secure(&self, connection: Duplex, address: &str) -> BoxFuture<'static, io::Result<Duplex>> {
        self.to(address).secure(connection, address)
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        self.carried.listen(address)
    }

    fn failed_handshakes(&self) -> Vec<String> {
        self.tcp.failed_handshakes()
    }
}
