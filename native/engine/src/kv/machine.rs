//! [`KvMachine`]: the state machine that the engine drives.

use std::collections::HashMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use sled::IVec;

use super::behind::{Behind, Drive};
use super::database::{Database, Ending};
use super::execute::{Outcomes, execute};
use super::expiry;
use super::layers::{self, Layers};
use super::merged::{Merged, Order};
use super::overlay::{Effects, Overlay};
use super::panics::panic_message;
use super::queue_heads::QueueHeads;
use super::reader::KvReader;
use super::record::{Meta, NOTE, NOTE_END, fingerprint, key_in};
use super::recover::{self, Recovered};
use super::shared::{Mode, Shared};
use super::snapshot::KvFrozen;
use super::store::Store;
use super::totals::Declared;
use crate::base::error::{Code, Failure};
use crate::base::machine::{Alarm, Applied, Committed, Digested, Frozen, Note, Reviver, StateMachine};
use crate::runtime::chance::is_inline;

/// The key-value store. One thread drives it; [`KvReader`]s read concurrently.
///
/// Entries, notes and the revision change together, first in memory; a thread then moves them to sled, always up to
/// the end of a call. sled never has the only copy: after a crash the store is older than what was applied, or, if
/// sled lost more than that, set aside and empty (see [`KvMachine::was_reset`]). The engine's snapshot and log
/// restore it.
pub struct KvMachine {
    pub(super) behind: Arc<Behind>,
    pub(super) db: Arc<Database>,
    dir: PathBuf,
    pub(super) shared: Arc<Shared>,
    pub(super) meta: Meta,
    /// Fingerprint of each note, so that replacing one need not read it.
    pub(super) notes: HashMap<Vec<u8>, u64>,
    pub(super) declared: Declared,
    pub(super) queue_heads: QueueHeads,
    /// The memory of the last call.
    spent: Effects,
    broken: Option<Failure>,
    reset: Option<String>,
}

impl KvMachine {
    /// Opens the store in `dir`, or creates an empty one. Reads every record once to check it. Damage is not an
    /// error: the directory is renamed to `<dir>.corrupt-<unix ms>` and the store starts empty.
    ///
    /// Fails with `Locked` when another process has it open, `Io` when the disk or the file system fails.
    pub fn open(dir: &Path) -> Result<(KvMachine, KvReader), Failure> {
        KvMachine::open_sharing(dir, 1)
    }

    /// [`KvMachine::open`] with one of so many `shares` of a store's cache and watch history.
    pub(crate) fn open_sharing(dir: &Path, shares: u64) -> Result<(KvMachine, KvReader), Failure> {
        KvMachine::open_driven(dir, shares, drive())
    }

    pub(super) fn open_driven(dir: &Path, shares: u64, drive: Drive) -> Result<(KvMachine, KvReader), Failure> {
        let recovered = recover::open(dir, shares)?;
        let (db, meta) = (recovered.store.db.clone(), &recovered.meta);
        let shared = Arc::new(Shared::new(db, meta.revision, meta.entries.count, shares));
        let reader = KvReader::new(shared.clone());
        Ok((KvMachine::over(recovered, shared, drive)?, reader))
    }

    fn over(recovered: Recovered, shared: Arc<Shared>, drive: Drive) -> Result<KvMachine, Failure> {
        let Recovered { store, meta, notes, declared, reset } = recovered;
        let Store { db, dir, .. } = &store;
        let (db, dir) = (db.clone(), dir.clone());
        let behind = Behind::start(store, shared.clone(), drive)?;
        let (queue_heads, spent) = (QueueHeads::default(), Effects::default());
        let machine =
            KvMachine { behind, db, dir, shared, meta, notes, declared, queue_heads, spent, broken: None, reset };
        machine.publish_expiry_summary()?;
        Ok(machine)
    }

    /// Continues for the readers of an earlier machine, which failed and was dropped.
    fn over_again(recovered: Recovered, shared: Arc<Shared>) -> Result<KvMachine, Failure> {
        let meta = &recovered.meta;
        let mut visible = shared.visible.write();
        visible.db = Some(recovered.store.db.clone());
        visible.mode = Mode::at(meta.revision, visible.revision);
        visible.entries = meta.entries.count;
        drop(visible);
        KvMachine::over(recovered, shared, drive())
    }

    /// Why the store was set aside and started empty when it was opened; `None` when it was not.
    pub fn was_reset(&self) -> Option<String> {
        self.reset.clone()
    }

    /// Runs `step`. A failure or panic in it, or in the writer, breaks the machine for good, since the content of
    /// sled's memory is then unknown.
    fn guarded<T>(&mut self, step: impl FnOnce(&mut KvMachine) -> Result<T, Failure>) -> Result<T, Failure> {
        if let Some(broken) = &self.broken {
            return Err(broken.clone());
        }
        let result = catch_unwind(AssertUnwindSafe(|| self.behind.check().and_then(|()| step(self))));
        let result = result.unwrap_or_else(|panic| {
            Err(Failure::internal(format!("The key-value store panicked: {}", panic_message(panic.as_ref()))))
        });
        result.inspect_err(|failure| {
            self.broken = Some(failure.clone());
            self.shared.visible.write().mode = Mode::Broken(failure.message.clone());
        })
    }

