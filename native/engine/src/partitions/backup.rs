//! The backup of a node with partitions or named groups: a snapshot file whose payload is the snapshots of all its
//! groups.
//!
//! ```text
//! payload := part*                                     the partitions, the nodes' own group, the named groups
//! part    := head bytes · (piece bytes)* · 0 u32       a `Head` as postcard, then the state
//! ```
//!
//! The file's own header has only notes: the initial layout, the lineage after a split, and the names of the groups.
//! Its checksums cover everything, so it is checked like any snapshot. The *index* of such a backup is the sum of those
//! of its parts, without the named groups: the number of all writes. But see [`add_index`].

use std::io::{self, BufWriter, Read, Write};
use std::path::PathBuf;

use quorate_base::error::{Code, Failure};
use quorate_base::limits::BACKUP_PIECE_BYTES_MAX;
use quorate_base::machine::Notes;
use quorate_base::runtime::pipe::PipeWriter;
use quorate_raft::raft_types::SnapshotMeta;
use quorate_raft::snapshot::{OpenSnapshot, Payload, SnapshotDir, SnapshotWriter};
use quorate_session::config::check_group;
use quorate_session::partitions::map::Map;
use quorate_session::partitions::splits::Splits;
use quorate_session::partitions::{GROUP_PREFIX, Layout, ROOT_GROUP, Routes};
use serde::{Deserialize, Serialize};

const LAYOUT_KEY: &[u8] = b"backup of partitions";
const SPLITS_KEY: &[u8] = b"splits";
const GROUPS_KEY: &[u8] = b"named groups";

/// A snapshot's metadata.
#[derive(Debug, Serialize, Deserialize)]
pub struct Head {
    #[serde(with = "quorate_raft::raft_types::encoding")]
    pub meta: SnapshotMeta,
    pub index: u64,
    pub notes: Notes,
}

impl Head {
    /// The metadata of `snapshot`.
    pub fn of(snapshot: OpenSnapshot) -> Head {
        Head { meta: snapshot.meta, index: snapshot.index, notes: snapshot.notes }
    }
}

/// A backup that is being written; if dropped, it leaves nothing behind. Its functions fail with `Io`.
pub struct Writer(SnapshotWriter);

impl Writer {
    /// Begins a temporary file in `dir`, for the partitions in `map` and the named `groups`.
    pub fn begin(dir: &SnapshotDir, map: Option<&Map>, groups: &[String]) -> Result<Writer, Failure> {
        dir.create(&SnapshotMeta::default(), 0, &Writer::notes(map, groups)?).map(Writer)
    }

    /// Begins to send the bytes of that file to `pipe`.
    pub(crate) fn piped(pipe: PipeWriter, map: Option<&Map>, groups: &[String]) -> Result<Writer, Failure> {
        SnapshotWriter::piped(pipe, &SnapshotMeta::default(), 0, &Writer::notes(map, groups)?).map(Writer)
    }

    fn notes(map: Option<&Map>, groups: &[String]) -> Result<Notes, Failure> {
        let mut notes = Vec::new();
        if let Some(map) = map {
            notes.push((LAYOUT_KEY.to_vec(), encode(&map.layout)?));
            if map.splits != Splits::default() {
                notes.push((SPLITS_KEY.to_vec(), encode(&(map.splits.began_undivided, &map.splits.published))?));
            }
        }
        if !groups.is_empty() {
            notes.push((GROUPS_KEY.to_vec(), encode(&groups)?));
        }
        Ok(notes)
    }

    /// Begins the next part.
    pub fn head(&mut self, head: &Head) -> Result<(), Failure> {
        self.piece(&encode(head)?)
    }

    /// Adds to the state of the current part; an empty piece ends it. Also fails with `TooLarge`.
    pub fn piece(&mut self, piece: &[u8]) -> Result<(), Failure> {
        if piece.len() > BACKUP_PIECE_BYTES_MAX {
            return Err(Failure::new(Code::TooLarge, format!("A piece of the backup has {} bytes.", piece.len())));
        }
        let written = self.0.write_all(&(piece.len() as u32).to_le_bytes()).and_then(|()| self.0.write_all(piece));
        written.map_err(|error| Failure::io("Writing a backup", &error))
    }

