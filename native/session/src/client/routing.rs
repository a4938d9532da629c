//! A client as its router sees it.

use std::sync::Arc;

use bytes::Bytes;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{CLIENT_IN_FLIGHT_BYTES_MAX, IN_FLIGHT_MAX};

use super::state::State;
use crate::partitions::{ROOT_GROUP, Routes};
use crate::pending::{Needs, Pending};
use crate::router::Sender;

impl Sender for State {
    fn id(&self) -> u64 {
        self.id
    }

    fn routes(&self) -> Arc<Routes> {
        State::routes(self)
    }

    fn window(&self, partition: u16) -> &Pending {
        &State::window(self, partition).pending
    }

    fn admit(&self, partition: u16, _body: &Bytes) -> Result<Needs, Failure> {
        let (count, bytes) = State::window(self, partition).pending.in_flight();
        // Leaves room for keepalives.
        if count >= IN_FLIGHT_MAX - 64 || bytes >= CLIENT_IN_FLIGHT_BYTES_MAX {
            let message =
                format!("Too many requests in flight ({count}, {bytes} bytes). Wait for some to finish, then retry.");
            return Err(Failure::new(Code::Overloaded, message));
        }
        Ok(Needs::NOTHING)
    }

    fn can_reach(&self, partition: u16) -> bool {
        // A gateway without a leader of the root group sends its clients away.
        let reached = partition == ROOT_GROUP || self.probes.lock().confirm(partition);
        if !reached {
            self.outgoing.notify_one();
        }
        reached
    }

    fn has_session(&self, partition: u16) -> bool {
        *State::window(self, partition).session_writes.borrow() > 0
    }

    fn keep_session(&self, partition: u16) {
        State::window(self, partition).session_writes.send_modify(|writes| *writes += 1);
    }

    fn submitted(&self) {
        self.submitted.notify_one();
    }
}
