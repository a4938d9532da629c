//! Notices a follower that lacks entries which it has acknowledged: its disk lost them, in a way that it cannot tell
//! from a torn write. openraft sends them again (`allow_log_reversion`), but tells nobody.

use std::sync::Arc;

use openraft::raft::AppendError;

use super::codec::Answer;

/// Is called with the name of such a follower, perhaps more than once for one loss; must not block.
pub type Forgot = Arc<dyn Fn(&str) + Send + Sync>;

/// What a follower has acknowledged to one client. openraft makes new clients for each term in which a node leads.
pub(super) struct Acknowledged {
    name: String,
    forgot: Forgot,
    /// The index of the last entry.
    upto: Option<u64>,
    /// A heartbeat follows the last entry that was acknowledged to any client (`HeartbeatWorker::do_run`), so each
    /// conflict is a loss.
    heartbeats: bool,
}

impl Acknowledged {
    /// Starts tracking the follower `name`. `heartbeats` is set if the client sends nothing else.
    pub(super) fn new(name: String, forgot: Forgot, heartbeats: bool) -> Acknowledged {
        Acknowledged { name, forgot, upto: None, heartbeats }
    }

    /// Takes the follower's next answer.
    pub(super) fn note(&mut self, answer: &Answer) {
        match answer {
            Ok(matched) => self.upto = self.upto.max(matched.map(|log_id| log_id.index)),
            Err(AppendError::Conflict { log_id, .. }) if self.heartbeats || Some(log_id.index) <= self.upto => {
                self.upto = None;
                (self.forgot)(&self.name);
            }
            Err(_) => {}
        }
    }
}
