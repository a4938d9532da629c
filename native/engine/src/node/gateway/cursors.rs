//! Binds cursors to their connection. The store's own ids are consecutive, so another client could guess them.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{CLIENT_CURSORS_MAX, GATEWAY_CURSORS_MAX};
use quorate_base::machine::Outcome;
use quorate_session::pending::Reply;
use quorate_session::requests::Effect;
use quorate_session::session::Consistency;
use quorate_store::kv::op::{Read, WalkAnswer};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::users::Users;
use crate::node::core::Core;
use crate::node::partitions::reading::{self, Question};

/// At a limit, a cursor that has been idle for this long makes room.
const IDLE: Duration = Duration::from_secs(60);

/// The open cursors of one connection. Dropping it closes them.
pub struct Cursors {
    core: Weak<Core>,
    handle: Handle,
    /// Shared by all connections.
    quota: Arc<Semaphore>,
    all: Arc<Users<Cursors>>,
    /// By the client's id.
    open: Mutex<BTreeMap<u64, OpenCursor>>,
}

struct OpenCursor {
    /// The node's id.
    walk: u64,
    used: Instant,
    permit: OwnedSemaphorePermit,
}

impl Cursors {
    pub fn new(core: Weak<Core>, handle: Handle, quota: Arc<Semaphore>, all: &Arc<Users<Cursors>>) -> Arc<Cursors> {
        all.add(Cursors { core, handle, quota, all: all.clone(), open: Mutex::default() })
    }

    /// The node's id for the cursor `id`, whose next page is about to be read.
    pub fn resume(&self, id: u64) -> Option<u64> {
        self.open.lock().get_mut(&id).map(|cursor| {
            cursor.used = Instant::now();
            cursor.walk
        })
    }

    /// Keeps the cursor of `page` under `id` if it has more, and returns the page with that id.
    pub fn keep(&self, id: u64, page: Bytes) -> Outcome {
        let WalkAnswer { part, walk } = WalkAnswer::decode(page)?;
        if !part.more {
            self.close(id);
        } else if self.resume(id) != Some(walk) {
            self.close(id);
            self.admit(id, walk).inspect_err(|_| self.end(walk))?;
        }
        Ok(WalkAnswer { part, walk: id }.encode().into())
    }

    fn admit(&self, id: u64, walk: u64) -> Result<(), Failure> {
        let permit = self.quota.clone().try_acquire_owned().ok().or_else(|| self.take_from_largest());
        let mut open = self.open.lock();
        let Some(permit) = permit.filter(|_| open.len() < CLIENT_CURSORS_MAX) else {
            let message = format!(
                "Too many cursors are open: a client may have {CLIENT_CURSORS_MAX}, and all clients of a server \
                 {GATEWAY_CURSORS_MAX}. Close those that are not needed, or try again."
            );
            return Err(Failure::new(Code::Overloaded, message));
        };
        open.insert(id, OpenCursor { walk, used: Instant::now(), permit });
        Ok(())
    }

    /// Closes the least recently used cursor of the connection that has the most, if that is left with no fewer than
    /// this one will have.
    fn take_from_largest(&self) -> Option<OwnedSemaphorePermit> {
        let count = |cursors: &Cursors| cursors.open.lock().len();
        let largest = self.all.largest_above(count(self) + 1, count)?;
        let cursor = {
            let mut open = largest.open.lock();
            let oldest = *open.iter().min_by_key(|(_, cursor)| cursor.used)?.0;
            open.remove(&oldest)?
        };
        largest.end(cursor.walk);
        Some(cursor.permit)
    }

    /// Closes idle cursors if a limit has been reached.
    pub fn evict_idle(&self) {
        if self.quota.available_permits() == 0 || self.open.lock().len() >= CLIENT_CURSORS_MAX {
            self.close_idle_for(IDLE);
        }
    }

    fn close_idle_for(&self, time: Duration) {
        let idle = |(id, cursor): (&u64, &OpenCursor)| (cursor.used.elapsed() >= time).then_some(*id);
        let ids: Vec<u64> = self.open.lock().iter().filter_map(idle).collect();
        ids.into_iter().for_each(|id| self.close(id));
    }

    /// Closes the cursor `id`, if it is open.
    pub fn close(&self, id: u64) {
        let cursor = self.open.lock().remove(&id);
        if let Some(cursor) = cursor {
            self.end(cursor.walk);
        }
    }

    fn end(&self, walk: u64) {
        let Some(core) = self.core.upgrade() else { return };
        let end = Question::Read(Read::End { walk }.encode().into());
        match core.requests.open(IDLE, Reply::Call(Box::new(drop)), Effect::None) {
            Ok(ticket) => reading::begin(&core, &self.handle, ticket, Consistency::Local, end),
            Err(failure) => tracing::debug!("A client's cursor stays open until the store evicts it: {failure}"),
        }
    }
}

impl Drop for Cursors {
    fn drop(&mut self) {
        self.close_idle_for(Duration::ZERO);
    }
}

/// The error for a cursor that this connection does not have.
pub fn lost() -> Failure {
    Failure::new(Code::Compacted, "This cursor was closed, or the client has reconnected since. Open a new one.")
}
