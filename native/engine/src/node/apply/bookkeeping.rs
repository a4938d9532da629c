//! The bookkeeping that goes with applied state: how far the machine has applied, the membership, and which commands took
//! effect.
//!
//! A durable machine stores it as notes beside its data; a snapshot carries it in its header.

use quorate_base::cluster_version::CLUSTER_VERSION;
use quorate_base::command::{Command, UNNUMBERED, UNNUMBERED_VERSION};
use quorate_base::dedup::{SessionTable, Verdict, Window};
use quorate_base::error::{Code, Failure};
use quorate_base::machine::{Note, Notes, VersionChange};
use quorate_base::pipelined::{PIPELINED_MEMBERS_VERSION, PIPELINED_VERSION, Pipelined};
use quorate_base::planted::{self, Defect};
use quorate_base::registrations::Registrations;
use quorate_raft::raft_types::encoding::{Encoded, Encoding};
use quorate_raft::raft_types::{LogId, Membership, StoredMembership};
use quorate_session::partitions::map::{CONTROL_NODE, Control, Map, Users};
use quorate_session::partitions::splits::Splits;
use quorate_store::kv::op::ExpiryOp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::node::apply::placed::Placed;

const APPLIED_KEY: &[u8] = b"applied";
const MEMBERSHIP_KEY: &[u8] = b"membership";
const CLUSTER_VERSION_KEY: &[u8] = b"level";
const MACHINE_VERSION_KEY: &[u8] = b"machine-version";
const PLACED_KEY: &[u8] = b"partitions";
const SPLITS_KEY: &[u8] = b"splits";
const CLIENTS_KEY: &[u8] = b"clients";
const LINEAGE_KEY: &[u8] = b"lineage";
const CLIENT_PREFIX: &[u8] = b"client/";
const WINDOW_PREFIX: &[u8] = b"window/";

/// The cluster version from which members know [`LINEAGE_KEY`].
const LINEAGE_VERSION: u16 = 3;
/// The most clusters in a lineage: the first and the latest.
const LINEAGE_MAX: usize = 16;

/// How far the machine has applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// The last Raft entry applied.
    #[serde(with = "quorate_raft::raft_types::encoding")]
    pub log_id: Option<LogId>,
    /// The user-visible index: commands that took effect.
    pub index: u64,
}

/// Everything that must stay in step with the machine's state.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Books {
    /// How far the machine has applied.
    pub applied: Applied,
    /// The membership at that point.
    pub membership: StoredMembership,
    /// Which commands took effect.
    pub sessions: SessionTable,
    /// The same for clients; stored once one has registered.
    pub clients: Registrations,
    /// What concerns partitions; stored only if there are any.
    pub placed: Placed,
    /// The clusters that the state has belonged to, oldest first. Only snapshots store a change of it.
    pub lineage: Vec<[u8; 16]>,
    /// See `node::membership::cluster_version`. Stored from version 1 on, because 0.2.0 does not know this
    /// note.
    cluster_version: u16,
    /// The effective version of the application's state machine; stored once it is above 0.
    machine_version: u32,
    /// Nodes whose window changed since the last [`Books::changes`].
    touched: Vec<u64>,
    membership_changed: bool,
    cluster_version_changed: bool,
    machine_version_changed: bool,
    placed_changed: bool,
}

