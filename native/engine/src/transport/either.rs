//! The wire of a single server that has no address, and cannot know yet by which transport it will grow.

use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::carried::Carried;
use super::wire::{Duplex, Listener, Wire};
use crate::config::check_address;

/// Connects to a `host:port` by TCP, and to any other name through the host. Listens only through the host.
pub(crate) struct Either {
    pub(crate) tcp: Arc<dyn Wire>,
    pub(crate) carried: Carried,
}

impl Wire for Either {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Duplex>> {
        match check_address(address) {
            Ok(()) => self.tcp.connect(address),
            Err(_) => self.carried.connect(address),
        }
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        self.carried.listen(address)
    }
}
