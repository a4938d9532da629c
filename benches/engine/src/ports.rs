//! Ports for nodes. They lie below the kernel's ephemeral range, so no outgoing connection takes one by chance.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;

use quorate_engine::{Code, Failure};

const PORTS: Range<u16> = 26_000..29_000;

/// A loopback TCP port that no other benchmark takes while this value lives, even if its node is down.
pub struct Port {
    /// Its address.
    pub address: SocketAddr,
    /// The UDP port of the same number serves as a lock between processes.
    _lock: UdpSocket,
}

impl Port {
    /// Reserves `count` free ports. Fails with `Unavailable`.
    pub fn reserve(count: usize) -> Result<Vec<Port>, Failure> {
        let reserve = |port| {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
            let lock = UdpSocket::bind(address).ok()?;
            TcpListener::bind(address).ok().map(|_| Port { address, _lock: lock })
        };
        let ports = Vec::from_iter(PORTS.filter_map(reserve).take(count));
        let message = || format!("Fewer than {count} of the ports {PORTS:?} are free. Stop what listens on them.");
        (ports.len() == count).then_some(ports).ok_or_else(|| Failure::new(Code::Unavailable, message()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reserved_port_is_not_handed_out_again_although_nothing_listens_on_it() {
        let first = Port::reserve(3).unwrap();
        let second = Port::reserve(3).unwrap();
        assert!(first.iter().all(|one| second.iter().all(|other| one.address != other.address)));
    }
}