impl Books {
    /// Rebuilds the books from a machine's notes; empty notes are empty books. Fails with `Corrupt`.
    pub fn from_notes(notes: &[(Vec<u8>, Vec<u8>)]) -> Result<Books, Failure> {
        let mut books = Books::default();
        let (mut map, mut users, mut splits) = (None::<Map>, Users::default(), Splits::default());
        for (key, value) in notes {
            match key.as_slice() {
                APPLIED_KEY => books.applied = decode(value)?,
                MEMBERSHIP_KEY => books.membership = decode::<Encoded<_>>(value)?.0,
                PLACED_KEY => (map, users) = decode(value)?,
                SPLITS_KEY => splits = decode(value)?,
                CLUSTER_VERSION_KEY => books.cluster_version = known(decode(value)?)?,
                MACHINE_VERSION_KEY => books.machine_version = decode(value)?,
                LINEAGE_KEY => books.lineage = decode(value)?,
                CLIENTS_KEY => books.clients.counters = decode(value)?,
                key if key.starts_with(CLIENT_PREFIX) => {
                    books.clients.all.insert(id_in(key, CLIENT_PREFIX)?, decode(value)?);
                }
                key => books.sessions.restore(id_in(key, WINDOW_PREFIX)?, decode::<Window>(value)?),
            }
        }
        books.placed = Placed::restore((map.map(|map| Map { splits, ..map }), users));
        Ok(books)
    }

    /// The whole books as notes, for a snapshot.
    pub fn to_notes(&self) -> Result<Notes, Failure> {
        let mut notes = vec![
            (APPLIED_KEY.to_vec(), encode(&self.applied)?),
            (MEMBERSHIP_KEY.to_vec(), encode(&self.membership.to_fields())?),
        ];
        if self.placed.version() > 0 {
            notes.push((PLACED_KEY.to_vec(), encode(&self.placed.stored())?));
        }
        if let Some(splits) = self.placed.splits() {
            notes.push((SPLITS_KEY.to_vec(), encode(splits)?));
        }
        if self.cluster_version > 0 {
            notes.push((CLUSTER_VERSION_KEY.to_vec(), encode(&self.cluster_version)?));
        }
        if self.machine_version > 0 {
            notes.push((MACHINE_VERSION_KEY.to_vec(), encode(&self.machine_version)?));
        }
        if !self.lineage.is_empty() {
            notes.push((LINEAGE_KEY.to_vec(), encode(&self.lineage)?));
        }
        if self.clients.counters != Default::default() {
            notes.push((CLIENTS_KEY.to_vec(), encode(&self.clients.counters)?));
        }
        for (client, registration) in &self.clients.all {
            notes.push((client_key(*client), encode(registration)?));
        }
        for (node, window) in self.sessions.iter().filter(|_| !planted::is(Defect::SnapshotWithoutSessions)) {
            notes.push((window_key(node), encode(window)?));
        }
        Ok(notes)
    }

    /// What changed since the last call, for a durable machine to store with the effects.
    pub fn changes(&mut self) -> Result<Vec<Note>, Failure> {
        let mut notes = vec![(APPLIED_KEY.to_vec(), Some(encode(&self.applied)?))];
        if std::mem::take(&mut self.membership_changed) {
            notes.push((MEMBERSHIP_KEY.to_vec(), Some(encode(&self.membership.to_fields())?)));
        }
        if std::mem::take(&mut self.placed_changed) {
            notes.push((PLACED_KEY.to_vec(), Some(encode(&self.placed.stored())?)));
            if let Some(splits) = self.placed.splits() {
                notes.push((SPLITS_KEY.to_vec(), Some(encode(splits)?)));
            }
        }
        if std::mem::take(&mut self.cluster_version_changed) {
            notes.push((CLUSTER_VERSION_KEY.to_vec(), Some(encode(&self.cluster_version)?)));
        }
        if std::mem::take(&mut self.machine_version_changed) {
            notes.push((MACHINE_VERSION_KEY.to_vec(), Some(encode(&self.machine_version)?)));
        }
        if std::mem::take(&mut self.clients.counters_changed) {
            notes.push((CLIENTS_KEY.to_vec(), Some(encode(&self.clients.counters)?)));
        }
        for client in std::mem::take(&mut self.clients.changed) {
            notes.push((client_key(client), self.clients.all.get(&client).map(encode).transpose()?));
        }
        for node in std::mem::take(&mut self.touched) {
            let window = self.sessions.window(node).map(encode).transpose()?;
            notes.push((window_key(node), window));
        }
        Ok(notes)
    }

