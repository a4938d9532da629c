//! The configuration of a client, and of the port on which a server accepts clients.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

use quorate_base::error::Failure;
use quorate_base::limits::{MEMBERS_MAX, NAME_BYTES_MAX};
use quorate_raft::transport::address::check_address;

use super::validation::{check_group, check_minimums, is_loopback};
use super::{MachineKind, NodeConfig, PAUSE_MS, PAUSE_MS_MIN, SESSION_MS, SESSION_MS_MIN};
use crate::partitions::GROUP_PREFIX;

/// Default of [`ClientPort::max`].
pub const CLIENTS_MAX: usize = 4096;
/// How long an idle client stays registered.
pub const CLIENT_TTL_MS: u64 = 600_000;
/// Longest [`ClientConfig::session_ms`]: a session must expire well before its client's registration.
pub const CLIENT_SESSION_MS_MAX: u64 = CLIENT_TTL_MS / 2;
/// Longest [`ClientConfig::token`].
pub const TOKEN_BYTES_MAX: usize = 1024;

/// Where and whom a server accepts as clients. The port uses the node's TLS files, if any.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientPort {
    /// `host:port`; port 0 picks a free one.
    pub listen: String,
    /// Token records that are accepted in addition to the stored ones.
    pub tokens: Vec<String>,
    /// The most connections at a time.
    pub max: usize,
    /// The `host:port` that clients are told when they discover servers, if it cannot be derived from `listen`.
    pub advertise: Option<String>,
}

fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

fn ip_of(address: &str) -> Option<IpAddr> {
    host_of(address).trim_matches(['[', ']']).parse().ok().map(|ip: IpAddr| ip.to_canonical())
}

/// Whether `address` is on loopback, as far as that shows without a DNS lookup.
pub(crate) fn names_loopback(address: &str) -> bool {
    ip_of(address).map_or(host_of(address).eq_ignore_ascii_case("localhost"), |ip| ip.is_loopback())
}

fn is_wildcard(address: &str) -> bool {
    ip_of(address).is_some_and(|ip| ip.is_unspecified())
}

/// Fails with `Invalid` unless a client can dial `address`.
pub(crate) fn check_advertised(address: &str) -> Result<(), Failure> {
    let is_plain = address.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:[]%".contains(c));
    let is_dialable = check_address(address).is_ok() && !is_wildcard(address) && !address.ends_with(":0");
    if is_plain && is_dialable && host_of(address).len() <= NAME_BYTES_MAX {
        return Ok(());
    }
    Err(Failure::invalid(format!(
        "Clients cannot connect to the advertised address {address:?}. Give the \"host:port\" at which they reach this \
         server."
    )))
}

impl ClientPort {
    /// A port with the defaults.
    pub fn new(listen: impl Into<String>) -> ClientPort {
        ClientPort { listen: listen.into(), tokens: Vec::new(), max: CLIENTS_MAX, advertise: None }
    }

    /// The address for clients of this port, which is `bound` on a server with the Raft address `raft`.
    pub fn advertised(&self, bound: &str, raft: &str) -> Option<String> {
        let raft = Some(raft).filter(|raft| check_advertised(raft).is_ok());
        let host = match &self.advertise {
            Some(chosen) => return Some(chosen.clone()),
            // With TLS, the certificate is valid for this name too.
            None if is_wildcard(&self.listen) => host_of(raft?),
            // The clients of other servers may be on other machines.
            None if names_loopback(&self.listen) && raft.is_some_and(|raft| !names_loopback(raft)) => return None,
            None => host_of(&self.listen),
        };
        Some(format!("{host}:{}", bound.rsplit_once(':')?.1))
    }

    pub(super) fn validate(&self, node: &NodeConfig) -> Result<(), Failure> {
        let listen = self.listen.as_str();
        check_address(listen)?;
        self.advertise.as_deref().map_or(Ok(()), check_advertised)?;
        if self.max == 0 {
            return Err(Failure::invalid(":max in :clients must be at least 1. To accept no clients, omit :clients."));
        }
        if node.listen_address() == Some(listen) && !listen.ends_with(":0") {
            return Err(Failure::invalid(format!(
                "{listen} is this server's Raft address; give clients another port."
            )));
        }
        if node.insecure || node.tls.is_some() || is_loopback(listen) {
            return Ok(());
        }
        Err(Failure::invalid(format!(
            "The client address {listen} is not on loopback, and client traffic is not encrypted. Set :tls, or set \
             :insecure true if the network is trusted."
        )))
    }
}

/// Where a client gets its token, whenever it connects and after a server has denied one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenSource {
    /// A file with the token, and perhaps whitespace around it.
    File(PathBuf),
    /// The host: it hears of [`crate::observer::Observer::token_wanted`], and calls `Client::supply_token`.
    Host,
}

/// Everything a client needs to start.
#[derive(Clone)]
pub struct ClientConfig {
    /// A label for logs and the status; it need not be unique.
    pub name: String,
    /// The client ports of one or more servers, `host:port`.
    pub servers: Vec<String>,
    /// The access token.
    pub token: Option<String>,
    /// In place of `token`, a source of tokens that may change.
    pub token_source: Option<TokenSource>,
    /// Also fail over to the addresses that the cluster's current servers advertise.
    pub discover: bool,
    /// Continue with a cluster that was restored or recovered from this one's data, instead of failing.
    pub rejoin: bool,
    /// Use TLS, and trust the CA certificates in this PEM file.
    pub ca: Option<PathBuf>,
    /// Without `ca`: allow plain text beyond loopback.
    pub insecure: bool,
    /// The named group to use; `None` for the node's own state machine.
    pub group: Option<String>,
    /// The kind of state machine that the client expects.
    pub machine: MachineKind,
    /// See [`NodeConfig::session_ms`].
    pub session_ms: u64,
    /// See [`NodeConfig::pause_ms`].
    pub pause_ms: u64,
}

