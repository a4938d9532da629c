//! A network on simulated time. Streams keep their order, but can be delayed, blocked by partitions, and broken. Datagrams can be
//! lost, delayed, reordered and duplicated. Links can have limited bandwidth.

mod link;
mod pipe;
mod state;
#[cfg(test)]
mod tests;
mod weather;
mod wire;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quorate_linear::rng::Rng;

pub use link::Bandwidth;
use state::State;
pub use state::{Datagram, Traffic};
pub use weather::{Belated, Blocked, Weather};
pub use wire::SimWire;

/// The network of one cluster. Cloning shares it.
#[derive(Clone)]
pub struct Network(Arc<Mutex<State>>);

impl Network {
    /// A network between nodes. `names` maps their addresses and their names to their numbers.
    pub fn new(rng: Rng, names: BTreeMap<String, usize>) -> Network {
        Network(Arc::new(Mutex::new(State::new(rng, names))))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Delivers the data of streams that is due at `now` (ms).
    pub fn deliver(&self, now: u64) {
        with_wakers(self, |state, wake| {
            state.now = now;
            state.deliver(wake);
        });
    }

    /// Takes the datagrams that are due.
    pub fn arrivals(&self) -> Vec<Datagram> {
        self.lock().arrivals()
    }

    /// Sends a datagram to the node called `to`. Returns false if there is none.
    pub fn send_datagram(&self, from: usize, to: &str, bytes: &[u8]) -> bool {
        self.lock().send_datagram(from, to, Bytes::copy_from_slice(bytes))
    }

    /// Moves the node at `old` to `new`. Nothing answers at `old` any more.
    pub fn readdress(&self, old: &str, new: &str) {
        let names = &mut self.lock().names;
        if let Some(node) = names.remove(old) {
            names.insert(new.to_owned(), node);
        }
    }

    /// Sets delays and losses.
    pub fn set_weather(&self, weather: Weather) {
        self.lock().weather = weather;
    }

    /// Limits the bandwidth from `from` to `to`, or lifts the limit.
    pub fn limit(&self, from: usize, to: usize, bandwidth: Option<Bandwidth>) {
        self.lock().links.entry((from, to)).or_default().bandwidth = bandwidth;
    }

    /// The bytes that `from` has sent to `to`, including lost ones.
    pub fn offered(&self, from: usize, to: usize) -> u64 {
        self.lock().links.get(&(from, to)).map_or(0, |link| link.offered)
    }

    /// Delays everything sent to a node from now on, or ends that.
    pub fn belate(&self, belated: Option<Belated>) {
        self.lock().belated = belated;
    }

    /// Changes which directions are blocked.
    pub fn block(&self, change: impl FnOnce(&mut Blocked)) {
        change(&mut self.lock().blocked);
    }

    /// Breaks every connection between `one` and `other`.
    pub fn reset(&self, one: usize, other: usize) {
        with_wakers(self, |state, wake| state.reset(one, other, wake));
    }

    /// Handles the end of the process of `node`, or of its machine's power.
    pub fn kill(&self, node: usize, power_cut: bool) {
        with_wakers(self, |state, wake| state.kill(node, power_cut, wake));
    }

    /// Counts of its work so far.
    pub fn traffic(&self) -> Traffic {
        self.lock().traffic
    }
}

/// Changes the network's state, and wakes tasks after unlocking it, because waking can drop a task that owns one side of a
/// connection.
fn with_wakers<T>(network: &Network, work: impl FnOnce(&mut State, &mut Vec<Waker>) -> T) -> T {
    let mut wake = Vec::new();
    let done = work(&mut network.lock(), &mut wake);
    wake.into_iter().for_each(Waker::wake);
    done
}
