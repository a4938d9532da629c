//! Refuses an invalid configuration at start, with the reason.

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs};

use quorate_base::error::{Code, Failure};
use quorate_base::limits::{GROUP_NAME_BYTES_MAX, MEMBERS_MAX, NAME_BYTES_MAX};
use quorate_raft::transport::address::{check_address, plain_text_refused};

use super::{
    ELECTION_TIMEOUT_MS_MAX, HEARTBEAT_MS_MIN, LOG_BYTES_MIN, MACHINE_VERSION_MAX, MachineKind, NodeConfig,
    SPLIT_BYTES_MIN, TransportKind,
};

/// Fails with `Invalid` unless `zone` can name a zone.
pub fn check_zone(zone: &str) -> Result<(), Failure> {
    if (1..=NAME_BYTES_MAX).contains(&zone.len()) && !zone.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Ok(());
    }
    Err(Failure::invalid(format!(":zone must have 1 to {NAME_BYTES_MAX} bytes, and no space or control character.")))
}

impl NodeConfig {
    /// Checks everything that can be checked before the node touches disk or network. Fails with `Invalid`.
    pub fn validate(&self) -> Result<(), Failure> {
        self.validate_names()?;
        self.zone.as_deref().map_or(Ok(()), check_zone)?;
        match self.transport {
            TransportKind::Either if self.listen.is_some() || self.tls.is_some() || !self.address().is_empty() => {
                return Err(Failure::invalid(
                    "A server with an address, :listen or :tls cannot use both transports; choose one.",
                ));
            }
            TransportKind::Tcp | TransportKind::Either => self.validate_addresses()?,
            TransportKind::Host => self.validate_no_addresses()?,
        }
        self.validate_times()?;
        check_minimums(self.minimums())?;
        self.clients.iter().try_for_each(|port| port.validate(self))?;
        self.validate_partitions()?;
        self.validate_read_replica()?;
        if self.storage.is_some() && self.machine != MachineKind::KeyValue {
            return Err(Failure::invalid("Only the key-value store has a storage engine: leave out :storage."));
        }
        if self.machine_version > MACHINE_VERSION_MAX {
            return Err(Failure::invalid(format!(":machine-version must be at most {MACHINE_VERSION_MAX}.")));
        }
        if self.snapshot_commands == 0 {
            return Err(Failure::invalid("The snapshot threshold must be at least 1 command."));
        }
        if self.snapshot_timeout_ms == 0 {
            return Err(Failure::invalid("The snapshot timeout must be at least 1 ms."));
        }
        if self.log_bytes < LOG_BYTES_MIN {
            let bytes = self.log_bytes;
            return Err(Failure::invalid(format!(
                "A log of {bytes} bytes is too small; the minimum is {LOG_BYTES_MIN}."
            )));
        }
        Ok(())
    }

    fn validate_names(&self) -> Result<(), Failure> {
        if self.servers.len() > MEMBERS_MAX {
            return Err(Failure::invalid(format!(
                "{} servers are configured; at most {MEMBERS_MAX} are possible.",
                self.servers.len()
            )));
        }
        if let Some(name) = self.servers.keys().find(|name| name.is_empty() || name.len() > NAME_BYTES_MAX) {
            return Err(Failure::invalid(format!("The server name {name:?} must have 1 to {NAME_BYTES_MAX} bytes.")));
        }
        if !self.servers.contains_key(&self.name) {
            let known = self.servers.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
            return Err(Failure::invalid(format!(
                "This server's name {:?} is not among the servers ({known}).",
                self.name
            )));
        }
        Ok(())
    }

    fn validate_addresses(&self) -> Result<(), Failure> {
        let mut seen = BTreeMap::new();
        for (name, address) in &self.servers {
            if address.is_empty() && self.servers.len() > 1 {
                return Err(Failure::invalid(format!(
                    "The server {name:?} has no address. With more than one server, each needs one, \"host:port\"."
                )));
            }
            if !address.is_empty() {
                check_address(address)?;
                if let Some(other) = seen.insert(address, name) {
                    return Err(Failure::invalid(format!(
                        "The servers {other:?} and {name:?} have the same address {address}."
                    )));
                }
            }
        }
        if let Some(listen) = &self.listen {
            check_address(listen)?;
        }
        self.validate_reach()
    }

