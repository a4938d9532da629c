//! Writes the [`backup`] of a partitioned store. Streams that of any other node with named groups, and of any store
//! whose disk has no space for a file.
//!
//! Every group's leader pauses its proposals and freezes a view. Once all have answered, each confirms that nothing
//! newer has been committed, and resumes. If all confirm, all views were current between the two rounds; otherwise the
//! attempt is repeated. The child of an unpublished split is left out, because its parent still has every key.

use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use futures_util::future::{join_all, try_join_all};
use parking_lot::Mutex;
use quorate_base::codec::Reader;
use quorate_base::error::{Code, Failure};
use quorate_base::machine::Outcome;
use quorate_base::meter::Counter;
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::chance::random_u64;
use quorate_base::runtime::durable::blocking;
use quorate_base::runtime::pipe::{PipeWriter, pipe};
use quorate_raft::snapshot::SnapshotWriter;
use quorate_session::partitions::ROOT_GROUP;
use quorate_session::partitions::map::Map;
use tokio::time::{Instant, sleep, timeout_at};

use super::calls;
use crate::node::apply::apply_queue::FrozenState;
use crate::node::apply::bookkeeping::Books;
use crate::node::apply::freezing;
use crate::node::backup::parts::{self, LEADER_TIMEOUT, Part};
use crate::node::backup::snapshot_export::{self, Step};
use crate::node::backup::state::exports::{Export as Kept, IDLE};
use crate::node::core::Core;
use crate::node::partition_service::Request;
use crate::node::peers::messages::decode;
use crate::partitions::backup::{self, Head};

/// How long a server may take for one step or piece.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest pause of proposals in each attempt. It grows, so that slow servers succeed too.
const PAUSES_MS: [u16; 12] = [1_000, 1_000, 2_000, 2_000, 3_000, 3_000, 4_000, 4_000, 8_000, 8_000, 8_000, 8_000];

/// The index and the file of a backup.
type Saved = (u64, PathBuf);

/// Answers the open request `ticket` as [`quorate_session::session::Kind::Backup`] says, unless it times out.
pub async fn serve(core: Arc<Core>, ticket: u64, may_stream: bool) {
    let Some(deadline) = core.requests.deadline(ticket) else { return };
    let stream = Stream { ticket, pipe: Mutex::default() };
    let mut saving = pin!(save(&core, deadline, may_stream.then_some(&stream)));
    let outcome = match timeout_at(deadline, &mut saving).await {
        Ok(outcome) => outcome,
        // The receiver sets the pace now.
        Err(_) if stream.has_begun() => saving.await,
        Err(_) => return,
    };
    let pipe = stream.pipe.lock().take();
    match pipe {
        Some(pipe) => drop(tokio::task::spawn_blocking(move || pipe.end(outcome.map(drop)))),
        None => core.answer(ticket, outcome),
    }
}

/// A backup that its receiver reads while it is taken.
struct Stream {
    ticket: u64,
    pipe: Mutex<Option<PipeWriter>>,
}

impl Stream {
    fn has_begun(&self) -> bool {
        self.pipe.lock().is_some()
    }
}

fn streamed(index: u64, id: u64) -> Bytes {
    [&index.to_le_bytes()[..], &[0], &id.to_le_bytes()].concat().into()
}

/// Streams the backup of a node without partitions, unless a snapshot file can serve as that.
async fn stream_undivided(core: &Core, deadline: Instant) -> Outcome {
    let (names, groups) = parts::of_named_groups(core, deadline).await?;
    if !names.is_empty() {
        return stream_with_groups(core, names, groups).await;
    }
    if !snapshot_export::must_stream(core).await? {
        return Ok(Bytes::new());
    }
    let FrozenState { meta, index, notes, view } = freezing::begin(&core.applier).view().await?;
    // A split has begun meanwhile.
    if core.links().is_some() {
        return Ok(Bytes::new());
    }
    let id = random_u64()?;
    snapshot_export::keep_piped(&core.applier.links.exports, id, move |pipe| {
        let mut writer = SnapshotWriter::piped(pipe, &meta, index, &notes)?;
        view.write_to(&mut writer)?;
        writer.finish_apart().map(drop)
    })?;
    Ok(streamed(index, id))
}

async fn stream_with_groups(core: &Core, names: Vec<String>, groups: Vec<Part>) -> Outcome {
    let root = parts::take(core).await?;
    if core.links().is_some() {
        return Err(Failure::new(Code::Unavailable, "The store was split during the backup; take it again."));
    }
    let index = root.head.index;
    let id = random_u64()?;
    snapshot_export::keep_piped(&core.applier.links.exports, id, move |pipe| {
        let mut writer = backup::Writer::piped(pipe, None, &names)?;
        root.write_to(&mut writer)?;
        finish(writer, groups).map(drop)
    })?;
    Ok(streamed(index, id))
}

/// Adds the named `groups` to a backup that has all its other parts, and completes it. Blocks.
fn finish(mut writer: backup::Writer, groups: Vec<Part>) -> Result<PathBuf, Failure> {
    groups.into_iter().try_for_each(|group| group.write_to(&mut writer))?;
    writer.finish()
}

