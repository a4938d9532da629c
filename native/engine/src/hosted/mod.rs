//! A state machine in the host process (a JVM): committed commands go out as records; the host applies them at its
//! own pace and acknowledges them by index.
//!
//! Unacknowledged commands are limited ([`APPLY_WINDOW_COMMANDS`], [`APPLY_WINDOW_BYTES`]): at the limit the applying
//! thread waits, while consensus, votes and fsyncs continue. The machine stores nothing durably: at start it is
//! rebuilt from the newest snapshot and the log.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{APPLY_WINDOW_BYTES, APPLY_WINDOW_COMMANDS};
use quorate_base::machine::{Applied, Committed, Digested, Frozen, Note, StateMachine, Tried, VersionChange};
use quorate_session::records::{self, ApplyRecord, RecordQueue};
use quorate_session::session::Polled;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// Limits for the commands that the host has not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Commands.
    pub commands: usize,
    /// Bytes of their bodies; a larger command goes alone.
    pub bytes: usize,
}

impl Default for Bounds {
    fn default() -> Bounds {
        Bounds { commands: APPLY_WINDOW_COMMANDS, bytes: APPLY_WINDOW_BYTES }
    }
}

#[derive(Default)]
struct Window {
    /// Handed over and not acknowledged: `(index, bytes)`.
    handed: VecDeque<(u64, usize)>,
    bytes: usize,
    acknowledged: u64,
    next_ticket: u64,
    /// Snapshots and installations that the host is working on; `Some` when finished.
    tasks: HashMap<u64, Option<Result<(), Failure>>>,
    /// Index of the snapshot that the host is installing, and since when.
    installing: Option<(u64, Instant)>,
    closed: bool,
    /// The last index that the host is known to have applied. It acknowledges only at the end of a poll's records.
    reached: u64,
    /// The migration that it was asked for and has not finished.
    migrating: Option<VersionChange>,
    /// When it was given work after having none, or last finished a command.
    moved_at: Option<Instant>,
}

impl Window {
    fn reach(&mut self, index: u64) {
        if index > self.reached {
            self.reached = index;
            self.moved_at = Some(Instant::now());
        }
    }

    fn activity(&self) -> Option<Activity> {
        let next = self.handed.get(self.handed.partition_point(|(index, _)| *index <= self.reached));
        next.map(|(index, _)| Activity::Applying(*index)).or(self.migrating.map(Activity::Migrating))
    }

    /// Call it before the host gets more work.
    fn wake(&mut self) {
        if self.activity().is_none() {
            self.moved_at = Some(Instant::now());
        }
    }
}

/// What the host's state machine is working on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    /// The command with this index.
    Applying(u64),
    /// A migration.
    Migrating(VersionChange),
}

impl fmt::Display for Activity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Activity::Applying(index) => write!(f, "applying entry {index}"),
            Activity::Migrating(VersionChange { from, to, .. }) => write!(f, "migrating from {from} to {to}"),
        }
    }
}

/// The host's side: what it polls, and what it reports back.
pub struct Host {
    queue: RecordQueue,
    window: Mutex<Window>,
    changed: Notify,
    bounds: Bounds,
    scratch: PathBuf,
    /// How long the host may take to write a snapshot.
    snapshot_timeout: Duration,
    /// The index of the last digest requested from the host, and who receives it.
    digest: Mutex<Option<(u64, Digested)>>,
    /// The dry run of a migration that the host is working on: its ticket, and who receives the outcome.
    dry_run: Mutex<Option<(u64, Tried)>>,
}

/// The state machine as the engine sees it.
pub struct HostedMachine {
    host: Arc<Host>,
    /// Index of the last command handed over, or of an installed snapshot.
    index: u64,
    /// Bytes of the next commands, for which there was no room.
    wanted: Option<usize>,
    /// The installation that the host has not finished yet.
    installing: Option<Installing>,
    /// The change of version that the host has not finished yet.
    changing: Option<Task>,
}

