//! The client addresses that a client has learned from its gateways.

use std::collections::BTreeMap;
use std::mem;

use quorate_base::limits::MEMBERS_MAX;

use crate::config::{ClientConfig, check_advertised, names_loopback};
use crate::protocol::Advertised;

/// Addresses by server name.
#[derive(Default)]
pub struct Discovered(BTreeMap<String, String>);

impl Discovered {
    /// Adopts a gateway's list of the current `servers`.
    pub fn update(&mut self, config: &ClientConfig, servers: Vec<(String, Advertised)>) {
        // To a remote client, a loopback address means some unrelated port of its own machine.
        let is_local = config.servers.iter().any(|seed| names_loopback(seed));
        let usable = |address: &String| check_advertised(address).is_ok() && (is_local || !names_loopback(address));
        let mut before = mem::take(&mut self.0);
        for (name, advertised) in servers.into_iter().take(MEMBERS_MAX) {
            let address = match advertised {
                Advertised::At(address) => Some(address).filter(usable),
                Advertised::Unknown => before.remove(&name),
                Advertised::Nothing => None,
            };
            self.0.extend(address.map(|address| (name, address)));
        }
    }

    pub fn addresses(&self) -> Vec<String> {
        self.0.values().cloned().collect()
    }
}
