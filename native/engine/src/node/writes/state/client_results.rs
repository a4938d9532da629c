//! Caches the results of clients' commands on every replica, so that any gateway can answer a retry.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;
use quorate_base::command::CommandId;
use quorate_base::limits::{BATCH_COMMANDS_MAX, KEPT_OUTCOME_BYTES_MAX};
use quorate_base::machine::{Outcome, no_result};
use quorate_base::memory;
use quorate_base::registrations::{Counters, Registration, Registrations};
use quorate_base::rope::{LARGE_BYTES, Rope};
use quorate_session::protocol::{Executed, result_lost};
use tokio::sync::Notify;

/// The results of one client. They can take two responses, because several batches may be in flight.
const CLIENT_BYTES_MAX: usize = 2 * KEPT_OUTCOME_BYTES_MAX;

/// A client's command that is about to be applied.
pub struct Admitted {
    pub id: CommandId,
    pub low_water: u64,
    pub index: u64,
}

/// What a replica knows about a batch of commands.
#[derive(Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The registration has expired; they may or may not have taken effect before that.
    Expired,
    /// The last one has not been applied here.
    Unapplied,
    /// The outcomes so far. A hosted state machine may still be working on the others.
    Applied(Vec<Executed>),
}

struct Slot {
    sequence: u64,
    index: u64,
    /// `None` until the state machine has answered.
    outcome: Option<Outcome>,
    /// The outcome is there, but the effects may not be visible yet.
    is_held: bool,
}

struct Client {
    registration: Registration,
    /// In ascending order of sequence numbers.
    slots: VecDeque<Slot>,
    bytes: usize,
    /// The highest `after` of a pipelined batch that had no effect.
    gap: u64,
}

#[derive(Default)]
struct Table {
    /// A reopened state machine replays entries below this log index.
    next_log_index: u64,
    counters: Counters,
    clients: BTreeMap<u64, Client>,
    bytes: usize,
}

/// A copy of the registrations, with each client's unacknowledged results.
#[derive(Default)]
pub struct ClientResults {
    table: Mutex<Table>,
    /// Wakes all waiters when a lookup may have a new answer.
    pub changed: Notify,
}

impl ClientResults {
    /// Starts over from a snapshot or from stored state, which have no results.
    pub fn reset(&self, next_log_index: u64, registrations: &Registrations) {
        let mut table = self.table.lock();
        if next_log_index >= table.next_log_index {
            let clients = registrations.all.iter().map(|(id, one)| (*id, Client::new(*one))).collect();
            *table = Table { next_log_index, counters: registrations.counters, clients, bytes: 0 };
        }
        drop(table);
        self.changed.notify_waiters();
    }

    /// Copies the changed `registrations`, and reserves slots for the results of `admitted`.
    pub fn update(&self, next_log_index: u64, registrations: &Registrations, admitted: &[Admitted]) {
        if registrations.changed.is_empty() && !registrations.counters_changed {
            return;
        }
        let mut table = self.table.lock();
        if next_log_index <= table.next_log_index {
            return;
        }
        (table.next_log_index, table.counters) = (next_log_index, registrations.counters);
        let mut removed = false;
        for id in &registrations.changed {
            removed |= table.replace(*id, registrations.all.get(id));
        }
        admitted.iter().for_each(|command| table.change(&command.id, |client| client.reserve(command)));
        drop(table);
        if removed {
            self.changed.notify_waiters();
        }
    }

    /// Records pipelined batches that had no effect, each as one of its commands and its `after`.
    pub fn note_gaps(&self, gaps: &[(CommandId, u64)]) {
        if gaps.is_empty() {
            return;
        }
        let mut table = self.table.lock();
        gaps.iter().for_each(|(id, after)| table.change(id, |client| client.gap = client.gap.max(*after)));
        drop(table);
        self.changed.notify_waiters();
    }

    /// Whether the pipelined batch of `client` that follows `after`, or a later one, has arrived too early.
    pub fn has_gap(&self, client: u64, after: u64) -> bool {
        self.table.lock().clients.get(&client).is_some_and(|client| client.gap >= after)
    }

    /// Stores a large `outcome` while its round is still being applied, so that the limits hold for that round too.
    /// Lookups find it after [`ClientResults::fill`] for the same command.
    pub fn hold(&self, id: &CommandId, outcome: Rope) {
        let mut table = self.table.lock();
        table.change(id, |client| {
            let bytes = outcome.size();
            client.store(
                id.sequence,
                bytes,
                true,
                |fits| if fits { Ok(outcome.join()) } else { Err(outcome.dropped()) },
            );
        });
        table.evict();
    }

    /// Stores the state machine's `outcomes`. Those that nobody waits for are dropped.
    pub fn fill(&self, outcomes: Vec<(CommandId, Outcome)>) {
        if outcomes.is_empty() {
            return;
        }
        let mut table = self.table.lock();
        outcomes.into_iter().for_each(|(id, outcome)| table.change(&id, |client| client.fill(id.sequence, outcome)));
        table.evict();
        drop(table);
        self.changed.notify_waiters();
    }

