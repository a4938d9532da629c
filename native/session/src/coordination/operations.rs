//! A [`Coordinator`] behind [`crate::session::Session::control`]. [`Op`] documents the bodies and answers.

use std::time::Duration;

use bytes::{BufMut, Bytes};
use quorate_base::codec::Reader;
use quorate_base::error::Failure;

use super::{Claim, Coordinator, Usage};
use crate::session::Op;

impl Coordinator {
    /// Answers `op`, or returns `None` if it is not about coordination.
    pub fn control(&self, op: Op, body: Bytes) -> Result<Option<Vec<u8>>, Failure> {
        let mut body = Reader::new(body);
        let mut answer = Vec::new();
        match op {
            Op::TrackLock => self.track(body.u64()?, body.bytes()?)?,
            Op::ObserveLock => answer.put_u8(self.observe(body.u64()?, body.bytes()?)?.into()),
            Op::ClaimLock => {
                self.claim(body.u64()?, Claim { token: body.u64()?, permits: body.u64()?, now: body.u8()? != 0 });
            }
            Op::ForgetLock => self.forget(body.u64()?),
            Op::SessionAlive => answer.put_u8(self.is_alive(body.u64()?, Duration::from_nanos(body.u64()?)).into()),
            Op::Written => self.written(body.bytes()?, body.bytes()?)?,
            Op::Probe => self.probe(body.u64()?, body.u8()? != 0, body.bytes()?, Duration::from_millis(body.u64()?)),
            Op::Contact => {
                let (contact, leader) = self.contact(body.u16()?, Duration::from_nanos(body.u64()?));
                answer.put_u8(contact as u8);
                if let Some(leader) = leader {
                    answer.extend(format!("{} {} {}", leader.term, leader.connection, leader.name).bytes());
                }
            }
            Op::CoordinationUsage => {
                let Usage { trackers, lock_users, lock_keys, ephemeral_keys, probed_watches, watches_in_outage } =
                    self.usage();
                answer = format!(
                    "{{:trackers {trackers} :lock-users {lock_users} :lock-keys {lock_keys} :ephemeral-keys \
                     {ephemeral_keys} :probed-watches {probed_watches} :watches-in-outage {watches_in_outage}}}"
                )
                .into_bytes();
            }
            _ => return Ok(None),
        }
        Ok(Some(answer))
    }
}
