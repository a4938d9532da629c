//! Writing one snapshot: the applying thread provides a view of the state, which is written while applies and reads continue.

use std::sync::Arc;

use tokio::sync::oneshot;

use crate::base::error::Failure;
use crate::base::meter::Counter;
use crate::node::apply::apply_queue::{ApplyQueue, FrozenState, Work};
use crate::node::apply::shared::Shared;
use crate::node::apply::until_closed::UntilClosed;
use crate::runtime::delays::{Pace, Stage};
use crate::runtime::durable::blocking;
use crate::snapshot::{OpenSnapshot, SnapshotDir};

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

/// Writes the view to `directory`. Fails with `Io`, `StateMachine`, `Closed`.
pub async fn finish(frozen: &mut Frozen, directory: SnapshotDir) -> Result<OpenSnapshot, Failure> {
    let (queue, counter) = (frozen.queue.clone(), directory.meter().begin("snapshot", frozen.bytes));
    let mut view = (&mut frozen.view).await.map_err(|_| Failure::closed())??;
    view.view.ready().await?;
    frozen.pace.pass(Stage::Snapshot).await;
    blocking(move || write(&directory, view, queue, &counter)).await
}

fn write(
    directory: &SnapshotDir,
    frozen: FrozenState,
    queue: Arc<ApplyQueue>,
    counter: &Counter,
) -> Result<OpenSnapshot, Failure> {
    if let Some(latest) = directory.latest()?
        && latest.meta.last_log_id >= frozen.meta.last_log_id
    {
        return Ok(latest);
    }
    let writer = directory.create(&frozen.meta, frozen.index, &frozen.notes)?;
    let mut writer = UntilClosed { stream: writer, queue };
    frozen.view.write_to(&mut counter.wrap(&mut writer))?;
    writer.stream.finish()
}