    /// Without TLS, only loopback addresses are allowed unless the user sets `insecure`.
    fn validate_reach(&self) -> Result<(), Failure> {
        if self.insecure || self.tls.is_some() {
            return Ok(());
        }
        let addresses = self.listen.iter().chain(self.servers.values()).filter(|address| !address.is_empty());
        match addresses.into_iter().find(|address| !is_loopback(address)) {
            Some(far) => Err(plain_text_refused(Code::Invalid, far)),
            None => Ok(()),
        }
    }

    fn validate_no_addresses(&self) -> Result<(), Failure> {
        match self.servers.iter().find(|(name, address)| !address.is_empty() && address != name) {
            Some((name, address)) => Err(Failure::invalid(format!(
                "The server {name:?} has the address {address:?}. With your own transport, it must be \
                 empty or the server's name."
            ))),
            None if self.listen.is_some() => {
                Err(Failure::invalid(":listen cannot be combined with your own transport."))
            }
            None if self.tls.is_some() => Err(Failure::invalid(
                ":tls cannot be combined with your own transport, which must do its own encryption.",
            )),
            None => Ok(()),
        }
    }

    fn validate_partitions(&self) -> Result<(), Failure> {
        if self.split_bytes.is_some_and(|bytes| bytes < SPLIT_BYTES_MIN) {
            return Err(Failure::invalid(format!(":split-bytes must be at least {SPLIT_BYTES_MIN}; try 256 MiB.")));
        }
        if self.split_bytes.is_some() && self.machine != MachineKind::KeyValue {
            return Err(Failure::invalid("Only the key-value store has partitions: leave out :split-bytes."));
        }
        let Some(layout) = &self.partitions else { return Ok(()) };
        if self.machine != MachineKind::KeyValue {
            return Err(Failure::invalid(
                "Only the key-value store has partitions: leave out :replicas and :split-at.",
            ));
        }
        if !self.forward {
            return Err(Failure::invalid(
                "Partitions have their leaders on different servers: leave out :forward? false.",
            ));
        }
        layout.validate()
    }

    fn validate_read_replica(&self) -> Result<(), Failure> {
        if self.read_replica && self.peers().next().is_none() {
            return Err(Failure::invalid(
                "A read replica joins an existing cluster: list at least one of its voters in :servers (CLUSTER).",
            ));
        }
        Ok(())
    }

    fn validate_times(&self) -> Result<(), Failure> {
        let heartbeat = self.heartbeat_ms;
        let election = self.election_timeout_ms;
        if heartbeat < HEARTBEAT_MS_MIN {
            return Err(Failure::invalid(format!(
                "A heartbeat of {heartbeat} ms is too short; the minimum is {HEARTBEAT_MS_MIN} ms."
            )));
        }
        if election > ELECTION_TIMEOUT_MS_MAX {
            return Err(Failure::invalid(format!(
                "An election timeout of {election} ms is too long; the maximum is {ELECTION_TIMEOUT_MS_MAX} ms."
            )));
        }
        if heartbeat.saturating_mul(2) > election {
            return Err(Failure::invalid(format!(
                "An election timeout of {election} ms cannot work with a heartbeat of {heartbeat} ms: one lost \
                 heartbeat would start an election. Use at least {} ms.",
                heartbeat.saturating_mul(2)
            )));
        }
        Ok(())
    }
}

/// A group's name is also that of a directory, on every file system, and tells it from `group-0`.
pub fn check_group(name: &str) -> Result<(), Failure> {
    let fits = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    if name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.len() <= GROUP_NAME_BYTES_MAX
        && name.bytes().all(fits)
    {
        return Ok(());
    }
    Err(Failure::invalid(format!(
        "{name:?} cannot be the name of a group: use up to {GROUP_NAME_BYTES_MAX} of the characters a-z, 0-9, \
         - and _, a letter first."
    )))
}

/// Refuses the first `(name, value, minimum)` whose value is too small.
pub(super) fn check_minimums(settings: impl IntoIterator<Item = (&'static str, u64, u64)>) -> Result<(), Failure> {
    let Some((name, value, least)) = settings.into_iter().find(|(_, value, least)| value < least) else {
        return Ok(());
    };
    let unit = if name.ends_with("-ms") { " ms" } else { "" };
    Err(Failure::invalid(format!("{name} is {value}; it must be at least {least}{unit}.")))
}

pub(super) fn is_loopback(address: &str) -> bool {
    match address.to_socket_addrs() {
        Ok(mut found) => found.all(|one: SocketAddr| one.ip().is_loopback()),
        Err(_) => false,
    }
}