/// Serves [`quorate_session::session::Op::ReadBackup`]. Blocks.
pub fn read(core: &Core, body: Bytes) -> Result<Vec<u8>, Failure> {
    let exports = &core.applier.links.exports;
    let mut body = Reader::new(body);
    let id = body.u64()?;
    let offset = body.u64()?;
    if offset == u64::MAX {
        drop(exports.remove(id));
        return Ok(Vec::new());
    }
    let mut stream = exports.take_file(id, offset)?;
    let piece = backup::cut_piece(&mut stream)?;
    if !piece.is_empty() {
        exports.keep(id, Kept::File(stream, offset + piece.len() as u64))?;
    }
    Ok(piece)
}

async fn save(core: &Arc<Core>, deadline: Instant, stream: Option<&Stream>) -> Outcome {
    snapshot_export::check_state(core)?;
    let links = match core.links() {
        Some(links) => links,
        None if stream.is_some() => return stream_undivided(core, deadline).await,
        None => return Err(Failure::invalid("This store has no partitions: its snapshot is its backup.")),
    };
    core.check_layout()?;
    let busy = |_| Failure::new(Code::Overloaded, "This server is taking a backup already; wait until it is done.");
    let _one_at_a_time = links.saving.try_lock().map_err(busy)?;
    let mut job = Job { core, deadline, counter: core.snapshots.backup.begin("backup", 0), stream: None };
    let mut saved = None;
    if stream.is_none() || !snapshot_export::must_stream(core).await? {
        saved = match job.at_one_moment().await {
            // The other servers may have far more data than this one.
            Err(failure) if failure.code == Code::Io && stream.is_some() => None,
            outcome => Some(outcome?),
        };
    }
    job.stream = stream;
    let (index, path) = match saved {
        Some(saved) => saved,
        None => job.at_one_moment().await?,
    };
    let mut answer = Vec::new();
    answer.put_u64_le(index);
    answer.put_slice(path.as_os_str().as_encoded_bytes());
    Ok(answer.into())
}

/// The state of group `number` that `server` keeps under `id`.
struct Export {
    number: u16,
    server: String,
    id: u64,
}

struct Job<'a> {
    core: &'a Arc<Core>,
    deadline: Instant,
    counter: Counter,
    /// Where the backup goes instead of a file.
    stream: Option<&'a Stream>,
}