/// Creates both sides. `scratch` is a directory for files exchanged with the host, `snapshot_timeout` is how long the
/// host may take to write a snapshot, and `bounds` limits unacknowledged commands. Fails with `Io`.
pub fn pair(
    scratch: PathBuf,
    snapshot_timeout: Duration,
    bounds: Bounds,
) -> Result<(HostedMachine, Arc<Host>), Failure> {
    // Left over from an earlier process: no host uses these files.
    match std::fs::remove_dir_all(&scratch) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(Failure::io(format!("Clearing {}", scratch.display()), &error));
        }
        _ => {}
    }
    let host = Arc::new(Host {
        queue: RecordQueue::new(bounds.commands),
        window: Mutex::default(),
        changed: Notify::new(),
        bounds,
        scratch,
        snapshot_timeout,
        digest: Mutex::new(None),
        dry_run: Mutex::new(None),
    });
    host.create_scratch()?;
    Ok((HostedMachine { host: host.clone(), index: 0, wanted: None, installing: None, changing: None }, host))
}

impl Host {
    /// Creates the directory for files exchanged with the host, unless it exists. Fails with `Io`.
    pub fn create_scratch(&self) -> Result<(), Failure> {
        let failed = |error| Failure::io(format!("Making {}", self.scratch.display()), &error);
        quorate_base::runtime::platform::create_private_dir(&self.scratch).map_err(failed)
    }

    /// The next records for the host, see [`quorate_session::session::Session::poll`].
    pub fn poll(&self, out: &mut [u8], wait: Duration) -> Polled {
        self.queue.poll(out, wait)
    }

    /// The host has applied everything up to `index`.
    pub fn acknowledge(&self, index: u64) {
        let mut window = self.window.lock();
        if index <= window.acknowledged {
            return;
        }
        window.acknowledged = index;
        window.reach(index);
        while let Some((handed, bytes)) = window.handed.front().copied()
            && handed <= index
        {
            window.handed.pop_front();
            window.bytes -= bytes;
        }
        drop(window);
        self.changed.notify_waiters();
    }

    /// The host finished a snapshot, an installation or a migration. Fails with `Invalid` for a ticket that is not
    /// open.
    pub fn finished(&self, ticket: u64, result: Result<(), Failure>) -> Result<(), Failure> {
        let dry_run = self.dry_run.lock().take_if(|(open, _)| *open == ticket);
        if let Some((_, done)) = dry_run {
            done(result);
            return Ok(());
        }
        let mut window = self.window.lock();
        let task = window
            .tasks
            .get_mut(&ticket)
            .ok_or_else(|| Failure::invalid(format!("No snapshot task {ticket} is open.")))?;
        *task = Some(result);
        drop(window);
        self.changed.notify_waiters();
        Ok(())
    }

    /// The host computed the digest of its state as of `index`, using `took` of processor time. Fails with `Invalid`
    /// when it is no longer wanted.
    pub fn digested(&self, index: u64, digest: u64, took: Duration) -> Result<(), Failure> {
        let wanted = self.digest.lock().take_if(|(wanted, _)| *wanted == index);
        let (_, done) = wanted.ok_or_else(|| Failure::invalid(format!("No digest of index {index} was requested.")))?;
        done(digest, took);
        Ok(())
    }

    /// The host has applied everything up to `index`, but may not have passed on the results yet.
    pub fn note_progress(&self, index: u64) {
        self.window.lock().reach(index);
    }

    /// The number of commands that the host has not acknowledged.
    pub fn lag(&self) -> usize {
        self.window.lock().handed.len()
    }

    /// What the host is working on, and for how long it has been.
    pub fn activity(&self) -> Option<(Activity, Duration)> {
        let window = self.window.lock();
        window.activity().zip(window.moved_at.map(|at| at.elapsed()))
    }

    /// Whether the host is installing a snapshot.
    pub fn is_installing(&self) -> bool {
        self.window.lock().installing.is_some()
    }

    /// A message when the host takes too long for an installation. The engine keeps waiting for it.
    pub fn overdue(&self) -> Option<String> {
        let (index, since) = self.window.lock().installing?;
        let waited = since.elapsed();
        (waited >= self.snapshot_timeout).then(|| {
            format!("The state machine has been installing the snapshot of index {index} for {} s.", waited.as_secs())
        })
    }

    /// Ends the stream with its CLOSED record, and all waiting calls with `Closed`.
    pub fn close(&self) {
        let mut window = self.window.lock();
        if std::mem::replace(&mut window.closed, true) {
            return;
        }
        drop(window);
        self.changed.notify_waiters();
        self.dry_run.lock().take();
        let mut last = Vec::new();
        records::apply_closed(&mut last);
        self.queue.close(last);
    }