    /// Adds a whole part, whose state `write` produces. Also fails as that does.
    pub fn part(
        &mut self,
        head: &Head,
        write: impl FnOnce(&mut dyn Write) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.head(head)?;
        let mut state = BufWriter::with_capacity(BACKUP_PIECE_BYTES_MAX, Pieces(self));
        write(&mut state)?;
        state.flush().map_err(|error| Failure::io("Writing a backup", &error))?;
        drop(state);
        self.piece(&[])
    }

    /// The path of the complete file, which the caller deletes.
    pub fn finish(self) -> Result<PathBuf, Failure> {
        self.0.finish_apart()
    }
}

/// Writes the state of the current part.
struct Pieces<'a>(&'a mut Writer);

impl Write for Pieces<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let piece = &data[..data.len().min(BACKUP_PIECE_BYTES_MAX)];
        if !piece.is_empty() {
            self.0.piece(piece)?;
        }
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The next piece of `state`; empty at its end. Fails with `Corrupt`, `Io`.
pub fn cut_piece(state: &mut impl Read) -> Result<Vec<u8>, Failure> {
    let mut piece = Vec::new();
    state.take(BACKUP_PIECE_BYTES_MAX as u64).read_to_end(&mut piece).map_err(unreadable)?;
    Ok(piece)
}

/// Which parts a backup has.
pub struct Contents {
    /// The layout that its servers must be configured with.
    pub configured: Option<Layout>,
    pub routes: Routes,
    /// The named groups, in the order of their parts.
    pub groups: Vec<String>,
}

impl Contents {
    /// The end of a sentence about the backup.
    pub fn describe(&self) -> String {
        let partitions = self.routes.partitions();
        match &self.configured {
            None if partitions == 0 => String::new(),
            Some(layout) if layout.partitions() == partitions => format!(", {layout}"),
            Some(layout) => format!(", {partitions} partitions, created with {layout}"),
            None => format!(", {partitions} partitions, created without partition options"),
        }
    }
}

/// The contents of `backup`; `None` if it is a plain snapshot. Fails with `Corrupt`.
pub fn contents(backup: &OpenSnapshot) -> Result<Option<Contents>, Failure> {
    let note = |wanted: &[u8]| backup.notes.iter().find(|(key, _)| key == wanted).map(|(_, stored)| stored);
    let groups = note(GROUPS_KEY).map(|stored| group_names(stored)).transpose()?.unwrap_or_default();
    let Some(stored) = note(LAYOUT_KEY) else {
        return Ok((!groups.is_empty()).then(|| Contents { configured: None, routes: Routes::undivided(), groups }));
    };
    let layout: Layout = postcard::from_bytes(stored).map_err(damaged)?;
    layout.validate().map_err(damaged)?;
    let mut splits = Splits::default();
    if let Some(stored) = note(SPLITS_KEY) {
        (splits.began_undivided, splits.published) = postcard::from_bytes(stored).map_err(damaged)?;
    }
    let map = Map { epoch: 0, layout, partitions: Vec::new(), draining: [].into(), splits };
    Ok(Some(Contents { configured: map.configured().cloned(), routes: map.routes(), groups }))
}

/// The names become paths in a restore, so they are checked.
fn group_names(stored: &[u8]) -> Result<Vec<String>, Failure> {
    let names: Vec<String> = postcard::from_bytes(stored).map_err(damaged)?;
    match names.iter().find(|name| check_group(name).is_err() || name.starts_with(GROUP_PREFIX)) {
        Some(name) => Err(damaged(format!("{name:?} is not the name of a group"))),
        None => Ok(names),
    }
}