impl ClientConfig {
    /// A key-value client with the defaults.
    pub fn new(name: impl Into<String>, servers: Vec<String>) -> ClientConfig {
        ClientConfig {
            name: name.into(),
            servers,
            token: None,
            token_source: None,
            discover: false,
            rejoin: false,
            ca: None,
            insecure: false,
            group: None,
            machine: MachineKind::KeyValue,
            session_ms: SESSION_MS,
            pause_ms: PAUSE_MS,
        }
    }

    /// Checks what needs no disk, network or DNS lookup. Fails with `Invalid`.
    pub fn validate(&self) -> Result<(), Failure> {
        let refuse = |message: String| Err(Failure::invalid(message));
        if self.name.is_empty() || self.name.len() > NAME_BYTES_MAX {
            return refuse(format!("The client name {:?} must have 1 to {NAME_BYTES_MAX} bytes.", self.name));
        }
        if self.servers.is_empty() || self.servers.len() > MEMBERS_MAX {
            return refuse(format!(":servers must list the client ports of 1 to {MEMBERS_MAX} servers."));
        }
        self.servers.iter().try_for_each(|address| check_address(address))?;
        if self.token.as_ref().is_some_and(|token| token.is_empty() || token.len() > TOKEN_BYTES_MAX) {
            return refuse(format!(":token must have 1 to {TOKEN_BYTES_MAX} bytes."));
        }
        if self.token.is_some() && self.token_source.is_some() {
            return refuse("Give either :token or :token-file, not both.".into());
        }
        self.group.iter().try_for_each(|group| check_group(group))?;
        if self.group.as_ref().is_some_and(|group| group.starts_with(GROUP_PREFIX)) {
            return refuse("A client cannot connect to one partition. Omit :group; the servers route by key.".into());
        }
        if self.session_ms > CLIENT_SESSION_MS_MAX {
            return refuse(format!(":session-ms is {}; a client's limit is {CLIENT_SESSION_MS_MAX}.", self.session_ms));
        }
        check_minimums([(":session-ms", self.session_ms, SESSION_MS_MIN), (":pause-ms", self.pause_ms, PAUSE_MS_MIN)])
    }
}

impl fmt::Debug for ClientConfig {
    /// Omits the token.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("ClientConfig")
            .field("name", &self.name)
            .field("servers", &self.servers)
            .field("group", &self.group)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_settings_are_validated_and_the_token_is_never_printed() {
        let servers = vec!["127.0.0.1:1".into()];
        let valid = ClientConfig { token: Some("secret".into()), ..ClientConfig::new("app", servers) };
        assert_eq!(valid.validate(), Ok(()));
        assert!(!format!("{valid:?}").contains("secret"));
        let refusal = |change: fn(&mut ClientConfig)| {
            let mut config = valid.clone();
            change(&mut config);
            config.validate().unwrap_err().message
        };
        assert!(refusal(|c| c.servers.clear()).contains(":servers"));
        assert!(refusal(|c| c.servers.push("b".into())).contains("host:port"));
        assert!(refusal(|c| c.token = Some("x".repeat(TOKEN_BYTES_MAX + 1))).contains(":token"));
        assert!(refusal(|c| c.group = Some(format!("{GROUP_PREFIX}1"))).contains("Omit :group"));
        assert!(refusal(|c| c.session_ms = CLIENT_SESSION_MS_MAX + 1).contains(":session-ms"));
    }

    #[test]
    fn a_server_advertises_an_address_that_other_machines_can_use() {
        let advertised = |listen: &str, raft: &str| ClientPort::new(listen).advertised("0.0.0.0:7", raft);
        assert_eq!(advertised("0.0.0.0:0", "db1:1").as_deref(), Some("db1:7"));
        assert_eq!(advertised("[::]:7", "[2001:db8::1]:1").as_deref(), Some("[2001:db8::1]:7"));
        assert_eq!(advertised("front1:7", "db1:1").as_deref(), Some("front1:7"));
        assert_eq!(advertised("localhost:0", "127.0.0.1:1").as_deref(), Some("localhost:7"));
        assert_eq!((advertised("127.0.0.1:7", "db1:1"), advertised("0.0.0.0:7", "")), (None, None));
        let mapped = ClientPort { advertise: Some("127.0.0.1:8".into()), ..ClientPort::new("0.0.0.0:7") };
        assert_eq!(mapped.advertised("0.0.0.0:7", "db1:1"), mapped.advertise);
        for unusable in ["0.0.0.0:7", "[::]:7", "db1:0", "db1", "http://db1:7", "db\n1:7"] {
            assert!(check_advertised(unusable).is_err(), "{unusable}");
        }
    }

    #[test]
    fn the_client_port_is_separate_and_plain_text_stays_on_loopback() {
        let node = NodeConfig::new("a", [("a".into(), "127.0.0.1:7001".into())].into(), "data");
        let with = |listen: &str| NodeConfig { clients: Some(ClientPort::new(listen)), ..node.clone() };
        assert_eq!(with("127.0.0.1:0").validate(), Ok(()));
        assert_eq!(with("127.0.0.1:0").of_partition(1).clients, None);
        assert!(with("127.0.0.1:7001").validate().unwrap_err().message.contains("another port"));
        assert!(with("0.0.0.0:7002").validate().unwrap_err().message.contains(":insecure true"));
        assert_eq!(NodeConfig { insecure: true, ..with("0.0.0.0:7002") }.validate(), Ok(()));
    }
}