    /// Records the membership that was committed at `log_id`. Nodes that left are forgotten after a while.
    pub fn enter_membership(&mut self, log_id: LogId, membership: Membership) {
        self.membership = StoredMembership::new(Some(log_id), membership);
        self.membership_changed = true;
        self.enter_senders(log_id.index);
    }

    fn enter_senders(&mut self, index: u64) {
        let (members, users) = (self.membership.membership(), &self.placed.users.ids);
        let changed =
            self.sessions.enter_members(index, |node| members.get_node(&node).is_some() || users.contains(&node));
        changed.into_iter().for_each(|node| self.touch(node));
    }

    /// Adds `cluster` to the lineage, so that a cluster that is restored from a snapshot of this state knows of it.
    pub fn belong_to(&mut self, cluster: Option<[u8; 16]>) {
        let new = cluster.filter(|id| self.cluster_version >= LINEAGE_VERSION && !self.lineage.contains(id));
        self.lineage.extend(new);
        if self.lineage.len() > LINEAGE_MAX {
            self.lineage.remove(1);
        }
    }

    /// The active cluster version.
    pub fn cluster_version(&self) -> u16 {
        self.cluster_version
    }

    /// Records a committed version, which never goes back. Fails with `Corrupt` if this release does not know it.
    pub fn raise(&mut self, cluster_version: u16) -> Result<(), Failure> {
        if cluster_version > self.cluster_version {
            self.cluster_version = known(cluster_version)?;
            self.cluster_version_changed = true;
        }
        Ok(())
    }

    /// The effective version of the application's state machine.
    pub fn machine_version(&self) -> u32 {
        self.machine_version
    }

    /// Whether `change` takes effect if it is logged next. A leader that is behind may log one that is outdated, and a
    /// command may get into the log before the version at which an empty cluster starts.
    pub fn accepts(&self, change: VersionChange) -> bool {
        change.from == self.machine_version && change.to > change.from && (change.migrate || self.applied.index == 0)
    }

    /// Judges a command in log order; a new one gets the next user-visible index. A control command is carried out here, and
    /// dropped like a repetition.
    pub fn admit(&mut self, command: &Command) -> Verdict {
        if self.is_unnumbered(command) {
            return self.admit_renewal(command);
        }
        if self.is_early(command) && !planted::is(Defect::PipelineIgnoresGap) {
            return Verdict::Stale;
        }
        if command.id.is_client() {
            let verdict = self.clients.admit(command);
            self.applied.index += u64::from(verdict == Verdict::New);
            return verdict;
        }
        let node = command.id.node;
        // A tick that the leader has added to its batch (`writes::ticker`). It is never sent twice.
        if node == CONTROL_NODE && command.id.incarnation > 0 {
            self.applied.index += 1;
            return Verdict::New;
        }
        if node == CONTROL_NODE {
            match VersionChange::of_command(command) {
                Some(change) if self.accepts(change) => {
                    self.machine_version = change.to;
                    self.machine_version_changed = true;
                }
                Some(_) => {}
                None => self.control(&command.body),
            }
            return Verdict::Repeated;
        }
        let low_water = self.pipelined(command).map_or(command.low_water, |place| place.low_water);
        if !(self.is_member(node) || self.placed.users.ids.contains(&node)) || self.placed.is_misrouted(&command.body) {
            let verdict = self.sessions.refuse(&command.id, low_water);
            self.touch(command.id.node);
            return verdict;
        }
        let mut verdict = self.sessions.admit(&command.id, low_water);
        let again =
            planted::is(Defect::RetryAppliedTwice) || planted::is(Defect::ExecutedTwice) && !self.is_member(node);
        if again && verdict == Verdict::Repeated {
            verdict = Verdict::New;
        }
        self.touch(command.id.node);
        if verdict == Verdict::New {
            self.applied.index += 1;
        }
        verdict
    }

    /// The place of `command` in its sender's pipeline, unless its batch begins with the oldest unanswered command.
    pub fn pipelined(&self, command: &Command) -> Option<Pipelined> {
        let since = if command.id.is_client() { PIPELINED_VERSION } else { PIPELINED_MEMBERS_VERSION };
        Pipelined::of(command).filter(|_| self.cluster_version >= since && command.id.node != CONTROL_NODE)
    }

