//! Workers: loops written as async functions that run on their own thread, or as tasks of the runtime in a node
//! without threads ([`is_inline`]).
//!
//! On its thread a worker may block. It waits by parking the thread: there is no runtime, so its only timer is
//! [`pause`].

use std::cell::Cell;
use std::panic::resume_unwind;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::runtime::{Builder, Runtime};

use crate::error::Failure;
use crate::runtime::chance::is_inline;
use crate::runtime::panics::task_failure;

/// A running worker.
#[derive(Debug)]
pub enum Worker {
    /// On its own thread.
    Thread(thread::JoinHandle<()>),
    /// A task of the runtime.
    Task(tokio::task::JoinHandle<()>),
}

impl Worker {
    /// Starts `work`: as a task if this thread is inline, else on a thread called `name`. Fails with `Io` when no
    /// thread can be started.
    pub fn start(name: &str, work: impl Future<Output = ()> + Send + 'static) -> Result<Worker, Failure> {
        let work = work.boxed();
        if is_inline() {
            return Ok(Worker::Task(tokio::spawn(work)));
        }
        let thread = thread::Builder::new().name(name.to_string()).spawn(move || block_on(work));
        thread.map(Worker::Thread).map_err(|error| Failure::io(format!("Starting the thread {name}"), &error))
    }

    /// A single-threaded runtime for [`Worker::start_in`]. Fails with `Io`.
    pub fn runtime() -> Result<Runtime, Failure> {
        // The blocking threads resolve names and read certificates.
        let runtime = Builder::new_current_thread().enable_all().max_blocking_threads(8).build();
        runtime.map_err(|error| Failure::io("Starting a runtime", &error))
    }

    /// Runs `work`, which may use sockets and timers, in `runtime` on a thread called `name`. Fails with `Io`.
    pub fn start_in(runtime: Runtime, name: &str, work: BoxFuture<'static, ()>) -> Result<Worker, Failure> {
        let thread = thread::Builder::new().name(name.to_string()).spawn(move || {
            // As a task: tokio polls the sockets each time it wakes the future that a runtime blocks on.
            if let Err(error) = runtime.block_on(runtime.spawn(work)) {
                tracing::error!("A worker failed: {}.", task_failure(error));
            }
            // A name lookup may hang.
            runtime.shutdown_background();
        });
        thread.map(Worker::Thread).map_err(|error| Failure::io(format!("Starting the thread {name}"), &error))
    }

    /// Waits for a thread to end, but not for a task. Fails with `Internal` when it panicked.
    pub fn join(self) -> Result<(), Failure> {
        match self {
            Worker::Thread(thread) => thread.join().map_err(|_| Failure::internal("A worker panicked.")),
            Worker::Task(_) => Ok(()),
        }
    }

    /// True when it has ended.
    pub fn is_finished(&self) -> bool {
        match self {
            Worker::Thread(thread) => thread.is_finished(),
            Worker::Task(task) => task.is_finished(),
        }
    }
}

thread_local! {
    /// When the thread must wake up by itself, if ever.
    static WAKE_AT: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Wakes a thread. It needs its own flag because `std` also unparks threads for other purposes.
struct Bell {
    thread: Thread,
    rung: AtomicBool,
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.rung.swap(true, Ordering::AcqRel) {
            self.thread.unpark();
        }
    }
}

impl Bell {
    /// Waits for a ring or until [`WAKE_AT`]; may return early.
    fn wait(&self) {
        if !self.rung.load(Ordering::Acquire) {
            match WAKE_AT.get() {
                Some(at) => thread::park_timeout(at.saturating_duration_since(Instant::now())),
                None => thread::park(),
            }
        }
        // The next poll sees everything done before the ring that this clears.
        self.rung.swap(false, Ordering::AcqRel);
    }
}

/// Runs `future` on this thread. The only timers it may use are [`pause`] and [`within`].
fn block_on<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let bell = Arc::new(Bell { thread: thread::current(), rung: AtomicBool::new(false) });
    let waker = Waker::from(bell.clone());
    let mut context = Context::from_waker(&waker);
    loop {
        WAKE_AT.set(None);
        if let Poll::Ready(output) = future.as_mut().poll(&mut context) {
            return output;
        }
        bell.wait();
    }
}

/// Waits for `time`, on a worker's thread or in a runtime.
pub async fn pause(time: Duration) {
    if tokio::runtime::Handle::try_current().is_ok() {
        return tokio::time::sleep(time).await;
    }
    let until = Instant::now() + time;
    std::future::poll_fn(|_| {
        if Instant::now() >= until {
            return Poll::Ready(());
        }
        WAKE_AT.set(Some(WAKE_AT.get().map_or(until, |at| at.min(until))));
        Poll::Pending
    })
    .await;
}

/// The result of `future`, or `None` when it takes longer than `time`. Works on a worker's thread and in a runtime.
pub async fn within<F: Future>(time: Duration, future: F) -> Option<F::Output> {
    let (mut future, mut late) = (pin!(future), pin!(pause(time)));
    std::future::poll_fn(|context| {
        if let Poll::Ready(output) = future.as_mut().poll(context) {
            return Poll::Ready(Some(output));
        }
        late.as_mut().poll(context).map(|()| None)
    })
    .await
}

/// Runs `work` on a new thread and waits for it: for code that keeps thread-local state. Fails with `Io` when no
/// thread can be started, else as `work` does. A panic of `work` is passed on.
pub fn apart<T: Send>(work: impl FnOnce() -> Result<T, Failure> + Send) -> Result<T, Failure> {
    let mut result = Err(Failure::internal("A thread ended without a result."));
    run_apart(Box::new(|| result = work()))?;
    result
}

/// Not generic, so that it is compiled once.
fn run_apart(work: Box<dyn FnOnce() + Send + '_>) -> Result<(), Failure> {
    thread::scope(|scope| {
        let thread = thread::Builder::new().name("quorate-apart".into()).spawn_scoped(scope, work);
        let thread = thread.map_err(|error| Failure::io("Starting a thread", &error))?;
        thread.join().unwrap_or_else(|panic| resume_unwind(panic));
        Ok(())
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use tokio::sync::Notify;

    #[test]
    fn a_thread_without_a_runtime_waits_for_others_and_for_time() {
        let bell = Arc::new(Notify::new());
        let ringer = bell.clone();
        let worker = Worker::start("waits", async move {
            assert_eq!(within(Duration::from_millis(1), std::future::pending::<()>()).await, None);
            assert_eq!(within(Duration::from_secs(60), bell.notified()).await, Some(()));
            pause(Duration::from_millis(1)).await;
        });
        ringer.notify_one();
        worker.unwrap().join().unwrap();
    }

    #[test]
    fn work_apart_is_on_another_thread_and_its_failure_comes_back() {
        assert_ne!(apart(|| Ok(thread::current().id())).unwrap(), thread::current().id());
        assert!(apart(|| Err::<(), _>(Failure::closed())).is_err());
    }
}