/// The head and the state of group `number` in `backup`. Fails with `Corrupt`, `Io`.
pub fn part(backup: &OpenSnapshot, contents: &Contents, number: u16) -> Result<(Head, impl Read + use<>), Failure> {
    let mut payload = backup.payload()?;
    for _ in 0..if number == ROOT_GROUP { contents.routes.partitions() } else { number - 1 } {
        read_head(&mut payload)?;
        copy_state(&mut payload, &mut io::sink())?;
    }
    let head = read_head(&mut payload)?;
    Ok((head, State::begin(payload)?))
}

/// Where the state of one group begins in a backup.
pub struct Part(Payload);

impl Part {
    /// The state, without reading the parts before it. Fails with `Corrupt`, `Io`.
    pub fn state(&self) -> Result<impl Read + Send + use<>, Failure> {
        State::begin(self.0.clone())
    }
}

/// Calls `visit` with the number, the position and the state of each numbered group in `backup`; it must read the
/// state to its end. Fails as `visit` does, and with `Corrupt`, `Io`.
pub fn each_part(
    backup: &OpenSnapshot,
    contents: &Contents,
    mut visit: impl FnMut(u16, Part, &mut dyn Read) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut payload = backup.payload()?;
    for number in (1..=contents.routes.partitions()).chain([ROOT_GROUP]) {
        read_head(&mut payload)?;
        let part = Part(payload.clone());
        visit(number, part, &mut State::begin(&mut payload)?)?;
    }
    Ok(())
}

/// Reads the state of one part.
struct State<R> {
    piece: io::Cursor<Vec<u8>>,
    payload: R,
}

impl<R: Read> State<R> {
    fn begin(mut payload: R) -> Result<State<R>, Failure> {
        Ok(State { piece: io::Cursor::new(read_piece(&mut payload)?), payload })
    }
}

impl<R: Read> Read for State<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let len = self.piece.get_ref().len() as u64;
        if len > 0 && self.piece.position() == len {
            self.piece = io::Cursor::new(read_piece(&mut self.payload)?);
        }
        self.piece.read(out)
    }
}

/// The index of `backup`, and that of each of its named groups. Reads all of it. Fails with `Corrupt`, `Io`.
pub fn indexes(backup: &OpenSnapshot, contents: &Contents) -> Result<(u64, Vec<u64>), Failure> {
    let mut payload = backup.payload()?;
    let mut next = || {
        let head = read_head(&mut payload)?;
        copy_state(&mut payload, &mut io::sink()).map(|()| head.index)
    };
    let index = (0..=contents.routes.partitions()).try_fold(0_u64, |sum, _| next().map(|part| add_index(sum, part)))?;
    Ok((index, contents.groups.iter().map(|_| next()).collect::<Result<_, _>>()?))
}

/// The index of a backup with one more `part`. After a restore, indexes no longer count writes and their sum could
/// exceed 2^53, so the highest one stands for all.
pub fn add_index(index: u64, part: u64) -> u64 {
    const WRITES_MAX: u64 = 1 << 46;
    if index.max(part) < WRITES_MAX { index + part } else { index.max(part) }
}

/// Makes the next part of `payload` the snapshot of `dir`, durably. Fails with `Corrupt`, `Io`.
pub fn unpack_part(payload: &mut impl Read, dir: &SnapshotDir) -> Result<(), Failure> {
    stage_part(payload, dir)?.finish().map(drop)
}

/// [`unpack_part`], except that the caller finishes the snapshot.
pub fn stage_part(payload: &mut impl Read, dir: &SnapshotDir) -> Result<SnapshotWriter, Failure> {
    let head = read_head(payload)?;
    let mut snapshot = dir.create(&head.meta, head.index, &head.notes)?;
    copy_state(payload, &mut snapshot)?;
    Ok(snapshot)
}

fn read_head(payload: &mut impl Read) -> Result<Head, Failure> {
    postcard::from_bytes(&read_piece(payload)?).map_err(damaged)
}

fn copy_state(payload: &mut impl Read, out: &mut impl Write) -> Result<(), Failure> {
    loop {
        let piece = read_piece(payload)?;
        if piece.is_empty() {
            return Ok(());
        }
        out.write_all(&piece).map_err(|error| Failure::io("Writing a snapshot", &error))?;
    }
}

