//! Peer incarnations, and this node's previous identity while it runs on a copied directory.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_base::cluster_id::ClusterId;
use quorate_base::datadir::Incarnations;

use crate::node::peers::messages::Facts;

/// The state that peer validation and copy detection share.
#[derive(Default)]
pub struct Memory {
    /// The facts that it reports about its copied directory.
    pub of_copy: Mutex<Option<Facts>>,
    /// The cluster that the copy belongs to.
    former: Mutex<Option<ClusterId>>,
    /// The latest known incarnation of each other member.
    pub incarnations: Mutex<Incarnations>,
    /// Held while the file is written, so that what is newest is written last.
    pub writing: Mutex<()>,
}

impl Memory {
    /// `lives` as the data directory has them; `former` is its cluster, if the directory is a copy.
    pub fn new(incarnations: Incarnations, former: Option<ClusterId>) -> Memory {
        Memory { incarnations: Mutex::new(incarnations), former: Mutex::new(former), ..Memory::default() }
    }

    /// The cluster that the copy belongs to, until this node has an identity again.
    pub fn cluster(&self) -> Option<ClusterId> {
        *self.former.lock()
    }

    /// This node has an identity again.
    pub fn decided(&self) {
        *self.former.lock() = None;
        *self.of_copy.lock() = None;
    }

    /// The latest known incarnation of `node`; 0 for none.
    pub fn newest(&self, node: u64) -> u64 {
        self.incarnations.lock().of(node).map_or(0, |start| start.incarnation)
    }

    /// The latest known incarnation of each member.
    pub fn seen(&self) -> BTreeMap<u64, u64> {
        self.incarnations.lock().iter().map(|(node, start)| (*node, start.incarnation)).collect()
    }

    /// Name and address of every member met so far.
    pub fn met(&self) -> Vec<(String, String)> {
        self.incarnations.lock().iter().map(|(_, start)| (start.name.clone(), start.address.clone())).collect()
    }
}
