//! Load that competes with the probes. Links and sizes are a tenth of those that cost 0.4.0's clients their locks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, try_join, try_join_all};
use quorate_engine::Failure;
use quorate_engine::kv::WatchSink;
use quorate_engine::kv::layout::{Queue, State};
use quorate_engine::kv::op::{CountAnswer, Due, Event, QueueOp, Read, Txn};
use quorate_engine::session::Consistency::{Linearizable, Local};
use tokio::time::sleep;

use super::probe::{POLL, Probe, key};
use super::services::{across, enqueue, on_queue};
use super::waits::{BOUND, FLOOD_MS, Group};
use crate::network::Bandwidth;

/// The link of a client that uploads or downloads: 2 Mbit/s.
pub const THIN: Bandwidth = Bandwidth { bytes_per_second: 250_000, queue_bytes: 32 << 10 };
/// Together 16 s on that link, which outlasts a session.
const VALUES: usize = 40;
const VALUE_BYTES: usize = 100_000;
/// The prefix of these values.
const BULK: &str = "bulk/";
/// A greedy client's burst. It has more reads than a gateway accepts at once.
const WRITES: usize = 100;
const READS: usize = 1_100;
const SCANS: usize = 40;
const STALLED_WATCHES: usize = 20;
/// The backlog: transactions, and the jobs of each. More than two ticks can handle.
const BACKLOG: (usize, usize) = (18, 500);

/// Load that must not disturb anyone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flood {
    /// A client holds a lock and uploads over a thin link.
    Upload,
    /// A client holds a lock and watches a busy prefix over a thin link.
    Download,
    /// A client holds a lock, sends bursts of writes, reads and scans, and has watches that accept no events.
    Greedy,
    /// Thousands of delayed jobs fall due together.
    Backlog,
}

impl Flood {
    /// Its name in the summary.
    pub fn name(self) -> &'static str {
        match self {
            Flood::Upload => "flood: upload",
            Flood::Download => "flood: download",
            Flood::Greedy => "flood: greedy client",
            Flood::Backlog => "flood: backlog of timers",
        }
    }
}

/// Whether a watch has got the last value, which is empty, or has been told of a gap.
#[derive(Default)]
struct Downloaded(AtomicBool);

impl WatchSink for Downloaded {
    fn event(&self, event: Vec<u8>) -> bool {
        let is_last = match Event::decode(event.into()) {
            Ok(Event::Put { value, .. }) => value.is_empty(),
            other => matches!(other, Ok(Event::Compacted { .. })),
        };
        self.0.fetch_or(is_last, Ordering::Relaxed);
        true
    }
}

struct Stalled;

impl WatchSink for Stalled {
    fn event(&self, _: Vec<u8>) -> bool {
        false
    }
}

fn bulk(bytes: usize) -> Txn {
    Txn::put(Bytes::from(BULK), vec![b'.'; bytes])
}

impl Probe {
    /// Causes `flood`. `watching` tells [`Probe::publish`] when to begin.
    pub async fn flood(self, flood: Flood, watching: Arc<AtomicBool>) -> Result<(), Failure> {
        match flood {
            Flood::Upload => self.under_lock(self.upload()).await,
            Flood::Download => self.under_lock(self.download(&watching)).await,
            Flood::Greedy => self.under_lock(self.be_greedy()).await,
            Flood::Backlog => self.backlog().await,
        }
    }

    /// Holds a lock until the probes stop.
    pub async fn keep_lock(self) -> Result<(), Failure> {
        let acquired = async {
            self.all.waits.lock().end(self.id);
            Ok(())
        };
        self.under_lock(acquired).await
    }

    async fn under_lock(&self, work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
        let locks = self.store.locks();
        let (entry, token) = self.acquire(&locks, b"flood").await?;
        // Asks the judge, because a read would wait behind the flood.
        let keeps_lock = async {
            while !self.all.are_stopped() {
                let holds = self.all.shared.lock().judge.holder.trusts(0, &entry, token);
                holds.unwrap_or_else(|_| self.report("sessions", "lost its lock"));
                sleep(POLL * 4).await;
            }
            Ok(())
        };
        try_join(work, keeps_lock).await.map(drop)
    }

