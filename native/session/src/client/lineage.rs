//! Decides whether another cluster has replaced the client's own, by a restore or a recovery.

use std::collections::VecDeque;

use quorate_base::error::{Code, Failure};

use crate::protocol::Welcome;

/// The most clusters that a client remembers.
const KNOWN_MAX: usize = 256;

/// The clusters that the client has used, and those that their data came from.
#[derive(Default)]
pub struct Lineage(VecDeque<[u8; 16]>);

impl Lineage {
    /// Adds `clusters`.
    pub fn learn(&mut self, clusters: &[[u8; 16]]) {
        for cluster in clusters.iter().take(KNOWN_MAX) {
            self.0.retain(|known| known != cluster);
            self.0.push_front(*cluster);
        }
        self.0.truncate(KNOWN_MAX);
    }

    /// Checks that the cluster of `welcome`, whose data came from `ancestors`, is related to the client's and newer.
    /// `seen` is the newest revision that the client knows. Fails with `Unavailable`: the right one may yet appear.
    pub fn check_successor(&self, welcome: &Welcome, ancestors: &[[u8; 16]], seen: u64) -> Result<(), Failure> {
        let message = if self.0.contains(&welcome.cluster) {
            "This server belongs to a cluster that has been replaced. Stop it, or remove it from :servers."
        } else if !ancestors.iter().any(|ancestor| self.0.contains(ancestor)) {
            "This server belongs to another cluster, whose data is not known to come from this client's. To use it, \
             close the client and connect again."
        } else if welcome.revisions.first().is_none_or(|revision| *revision <= seen) {
            "This server belongs to a restored cluster whose revisions are behind those that this client has seen. \
             Restore it with a higher --revision, or close the client and connect again."
        } else {
            return Ok(());
        };
        Err(Failure::new(Code::Unavailable, message))
    }
}
