//! Reads a store's entries straight from the snapshots of its groups, as a cluster restored from them would serve them.
//!
//! Snapshots are sorted, so a scan streams them. Commands that are still to be applied run in a real, temporary store
//! ([`ScratchStore`]), whose own snapshot then supplies the keys that they can touch.

use std::collections::btree_map::Entry as Place;
use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{self, BufWriter, Read, Seek};
use std::iter::Peekable;
use std::path::Path;

use quorate_base::cluster_version::CLUSTER_VERSION;
use quorate_base::command::CommandId;
use quorate_base::error::Failure;
use quorate_base::limits::SCAN_BYTES_MAX;
use quorate_base::machine::Committed;
use quorate_base::meter::{Counter, Meter};

use crate::kv::op::{KeyRange, Keys, Span, TwoPhase, TxnId, Verdict};
use crate::kv::record::clock::{CLOCK, Clock};
use crate::kv::record::coordination::{COMMIT, Commit, INTENT, StoredIntent, parse};
use crate::kv::record::{DATA, Digest, EXPIRY, key_in};
use crate::kv::reshape::{Shape, reshape_snapshot};
use crate::kv::scratch::{ScratchStore, put_entry};
use crate::kv::snapshot::{Loaded, PayloadReader};

/// Opens the payload of a snapshot, from its beginning.
pub type OpenPayload = Box<dyn Fn() -> Result<Box<dyn Read + Send>, Failure> + Send>;

type Entries = Peekable<Box<dyn Iterator<Item = Result<Loaded, Failure>> + Send>>;

/// The snapshot of one group.
pub struct SavedGroup {
    open: OpenPayload,
    /// The keys that it supplies. It may have others, which a split has moved.
    owned: Span,
    revision: u64,
    clock: Clock,
    /// The size of its entries.
    bytes: u64,
    /// Its prepared transactions, with the keys that they lock.
    intents: Vec<(TxnId, Span)>,
    commits: Vec<(TxnId, Verdict)>,
}

impl SavedGroup {
    /// Reads and checks the whole `payload`, which `open` can repeat. Fails with `Corrupt`, `Io`.
    pub fn read(payload: &mut dyn Read, open: OpenPayload, owned: Span) -> Result<SavedGroup, Failure> {
        let payload = PayloadReader::begin(payload)?;
        let revision = payload.revision;
        let clock = Clock::default();
        let mut group = SavedGroup { open, owned, revision, clock, bytes: 0, intents: Vec::new(), commits: Vec::new() };
        for record in records(payload) {
            let Loaded { space, key, stored } = record?;
            match (space, key.as_slice()) {
                (DATA, _) => group.bytes += (key.len() + stored.len()) as u64,
                (EXPIRY, name) if name == CLOCK => group.clock = Clock::of(&Some(stored.into()))?,
                (EXPIRY, [INTENT, ..]) => {
                    let prepare = parse::<StoredIntent>(&stored)?.prepare;
                    group.intents.push((prepare.id, prepare.part.footprint().all));
                }
                (EXPIRY, [COMMIT, ..]) => {
                    let Commit { id, verdict, .. } = parse(&stored)?;
                    group.commits.push((id, verdict));
                }
                _ => {}
            }
        }
        Ok(group)
    }

    /// Finishes the intents that have a verdict, in a copy in `dir`, which takes over their keys. A restore would abort
    /// the other intents.
    fn finish(
        &mut self,
        verdicts: &BTreeMap<TxnId, Verdict>,
        dir: &Path,
        meter: &Meter,
    ) -> Result<Option<SavedGroup>, Failure> {
        let mut locked = Vec::new();
        let mut commands = Vec::new();
        for (id, keys) in &self.intents {
            let Some(&verdict) = verdicts.get(id) else { continue };
            locked.extend_from_slice(keys.ranges());
            let body = TwoPhase::Finish { id: *id, verdict, keep: false }.encode()?;
            let id = CommandId { node: 0, incarnation: 0, sequence: 0 };
            let index = self.revision + 1;
            let index = index + commands.len() as u64;
            // A later version refuses less, and what an earlier one has prepared has the same effect under it.
            let cluster_version = CLUSTER_VERSION;
            commands.push(Committed {
                id,
                local: false,
                index,
                term: 0,
                time_ms: 0,
                stamp_ms: None,
                cluster_version,
                seed: 0,
                body,
            });
        }
        if locked.is_empty() {
            return Ok(None);
        }
        let shape = Shape { owned: locked.into(), seals: Vec::new(), attempt: None };
        quorate_base::runtime::platform::create_private_dir(dir).map_err(unusable)?;
        let create = |path: &Path| File::create_new(path).map(BufWriter::new).map_err(unusable);
        let rewound = |file: BufWriter<File>| -> io::Result<File> {
            let mut file = file.into_inner()?;
            file.rewind().map(|()| file)
        };
        let path = dir.join("after");
        let counter = meter.begin("replay", 2 * self.bytes);
        let mut before = create(&dir.join("before"))?;
        let mut after = create(&path)?;
        reshape_snapshot(|| Ok(counter.wrap((self.open)()?)), self.revision, &shape, &mut before)?;
        let mut store = ScratchStore::create(&dir.join("store"))?;
        store.install(self.revision, &mut rewound(before).map_err(unusable)?)?;
        store.apply(&commands)?;
        store.write_to(&mut after)?;
        self.owned = self.owned.ranges().iter().flat_map(|range| shape.owned.remove_from(range.clone())).collect();
        let open: OpenPayload = Box::new(move || Ok(Box::new(File::open(&path).map_err(unusable)?)));
        SavedGroup::read(&mut rewound(after).map_err(unusable)?, open, shape.owned).map(Some)
    }