    /// Looks up the commands with these ascending `sequences`.
    pub fn lookup(&self, client: u64, incarnation: u64, sequences: &[u64]) -> Lookup {
        let table = self.table.lock();
        match table.clients.get(&client).filter(|client| client.registration.incarnation() == incarnation) {
            Some(client) if sequences.last() <= Some(&client.registration.last) => {
                Lookup::Applied(sequences.iter().map_while(|sequence| client.executed(*sequence)).collect())
            }
            None if table.counters.has_issued(incarnation) => Lookup::Expired,
            _ => Lookup::Unapplied,
        }
    }

    /// The incarnation with which `client` is registered.
    pub fn incarnation(&self, client: u64) -> Option<u64> {
        self.registration(client).as_ref().map(Registration::incarnation)
    }

    /// The registration of `client`.
    pub fn registration(&self, client: u64) -> Option<Registration> {
        self.table.lock().clients.get(&client).map(|client| client.registration)
    }

    /// The number of registrations.
    pub fn registered(&self) -> usize {
        self.table.lock().clients.len()
    }

    /// The current epoch of the registrations.
    pub fn epoch(&self) -> u64 {
        self.table.lock().counters.epoch
    }
}

impl Table {
    /// Adopts a new or removed registration. Returns whether an earlier one has ended.
    fn replace(&mut self, id: u64, new: Option<&Registration>) -> bool {
        let old = self.clients.get(&id).map(|client| client.registration.incarnation());
        if old == new.map(Registration::incarnation) {
            return false;
        }
        self.bytes -= self.clients.remove(&id).map_or(0, |client| client.bytes);
        if let Some(mut registration) = new.copied() {
            // Its commands of the same round have yet to be reserved.
            registration.last = 0;
            self.clients.insert(id, Client::new(registration));
        }
        old.is_some()
    }

    fn change(&mut self, id: &CommandId, change: impl FnOnce(&mut Client)) {
        if let Some(client) = self.clients.get_mut(&id.node)
            && client.registration.incarnation() == id.incarnation
        {
            self.bytes -= client.bytes;
            change(client);
            self.bytes += client.bytes;
        }
    }

    /// Drops the oldest results when over budget. An idle client has them already, but has not acknowledged them.
    fn evict(&mut self) {
        let limit = memory::for_results();
        if self.bytes <= limit {
            return;
        }
        let mut clients: Vec<&mut Client> = self.clients.values_mut().collect();
        clients.sort_by_key(|client| client.slots.back().map(|slot| slot.index));
        for client in clients {
            if self.bytes <= limit / 4 * 3 {
                break;
            }
            self.bytes -= client.bytes;
            *client = Client { gap: client.gap, ..Client::new(client.registration) };
        }
    }
}

impl Client {
    fn new(registration: Registration) -> Client {
        Client { registration, slots: VecDeque::new(), bytes: 0, gap: 0 }
    }

    fn reserve(&mut self, command: &Admitted) {
        if command.id.sequence <= self.registration.last {
            return;
        }
        self.registration.last = command.id.sequence;
        while let Some(first) = self.slots.front()
            && (first.sequence < command.low_water || self.slots.len() >= BATCH_COMMANDS_MAX)
        {
            self.bytes -= size_of::<Slot>() + first.outcome.as_ref().map_or(0, size);
            self.slots.pop_front();
        }
        if self.slots.is_empty() {
            self.slots.shrink_to(64);
        }
        self.slots.push_back(Slot {
            sequence: command.id.sequence,
            index: command.index,
            outcome: None,
            is_held: false,
        });
        self.bytes += size_of::<Slot>();
    }

    fn position(&self, sequence: u64) -> Option<usize> {
        // Sequence numbers rarely have gaps.
        let guess = usize::try_from(sequence.checked_sub(self.slots.front()?.sequence)?).ok();
        let guess = guess.filter(|at| self.slots.get(*at).is_some_and(|slot| slot.sequence == sequence));
        guess.or_else(|| self.slots.binary_search_by_key(&sequence, |slot| slot.sequence).ok())
    }

    fn fill(&mut self, sequence: u64, outcome: Outcome) {
        self.store(sequence, size(&outcome), false, |fits| if fits { outcome } else { Err(no_result()) });
    }

    /// A command's first outcome stays. It has so many `bytes`, and `outcome` is told whether they fit.
    fn store(&mut self, sequence: u64, bytes: usize, is_held: bool, outcome: impl FnOnce(bool) -> Outcome) {
        let Some(slot) = self.position(sequence).map(|at| &mut self.slots[at]) else { return };
        if slot.outcome.is_some() {
            slot.is_held &= is_held;
            return;
        }
        let limit = CLIENT_BYTES_MAX.min(memory::for_results() / 2);
        // An error would take as much as a small result, and the number of slots bounds those.
        let fits = bytes < LARGE_BYTES || (self.bytes + bytes <= limit && bytes <= KEPT_OUTCOME_BYTES_MAX);
        let outcome = outcome(fits);
        self.bytes += size(&outcome);
        slot.outcome = Some(outcome);
        slot.is_held = is_held;
    }

