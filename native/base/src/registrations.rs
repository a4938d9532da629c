//! Client registrations: the replicated state that makes a client's retries idempotent (Raft dissertation §6.3).
//!
//! A client registers before its first write and gets an incarnation that is never reused. Each batch either begins
//! with its oldest unanswered command or names its predecessor ([`super::pipelined`]), so the highest applied sequence
//! number is enough to recognise a duplicate.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut};
use serde::{Deserialize, Serialize};

use crate::command::{CLIENT_INCARNATIONS, Command, CommandId};
use crate::dedup::Verdict;
use crate::limits::REGISTRATIONS_MAX;
use crate::planted::{self, Defect};

/// A registration expires after this many whole epochs without activity.
pub const IDLE_EPOCHS: u64 = 10;

/// A command that changes the registrations. State machines never see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    /// Registers the sender, or refreshes its registration.
    Register,
    /// Removes the sender's registration, if it has this incarnation.
    Unregister(u64),
    /// Ends this epoch, if it is the current one, and removes idle registrations.
    EndEpoch(u64),
}

impl Control {
    /// The command, as sent on behalf of `sender`.
    pub fn command(self, sender: u64) -> Command {
        let (kind, number) = match self {
            Control::Register => (1, 0),
            Control::Unregister(incarnation) => (2, incarnation),
            Control::EndEpoch(epoch) => (3, epoch),
        };
        let mut body = vec![kind];
        body.put_u64_le(number);
        let id = CommandId { node: sender, incarnation: CLIENT_INCARNATIONS, sequence: 0 };
        Command { id, low_water: 0, body: body.into() }
    }

    fn decode(mut body: &[u8]) -> Option<Control> {
        match (body.try_get_u8().ok()?, body.try_get_u64_le().ok()?) {
            (1, _) => Some(Control::Register),
            (2, incarnation) => Some(Control::Unregister(incarnation)),
            (3, epoch) => Some(Control::EndEpoch(epoch)),
            _ => None,
        }
    }
}

/// One client's registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    serial: u64,
    /// The highest sequence number that took effect.
    pub last: u64,
    /// The epoch of its last activity.
    epoch: u64,
}

impl Registration {
    /// The incarnation that the client's commands must carry.
    pub fn incarnation(&self) -> u64 {
        CLIENT_INCARNATIONS | self.serial
    }
}

/// The state that outlives individual registrations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// The number of registrations so far.
    issued: u64,
    /// The current epoch.
    pub epoch: u64,
}

impl Counters {
    /// Whether `incarnation` has been given to a client.
    pub fn has_issued(&self, incarnation: u64) -> bool {
        incarnation <= CLIENT_INCARNATIONS | self.issued
    }
}

/// All registrations of one Raft group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Registrations {
    pub counters: Counters,
    /// By client id.
    pub all: BTreeMap<u64, Registration>,
    /// Clients whose registration has changed since it was last stored.
    pub changed: BTreeSet<u64>,
    /// The same for the counters.
    pub counters_changed: bool,
}

impl Registrations {
    /// Judges a command with a client's id. A [`Control`] is executed here and then dropped like a duplicate.
    pub fn admit(&mut self, command: &Command) -> Verdict {
        let CommandId { node: client, incarnation, sequence } = command.id;
        if incarnation == CLIENT_INCARNATIONS {
            self.control(client, &command.body);
            return Verdict::Repeated;
        }
        let Some(registration) = self.all.get_mut(&client) else { return Verdict::Stale };
        if registration.incarnation() != incarnation && !planted::is(Defect::ClientAnyIncarnation) {
            return Verdict::Stale;
        }
        if sequence <= registration.last && !planted::is(Defect::ClientRetryAppliedTwice) {
            return Verdict::Repeated;
        }
        (registration.last, registration.epoch) = (sequence, self.counters.epoch);
        self.changed.insert(client);
        Verdict::New
    }

    /// Whether the commands of `client` have taken effect up to `sequence`.
    pub fn has_reached(&self, client: u64, sequence: u64) -> bool {
        self.all.get(&client).is_some_and(|registration| registration.last >= sequence)
    }

    /// Refreshes the registration of the sender of an unnumbered command. False if that has ended.
    pub fn refresh(&mut self, id: &CommandId) -> bool {
        let current = self.all.get(&id.node).is_some_and(|registration| registration.incarnation() == id.incarnation);
        if current {
            self.register(id.node);
        }
        current
    }

    /// Ends all registrations, for a new snapshot. Later ones are numbered above `serial`.
    pub fn restart_above(&mut self, serial: u64) {
        self.all.clear();
        self.counters.issued = self.counters.issued.max(serial);
    }