fn read_piece(payload: &mut impl Read) -> Result<Vec<u8>, Failure> {
    let mut len = [0; 4];
    payload.read_exact(&mut len).map_err(unreadable)?;
    let len = u32::from_le_bytes(len) as usize;
    if len > BACKUP_PIECE_BYTES_MAX {
        return Err(damaged("a piece has an impossible length"));
    }
    let mut piece = vec![0; len];
    payload.read_exact(&mut piece).map_err(unreadable)?;
    Ok(piece)
}

fn encode(value: &impl Serialize) -> Result<Vec<u8>, Failure> {
    postcard::to_stdvec(value).map_err(|error| Failure::internal(format!("Cannot encode a backup: {error}")))
}

fn unreadable(error: io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => damaged("it ends too early"),
        _ => Failure::io("Reading a snapshot", &error),
    }
}

fn damaged(why: impl std::fmt::Display) -> Failure {
    Failure::new(Code::Corrupt, format!("The backup is damaged ({why}); use another."))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use quorate_fuzz::{Allowance, fuzz};
    use quorate_raft::snapshot::open_whole;

    use super::*;

    /// The payload of a backup with one part.
    fn packed(dir: &SnapshotDir, mut state: &[u8]) -> Vec<u8> {
        let partitioned = Layout { replicas: 3, split_keys: vec![b"m".into()], everywhere: Vec::new() };
        let map = quorate_session::partitions::placement::first(&partitioned, &["a".into()], &[].into());
        let mut writer = Writer::begin(dir, Some(&map), &[]).unwrap();
        writer.head(&Head { meta: SnapshotMeta::default(), index: 7, notes: vec![(vec![1], vec![2])] }).unwrap();
        while !state.is_empty() {
            writer.piece(&cut_piece(&mut state).unwrap()).unwrap();
        }
        writer.piece(&[]).unwrap();
        let backup = open_whole(&writer.finish().unwrap()).unwrap();
        assert_eq!(contents(&backup).unwrap().unwrap().configured, Some(partitioned));
        io::BufReader::new(backup.payload().unwrap()).bytes().map(Result::unwrap).collect()
    }

    #[test]
    fn a_part_comes_back_whole_or_not_at_all() {
        for len in [0, 1, BACKUP_PIECE_BYTES_MAX, BACKUP_PIECE_BYTES_MAX + 1] {
            let root = tempfile::tempdir().unwrap();
            let dir = SnapshotDir::open(root.path()).unwrap();
            let state: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
            let payload = packed(&dir, &state);
            let short = unpack_part(&mut &payload[..payload.len() - 1], &dir);
            assert_eq!(short.unwrap_err().code, Code::Corrupt);
            assert!(dir.latest().unwrap().is_none(), "neither a backup nor half a part is the node's snapshot");

            unpack_part(&mut payload.as_slice(), &dir).unwrap();
            let snapshot = dir.latest().unwrap().unwrap();
            let mut found = Vec::new();
            snapshot.payload().unwrap().read_to_end(&mut found).unwrap();
            assert!(found == state && contents(&snapshot).unwrap().is_none());
            assert_eq!((snapshot.index, snapshot.notes), (7, vec![(vec![1], vec![2])]));
        }
    }

    #[test]
    fn the_index_of_restored_partitions_stays_exact_in_javascript() {
        assert_eq!([3, 4, 5].into_iter().fold(0, add_index), 12);
        assert_eq!((0..=64).map(|writes| (1 << 50) + writes).fold(0, add_index), (1 << 50) + 64);
    }

    #[test]
    fn fuzz_the_backup_of_partitions() {
        let root = tempfile::tempdir().unwrap();
        let dir = SnapshotDir::open(root.path()).unwrap();
        let allowance = Allowance { fixed: 4 << 20, per_byte: 64 };
        fuzz("backup of partitions", &[packed(&dir, b"state")], &[], allowance, |input| {
            drop(unpack_part(&mut &input[..], &dir));
        });
    }
}
