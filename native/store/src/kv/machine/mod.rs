//! [`KvMachine`]: the state machine that the engine drives.

mod install;
mod opening;

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_base::error::Failure;
use quorate_base::machine::{Alarm, Applied, Committed, Digested, Frozen, Keeper, Note, Reviver, StateMachine};
use quorate_base::rope::LARGE_BYTES;
use quorate_base::runtime::panics;

use crate::kv::commands::execute::{Outcomes, execute};
use crate::kv::commands::expiry;
use crate::kv::commands::overlay::{Effects, Overlay};
use crate::kv::commands::queue_heads::QueueHeads;
use crate::kv::commands::summaries::Summaries;
use crate::kv::reader::KvReader;
use crate::kv::record::totals::Declared;
use crate::kv::record::{Meta, NOTE, NOTE_END, SharedBytes, TOTAL, fingerprint, key_in};
use crate::kv::snapshot::KvFrozen;
use crate::kv::state::behind::Behind;
use crate::kv::state::coordination::Coordination;
use crate::kv::state::frozen::FrozenState;
use crate::kv::state::layers::Layers;
use crate::kv::state::shared::{Mode, Shared};
use crate::kv::storage::Change;

/// The key-value store. One thread drives it; [`KvReader`]s read concurrently.
///
/// Entries, notes and the revision change together, first in memory; a thread then moves them to the storage, always up
/// to the end of a call. The storage never has the only copy: after a crash it is older than what was applied, or, if it
/// lost more than that, set aside and empty (see [`KvMachine::was_reset`]). The engine's snapshot and log restore it.
pub struct KvMachine {
    pub(super) behind: Arc<Behind>,
    reader: KvReader,
    dir: PathBuf,
    pub(super) shared: Arc<Shared>,
    pub(super) meta: Meta,
    /// Fingerprint of each note, so that replacing one need not read it.
    notes: HashMap<Vec<u8>, u64>,
    declared: Declared,
    queue_heads: QueueHeads,
    summaries: Summaries,
    coordination: Coordination,
    /// The memory of the last call.
    spent: Effects,
    broken: Option<Failure>,
    reset: Option<String>,
}

impl KvMachine {
    /// Why the store was set aside and started empty when it was opened; `None` when it was not.
    pub fn was_reset(&self) -> Option<String> {
        self.reset.clone()
    }

    /// Runs `step`. A failure or panic in it, or in the writer, breaks the machine for good, since the content of
    /// its memory is then unknown.
    fn guarded<T>(&mut self, step: impl FnOnce(&mut KvMachine) -> Result<T, Failure>) -> Result<T, Failure> {
        if let Some(broken) = &self.broken {
            return Err(broken.clone());
        }
        let result = panics::catch(|| self.behind.check().and_then(|()| step(self)));
        let result = result.unwrap_or_else(|panic| Err(Failure::internal(format!("The key-value store {panic}."))));
        result.inspect_err(|failure| {
            self.broken = Some(failure.clone());
            self.shared.visible.write().mode = Mode::after(failure);
        })
    }

    fn apply_all(&mut self, commands: &[Committed], notes: &[Note], keep: Keeper) -> Result<Applied, Failure> {
        let mut meta = self.meta;
        let kept = (&mut self.declared, &mut self.queue_heads, &mut self.coordination);
        let spent = std::mem::take(&mut self.spent);
        let mut overlay = Overlay::new(&self.shared, kept, &mut self.summaries, spent, commands.len());
        let (mut outcomes, mut encoded) = (Vec::with_capacity(commands.len()), Outcomes::of(commands.len(), keep));
        for command in commands {
            if command.index <= meta.revision {
                let (index, revision) = (command.index, meta.revision);
                return Err(Failure::internal(format!("Command {index} is not newer than revision {revision}.")));
            }
            outcomes.push(execute(&mut overlay, command, &mut encoded)?);
            meta.revision = command.index;
        }
        let mut effects = overlay.finish(&mut meta);
        let summary = expiry::SummaryUpdate::of(&effects)?;
        self.note_sizes(&effects)?;
        effects.changed.extend(self.take_notes(notes, &mut meta));
        self.commit(&mut effects, meta)?;
        self.spent = effects.spent();
        let next = self.coordination.agenda.next;
        self.reader.next_tick.send_if_modified(|shown| std::mem::replace(shown, next) != next);
        summary.publish(&self.reader.lives);
        Ok(Applied::Now(outcomes))
    }

    fn note_sizes(&self, effects: &Effects) -> Result<(), Failure> {
        let mut totals = effects.changed.iter().filter(|(key, _)| key[0] == TOTAL).peekable();
        if totals.peek().is_none() {
            return Ok(());
        }
        let mut sizes = self.shared.entry_sizes.lock();
        for change in &effects.changes {
            if let Some(stored) = change.stored.as_ref().filter(|stored| stored.len() >= LARGE_BYTES) {
                self.declared.covering(change.user_key()).for_each(|total| sizes.note_entry(&total[1..], stored.len()));
            }
        }
        totals.try_for_each(|(key, stored)| sizes.note_total(&key[1..], stored.as_deref()))
    }

    /// The changes that `notes` make; updates `meta` accordingly.
    fn take_notes(&mut self, notes: &[Note], meta: &mut Meta) -> Vec<Change> {
        let mut changed = Vec::with_capacity(notes.len());
        for (key, value) in notes {
            let full = key_in(NOTE, key);
            if let Some(old) = self.notes.remove(key) {
                meta.notes.remove(old);
            }
            if let Some(value) = value {
                let print = fingerprint(&full, value);
                meta.notes.add(print);
                self.notes.insert(key.clone(), print);
            }
            changed.push((SharedBytes::from(full), value.as_deref().map(SharedBytes::from)));
        }
        changed
    }