impl Job<'_> {
    async fn at_one_moment(&self) -> Result<Saved, Failure> {
        let (names, named_groups) = parts::of_named_groups(self.core, self.deadline).await?;
        let mut last = Failure::not_leader();
        for pause_ms in PAUSES_MS {
            let map = self.map().await?;
            // No group is paused unless all of them work.
            let exports = try_join_all(groups(&map).map(|number| self.locate(number))).await?;
            let saved = tokio::select! {
                biased;
                saved = self.attempt(&map, &names, &exports, pause_ms) => saved,
                never = self.keep_open(&exports) => never,
            };
            let failure = match saved {
                Ok((index, writer)) => return Ok((index, blocking(move || finish(writer, named_groups)).await?)),
                Err(failure) => failure,
            };
            self.notify(&exports, Step::Close).await;
            if !calls::is_retryable(&failure) || self.stream.is_some_and(Stream::has_begun) {
                return Err(failure);
            }
            tracing::debug!("Starting the backup again: {failure}");
            last = failure;
            sleep(Duration::from_millis(pause_ms.into()) / 4).await;
        }
        Err(last)
    }

    async fn locate(&self, number: u16) -> Result<Export, Failure> {
        let id = random_u64()?;
        let (server, _) = self.ask_leader(number, || Request::Backup(number, id, Step::Check), CALL_TIMEOUT).await?;
        Ok(Export { number, server, id })
    }

    /// Returns the backup's index, and its writer, which still lacks the parts of the groups `names`.
    async fn attempt(
        &self,
        map: &Arc<Map>,
        names: &[String],
        exports: &[Export],
        pause_ms: u16,
    ) -> Result<(u64, backup::Writer), Failure> {
        if planted::is(Defect::BackupUnconfirmed) {
            for export in exports.chunks(1) {
                self.round(export, Step::Freeze { pause_ms }, CALL_TIMEOUT).await?;
                self.round(export, Step::Confirm, CALL_TIMEOUT).await?;
                sleep(calls::RETRY).await;
            }
        } else {
            self.round(exports, Step::Freeze { pause_ms }, CALL_TIMEOUT).await?;
            self.round(exports, Step::Confirm, CALL_TIMEOUT).await?;
        }
        let written = self.round(exports, Step::Write, self.left()).await?;
        let heads = written.iter().map(|head| decode(head)).collect::<Result<Vec<Head>, _>>()?;
        let frozen = heads.last().map(|root| Books::from_notes(&root.notes)).transpose()?;
        if frozen.and_then(|books| books.placed.map).is_none_or(|then| then.splits.published != map.splits.published) {
            return Err(Failure::new(Code::Unavailable, "A partition was split during the backup; take it again."));
        }
        let index = heads.iter().map(|head| head.index).fold(0, backup::add_index);
        let mut writer = match self.stream {
            Some(stream) => self.begin_stream(stream, map, names.to_vec(), index).await?,
            None => self.begin(map, names.to_vec()).await?,
        };
        for (export, head) in exports.iter().zip(heads) {
            writer = self.copy(export, head, writer).await?;
        }
        Ok((index, writer))
    }

    /// Waits for every answer even after a failure, so that no step can arrive after the next one.
    async fn round(&self, exports: &[Export], step: Step, within: Duration) -> Result<Vec<Bytes>, Failure> {
        let mut answers = Vec::new();
        for Export { number, server, id } in exports {
            answers.push(async move {
                let answer = calls::call(self.core, server, Request::Backup(*number, *id, step), within).await;
                answer.map_err(|failure| without(*number, &failure))
            });
        }
        join_all(answers).await.into_iter().collect()
    }

    /// A server that misses `step` lets its export expire.
    async fn notify(&self, exports: &[Export], step: Step) {
        if let Err(failure) = self.round(exports, step, self.core.call_timeout()).await {
            tracing::debug!("A server missed the backup step {step:?}: {failure}");
        }
    }

    async fn keep_open<Never>(&self, exports: &[Export]) -> Never {
        loop {
            sleep(IDLE / 6).await;
            self.notify(exports, Step::Renew).await;
        }
    }

    async fn begin(&self, map: &Arc<Map>, names: Vec<String>) -> Result<backup::Writer, Failure> {
        let dir = self.core.snapshots.directory();
        let map = map.clone();
        blocking(move || backup::Writer::begin(&dir, Some(&map), &names)).await
    }

    async fn begin_stream(
        &self,
        stream: &Stream,
        map: &Arc<Map>,
        names: Vec<String>,
        index: u64,
    ) -> Result<backup::Writer, Failure> {
        let id = random_u64()?;
        let (writer, reader) = pipe();
        let map = map.clone();
        self.core.applier.links.exports.keep(id, Kept::File(Box::new(reader), 0))?;
        *stream.pipe.lock() = Some(writer.clone());
        self.core.answer(stream.ticket, Ok(streamed(index, id)));
        blocking(move || backup::Writer::piped(writer, Some(&map), &names)).await
    }

    async fn copy(&self, from: &Export, mut head: Head, mut writer: backup::Writer) -> Result<backup::Writer, Failure> {
        if from.number == ROOT_GROUP {
            let mut books = Books::from_notes(&head.notes)?;
            books.placed.forget_servers();
            head.notes = books.to_notes()?;
        }
        writer = blocking(move || writer.head(&head).map(|()| writer)).await?;
        let mut offset = 0;
        loop {
            let piece = calls::call(self.core, &from.server, Request::Piece { id: from.id, offset }, CALL_TIMEOUT);
            let piece = piece.await.map_err(|failure| without(from.number, &failure))?;
            self.counter.add(piece.len());
            let len = piece.len() as u64;
            writer = blocking(move || writer.piece(&piece).map(|()| writer)).await?;
            if len == 0 {
                return Ok(writer);
            }
            offset += len;
        }
    }

    async fn map(&self) -> Result<Arc<Map>, Failure> {
        let give_up = Instant::now() + LEADER_TIMEOUT;
        loop {
            match calls::confirmed_map(self.core).await {
                Err(failure) if calls::is_retryable(&failure) && Instant::now() < give_up => sleep(calls::RETRY).await,
                map => return map.map_err(|failure| without(ROOT_GROUP, &failure)),
            }
        }
    }

    /// Returns the leader of group `number` and its answer.
    async fn ask_leader(
        &self,
        number: u16,
        request: impl Fn() -> Request,
        within: Duration,
    ) -> Result<(String, Bytes), Failure> {
        let core = self.core;
        let give_up = Instant::now() + LEADER_TIMEOUT;
        loop {
            let (answer, server) = match core.link(number) {
                None => {
                    let leader = core.leadership.borrow().leader_name().unwrap_or(&core.config.name).to_owned();
                    (calls::call(core, &leader, request(), within).await, leader)
                }
                Some(link) => {
                    let leader = timeout_at(give_up, calls::leader(link)).await;
                    let leader = leader.map_err(|_| without(number, &calls::no_leader(link)))?;
                    (calls::call_leader(core, link, &leader, request(), within).await, leader)
                }
            };
            match answer {
                Err(failure) if calls::is_retryable(&failure) && Instant::now() < give_up => sleep(calls::RETRY).await,
                answer => return Ok((server, answer.map_err(|failure| without(number, &failure))?)),
            }
        }
    }

    fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}

/// The groups of a backup, in the order of its parts.
fn groups(map: &Map) -> impl Iterator<Item = u16> + use<> {
    (1..=map.routes().partitions()).chain([ROOT_GROUP])
}

fn without(number: u16, failure: &Failure) -> Failure {
    let part =
        if number == ROOT_GROUP { "the keys that all servers have".into() } else { format!("partition {number}") };
    let code = if calls::is_retryable(failure) { Code::Unavailable } else { failure.code };
    Failure::new(code, format!("The backup failed at {part}; take it again. {failure}"))
}