    /// Whether `command` has overtaken an earlier one of its sender. It then has no effect, and must be sent again.
    pub fn is_early(&self, command: &Command) -> bool {
        self.pipelined(command).is_some_and(|place| match command.id.is_client() {
            true => !self.clients.has_reached(command.id.node, place.after),
            false => !self.sessions.has_reached(&command.id, place.after),
        })
    }

    /// Whether `command` is a renewal that no submission window knows about.
    pub fn is_unnumbered(&self, command: &Command) -> bool {
        command.id.sequence >= UNNUMBERED
            && self.cluster_version >= UNNUMBERED_VERSION
            && matches!(ExpiryOp::decode(&command.body), Some(ExpiryOp::Renew { .. }))
    }

    /// Accepts it from the same senders as a numbered one, but records no number.
    fn admit_renewal(&mut self, Command { id, .. }: &Command) -> Verdict {
        let current = if id.is_client() {
            self.clients.refresh(id)
        } else {
            (self.is_member(id.node) || self.placed.users.ids.contains(&id.node))
                && self.sessions.window(id.node).is_none_or(|window| window.incarnation <= id.incarnation)
        };
        self.applied.index += u64::from(current);
        if current { Verdict::New } else { Verdict::Stale }
    }

    fn control(&mut self, body: &[u8]) {
        let before = self.placed.version();
        match decode(body) {
            Ok(Control::Inherit { revision, clients }) => {
                self.applied.index = self.applied.index.max(revision);
                self.clients.adopt(clients);
            }
            Ok(control) => self.placed.apply(control, self.applied.index > 0),
            Err(failure) => tracing::error!("Every member ignores a control command: {failure}"),
        }
        if self.placed.version() > before {
            self.placed_changed = true;
            self.enter_senders(self.applied.log_id.map_or(0, |log_id| log_id.index));
        }
    }

    /// True when `node` is a voter or learner.
    pub fn is_member(&self, node: u64) -> bool {
        self.membership.membership().get_node(&node).is_some()
    }

    fn touch(&mut self, node: u64) {
        if !self.touched.contains(&node) {
            self.touched.push(node);
        }
    }
}

fn known(cluster_version: u16) -> Result<u16, Failure> {
    if cluster_version <= CLUSTER_VERSION {
        return Ok(cluster_version);
    }
    let message = format!(
        "This state has cluster version {cluster_version}, but this release of Quorate supports cluster versions up to \
         {CLUSTER_VERSION}: use a newer one."
    );
    Err(Failure::new(Code::Corrupt, message))
}

fn id_in(key: &[u8], prefix: &[u8]) -> Result<u64, Failure> {
    let id = key.strip_prefix(prefix).and_then(|rest| rest.try_into().ok()).map(u64::from_be_bytes);
    id.ok_or_else(|| Failure::new(Code::Corrupt, format!("Unknown bookkeeping note {key:?}.")))
}

fn client_key(client: u64) -> Vec<u8> {
    [CLIENT_PREFIX, &client.to_be_bytes()].concat()
}

fn window_key(node: u64) -> Vec<u8> {
    [WINDOW_PREFIX, &node.to_be_bytes()].concat()
}

fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, Failure> {
    postcard::to_stdvec(value).map_err(|error| Failure::internal(format!("Bookkeeping cannot be encoded: {error}")))
}

