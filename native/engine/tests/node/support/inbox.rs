//! Collects the notices of a coordinator.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_engine::client::Client;
use quorate_engine::coordination::{Coordinator, Notice, Notices};

#[derive(Default)]
pub struct Inbox(Mutex<Vec<Notice>>);

impl Notices for Inbox {
    fn send(&self, notice: Notice) {
        self.0.lock().push(notice);
    }
}

impl Inbox {
    /// A coordinator for `client`, and its inbox.
    pub fn of(client: &Client) -> (Coordinator, Arc<Inbox>) {
        let inbox = Arc::new(Inbox::default());
        (client.coordinator(inbox.clone()), inbox)
    }

    pub fn take(&self) -> Vec<Notice> {
        std::mem::take(&mut self.0.lock())
    }
}
