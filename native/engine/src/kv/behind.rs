//! Writes to sled in the background.
//!
//! A sled batch costs two writes that wait for the disk, and wakes all of sled's threads, so applying does not write
//! one for each call. It fills a layer in memory ([`super::layers`]), and a writer thread moves the whole layer to
//! sled atomically ([`Store::write`]), with the machine's metadata as of the layer's last call. So after a crash the
//! store has the state between two calls, and the log brings it up to date.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::layers::{Fill, GATHERING_MAX, Layer};
use super::panics::panic_message;
use super::shared::{Mode, Shared};
use super::store::Store;
use crate::base::error::Failure;
use crate::base::machine::Alarm;

/// After each part of a layer the writer pauses this many times as long as the write took: applying has priority.
const PAUSE_SHARE: u32 = 4;
/// How long dropping the machine waits for the last layer.
const STOP_PATIENCE: Duration = Duration::from_secs(3);

/// When layers are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Drive {
    /// By a thread, in the background.
    Thread,
    /// Within the calls after which the thread would write, by the runtime's clock: makes a node without threads deterministic.
    Inline,
    /// When a test requests it.
    #[cfg(test)]
    ByHand,
}

/// State shared by the applying thread and the writer.
pub(super) struct Behind {
    shared: Arc<Shared>,
    drive: Drive,
    store: Mutex<Store>,
    state: Mutex<State>,
    /// Wakes the writer.
    work: Condvar,
    /// Signalled by the writer when it has made room, failed or ended.
    news: Condvar,
    failed: OnceLock<Failure>,
}

#[derive(Default)]
struct State {
    stopping: bool,
    ended: bool,
    /// How many callers wait for the store.
    awaited: usize,
    /// When the fresh layer got its first change, for [`Drive::Inline`].
    gathering: Option<tokio::time::Instant>,
    alarm: Option<Alarm>,
    thread: Option<JoinHandle<()>>,
}

