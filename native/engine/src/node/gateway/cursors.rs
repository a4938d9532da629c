//! Binds cursors to their connection. The store's own ids are consecutive, so another client could guess them.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::base::error::{Code, Failure};
use crate::base::limits::CLIENT_CURSORS_MAX;
use crate::base::machine::Outcome;
use crate::kv::op::{Read, WalkAnswer};
use crate::node::core::Core;
use crate::node::partitions::reading::{self, Question};
use crate::node::state::pending::Reply;
use crate::node::state::requests::Effect;
use crate::session::Consistency;

/// At the limit, a cursor that has been idle for this long makes room.
const IDLE: Duration = Duration::from_secs(60);

/// The open cursors of one connection. Dropping it closes them.
pub struct Cursors {
    core: Weak<Core>,
    handle: Handle,
    /// The node's id and the last use of each cursor, by the client's id.
    open: Mutex<BTreeMap<u64, (u64, Instant)>>,
}

impl Cursors {
    pub fn new(core: Weak<Core>, handle: Handle) -> Cursors {
        Cursors { core, handle, open: Mutex::default() }
    }

    /// Removes the cursor `id` while its next page is read, and returns the node's id.
    pub fn take(&self, id: u64) -> Option<u64> {
        self.open.lock().remove(&id).map(|(walk, _)| walk)
    }

    /// Keeps the cursor of `page` under `id` if it has more, and returns the page with that id.
    pub fn keep(&self, id: u64, page: Bytes) -> Outcome {
        let WalkAnswer { part, walk } = WalkAnswer::decode(page)?;
        if part.more {
            self.close(id);
            let mut open = self.open.lock();
            open.insert(id, (walk, Instant::now()));
            if open.len() > CLIENT_CURSORS_MAX {
                let idle = open.iter().find(|(_, (_, used))| used.elapsed() >= IDLE).map(|(id, _)| *id);
                drop(open);
                self.close(idle.unwrap_or(id));
                let message = format!("{CLIENT_CURSORS_MAX} cursors are open. Close those that are not needed.");
                idle.ok_or_else(|| Failure::new(Code::Overloaded, message))?;
            }
        }
        Ok(WalkAnswer { part, walk: id }.encode().into())
    }

    /// Closes the cursor `id`, if it is open.
    pub fn close(&self, id: u64) {
        let (Some(walk), Some(core)) = (self.take(id), self.core.upgrade()) else { return };
        let end = Question::Read(Read::End { walk }.encode().into());
        match core.requests.open(IDLE, Reply::Call(Box::new(drop)), Effect::None) {
            Ok(ticket) => reading::begin(&core, &self.handle, ticket, Consistency::Local, end),
            Err(failure) => tracing::debug!("A client's cursor stays open until the store evicts it: {failure}"),
        }
    }
}

impl Drop for Cursors {
    fn drop(&mut self) {
        let ids: Vec<u64> = self.open.lock().keys().copied().collect();
        ids.into_iter().for_each(|id| self.close(id));
    }
}

/// The error for a cursor that this connection does not have.
pub fn lost() -> Failure {
    Failure::new(Code::Compacted, "This cursor was closed, or the client has reconnected since. Open a new one.")
}
