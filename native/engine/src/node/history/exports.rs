//! Serves the keys of a former state, see [`quorate_session::session::Op::ExportAt`].
//!
//! Every request names its state, so a receiver holds nothing here and can continue on any server. The rebuilt state is
//! only a cache. There is one at a time, which bounds memory and disk space; requests for another wait their turn.

use std::cell::Cell;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_base::codec::Reader;
use quorate_base::error::{Code, Failure};
use quorate_base::meter::{Meter, Phase};
use quorate_base::runtime::durable::wait_at_most;
use quorate_base::runtime::panics;

use crate::node::core::Core;
use crate::node::history::replay::{At, Rebuilt, Replay, no_room};
use crate::node::history::retention::spare_bytes;

/// How long a request waits for its state before it reports the progress.
const PATIENCE: Duration = Duration::from_millis(500);
const POLL: Duration = Duration::from_millis(20);
/// How often the free space is measured while a state is built.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
/// A state that nobody has asked for this long is deleted.
const IDLE: Duration = Duration::from_secs(60);
/// It gives way to another this long after a request, or after the last page of a prefix.
const CLAIM: Duration = Duration::from_secs(15);
const CLAIM_AT_END: Duration = Duration::from_secs(1);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The former state that a node is exporting, with the thread that builds and deletes it.
#[derive(Default)]
pub struct PastExports(Mutex<Option<(Arc<Export>, JoinHandle<()>)>>);

struct Export {
    at: At,
    meter: Meter,
    stage: Mutex<Stage>,
    /// When it was last asked for, and for how long that keeps others waiting.
    used: Mutex<(Instant, Duration)>,
    /// Set to make it give way.
    evicted: Mutex<bool>,
}

enum Stage {
    Building,
    Ready(Box<Rebuilt>),
    Failed(Failure),
    Ended,
}

impl PastExports {
    /// Answers `request`. Blocks for up to half a second, and while it reads the disk.
    pub fn page(&self, core: &Arc<Core>, request: Bytes) -> Result<Vec<u8>, Failure> {
        let mut reader = Reader::new(request);
        let at = if reader.u8()? == 0 { At::Revision(reader.u64()?) } else { At::Time(reader.u64()?) };
        let prefix = reader.bytes()?;
        let after = (reader.remaining() > 0).then(|| reader.bytes()).transpose()?;
        let cached = self.0.lock().as_ref().is_some_and(|(export, _)| export.serves(at));
        if !cached {
            // A request that must fail neither waits nor evicts another.
            Replay::prepare(core, at)?;
        }
        let deadline = Instant::now() + PATIENCE;
        loop {
            let export = self.export_of(core, at)?;
            if let Some(export) = &export
                && let Some(page) = export.page(&prefix, after.as_deref())?
            {
                return Ok(page);
            }
            if Instant::now() >= deadline {
                let phase = export.and_then(|export| export.meter.read()).unwrap_or(Phase::new("waiting", 0, 0));
                return Ok([vec![0], Phase::edn(Some(phase))].concat());
            }
            thread::sleep(POLL);
        }
    }

    /// The export of `at`, which it starts if need be; `None` while another is in the way.
    fn export_of(&self, core: &Arc<Core>, at: At) -> Result<Option<Arc<Export>>, Failure> {
        let mut current = self.0.lock();
        if core.is_closing() {
            return Err(Failure::closed());
        }
        match &*current {
            Some((export, _)) if export.serves(at) => return Ok(Some(export.clone())),
            Some((export, thread)) if !thread.is_finished() => {
                *export.evicted.lock() |= !export.is_claimed();
                return Ok(None);
            }
            _ => {}
        }
        let stage = Mutex::new(Stage::Building);
        let used = Mutex::new((Instant::now(), CLAIM));
        let export = Arc::new(Export { at, meter: Meter::default(), stage, used, evicted: Mutex::new(false) });
        let own = export.clone();
        let core = core.clone();
        let thread = thread::Builder::new().name("quorate-export".into()).spawn(move || own.run(&core));
        *current = Some((export.clone(), thread.map_err(|error| Failure::io("Starting a thread", &error))?));
        Ok(Some(export))
    }

    /// Waits until the temporary files are gone. The node must be closing.
    pub fn close(&self) {
        let Some((_, thread)) = self.0.lock().take() else { return };
        if wait_at_most(CLOSE_TIMEOUT, move || thread.join().is_ok()) != Some(true) {
            tracing::warn!("An export did not end in time; the next start deletes its temporary files.");
        }
    }
}

impl Export {
    fn serves(&self, at: At) -> bool {
        let evicted = *self.evicted.lock();
        match &*self.stage.lock() {
            _ if evicted => false,
            Stage::Building => at == self.at,
            Stage::Ready(state) => at == self.at || at == At::Revision(state.revision),
            // An old failure may no longer apply.
            Stage::Failed(_) => at == self.at && self.is_claimed(),
            Stage::Ended => false,
        }
    }

    fn is_claimed(&self) -> bool {
        let (since, claim) = *self.used.lock();
        since.elapsed() < claim
    }

    /// `None` until the state is ready. A failure is reported once; the next request starts over.
    fn page(&self, prefix: &[u8], after: Option<&[u8]>) -> Result<Option<Vec<u8>>, Failure> {
        *self.used.lock() = (Instant::now(), CLAIM);
        let mut stage = self.stage.lock();
        match &*stage {
            Stage::Building | Stage::Ended => Ok(None),
            Stage::Failed(failure) => {
                let failure = failure.clone();
                *stage = Stage::Ended;
                Err(failure)
            }
            Stage::Ready(state) => {
                let page = state.store.page(prefix, after)?;
                *self.used.lock() = (Instant::now(), if page.first() == Some(&1) { CLAIM } else { CLAIM_AT_END });
                Ok(Some([&[1], &state.revision.to_le_bytes()[..], &page].concat()))
            }
        }
    }

    /// Builds the state, and keeps it while it is wanted.
    fn run(&self, core: &Core) {
        // Before the history is looked at, so that none of it is purged.
        let scratch = core.snapshots.directory().scratch();
        // The server's own samples are seconds apart.
        core.space.wanted.notify_one();
        thread::sleep(POLL);
        let sampled = Cell::new(Instant::now());
        let check = || {
            if sampled.get().elapsed() >= SAMPLE_INTERVAL {
                sampled.set(Instant::now());
                core.space.wanted.notify_one();
            }
            self.check(core)
        };
        let built = panics::catch(|| Replay::prepare(core, self.at)?.run(core, &scratch, &self.meter, &check));
        let failure = match built.unwrap_or_else(|panic| Err(Failure::internal(format!("The export {panic}.")))) {
            Err(failure) => failure,
            Ok(state) => {
                *self.stage.lock() = Stage::Ready(Box::new(state));
                loop {
                    match self.check(core) {
                        Ok(()) => thread::sleep(5 * POLL),
                        Err(failure) => break failure,
                    }
                }
            }
        };
        let former = std::mem::replace(&mut *self.stage.lock(), Stage::Failed(failure));
        // The store closes before its files are deleted.
        drop(former);
    }

    fn check(&self, core: &Core) -> Result<(), Failure> {
        if core.is_closing() {
            return Err(Failure::closed());
        }
        if spare_bytes(core) == 0 {
            return Err(no_room());
        }
        let idle = self.used.lock().0.elapsed() >= IDLE;
        if idle || *self.evicted.lock() {
            return Err(Failure::new(Code::Unavailable, "The export was idle for too long; try again."));
        }
        Ok(())
    }
}