    /// Registers `clients` with the incarnations that they have in the partition that this one is split from. One that
    /// may have been used here is skipped, so a late repetition revives nothing.
    pub fn adopt(&mut self, mut clients: Vec<(u64, u64)>) {
        clients.sort_unstable_by_key(|(_, incarnation)| *incarnation);
        for (client, incarnation) in clients {
            if !self.counters.has_issued(incarnation) && !planted::is(Defect::SplitDropsRegistrations) {
                let serial = incarnation & !CLIENT_INCARNATIONS;
                (self.counters.issued, self.counters_changed) = (serial, true);
                self.all.insert(client, Registration { serial, last: 0, epoch: self.counters.epoch });
                self.changed.insert(client);
            }
        }
    }

    fn control(&mut self, client: u64, body: &[u8]) {
        match Control::decode(body) {
            Some(Control::Register) => self.register(client),
            Some(Control::Unregister(incarnation)) => self.unregister(client, incarnation),
            Some(Control::EndEpoch(epoch)) => self.end_epoch(epoch),
            None => tracing::error!("Every member ignores a malformed registration command."),
        }
    }

    fn register(&mut self, client: u64) {
        let epoch = self.counters.epoch;
        if let Some(registration) = self.all.get_mut(&client) {
            registration.epoch = epoch;
        } else if self.all.len() < REGISTRATIONS_MAX {
            self.counters.issued += 1;
            self.counters_changed = true;
            self.all.insert(client, Registration { serial: self.counters.issued, last: 0, epoch });
        }
        self.changed.insert(client);
    }

    fn unregister(&mut self, client: u64, incarnation: u64) {
        if self.all.get(&client).is_some_and(|registration| registration.incarnation() == incarnation) {
            self.all.remove(&client);
            self.changed.insert(client);
        }
    }

    fn end_epoch(&mut self, epoch: u64) {
        if epoch != self.counters.epoch {
            return;
        }
        self.counters.epoch += 1;
        self.counters_changed = true;
        self.all.retain(|client, registration| {
            let idle = epoch.saturating_sub(registration.epoch) >= IDLE_EPOCHS;
            self.changed.extend(idle.then_some(*client));
            !idle
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn register(table: &mut Registrations, client: u64) -> Option<u64> {
        table.admit(&Control::Register.command(client));
        table.all.get(&client).map(Registration::incarnation)
    }

    fn write(table: &mut Registrations, node: u64, incarnation: u64, sequence: u64) -> Verdict {
        table.admit(&Command { id: CommandId { node, incarnation, sequence }, low_water: 0, body: "".into() })
    }

    #[test]
    fn a_replay_after_expiry_has_no_effect() {
        let table = &mut Registrations::default();
        let old = register(table, 7).unwrap();
        assert_eq!(write(table, 7, old, 1), Verdict::New);
        assert_eq!(register(table, 7), Some(old));
        for epoch in 0..=IDLE_EPOCHS {
            assert_eq!(write(table, 7, old, 1), Verdict::Repeated);
            table.admit(&Control::EndEpoch(epoch).command(1));
            table.admit(&Control::EndEpoch(epoch).command(1));
        }
        assert_eq!(write(table, 7, old, 1), Verdict::Stale);
        let new = register(table, 7).unwrap();
        table.admit(&Control::Unregister(old).command(7));
        assert_eq!(write(table, 7, old, 1), Verdict::Stale);
        assert_eq!(write(table, 7, new + 1, 2), Verdict::Stale);
        assert_eq!(write(table, 7, new, 2), Verdict::New);
    }

    #[test]
    fn an_adopted_registration_is_neither_reset_nor_revived() {
        let table = &mut Registrations::default();
        let inherited = CLIENT_INCARNATIONS | 5;
        for verdict in [Verdict::New, Verdict::Repeated] {
            table.adopt(vec![(7, inherited)]);
            assert_eq!(register(table, 7), Some(inherited));
            assert_eq!(write(table, 7, inherited, 1), verdict);
        }
        table.admit(&Control::Unregister(inherited).command(7));
        table.adopt(vec![(7, inherited)]);
        assert_eq!(register(table, 7), Some(inherited + 1));
    }

    #[test]
    fn a_full_table_refuses_newcomers_and_evicts_nobody() {
        let table = &mut Registrations::default();
        let all: Vec<u64> = (1..=REGISTRATIONS_MAX as u64).map(|client| register(table, client).unwrap()).collect();
        assert_eq!(register(table, u64::MAX), None);
        assert_eq!(register(table, 1), Some(all[0]));
        table.admit(&Control::Unregister(all[0]).command(1));
        assert!(register(table, u64::MAX).is_some());
    }
}
