//! Applications that use the cluster through the engine's real client and the servers' client ports.
//!
//! Each `application` is a process with its own runtime and place on the network. The `workload` picks its `calls`,
//! whose results go into the [`Records`]. After the faults, `settling` checks recovery and judges the records.

mod application;
mod calls;
mod faults;
mod records;
mod settling;
mod workload;

use quorate_engine::config::ClientPort;

pub(crate) use application::Application;
pub(crate) use calls::entry;
pub use faults::ClientFault;
pub use records::Records;

const TOKEN: &str = "simulation";
/// Grants all rights to [`TOKEN`].
const TOKEN_RECORD: &str = r#"{:hash "32e4bc02a7ccf34d72692db7f08aa945102e290beb4832d5673b987015d8cb4f" :admin? true}"#;

/// The settings of a run with remote clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fleet {
    /// The number of applications.
    pub applications: usize,
    /// The mean pause between two operations of an application, in ms.
    pub think_ms: u64,
    /// The TTL of a registration, in ms.
    pub ttl_ms: u64,
}

/// The address of the client port of `host`.
pub(crate) fn address(host: usize) -> String {
    format!("127.0.0.1:{}", 6_000 + host)
}

/// The client port of `host`.
pub(crate) fn port(host: usize) -> ClientPort {
    ClientPort { tokens: vec![TOKEN_RECORD.into()], ..ClientPort::new(address(host)) }
}
