//! What changes the amount of data without a write that could be refused: schedules, retries, dead letters and splits.
//! Also the backup, which must work beside them.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_engine::Failure;
use quorate_engine::kv::layout::{Queue, State};
use quorate_engine::kv::op::{CountAnswer, Due, QueueOp, Read, Schedule, Settlement, Txn, Write, Written};
use quorate_engine::node::Node;
use quorate_engine::partitions::SplitOptions;
use quorate_engine::session::Consistency::Linearizable;

use super::probe::Probe;
use super::services::{enqueue, on_queue};
use super::waits::FLOOD_MS;
use crate::store::operations::text;

const QUEUE: Queue<'static> = Queue(b"\x20recurring\0");
const OPTIONS: &str = "\u{1}{:attempts 2}";
/// Together they would fill a quota within seconds.
const SCHEDULES: usize = 12;
const EVERY_MS: u64 = 1_000;
const JOB_BYTES: usize = 1_000;
/// Enough for [`Probe::keep_failing`], even if no schedule ever has room.
const JOBS: usize = 20;
/// The most that one tick adds, with the keys of its jobs.
pub const TICK_BYTES: u64 = (SCHEDULES * (JOB_BYTES + 200)) as u64;

impl Probe {
    /// Starts the schedules.
    pub async fn schedule_jobs(&self) -> Result<(), Failure> {
        let recurrence = Bytes::from([&[1][..], &EVERY_MS.to_le_bytes(), &[0; 8]].concat());
        let schedules = (0..SCHEDULES).map(|number| {
            QueueOp::Schedule(Schedule {
                options: OPTIONS.into(),
                id: text(format_args!("\x20{number}\0")),
                recurrence: recurrence.clone(),
                value: vec![b'.'; JOB_BYTES].into(),
                exclusive: false,
            })
        });
        self.write(on_queue(QUEUE.0, schedules.chain((0..JOBS).map(|_| enqueue("", Due::Now))))).await.map(drop)
    }

    /// In each round, fails jobs until one more has used up its attempts.
    pub async fn keep_failing(self) -> Result<(), Failure> {
        let round = || async {
            let before = self.dead_letters().await?;
            while self.dead_letters().await? == before {
                self.fail_job().await?;
            }
            Ok(())
        };
        self.repeat(round).await
    }

    async fn dead_letters(&self) -> Result<u64, Failure> {
        let prefix = Queue(&QUEUE.dead_name()).jobs(State::Ready).into();
        Ok(CountAnswer::decode(self.read(Linearizable, Read::Count { prefix }).await?)?.count)
    }

    async fn fail_job(&self) -> Result<(), Failure> {
        let claimed = self.write(on_queue(QUEUE.0, [QueueOp::Claim(1)])).await?;
        let Some(Written::Claimed { jobs, .. }) = claimed.results.first() else { return Ok(()) };
        let Some((held, _)) = jobs.first() else { return Ok(()) };
        let place = held.slice(QUEUE.jobs(State::Held).len()..);
        let settlement = Settlement::Retry { delay_ms: Some(0), reason: "\u{1}\"failed\"".into() };
        self.write(on_queue(QUEUE.0, [QueueOp::Settle { place, settlement }])).await.map(drop)
    }

    /// Deletes the schedules, their jobs and their dead letters.
    pub async fn delete_schedules(&self) -> Result<(), Failure> {
        for name in [QUEUE.0.to_vec(), QUEUE.dead_name()] {
            let writes = vec![Write::Queue { name: name.into(), op: QueueOp::Delete }];
            let delete = Txn { writes, ..Txn::default() };
            while matches!(self.write(delete.clone()).await?.results[..], [Written::Removed { more: true, .. }]) {}
        }
        Ok(())
    }

    /// Splits the store at `split_key`, if there is one, and then backs it up.
    pub async fn operate(self, node: Arc<Node>, split_key: Option<Bytes>) -> Result<(), Failure> {
        let timeout = Duration::from_millis(FLOOD_MS);
        if let Some(key) = split_key {
            let options = SplitOptions { force: true, ..SplitOptions::default() };
            self.request(|_| node.split(key.to_vec(), options.clone(), timeout)).await?;
        }
        if node.partitions().is_empty() {
            self.request(|_| node.snapshot(timeout)).await?;
        } else {
            let answer = self.request(|_| node.backup(timeout)).await?;
            let file = String::from_utf8_lossy(&answer[size_of::<u64>()..]).into_owned();
            fs::remove_file(&file).map_err(|error| Failure::io(file, &error))?;
        }
        self.all.waits.lock().end(self.id);
        Ok(())
    }
}