impl Behind {
    /// Fails with `Io` when no thread can be started.
    pub fn start(store: Store, shared: Arc<Shared>, drive: Drive) -> Result<Arc<Behind>, Failure> {
        let state = Mutex::new(State { ended: drive != Drive::Thread, ..State::default() });
        let (work, news) = (Condvar::new(), Condvar::new());
        let store = Mutex::new(store);
        let behind = Arc::new(Behind { shared, drive, store, state, work, news, failed: OnceLock::new() });
        if drive == Drive::Thread {
            let writer = behind.clone();
            let thread = thread::Builder::new().name("quorate-sled".into()).spawn(move || writer.run());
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

    /// Waits until there is room for more changes. Fails when the writer has failed.
    pub fn await_room(&self) -> Result<(), Failure> {
        let mut state = self.state.lock();
        while !state.ended && self.failed.get().is_none() && self.fill() == Fill::Full {
            self.news.wait(&mut state);
        }
        drop(state);
        self.check()
    }

    /// Called after an apply, which filled the fresh layer from `before` to `after`.
    pub fn applied(&self, before: Fill, after: Fill) -> Result<(), Failure> {
        match self.drive {
            Drive::Inline if self.is_due(after) => self.write_all(),
            Drive::Thread if before != after => {
                // Taking the lock ensures that a writer that checked before the change is waiting by now.
                drop(self.state.lock());
                self.work.notify_one();
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Whether the fresh layer has gathered changes for long enough, or is half full.
    fn is_due(&self, fill: Fill) -> bool {
        let mut state = self.state.lock();
        let since = *state.gathering.get_or_insert_with(tokio::time::Instant::now);
        let due = since.elapsed() >= self.gathering() || matches!(fill, Fill::Half | Fill::Full);
        if due {
            state.gathering = None;
        }
        due
    }

    /// Locks the store; nothing is written to it meanwhile.
    pub fn store(&self) -> MutexGuard<'_, Store> {
        self.state.lock().awaited += 1;
        self.work.notify_one();
        let store = self.store.lock();
        self.state.lock().awaited -= 1;
        store
    }

    /// Writes everything that was applied before this call.
    pub fn write_all(&self) -> Result<(), Failure> {
        // First a layer that was already sealed, then the rest.
        loop {
            match self.write_layer(self.store()) {
                Ok(true) => {}
                Ok(false) => return Ok(()),
                Err(failure) => {
                    // No retry: sled may wait for ever for the failed write.
                    drop(self.failed.set(failure.clone()));
                    return Err(failure);
                }
            }
        }
    }

    /// Ends the writer once it has written everything; waits for it up to a time limit. An ended writer has no
    /// reference to sled. Returns true when everything is written.
    pub fn stop(&self) -> bool {
        let mut state = self.state.lock();
        state.stopping = true;
        self.work.notify_one();
        let limit = Instant::now() + STOP_PATIENCE;
        while !state.ended {
            if self.news.wait_until(&mut state, limit).timed_out() {
                let seconds = STOP_PATIENCE.as_secs();
                tracing::warn!(
                    "The key-value store did not write its last changes within {seconds} s. Nothing is lost: the log has them."
                );
                return false;
            }
        }
        let thread = state.thread.take();
        drop(state);
        if let Some(Err(panic)) = thread.map(JoinHandle::join) {
            tracing::error!("The writer's thread panicked: {}", panic_message(panic.as_ref()));
            return false;
        }
        self.failed.get().is_none()
    }

    fn fill(&self) -> Fill {
        self.shared.visible.read().layers.fill()
    }

    /// Stores that share a node take longer, so that together they sync about as often as one.
    fn gathering(&self) -> Duration {
        (self.shared.visible.read().layers.gathering() * self.shared.shares as u32).min(GATHERING_MAX)
    }

    fn run(&self) {
        while self.await_work() && self.failed.get().is_none() {
            self.guarded();
        }
        self.guarded();
        self.state.lock().ended = true;
        self.news.notify_all();
    }

    /// Waits until a layer must be written; false when the writer must end.
    fn await_work(&self) -> bool {
        let mut state = self.state.lock();
        let mut since = None;
        while !state.stopping {
            match (self.fill(), since) {
                (Fill::Half | Fill::Full, _) => return true,
                (Fill::Empty, _) => self.work.wait(&mut state),
                (Fill::Some, None) => since = Some(Instant::now()),
                (Fill::Some, Some(since)) => {
                    let until = since + self.gathering();
                    if until <= Instant::now() {
                        return true;
                    }
                    self.work.wait_until(&mut state, until);
                }
            }
        }
        false
    }

    /// Writes what there is; a failure or panic breaks the machine.
    fn guarded(&self) {
        if self.failed.get().is_some() {
            return;
        }
        let result = catch_unwind(AssertUnwindSafe(|| self.write_layer(self.store.lock()))).unwrap_or_else(|panic| {
            let reason = panic_message(panic.as_ref());
            Err(Failure::internal(format!("Writing the key-value store panicked: {reason}")))
        });
        if let Err(failure) = result {
            self.fail(failure);
        }
    }

    fn fail(&self, failure: Failure) {
        tracing::error!("The key-value store cannot be written: {failure}");
        // The flag before the mode: applying checks the flag with `visible` locked, and would otherwise show the
        // store again.
        let message = failure.message.clone();
        if self.failed.set(failure).is_err() {
            return;
        }
        self.shared.visible.write().mode = Mode::Broken(message);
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

    /// Seals, writes and settles one layer; false when there was none.
    fn write_layer(&self, mut store: MutexGuard<Store>) -> Result<bool, Failure> {
        let Some(layer) = self.seal() else { return Ok(false) };
        store.write(&layer, &mut |took| self.pause(took * PAUSE_SHARE))?;
        self.settle(&layer);
        Ok(true)
    }

    /// Pauses between two parts of a layer, unless the next layer is filling up or somebody waits for this one.
    fn pause(&self, time: Duration) {
        let mut state = self.state.lock();
        let hurried = self.drive != Drive::Thread || state.stopping || state.awaited > 0;
        if !hurried && matches!(self.fill(), Fill::Empty | Fill::Some) {
            self.work.wait_for(&mut state, time);
        }
    }

    pub(super) fn seal(&self) -> Option<Arc<Layer>> {
        self.shared.visible.write().layers.seal()
    }

    pub(super) fn settle(&self, layer: &Arc<Layer>) {
        self.shared.visible.write().layers.settle(layer);
        drop(self.state.lock());
        self.news.notify_all();
    }
}
