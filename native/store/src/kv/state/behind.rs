//! Writes to the storage in the background.
//!
//! A batch waits for the disk, so applying does not write
//! one for each call. It fills a layer in memory ([`crate::kv::state::layers`]), and a writer thread moves the whole layer to
//! the storage atomically ([`Store::write`]), with the machine's metadata as of the layer's last call. So after a crash the
//! store has the state between two calls, and the log brings it up to date.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, MappedMutexGuard, Mutex, MutexGuard};
use quorate_base::error::{Code, Failure};
use quorate_base::limits::COMPACTION_REQUESTS_MAX;
use quorate_base::machine::Alarm;
use quorate_base::runtime::free_space::VolumeSpace;
use quorate_base::runtime::panics::{self, Panic};

use super::checks::{self, Checks};
use super::compaction::{self, Compacted, Compactor};
use super::layers::{Fill, GATHERING_MAX, Layer};
use super::shared::{Mode, Shared};
use crate::kv::storage::{Closing, Store};

/// After each part of a layer the writer pauses this many times as long as the write took: applying has priority.
const PAUSE_SHARE: u32 = 4;
/// How long dropping the machine waits for the last layer.
const STOP_PATIENCE: Duration = Duration::from_secs(3);
/// So many keys take a small part of that to write.
const QUICK_LAYER_KEYS: usize = 32_768;

/// A layer grows beyond the usual size only up to this fraction of the free disk space outside the reserve.
const ROOM_SHARE: u64 = 32;
/// How often a layer that has no room on the disk is tried again.
const ROOM_POLL: Duration = Duration::from_millis(200);

/// When layers are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Drive {
    /// By a thread, in the background.
    Thread,
    /// Within the calls after which the thread would write, by the runtime's clock: makes a node without threads deterministic.
    Inline,
    /// When a test requests it.
    #[cfg(test)]
    ByHand,
}

/// State shared by the applying thread and the writer.
pub struct Behind {
    shared: Arc<Shared>,
    drive: Drive,
    /// `None` once it is closed.
    open: Mutex<Option<Open>>,
    state: Mutex<State>,
    /// Wakes the writer.
    work: Condvar,
    /// Signalled by the writer when it has made room, failed or ended.
    news: Condvar,
    failed: OnceLock<Failure>,
}

/// The store, with the compactions that alternate with its writes.
pub struct Open {
    pub store: Store,
    compactor: Compactor,
}

/// What the writer does next.
struct Work {
    layer: bool,
    compaction: bool,
    check: bool,
}

#[derive(Default)]
struct State {
    stopping: bool,
    stopped_at: Option<Instant>,
    intact: bool,
    closing: Option<Closing>,
    /// The requests for the next compaction.
    requests: Vec<Compacted>,
    /// Copied from the [`Compactor`]: when its next step is due, and whether it is at work.
    next_step: Option<Instant>,
    compacting: bool,
    checks: Checks,
    /// When to try the sealed layer again, while the disk has no room for it.
    retry: Option<Instant>,
    ended: bool,
    /// How many callers wait for the store.
    awaited: usize,
    /// When the fresh layer got its first change, for [`Drive::Inline`].
    gathering: Option<tokio::time::Instant>,
    alarm: Option<Alarm>,
    thread: Option<JoinHandle<()>>,
}

/// Runs `read`, turns a panic into `Internal`, and tells the store's `writer` about a failure.
pub fn guarded_read<T>(
    read: impl FnOnce() -> Result<T, Failure>,
    writer: impl FnOnce() -> Option<Arc<Behind>>,
) -> Result<T, Failure> {
    let result = panics::catch(read).unwrap_or_else(|panic| {
        Err(Failure::internal(format!(
            "A read of the key-value store {panic}. The server verifies its store, and rebuilds it if it is damaged. \
             Try again or use another server; if this persists, report it as a bug."
        )))
    });
    result.inspect_err(|failure| writer().iter().for_each(|behind| behind.read_failed(failure)))
}

