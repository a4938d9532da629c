//! Writing one snapshot: the applying thread provides a view of the state, which is written while applies and reads continue.

use std::sync::Arc;

use quorate_base::error::Failure;
use quorate_base::limits::SNAPSHOT_CHUNK_BYTES;
use quorate_base::meter::{Counter, Meter};
use quorate_base::runtime::delays::{Pace, Stage};
use quorate_base::runtime::durable::blocking;
use quorate_raft::snapshot::{OpenSnapshot, SnapshotDir};
use tokio::sync::oneshot;

use crate::node::apply::apply_queue::{ApplyQueue, FrozenState, Work};
use crate::node::apply::shared::Shared;
use crate::node::apply::until_closed::UntilClosed;

/// A view of the state that the applying thread will provide.
pub struct Frozen {
    view: oneshot::Receiver<Result<FrozenState, Failure>>,
    queue: Arc<ApplyQueue>,
    pace: Pace,
    /// An estimate of its size; 0 if there is none.
    bytes: u64,
}

/// Asks for a view of the state as of now, in the order of the log.
pub fn begin(shared: &Shared) -> Frozen {
    let (reply, view) = oneshot::channel();
    shared.queue.push(Work::Freeze(reply));
    let bytes = shared.progress.borrow().data_bytes.unwrap_or(0);
    Frozen { view, bytes, queue: shared.queue.clone(), pace: shared.pace.clone() }
}

impl Frozen {
    /// Waits for the view. Fails with `StateMachine`, `Closed`.
    pub async fn view(&mut self) -> Result<FrozenState, Failure> {
        let mut view = (&mut self.view).await.map_err(|_| Failure::closed())??;
        view.view.ready().await?;
        Ok(view)
    }
}

/// Writes exactly `view` to `directory`, even if that has a newer snapshot. Fails as [`finish`].
pub async fn write_exactly(
    shared: &Shared,
    view: FrozenState,
    directory: SnapshotDir,
) -> Result<OpenSnapshot, Failure> {
    let (queue, counter) = (shared.queue.clone(), Meter::default().begin("snapshot", 0));
    shared.pace.pass(Stage::Snapshot).await;
    blocking(move || match directory.latest()? {
        Some(latest) if latest.meta.last_log_id == view.meta.last_log_id => Ok(latest),
        _ => write(&directory, view, queue, &counter),
    })
    .await
}

/// Writes the view to `directory`. Fails with `Io`, `StateMachine`, `Closed`.
pub async fn finish(frozen: &mut Frozen, directory: SnapshotDir) -> Result<OpenSnapshot, Failure> {
    let (queue, counter) = (frozen.queue.clone(), directory.meter().begin("snapshot", frozen.bytes));
    let (view, bytes) = (frozen.view().await?, frozen.bytes);
    frozen.pace.pass(Stage::Snapshot).await;
    blocking(move || match directory.latest()? {
        Some(latest) if latest.meta.last_log_id >= view.meta.last_log_id => Ok(latest),
        _ => {
            if bytes >= SNAPSHOT_CHUNK_BYTES as u64 {
                directory.check_room(bytes, "A snapshot")?;
            }
            write(&directory, view, queue, &counter)
        }
    })
    .await
}

fn write(
    directory: &SnapshotDir,
    frozen: FrozenState,
    queue: Arc<ApplyQueue>,
    counter: &Counter,
) -> Result<OpenSnapshot, Failure> {
    let writer = directory.create(&frozen.meta, frozen.index, &frozen.notes)?;
    let mut writer = UntilClosed { stream: writer, queue };
    frozen.view.write_to(&mut counter.wrap(&mut writer))?;
    writer.stream.finish()
}