    fn commit(&mut self, effects: &mut Effects, meta: Meta) -> Result<(), Failure> {
        self.behind.await_room()?;
        let mut visible = self.shared.visible.write();
        // If the writer fails from here on, it sets the mode after this call has.
        self.behind.check()?;
        self.shared.undo.record(&effects.before, |key| visible.applied()?.get(key), &self.dir);
        let fill = visible.layers.fill();
        visible.layers.enter(effects.changed.drain(..), &effects.before, meta);
        let filled = visible.layers.fill();
        let before = visible.revision;
        visible.show(&meta);
        if meta.revision >= before {
            self.publish_ownership();
        }
        drop(visible);
        self.shared.publish_size(&meta, &self.coordination.ownership);
        if meta.revision > before {
            // A reopened machine repeats changes that were already delivered.
            effects.changes.retain(|change| change.revision > before);
            let mut hub = self.reader.watches.lock();
            if let Some(child) = self.coordination.ownership.child.as_ref().filter(|child| child.state.opened > before)
            {
                // The parent has the changes up to the seal, and there were none since.
                hub.reset(child.state.sealed);
            }
            hub.publish(meta.revision, &mut effects.changes);
        }
        if meta.revision >= before {
            self.publish_transactions();
        }
        self.meta = meta;
        self.behind.applied(fill, filled)
    }

    fn publish_ownership(&self) {
        if !Arc::ptr_eq(&self.shared.ownership.read(), &self.coordination.ownership) {
            *self.shared.ownership.write() = self.coordination.ownership.clone();
            self.reader.watches.lock().set_seals(&self.coordination.ownership.seals);
        }
    }

    /// Wakes the readers that wait for intents, so the effects must be visible already.
    fn publish_transactions(&mut self) {
        let (now, shown) = (&self.coordination.unsettled, &self.reader.unsettled);
        match self.coordination.unpublished.replace(BTreeSet::new()) {
            None => shown.send_modify(|shown| shown.clone_from(now)),
            Some(ids) if ids.is_empty() => {}
            Some(ids) => shown.send_modify(|shown| ids.into_iter().for_each(|id| shown.follow(now, id))),
        }
    }
}

impl StateMachine for KvMachine {
    fn load_notes(&mut self) -> Result<Vec<(Vec<u8>, Vec<u8>)>, Failure> {
        self.guarded(|machine| {
            let visible = machine.shared.visible.read();
            let view = visible.applied()?;
            let items = view.range(&[NOTE], &[NOTE_END]);
            items.map(|item| item.map(|(key, value)| (key[1..].to_vec(), value.to_vec()))).collect()
        })
    }

    fn apply(&mut self, commands: &[Committed], notes: &[Note]) -> Result<Applied, Failure> {
        self.apply_keeping(commands, notes, &mut |_, outcome| Ok(outcome.join()))
    }

    fn apply_keeping(&mut self, commands: &[Committed], notes: &[Note], keep: Keeper) -> Result<Applied, Failure> {
        self.guarded(|machine| match (commands, notes) {
            ([], []) => Ok(Applied::Now(Vec::new())),
            _ if machine.behind.is_out_of_room() => Ok(Applied::Full),
            _ => machine.apply_all(commands, notes, keep),
        })
    }

    fn freeze(&mut self) -> Result<Box<dyn Frozen>, Failure> {
        self.guarded(|machine| {
            let (state, behind) = (FrozenState::begin(&machine.shared)?, Arc::downgrade(&machine.behind));
            Ok(Box::new(KvFrozen { state, meta: machine.meta, behind }) as _)
        })
    }

    fn data_bytes(&self) -> Option<u64> {
        Some(self.meta.bytes)
    }

    /// The checksum that detects damage on the disk also detects differences between replicas, at no extra cost.
    fn digest(&mut self, done: Digested) {
        if self.broken.is_none() {
            done(self.meta.entries.fingerprint(), Duration::ZERO);
        }
    }

    fn install(&mut self, index: u64, payload: &mut dyn io::Read, notes: &[(Vec<u8>, Vec<u8>)]) -> Result<(), Failure> {
        self.guarded(|machine| machine.install_all(index, payload, notes))
    }

    fn checkpoint(&mut self) -> Result<(), Failure> {
        self.guarded(|machine| {
            machine.behind.write_all()?;
            machine.behind.lock()?.store.checkpoint()
        })
    }

    fn on_failure(&mut self, alarm: Alarm) {
        self.behind.on_failure(alarm);
    }

    fn reviver(&self) -> Option<Box<dyn Reviver>> {
        Some(Box::new(opening::KvReviver { dir: self.dir.clone(), reader: self.reader.clone() }))
    }
}

impl Drop for KvMachine {
    fn drop(&mut self) {
        let mut visible = self.shared.visible.write();
        // Stays `Broken` after a failure: the machine may be reopened.
        if !matches!(visible.mode, Mode::Broken(_) | Mode::Discarded) {
            visible.mode = Mode::Closed;
        }
        // Readers let go first, so that it is the writer that waits for the storage to close.
        visible.db = None;
        drop(visible);
        self.shared.end_walks(&Failure::closed());
        self.behind.stop(self.broken.is_none());
        self.shared.visible.write().layers = Layers::default();
    }
}