/// An engine that meets a full disk must be reopened, and serves no reads meanwhile. Half of the spare is the store's,
/// since it must be able to take deletes.
fn check_room(layer: &Layer, room: VolumeSpace) -> Result<(), Failure> {
    let doing = "No space left on the disk: storing the latest changes";
    room.after_deleting(room.spare() / 2).check(2 * layer.bytes() as u64, doing)
}

impl Behind {
    /// Fails with `Io` when no thread can be started.
    pub fn start(store: Store, shared: Arc<Shared>, drive: Drive) -> Result<Arc<Behind>, Failure> {
        let state = Mutex::new(State { ended: drive != Drive::Thread, ..State::default() });
        let (work, news) = (Condvar::new(), Condvar::new());
        let mut compactor = Compactor::default();
        compactor.changed(&store);
        compaction::measure(&store, &shared);
        state.lock().next_step = compactor.next_step();
        let open = Mutex::new(Some(Open { store, compactor }));
        let behind = Arc::new(Behind { shared, drive, open, state, work, news, failed: OnceLock::new() });
        if drive == Drive::Thread {
            let writer = behind.clone();
            let thread = thread::Builder::new().name("quorate-store".into()).spawn(move || writer.run());
            let thread = thread.map_err(|error| Failure::io("Starting the writer's thread", &error))?;
            behind.state.lock().thread = Some(thread);
        }
        Ok(behind)
    }

    /// Fails when the writer has failed; the machine is then broken.
    pub fn check(&self) -> Result<(), Failure> {
        self.failed.get().map_or(Ok(()), |failure| Err(failure.clone()))
    }

    /// Sets an `alarm` that the writer's thread calls when writing fails.
    pub fn on_failure(&self, alarm: Alarm) {
        self.state.lock().alarm = Some(alarm);
        if self.failed.get().is_some() {
            self.ring();
        }
    }

    /// Whether nothing can be applied until the disk has room. If so, it returns after a pause.
    pub fn is_out_of_room(&self) -> bool {
        if self.shared.lack_of_room.lock().is_none() {
            return false;
        }
        let mut state = self.state.lock();
        let blocked = state.retry.is_some() && self.fill() == Fill::Full;
        if blocked {
            self.news.wait_for(&mut state, ROOM_POLL);
        }
        blocked
    }

    /// Waits until there is room for more changes, unless the disk has none. Fails when the writer has failed.
    pub fn await_room(&self) -> Result<(), Failure> {
        let mut state = self.state.lock();
        while !state.ended && state.retry.is_none() && self.failed.get().is_none() && self.fill() == Fill::Full {
            self.news.wait(&mut state);
        }
        drop(state);
        self.check()
    }