    async fn upload(&self) -> Result<(), Failure> {
        let put =
            |_| async { self.store.write(self.unique(bulk(VALUE_BYTES))?, Duration::from_millis(FLOOD_MS)).await };
        try_join_all((0..VALUES).map(put)).await?;
        self.all.waits.lock().end(self.id);
        Ok(())
    }

    async fn download(&self, watching: &AtomicBool) -> Result<(), Failure> {
        let downloaded = Arc::new(Downloaded::default());
        self.watch(BULK.as_bytes(), downloaded.clone()).await?;
        watching.store(true, Ordering::Relaxed);
        while !downloaded.0.load(Ordering::Relaxed) {
            sleep(POLL * 4).await;
        }
        self.all.waits.lock().end(self.id);
        Ok(())
    }

    /// Writes what [`Flood::Download`] watches.
    pub async fn publish(self, watching: Arc<AtomicBool>) -> Result<(), Failure> {
        while !watching.load(Ordering::Relaxed) {
            sleep(POLL).await;
        }
        for bytes in [VALUE_BYTES; VALUES].into_iter().chain([0]) {
            self.write(bulk(bytes)).await?;
        }
        self.all.waits.lock().end(self.id);
        Ok(())
    }

    async fn be_greedy(&self) -> Result<(), Failure> {
        for _ in 0..STALLED_WATCHES {
            self.watch(&self.key(""), Arc::new(Stalled)).await?;
        }
        let scan = Read::Scan { prefix: self.key(""), after: None, limit: 0, keys_only: false };
        let burst = || async {
            let writes = try_join_all((0..WRITES).map(|number| self.write(Txn::put(self.key(number), "greedy"))));
            let gets = (0..READS).map(|number| Read::Get { key: self.key(number) });
            let reads = gets.chain([&scan; SCANS].map(Read::clone)).map(|read| self.read(Linearizable, read));
            try_join(writes, try_join_all(reads)).await
        };
        self.repeat(burst).await
    }

    /// The jobs fall due once leadership has settled, when other timers must be punctual.
    async fn backlog(&self) -> Result<(), Failure> {
        const NAME: &[u8] = b"\x20backlog\0";
        let count = |state| async move {
            let prefix = Queue(NAME).jobs(state).into();
            Ok::<_, Failure>(CountAnswer::decode(self.read(Local, Read::Count { prefix }).await?)?.count)
        };
        sleep(self.all.election * (BOUND as u32 + 2)).await;
        let jobs = on_queue(NAME, (0..BACKLOG.1).map(|_| enqueue("", Due::After(1_000))));
        try_join_all((0..BACKLOG.0).map(|_| self.write(jobs.clone()))).await?;
        while count(State::Later).await? > 0 {
            sleep(self.all.election).await;
        }
        while count(State::Ready).await? > 0 {
            self.write(on_queue(NAME, [QueueOp::Purge])).await?;
        }
        self.all.waits.lock().end(self.id);
        Ok(())
    }

    /// Keeps transactions between its partition and each of the `others` under way, and scans its partition. Nothing is
    /// required of these requests: the partition is about to lose its majority.
    pub async fn entangle(self, others: Vec<Group>) -> Result<(), Failure> {
        let user = self.id.user;
        let timeout = self.all.election * 4;
        let scan = Read::Scan { prefix: key(self.id.group, user, ""), after: None, limit: 0, keys_only: false };
        while !self.all.are_stopped() {
            let mut requests = vec![self.store.read(Linearizable, scan.encode().into(), timeout)];
            for other in &others {
                let txn = across([self.id.group, *other], user, &format!("tangle/{other:?}"));
                requests.push(self.store.write(self.unique(txn)?, timeout));
            }
            join_all(requests).await;
            sleep(POLL * 8).await;
        }
        Ok(())
    }
}
