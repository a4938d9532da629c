//! Remembers with which servers the handshakes of this one fail. Failures of incoming connections are only logged,
//! since anybody on the network can cause them.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::{Duration, Instant};

use super::sentence;

/// A server that is needed is dialled at least every second, so an older failure no longer matters.
const MEMORY: Duration = Duration::from_secs(10);

/// The last failure for each address, and its time. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Handshakes(Arc<Mutex<BTreeMap<String, (String, Instant)>>>);

/// An outgoing handshake. In TLS 1.3, only the server's first byte shows that it has accepted this side's certificate.
pub(super) struct Attempt {
    pub all: Handshakes,
    pub address: String,
}

impl Handshakes {
    /// The recent failures, a sentence each.
    pub(super) fn failures(&self) -> Vec<String> {
        let mut all = self.0.lock();
        all.retain(|_, (_, at)| at.elapsed() < MEMORY);
        all.iter().map(|(address, (why, _))| format!("The TLS handshake with {address} fails: {why}.")).collect()
    }
}

impl Attempt {
    /// Records `error`, unless it is one of the network.
    pub(super) fn failed(&self, error: &io::Error) {
        if let Some(why) = sentence::of_protocol(error) {
            self.all.0.lock().insert(self.address.clone(), (why, Instant::now()));
        }
    }

    pub(super) fn succeeded(self) {
        self.all.0.lock().remove(&self.address);
    }
}
