//! The engine's wait queues, as a member or client of the simulation uses them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_engine::coordination::{Claim, Coordinator, Notice, Notices};

/// The latest notice of each claim, by its id, which is its fencing token.
#[derive(Default)]
struct Inbox(Mutex<BTreeMap<u64, Option<Notice>>>);

impl Notices for Inbox {
    fn send(&self, notice: Notice) {
        if let Notice::Turn(token) | Notice::Lost(token) = notice {
            self.0.lock().insert(token, Some(notice));
        }
    }
}

/// The claims of one process.
pub struct Locks {
    /// The process's coordinator.
    pub coordinator: Coordinator,
    inbox: Arc<Inbox>,
}

impl Locks {
    /// Takes the `coordinator` method of a node or client.
    pub fn new(coordinator: impl FnOnce(Arc<dyn Notices>) -> Coordinator) -> Locks {
        let inbox = Arc::new(Inbox::default());
        Locks { coordinator: coordinator(inbox.clone()), inbox }
    }

    /// Claims the committed `key` unless that has been done, and takes the claim's latest notice.
    pub fn poll(&self, key: &Bytes, token: u64) -> Option<Notice> {
        let is_new = !self.inbox.0.lock().contains_key(&token);
        // A process that is closing refuses.
        if is_new && self.coordinator.track(token, key.clone()).is_ok() {
            self.inbox.0.lock().insert(token, None);
            self.coordinator.claim(token, Claim { token, permits: 1, now: false });
        }
        self.inbox.0.lock().get_mut(&token)?.take()
    }

    /// Forgets the claims whose token is not `wanted`.
    pub fn retain(&self, wanted: impl Fn(u64) -> bool) {
        let ended: Vec<u64> = self.inbox.0.lock().keys().copied().filter(|token| !wanted(*token)).collect();
        for token in ended {
            self.coordinator.forget(token);
            self.inbox.0.lock().remove(&token);
        }
    }
}