fn decode<T: DeserializeOwned>(value: &[u8]) -> Result<T, Failure> {
    postcard::from_bytes(value)
        .map_err(|error| Failure::new(Code::Corrupt, format!("A bookkeeping note cannot be read: {error}")))
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use bytes::Bytes;
    use quorate_base::command::CommandId;
    use quorate_raft::raft_types::{LeaderId, Member};

    use super::*;

    fn log_id(index: u64) -> LogId {
        LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index }
    }

    fn members(ids: &[u64]) -> Membership {
        let nodes: BTreeMap<u64, Member> = ids.iter().map(|id| (*id, Member::default())).collect();
        Membership::new_with_defaults(vec![ids.iter().copied().collect::<BTreeSet<_>>()], nodes.into_keys())
    }

    fn command(node: u64, sequence: u64) -> Command {
        Command { id: CommandId { node, incarnation: 1, sequence }, low_water: 1, body: Bytes::new() }
    }

    fn store(notes: &mut BTreeMap<Vec<u8>, Vec<u8>>, changes: Vec<Note>) {
        for (key, value) in changes {
            match value {
                Some(value) => drop(notes.insert(key, value)),
                None => drop(notes.remove(&key)),
            }
        }
    }

    #[test]
    fn the_stored_changes_add_up_to_the_books() {
        let (mut books, mut notes) = (Books::default(), BTreeMap::new());
        books.enter_membership(log_id(1), members(&[1, 2]));
        assert_eq!(books.admit(&command(1, 1)), Verdict::New);
        assert_eq!(books.admit(&command(2, 1)), Verdict::New);
        store(&mut notes, books.changes().unwrap());
        books.applied.log_id = Some(log_id(2));
        books.enter_membership(log_id(3), members(&[2]));
        assert_eq!(books.admit(&command(2, 2)), Verdict::New);
        store(&mut notes, books.changes().unwrap());
        let stored: Vec<_> = notes.into_iter().collect();
        assert_eq!(Books::from_notes(&stored).unwrap(), books);
        assert_eq!(Books::from_notes(&books.to_notes().unwrap()).unwrap(), books);
        assert_eq!(books.applied.index, 3);
    }

    #[test]
    fn what_was_discarded_for_want_of_membership_stays_discarded_when_its_node_is_let_in_again() {
        let mut books = Books::default();
        books.enter_membership(log_id(1), members(&[1, 2]));
        assert_eq!(books.admit(&command(1, 1)), Verdict::New);
        books.enter_membership(log_id(2), members(&[2]));
        assert_eq!(books.admit(&command(1, 2)), Verdict::Stale);
        assert_eq!(books.admit(&command(1, 1)), Verdict::Repeated, "it had its effect while its node was a member");
        assert_eq!(books.admit(&command(9, 5)), Verdict::Stale, "a node that never was a member");
        books.enter_membership(log_id(3), members(&[1, 2, 9]));
        assert_eq!(books.admit(&command(1, 2)), Verdict::Repeated, "another copy");
        assert_eq!(books.admit(&command(9, 5)), Verdict::Repeated, "another copy");
        assert_eq!(books.admit(&command(1, 3)), Verdict::New);
        assert_eq!(books.admit(&command(9, 6)), Verdict::New);
        let notes = books.to_notes().unwrap();
        assert_eq!(Books::from_notes(&notes).unwrap().admit(&command(1, 2)), Verdict::Repeated, "after a snapshot");
    }

    #[test]
    fn the_level_is_noted_once_there_is_one_and_never_goes_back() {
        let (mut books, mut notes) = (Books::default(), BTreeMap::new());
        store(&mut notes, books.changes().unwrap());
        assert_eq!(
            (notes.len(), books.to_notes().unwrap().len()),
            (1, 2),
            "nothing that releases without levels do not know"
        );
        books.raise(CLUSTER_VERSION).unwrap();
        books.raise(0).unwrap();
        store(&mut notes, books.changes().unwrap());
        let stored: Vec<_> = notes.into_iter().collect();
        assert_eq!(Books::from_notes(&stored).unwrap().cluster_version(), CLUSTER_VERSION);
        assert_eq!(Books::from_notes(&books.to_notes().unwrap()).unwrap().cluster_version(), CLUSTER_VERSION);
    }

    #[test]
    fn a_machine_version_rises_only_from_the_current_one_and_skips_migration_only_in_an_empty_cluster() {
        let log = |books: &mut Books, from, to, migrate| {
            let commands = VersionChange { from, to, migrate }.to_batch(0, None).decode().unwrap().commands;
            assert_eq!(books.admit(&commands[0]), Verdict::Repeated, "it takes no index");
            books.machine_version()
        };
        let mut empty = Books::default();
        assert_eq!(log(&mut empty, 0, 2, false), 2);
        assert_eq!(log(&mut empty, 2, 3, false), 3, "it still has no command");

        let mut books = Books::default();
        books.enter_membership(log_id(1), members(&[1]));
        books.admit(&command(1, 1));
        assert_eq!(log(&mut books, 0, 2, false), 0, "a command came first");
        assert_eq!(log(&mut books, 0, 2, true), 2);
        assert_eq!(log(&mut books, 0, 3, true), 2, "from a leader that was behind");
        assert_eq!(log(&mut books, 2, 1, true), 2);
        let mut notes = BTreeMap::new();
        store(&mut notes, books.changes().unwrap());
        assert_eq!(Books::from_notes(&Vec::from_iter(notes)).unwrap(), books);
        assert_eq!(Books::from_notes(&books.to_notes().unwrap()).unwrap(), books);
    }

    #[test]
    fn a_level_of_a_newer_release_is_refused_by_name() {
        let newer = CLUSTER_VERSION + 1;
        let refused = Books::default().raise(newer).unwrap_err();
        assert!(refused.message.contains("use a newer one"), "{refused}");
        assert_eq!(Books::from_notes(&[(CLUSTER_VERSION_KEY.to_vec(), encode(&newer).unwrap())]).unwrap_err(), refused);
    }

    #[test]
    fn an_unnumbered_renewal_passes_over_no_command_and_needs_a_current_sender() {
        let mut books = Books::default();
        books.raise(UNNUMBERED_VERSION).unwrap();
        books.enter_membership(log_id(1), members(&[1]));
        books.admit(&quorate_base::registrations::Control::Register.command(7));
        let body = ExpiryOp::Renew { last_ms: 1 }.encode();
        let mut admit = |node, incarnation, sequence| {
            books.admit(&Command { id: CommandId { node, incarnation, sequence }, low_water: 0, body: body.clone() })
        };
        for (node, incarnation) in [(1, 2), (7, quorate_base::command::CLIENT_INCARNATIONS + 1)] {
            for sequence in [1, UNNUMBERED, UNNUMBERED, 2] {
                assert_eq!(admit(node, incarnation, sequence), Verdict::New);
            }
            assert_eq!(admit(node + 1, incarnation, UNNUMBERED), Verdict::Stale);
            assert_eq!(admit(node, incarnation - 1, UNNUMBERED), Verdict::Stale);
        }
    }

    #[test]
    fn a_member_s_command_has_no_effect_before_the_one_that_it_follows() {
        let mut books = Books::default();
        books.raise(PIPELINED_MEMBERS_VERSION).unwrap();
        books.enter_membership(log_id(1), members(&[1]));
        let behind =
            |after, sequence| Command { low_water: Pipelined { after, low_water: 1 }.encode(), ..command(1, sequence) };
        assert_eq!(books.admit(&behind(1, 2)), Verdict::Stale, "the first was lost");
        assert_eq!(books.admit(&command(1, 1)), Verdict::New);
        assert_eq!(books.admit(&behind(2, 4)), Verdict::Stale);
        assert_eq!(books.admit(&behind(1, 2)), Verdict::New, "it may be sent again");
        assert_eq!(books.admit(&behind(2, 4)), Verdict::New, "the third was never sent");
        assert_eq!(books.admit(&behind(1, 2)), Verdict::Repeated);
        assert_eq!(books.sessions.window(1).unwrap().low, 1);
    }

    #[test]
    fn who_is_no_member_has_no_effect() {
        let mut books = Books::default();
        books.enter_membership(log_id(1), members(&[1]));
        assert_eq!(books.admit(&command(9, 1)), Verdict::Stale);
        assert_eq!(books.applied.index, 0);
    }
}