    fn executed(&self, sequence: u64) -> Option<Executed> {
        let Some(slot) = self.position(sequence).map(|at| &self.slots[at]) else {
            return Some((sequence, 0, Err(result_lost())));
        };
        Some((sequence, slot.index, slot.outcome.clone().filter(|_| !slot.is_held)?))
    }
}

/// The first of `executed` that fit into one response. The client asks again for the others.
pub fn fit_response(mut executed: Vec<Executed>) -> Vec<Executed> {
    let mut bytes = 0;
    let fitting = executed.iter().take_while(|(.., outcome)| {
        bytes += size(outcome);
        bytes <= KEPT_OUTCOME_BYTES_MAX
    });
    executed.truncate(fitting.count().max(1));
    executed
}

fn size(outcome: &Outcome) -> usize {
    outcome.as_ref().map_or_else(|failure| failure.message.len(), |result| result.len())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_base::command::Command;
    use quorate_base::error::Code;
    use quorate_base::registrations::Control;

    use super::*;

    /// Registers `node` and admits its first command, at a log index equal to its id.
    fn first_command(results: &ClientResults, registrations: &mut Registrations, node: u64) -> CommandId {
        registrations.changed.clear();
        registrations.admit(&Control::Register.command(node));
        let id = CommandId { node, incarnation: registrations.all[&node].incarnation(), sequence: 1 };
        registrations.admit(&Command { id, low_water: 1, body: Bytes::new() });
        results.update(node, registrations, &[Admitted { id, low_water: 1, index: node }]);
        id
    }

    fn has_result(results: &ClientResults, id: CommandId) -> bool {
        let Lookup::Applied(all) = results.lookup(id.node, id.incarnation, &[1]) else { panic!("not applied") };
        all[0].2.is_ok()
    }

    #[test]
    fn a_result_is_awaited_then_known_and_unknown_after_a_snapshot() {
        let results = ClientResults::default();
        let registrations = &mut Registrations::default();
        let id = first_command(&results, registrations, 5);
        assert_eq!(results.lookup(5, id.incarnation, &[1]), Lookup::Applied(Vec::new()));
        assert_eq!(results.lookup(5, id.incarnation, &[1, 2]), Lookup::Unapplied);
        assert_eq!(results.lookup(5, id.incarnation + 1, &[1]), Lookup::Unapplied, "this replica may lag");
        results.fill(vec![(id, Ok("result".into()))]);
        results.reset(4, &Registrations::default());
        assert!(has_result(&results, id), "a replay changes nothing");
        results.reset(6, registrations);
        assert!(!has_result(&results, id));
        registrations.admit(&Control::Unregister(id.incarnation).command(5));
        results.update(7, registrations, &[]);
        assert_eq!(results.lookup(5, id.incarnation, &[1]), Lookup::Expired);
    }

    #[test]
    fn a_held_result_shows_only_with_its_round() {
        let results = ClientResults::default();
        let id = first_command(&results, &mut Registrations::default(), 5);
        results.hold(&id, Rope { frame: "<>".into(), values: vec![(1, "value".into())], ..Rope::default() });
        assert_eq!(results.lookup(5, id.incarnation, &[1]), Lookup::Applied(Vec::new()));
        results.fill(vec![(id, Ok(Bytes::new()))]);
        assert_eq!(results.lookup(5, id.incarnation, &[1]), Lookup::Applied(vec![(1, 5, Ok("<value>".into()))]));
    }

    /// "Executed, do not retry" made callers drop updates that had written nothing.
    #[test]
    fn a_dropped_result_says_whether_its_command_had_an_effect() {
        for (had_no_effect, code) in [(true, Code::Overloaded), (false, Code::NoResult)] {
            let results = ClientResults::default();
            let id = first_command(&results, &mut Registrations::default(), 5);
            let values = vec![(0, vec![0; KEPT_OUTCOME_BYTES_MAX + 1].into())];
            results.hold(&id, Rope { frame: Bytes::new(), values, had_no_effect });
            results.fill(vec![(id, Ok(Bytes::new()))]);
            let Lookup::Applied(executed) = results.lookup(5, id.incarnation, &[1]) else { panic!("not applied") };
            assert_eq!(executed[0].2.as_ref().map_err(|failure| failure.code), Err(code));
        }
    }

    #[test]
    fn all_clients_share_one_budget_and_the_oldest_results_go_first() {
        let results = ClientResults::default();
        let registrations = &mut Registrations::default();
        let large = Bytes::from(vec![0; 8 << 20]);
        let mut ids = Vec::new();
        for client in 1..=100 {
            ids.push(first_command(&results, registrations, client));
            results.fill(vec![(ids[ids.len() - 1], Ok(large.clone()))]);
            assert!(results.table.lock().bytes <= memory::for_results());
        }
        assert!(!has_result(&results, ids[0]) && has_result(&results, ids[99]));
    }
}