    fn entries(&self) -> Result<Entries, Failure> {
        let all = records(PayloadReader::begin((self.open)()?)?);
        let entries: Box<dyn Iterator<Item = Result<Loaded, Failure>> + Send> =
            Box::new(all.take_while(|record| !matches!(record, Ok(Loaded { space, .. }) if *space != DATA)));
        Ok(entries.peekable())
    }
}

fn unusable(error: io::Error) -> Failure {
    Failure::io("Using a temporary file", &error)
}

fn records<R: Read>(mut payload: PayloadReader<R>) -> impl Iterator<Item = Result<Loaded, Failure>> {
    let mut digest = Digest::default();
    std::iter::from_fn(move || {
        let record = payload.next(digest).transpose()?;
        Some(record.inspect(|record| _ = digest.enter(&key_in(record.space, &record.key), &record.stored)))
    })
}

/// The snapshots of all groups of a store, as of one moment.
pub struct SavedStore {
    groups: Vec<SavedGroup>,
    /// What is left of the current scan, ascending, each range with the position of its group.
    ranges: VecDeque<(KeyRange, usize)>,
    cursors: BTreeMap<usize, Entries>,
    counter: Option<Counter>,
}

impl SavedStore {
    /// Completes the transactions across `groups`, with files in the empty directory `scratch`. Fails with `Corrupt`,
    /// `Io`.
    pub fn of(mut groups: Vec<SavedGroup>, scratch: &Path, meter: &Meter) -> Result<SavedStore, Failure> {
        let verdicts: BTreeMap<TxnId, Verdict> = groups.iter().flat_map(|group| &group.commits).copied().collect();
        let mut copies = Vec::new();
        for (position, group) in groups.iter_mut().enumerate() {
            copies.extend(group.finish(&verdicts, &scratch.join(position.to_string()), meter)?);
        }
        groups.append(&mut copies);
        Ok(SavedStore { groups, ranges: VecDeque::new(), cursors: BTreeMap::new(), counter: None })
    }

    /// Starts a scan of the keys with `prefix`, in place of the current one.
    pub fn scan(&mut self, prefix: &[u8], meter: &Meter) {
        let wanted = Keys::Prefix(prefix).range();
        let mut ranges = Vec::new();
        let mut bytes = 0;
        for (position, group) in self.groups.iter().enumerate() {
            let foreign = Span::from(group.owned.remove_from(wanted.clone()));
            let supplied = foreign.remove_from(wanted.clone());
            bytes += if supplied.is_empty() { 0 } else { group.bytes };
            ranges.extend(supplied.into_iter().map(|range| (range, position)));
        }
        ranges.sort_by(|(one, _), (other, _)| one.from.cmp(&other.from));
        // Dropping a counter clears the meter, so the old one goes first.
        self.counter = None;
        (self.ranges, self.cursors, self.counter) = (ranges.into(), BTreeMap::new(), Some(meter.begin("read", bytes)));
    }

    /// The next page of the scan, see `Op::Export`. Fails with `Corrupt`, `Io`.
    pub fn page(&mut self) -> Result<Vec<u8>, Failure> {
        let mut page = vec![0];
        let mut read = 0;
        while read < SCAN_BYTES_MAX
            && let Some((range, position)) = self.ranges.front()
        {
            let group = &self.groups[*position];
            let position = *position;
            let cursor = match self.cursors.entry(position) {
                Place::Occupied(place) => place.into_mut(),
                Place::Vacant(place) => place.insert(group.entries()?),
            };
            let is_beyond = |entry: &Loaded| range.to.as_ref().is_some_and(|to| *to <= entry.key);
            let Some(entry) = cursor.next_if(|entry| !entry.as_ref().is_ok_and(is_beyond)).transpose()? else {
                self.ranges.pop_front();
                if self.ranges.iter().all(|(_, later)| *later != position) {
                    self.cursors.remove(&position);
                }
                continue;
            };
            read += entry.key.len() + entry.stored.len();
            if range.from <= entry.key {
                put_entry(&mut page, &entry.key, &entry.stored, group.clock)?;
            }
        }
        if let Some(counter) = &self.counter {
            counter.add(read);
        }
        page[0] = u8::from(!self.ranges.is_empty());
        Ok(page)
    }
}