    /// Called after an apply, which filled the fresh layer from `before` to `after`.
    pub fn applied(&self, before: Fill, after: Fill) -> Result<(), Failure> {
        match self.drive {
            Drive::Inline if self.is_due(after) => self.write_all().and_then(|()| self.compact_inline()),
            Drive::Thread if before != after => {
                // Taking the lock ensures that a writer that checked before the change is waiting by now.
                drop(self.state.lock());
                self.work.notify_one();
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Whether the fresh layer has gathered changes for long enough, or is nearly full.
    fn is_due(&self, fill: Fill) -> bool {
        let mut state = self.state.lock();
        let since = *state.gathering.get_or_insert_with(tokio::time::Instant::now);
        let due = since.elapsed() >= self.gathering() || matches!(fill, Fill::High | Fill::Full);
        if due {
            state.gathering = None;
        }
        due
    }

    /// Locks the store; nothing is written to it meanwhile. Fails when it has failed or is closed.
    pub fn lock(&self) -> Result<MappedMutexGuard<'_, Open>, Failure> {
        self.state.lock().awaited += 1;
        self.work.notify_one();
        let open = self.open.lock();
        self.state.lock().awaited -= 1;
        self.check()?;
        MutexGuard::try_map(open, Option::as_mut).map_err(|_| Failure::closed())
    }

    /// Lets `install` switch the store to a new generation.
    pub fn replace(&self, install: impl FnOnce(&mut Store) -> Result<(), Failure>) -> Result<(), Failure> {
        let Open { store, compactor } = &mut *self.lock()?;
        install(store).inspect_err(|failure| drop(self.failed.set(failure.clone())))?;
        self.shared.read_from(store);
        store.delete_retired();
        compactor.replaced(store);
        self.schedule(compactor);
        Ok(())
    }

    /// Compacts everything that was applied before this call, and then calls `done`.
    pub fn compact(&self, done: Compacted) {
        let mut state = self.state.lock();
        let refusal = match self.failed.get() {
            Some(failure) => Some(failure.clone()),
            None if state.stopping => Some(Failure::closed()),
            None => (state.requests.len() >= COMPACTION_REQUESTS_MAX).then(|| {
                Failure::new(Code::Overloaded, "Too many requests are waiting for a compaction. Wait until it is done.")
            }),
        };
        if let Some(refusal) = refusal {
            drop(state);
            return done(Err(refusal));
        }
        state.requests.push(done);
        drop(state);
        self.work.notify_one();
        if self.drive != Drive::Thread {
            self.guarded(|| self.compact_inline());
        }
    }

    /// Runs the requested compactions of a store without a thread, as far as that needs no waiting.
    fn compact_inline(&self) -> Result<(), Failure> {
        loop {
            let requested = !self.state.lock().requests.is_empty();
            let open = self.lock()?;
            let (idle, copying) = (open.compactor.is_idle(), open.compactor.is_copying());
            drop(open);
            if idle && !requested {
                return Ok(());
            }
            self.continue_compaction()?;
            if !idle && !copying && self.state.lock().compacting {
                return Ok(());
            }
        }
    }

    fn continue_compaction(&self) -> Result<(), Failure> {
        let open = &mut *self.lock()?;
        let requested = if open.compactor.is_idle() { self.state.lock().requests.len() } else { 0 };
        if requested > 0 {
            self.write_layer(open)?;
            let waiting = self.state.lock().requests.drain(..requested).collect();
            open.compactor.begin(&open.store, &self.shared, waiting);
        }
        open.store.set_shares(self.shared.shares());
        open.compactor.step(&mut open.store, &self.shared)?;
        self.schedule(&open.compactor);
        Ok(())
    }

    fn schedule(&self, compactor: &Compactor) {
        let mut state = self.state.lock();
        (state.next_step, state.compacting) = (compactor.next_step(), !compactor.is_idle());
        self.work.notify_one();
    }

    /// Writes everything that was applied before this call.
    pub fn write_all(&self) -> Result<(), Failure> {
        // First a layer that was already sealed, then the rest.
        loop {
            match self.write_layer(&mut *self.lock()?) {
                Ok(true) => {}
                Ok(false) => return self.shared.lack_of_room.lock().clone().map_or(Ok(()), Err),
                Err(failure) => {
                    // No retry: the storage may wait for ever for the failed write.
                    drop(self.failed.set(failure.clone()));
                    return Err(failure);
                }
            }
        }
    }

    /// Writes what there is time for and closes the store; the next start checks it unless the machine is `intact`.
    /// Waits up to a time limit, after which the writer finishes alone.
    pub fn stop(&self, intact: bool) {
        let mut state = self.state.lock();
        (state.stopping, state.stopped_at, state.intact) = (true, Some(Instant::now()), intact);
        state.closing = (!state.ended).then(Closing::begin);
        self.work.notify_one();
        let limit = Instant::now() + STOP_PATIENCE;
        while !state.ended {
            if self.news.wait_until(&mut state, limit).timed_out() {
                let seconds = STOP_PATIENCE.as_secs();
                tracing::warn!(
                    "The key-value store did not write its last changes within {seconds} s. Nothing is lost: the log has them."
                );
                return;
            }
        }
        let thread = state.thread.take();
        drop(state);
        if let Some(Err(panic)) = thread.map(JoinHandle::join) {
            tracing::error!("The writer's thread {}.", Panic::joined(panic.as_ref()));
        }
        self.close();
    }

    fn close(&self) {
        let Some(Open { store, mut compactor }) = self.open.lock().take() else { return };
        let outcome = self.check().and(Err(Failure::closed()));
        compactor.end(&self.shared, &outcome);
        let requests = std::mem::take(&mut self.state.lock().requests);
        requests.into_iter().for_each(|done| done(outcome.clone()));
        if self.failed.get().is_none() && self.state.lock().intact {
            store.close();
        }
    }

    fn fill(&self) -> Fill {
        self.shared.visible.read().layers.fill()
    }

    /// Stores that share a node take longer, so that together they sync about as often as one.
    fn gathering(&self) -> Duration {
        (self.shared.visible.read().layers.gathering() * self.shared.shares() as u32).min(GATHERING_MAX)
    }

    fn run(&self) {
        let write = || self.guarded(|| self.write_layer(&mut *self.lock()?).map(drop));
        let mut since = None;
        while let Some(Work { layer, compaction, check }) = self.await_work(&mut since) {
            if layer {
                since = None;
                write();
            }
            if compaction {
                self.guarded(|| self.continue_compaction());
            }
            if check {
                self.guarded(|| self.continue_check());
            }
        }
        if self.has_time_for_last_layer() {
            write();
        }
        self.close();
        let mut state = self.state.lock();
        (state.ended, state.closing) = (true, None);
        self.news.notify_all();
    }

    /// The last layer is left to the log if it is large and the one before it has used up much of [`STOP_PATIENCE`]. A
    /// store that closes in time is unlocked and need not be checked when it opens.
    fn has_time_for_last_layer(&self) -> bool {
        let waited = self.state.lock().stopped_at.map_or(Duration::ZERO, |at| at.elapsed());
        waited < STOP_PATIENCE / 4 || self.shared.visible.read().layers.keys() <= QUICK_LAYER_KEYS
    }

    /// Waits until there is work; `None` when the writer must end. The fresh layer has had changes `since` that time.
    fn await_work(&self, since: &mut Option<Instant>) -> Option<Work> {
        let mut state = self.state.lock();
        while !state.stopping {
            let now = Instant::now();
            let layer = match self.fill() {
                Fill::Empty => None,
                Fill::Some => Some(*since.get_or_insert(now) + self.gathering()),
                Fill::High | Fill::Full => Some(now),
            };
            let layer = state.retry.or(layer);
            let compaction = if state.compacting || state.requests.is_empty() { state.next_step } else { Some(now) };
            let check = state.checks.next_step(now);
            let due = |at: Option<Instant>| at.is_some_and(|at| at <= now);
            // A failed store stays open, and so locked, until the machine has stopped reading it.
            match layer.into_iter().chain(compaction).chain(check).min().filter(|_| self.failed.get().is_none()) {
                Some(at) if at <= now => {
                    return Some(Work { layer: due(layer), compaction: due(compaction), check: due(check) });
                }
                Some(at) => drop(self.work.wait_until(&mut state, at)),
                None => self.work.wait(&mut state),
            }
        }
        None
    }

    /// Runs `step`, unless the store has failed; a failure or panic breaks the machine.
    fn guarded(&self, step: impl FnOnce() -> Result<(), Failure>) {
        if self.failed.get().is_some() {
            return;
        }
        let result = panics::catch(step)
            .unwrap_or_else(|panic| Err(Failure::internal(format!("The writer of the key-value store {panic}."))));
        if let Err(failure) = result {
            self.fail(failure);
        }
    }

    /// Breaks the machine if a read has found damage, so that the store is rebuilt. Verifies the store if the read has
    /// failed for an unknown reason.
    fn read_failed(&self, failure: &Failure) {
        match failure.code {
            Code::Corrupt => self.fail(failure.clone()),
            Code::Internal => {
                tracing::error!("{failure}");
                self.state.lock().checks.request();
                self.work.notify_one();
                while self.drive != Drive::Thread && self.failed.get().is_none() && self.is_check_due() {
                    self.guarded(|| self.continue_check());
                }
            }
            _ => {}
        }
    }

    fn is_check_due(&self) -> bool {
        let now = Instant::now();
        self.state.lock().checks.next_step(now).is_some_and(|at| at <= now)
    }

    fn continue_check(&self) -> Result<(), Failure> {
        let open = &mut *self.lock()?;
        self.state.lock().checks.stepping(Instant::now());
        if checks::step(&mut open.store)? {
            self.state.lock().checks.finished(Instant::now());
        }
        Ok(())
    }

    /// Breaks the machine.
    pub fn fail(&self, failure: Failure) {
        // The flag before the mode: applying checks the flag with `visible` locked, and would otherwise show the
        // store again.
        let mode = Mode::after(&failure);
        if self.failed.set(failure).is_err() {
            return;
        }
        if let Mode::Broken(message) = &mode {
            tracing::error!("The key-value store failed: {message}");
        }
        let state = self.state.lock();
        // After a stop, the readers may belong to the next machine.
        if !state.stopping {
            self.shared.visible.write().mode = mode;
        }
        drop(state);
        self.ring();
    }

    fn ring(&self) {
        let state = self.state.lock();
        if let Some(alarm) = &state.alarm {
            alarm();
        }
        drop(state);
        self.news.notify_all();
    }

    /// Seals, writes and settles one layer; false when there was none, or no room for it.
    fn write_layer(&self, Open { store, compactor }: &mut Open) -> Result<bool, Failure> {
        let sealed = self.seal();
        // The write would fail and close the store, whose open files are the last copy.
        if sealed.is_some() && self.shared.volume.get().is_some_and(|dir| matches!(dir.try_exists(), Ok(false))) {
            self.state.lock().retry = Some(Instant::now() + ROOM_POLL);
            self.news.notify_all();
            return Ok(false);
        }
        let room = sealed.as_ref().and(self.shared.volume.get()).and_then(|dir| VolumeSpace::at(dir));
        let lack = sealed.as_ref().zip(room).and_then(|(layer, room)| check_room(layer, room).err());
        let layer = sealed.filter(|_| lack.is_none());
        self.state.lock().retry = lack.as_ref().map(|_| Instant::now() + ROOM_POLL);
        *self.shared.lack_of_room.lock() = lack;
        let Some(layer) = layer else {
            self.news.notify_all();
            return Ok(false);
        };
        self.size_layers(store, room);
        store.write(&layer.changes(), &layer.meta, &mut |took, changes| {
            layer.note_written(changes);
            self.shared.parts_written.fetch_add(1, Ordering::Relaxed);
            self.pause(took * PAUSE_SHARE);
        })?;
        self.settle(&layer);
        compactor.changed(store);
        self.schedule(compactor);
        Ok(true)
    }

    /// Layers are large only while the disk has plenty of `room`. Stores that share a node share that size.
    fn size_layers(&self, store: &Store, room: Option<VolumeSpace>) {
        let reserve = self.shared.reserve_bytes.load(Ordering::Relaxed);
        let usable = room.map_or(u64::MAX, |room| room.free.saturating_sub(reserve));
        let bytes = (usable / ROOM_SHARE).min(store.layer_bytes() as u64);
        self.shared.visible.write().layers.allow((bytes / self.shared.shares()) as usize);
    }

    /// Pauses between two parts of a layer, unless the next layer is filling up or somebody waits for this one.
    fn pause(&self, time: Duration) {
        let mut state = self.state.lock();
        // Each part makes room in the fresh layer.
        self.news.notify_all();
        let hurried = self.drive != Drive::Thread || state.stopping || state.awaited > 0 || state.compacting;
        if !hurried && matches!(self.fill(), Fill::Empty | Fill::Some) {
            self.work.wait_for(&mut state, time);
        }
    }

    pub fn seal(&self) -> Option<Arc<Layer>> {
        let sealed = self.shared.visible.write().layers.seal();
        // The fresh layer has room again. Taking the lock ensures that whoever found it full is waiting by now.
        drop(self.state.lock());
        self.news.notify_all();
        sealed
    }

    pub fn settle(&self, layer: &Arc<Layer>) {
        self.shared.visible.write().layers.settle(layer);
        drop(self.state.lock());
        self.news.notify_all();
    }
}