    fn apply_all(&mut self, commands: &[Committed], notes: &[Note]) -> Result<Applied, Failure> {
        let mut meta = self.meta;
        let (kept, spent) = ((&mut self.declared, &mut self.queue_heads), std::mem::take(&mut self.spent));
        let mut overlay = Overlay::new(&self.shared, &self.db, kept, spent, commands.len());
        let (mut outcomes, mut encoded) = (Vec::with_capacity(commands.len()), Outcomes::of(commands.len()));
        for command in commands {
            if command.index <= meta.revision {
                let (index, revision) = (command.index, meta.revision);
                return Err(Failure::internal(format!("Command {index} is not newer than revision {revision}.")));
            }
            outcomes.push(execute(&mut overlay, command, &mut encoded)?);
            meta.revision = command.index;
        }
        let mut effects = overlay.finish(&mut meta.entries);
        let summary = expiry::SummaryUpdate::of(&effects)?;
        effects.changed.extend(self.take_notes(notes, &mut meta));
        self.commit(&mut effects, meta)?;
        self.spent = effects.spent();
        summary.publish(&self.shared.lives);
        Ok(Applied::Now(outcomes))
    }

    /// The changes that `notes` make; updates `meta` accordingly.
    pub(super) fn take_notes(&mut self, notes: &[Note], meta: &mut Meta) -> Vec<layers::Change> {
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
            changed.push((IVec::from(full), value.as_deref().map(IVec::from)));
        }
        changed
    }

    fn commit(&mut self, effects: &mut Effects, meta: Meta) -> Result<(), Failure> {
        self.behind.await_room()?;
        let mut visible = self.shared.visible.write();
        // If the writer fails from here on, it sets the mode after this call has.
        self.behind.check()?;
        self.shared.undo.record(&effects.before);
        let fill = visible.layers.fill();
        visible.layers.enter(effects.changed.drain(..), &effects.before, meta);
        let filled = visible.layers.fill();
        let before = visible.revision;
        visible.mode = Mode::at(meta.revision, before);
        visible.revision = before.max(meta.revision);
        visible.entries = meta.entries.count;
        drop(visible);
        if meta.revision > before {
            // A reopened machine repeats changes that were already delivered.
            effects.changes.retain(|change| change.revision > before);
            self.shared.hub.lock().publish(meta.revision, &mut effects.changes);
        }
        self.meta = meta;
        self.behind.applied(fill, filled)
    }
}

impl StateMachine for KvMachine {
    fn load_notes(&mut self) -> Result<Vec<(Vec<u8>, Vec<u8>)>, Failure> {
        self.guarded(|machine| {
            let visible = machine.shared.visible.read();
            let items = Merged::over(visible.layers.slots(), &machine.db, &[NOTE], &[NOTE_END], Order::Ascending);
            items.map(|item| item.map(|(key, value)| (key[1..].to_vec(), value.to_vec()))).collect()
        })
    }

    fn apply(&mut self, commands: &[Committed], notes: &[Note]) -> Result<Applied, Failure> {
        self.guarded(|machine| match (commands, notes) {
            ([], []) => Ok(Applied::Now(Vec::new())),
            _ => machine.apply_all(commands, notes),
        })
    }

    fn freeze(&mut self) -> Result<Box<dyn Frozen>, Failure> {
        self.guarded(|machine| Ok(KvFrozen::begin(&machine.shared, machine.meta) as _))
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
            machine.behind.store().sync()
        })
    }

    fn on_failure(&mut self, alarm: Alarm) {
        self.behind.on_failure(alarm);
    }

    fn reviver(&self) -> Option<Box<dyn Reviver>> {
        let (dir, shared, ending) = (self.dir.clone(), self.shared.clone(), self.db.ending());
        Some(Box::new(KvReviver { dir, shared, ending }))
    }
}

/// How a machine that is opened on this thread writes its layers.
fn drive() -> Drive {
    if is_inline() { Drive::Inline } else { Drive::Thread }
}

/// Reopens a store that failed.
struct KvReviver {
    dir: PathBuf,
    shared: Arc<Shared>,
    /// Ending of the failed one.
    ending: Arc<Ending>,
}

impl Reviver for KvReviver {
    fn revive(&mut self) -> Result<Box<dyn StateMachine>, Failure> {
        self.shared.visible.write().mode = Mode::Broken("it is being reopened.".into());
        let recovered = match recover::open(&self.dir, self.shared.shares) {
            Err(failure) if failure.code == Code::Locked && self.ending.is_kept() => {
                recover::replace(&self.dir, self.shared.shares)?
            }
            other => other?,
        };
        Ok(Box::new(KvMachine::over_again(recovered, self.shared.clone())?))
    }
}

impl Drop for KvMachine {
    fn drop(&mut self) {
        self.shared.undo.lose_all(&Failure::closed());
        if self.behind.stop() && self.broken.is_none() {
            self.db.ending().seal(self.dir.clone());
        }
        let mut visible = self.shared.visible.write();
        // Stays `Broken` after a failure: the machine may be reopened.
        if !matches!(visible.mode, Mode::Broken(_)) {
            visible.mode = Mode::Closed;
        }
        visible.db = None;
        visible.layers = Layers::default();
    }
}