    fn open_task(&self) -> Result<(u64, PathBuf), Failure> {
        let mut window = self.window.lock();
        if window.closed {
            return Err(Failure::closed());
        }
        window.next_ticket += 1;
        let ticket = window.next_ticket;
        window.tasks.insert(ticket, None);
        Ok((ticket, self.scratch.join(format!("{ticket}.state"))))
    }

    /// Waits until `done` returns a value; calls it again after every change of the window.
    async fn until<T>(&self, mut done: impl FnMut(&mut Window) -> Option<T>) -> T {
        loop {
            // Registered before the check, so that no change is missed.
            let changed = self.changed.notified();
            if let Some(done) = done(&mut self.window.lock()) {
                return done;
            }
            changed.await;
        }
    }

    /// Waits for the host's answer. Fails as the host did, and with `Closed`.
    async fn answer(&self, ticket: u64) -> Result<(), Failure> {
        self.until(|window| match window.tasks.get(&ticket) {
            Some(Some(result)) => Some(result.clone()),
            _ => window.closed.then(|| Err(Failure::closed())),
        })
        .await
    }

    /// Nobody waits for this task any more: a later answer is refused.
    fn give_up(&self, ticket: u64) {
        self.window.lock().tasks.remove(&ticket);
    }

    /// Whether more commands of `bytes` bytes fit; a command larger than the window is sent alone. Fails with
    /// `Closed`.
    fn has_room(&self, window: &Window, bytes: usize) -> Result<bool, Failure> {
        if window.closed {
            return Err(Failure::closed());
        }
        let full = window.handed.len() >= self.bounds.commands || window.bytes + bytes > self.bounds.bytes;
        Ok(window.handed.is_empty() || !full)
    }

    fn hand_over(&self, commands: &[Committed]) {
        let mut window = self.window.lock();
        window.wake();
        for command in commands {
            window.bytes += command.body.len();
            window.handed.push_back((command.index, command.body.len()));
        }
        drop(window);
        // Written directly into the queue, so the host's poll copies it only once more.
        self.queue.push_with(commands.len(), |out| commands.iter().for_each(|command| records::entry(out, command)));
    }
}

/// How many commands are encoded and handed over under one lock.
const HAND_OVER_COMMANDS: usize = 256;

impl StateMachine for HostedMachine {
    fn load_notes(&mut self) -> Result<Vec<(Vec<u8>, Vec<u8>)>, Failure> {
        Ok(Vec::new())
    }

    fn apply(&mut self, commands: &[Committed], _notes: &[Note]) -> Result<Applied, Failure> {
        // A repeated attempt after a failure must not hand a command over twice.
        let fresh = commands.partition_point(|command| command.index <= self.index);
        for chunk in commands[fresh..].chunks(HAND_OVER_COMMANDS.min(self.host.bounds.commands)) {
            let bytes = chunk.iter().map(|command| command.body.len()).sum();
            if !self.host.has_room(&self.host.window.lock(), bytes)? {
                self.wanted = Some(bytes);
                return Ok(Applied::Full);
            }
            self.host.hand_over(chunk);
            self.index = chunk.last().map_or(self.index, |command| command.index);
        }
        Ok(Applied::Later)
    }

    fn freeze(&mut self) -> Result<Box<dyn Frozen>, Failure> {
        let (ticket, path) = self.host.open_task()?;
        let mut record = Vec::new();
        records::snapshot(&mut record, ticket, self.index, &path.to_string_lossy());
        self.host.queue.push(record);
        let deadline = Instant::now() + self.host.snapshot_timeout;
        Ok(Box::new(HostedView { task: Task { host: self.host.clone(), ticket, path }, deadline }))
    }

    fn digest(&mut self, done: Digested) {
        *self.host.digest.lock() = Some((self.index, done));
        let mut record = Vec::new();
        records::digest(&mut record, self.index);
        self.host.queue.push(record);
    }

    fn install(&mut self, index: u64, payload: &mut dyn Read, _notes: &[(Vec<u8>, Vec<u8>)]) -> Result<(), Failure> {
        let (ticket, path) = self.host.open_task()?;
        let installing = Installing { task: Task { host: self.host.clone(), ticket, path }, index };
        let path = &installing.task.path;
        copy_to(path, payload)?;
        let mut record = Vec::new();
        records::install(&mut record, ticket, index, &path.to_string_lossy());
        self.host.window.lock().installing = Some((index, Instant::now()));
        self.host.queue.push(record);
        self.installing = Some(installing);
        Ok(())
    }

    fn change_version(&mut self, change: VersionChange) -> Result<(), Failure> {
        let (ticket, path) = self.host.open_task()?;
        self.changing = Some(Task { host: self.host.clone(), ticket, path });
        let mut window = self.host.window.lock();
        window.wake();
        window.migrating = change.migrate.then_some(change);
        drop(window);
        let mut record = Vec::new();
        records::version_change(&mut record, ApplyRecord::Version, ticket, self.index, change);
        self.host.queue.push(record);
        Ok(())
    }

    fn set_cluster_version(&mut self, cluster_version: u16) {
        let mut record = Vec::new();
        records::cluster_version(&mut record, cluster_version);
        self.host.queue.push(record);
    }

    fn reset(&mut self) {
        let mut record = Vec::new();
        records::reset(&mut record);
        self.host.queue.push(record);
    }

    fn try_migration(&mut self, change: VersionChange, done: Tried) {
        // Locked first, so that a concurrent close drops `done`.
        let mut dry_run = self.host.dry_run.lock();
        let Ok((ticket, _)) = self.host.open_task() else { return };
        // The answer goes to `done`, not to the table of tasks.
        self.host.give_up(ticket);
        *dry_run = Some((ticket, done));
        drop(dry_run);
        let mut record = Vec::new();
        records::version_change(&mut record, ApplyRecord::TryMigration, ticket, self.index, change);
        self.host.queue.push(record);
    }

    fn settled(&mut self) -> BoxFuture<'_, Result<(), Failure>> {
        async move {
            if let Some(task) = self.changing.take() {
                let done = self.host.answer(task.ticket).await;
                self.host.window.lock().migrating = None;
                done?;
            }
            if let Some(bytes) = self.wanted.take() {
                let host = &self.host;
                host.until(|window| {
                    host.has_room(window, bytes)
                        .map_or_else(|failure| Some(Err(failure)), |room| room.then_some(Ok(())))
                })
                .await?;
            }
            let Some(Installing { task, index }) = self.installing.take() else { return Ok(()) };
            let done = self.host.answer(task.ticket).await;
            self.host.window.lock().installing = None;
            done?;
            self.index = index;
            self.host.acknowledge(index);
            Ok(())
        }
        .boxed()
    }

    fn checkpoint(&mut self) -> Result<(), Failure> {
        Ok(())
    }
}

fn copy_to(path: &PathBuf, payload: &mut dyn Read) -> Result<(), Failure> {
    let copied = File::create(path).and_then(|mut file| io::copy(payload, &mut file));
    copied.map(drop).map_err(|error| Failure::io(format!("Writing {}", path.display()), &error))
}

fn remove(path: &PathBuf) {
    if let Err(error) = std::fs::remove_file(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!("Cannot delete {}: {error}", path.display());
    }
}

/// A request to the host, with the file that is exchanged. Dropping it cancels the request and deletes the file.
struct Task {
    host: Arc<Host>,
    ticket: u64,
    path: PathBuf,
}

impl Drop for Task {
    fn drop(&mut self) {
        self.host.give_up(self.ticket);
        remove(&self.path);
    }
}

/// A snapshot that the host is installing.
struct Installing {
    task: Task,
    index: u64,
}

/// The host's view of one index, which the host is writing.
struct HostedView {
    task: Task,
    deadline: Instant,
}

impl Frozen for HostedView {
    fn ready(&mut self) -> BoxFuture<'_, Result<(), Failure>> {
        async move {
            let Task { host, ticket, .. } = &self.task;
            let late = |_| {
                let waited = host.snapshot_timeout.as_millis();
                Err(host_failure(&format!("The state machine did not write its snapshot in {waited} ms.")))
            };
            timeout_at(self.deadline, host.answer(*ticket)).await.unwrap_or_else(late)
        }
        .boxed()
    }

    fn write_to(self: Box<Self>, out: &mut dyn io::Write) -> Result<(), Failure> {
        let path = &self.task.path;
        let copied = File::open(path).and_then(|mut file| io::copy(&mut file, out));
        copied.map(drop).map_err(|error| Failure::io(format!("Reading the host's snapshot {}", path.display()), &error))
    }
}

impl Drop for HostedMachine {
    fn drop(&mut self) {
        self.host.close();
    }
}

/// The failure that a host reports for a snapshot or an installation.
pub fn host_failure(message: &str) -> Failure {
    Failure::new(Code::StateMachine, message)
}
