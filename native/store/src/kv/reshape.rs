//! Fits the snapshot of a recovered partition to the partition map, which it may be older or newer than. It may also
//! come from the group that had the keys before a split.

use std::collections::BTreeMap;
use std::io::{Read, Write};

use quorate_base::error::Failure;

use crate::kv::op::{ImportPhase, ImportState, KeyRange, Keys, QUEUES, Seal, Span};
use crate::kv::record::clock::{CLOCK, Clock};
use crate::kv::record::coordination::{
    ABORT_EPOCH, CHANGE, CHILD, Child, FENCE, FRAGMENT, INTENT, SEAL, StoredIntent, TRACKING, TRACKING_HEALTH,
    Tracking, WAITERS, parse, seal_key, store,
};
use crate::kv::record::mark::{AT, MARK_BYTES, PRESENT, UNTIL, WITH};
use crate::kv::record::{DATA, Digest, EXPIRY, Record, SharedBytes, TOTAL, key_in};
use crate::kv::snapshot::{Loaded, MAGIC, PayloadReader, put_chunk, put_end, renumber_snapshot};

// Kinds of records in the expiry keyspace, see `commands::expiry`.
const SESSION: u8 = 3;
const FIRST_TIMER: u8 = 6;
const LAST_TIMER: u8 = 7;
const LAST_OF_QUEUES: u8 = 9;

/// What the map says about a partition.
pub struct Shape {
    /// Its keys; none for the child of an unpublished split.
    pub owned: Span,
    /// The keys that it has given up, each with the revision of their seal.
    pub seals: Vec<(Span, u64)>,
    /// The attempt of its unpublished split.
    pub attempt: Option<u64>,
}

/// The payload of an empty store.
pub fn empty_snapshot(revision: u64) -> Vec<u8> {
    let mut payload = [&MAGIC[..], &revision.to_le_bytes()].concat();
    put_end(&mut payload, Digest::default());
    payload
}

/// [`renumber_snapshot`] for a partition with this `shape`. Reads the payload twice. Fails with `Corrupt`, `Io`.
pub fn reshape_snapshot<R: Read>(
    open: impl Fn() -> Result<R, Failure>,
    revision: u64,
    shape: &Shape,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let writing = |error| Failure::io("Writing a snapshot", &error);
    let mut edits = Edits::new(shape, revision)?;
    each_record(&mut open()?, |key, stored| edits.note(&key, &stored))?;
    if shape.owned.ranges().is_empty() {
        // A partial copy may have writes that the parent has lost. An active child's publication was lost instead.
        return match edits.was_active {
            true => renumber_snapshot(&mut open()?, revision, out),
            false => out.write_all(&empty_snapshot(revision)).map_err(writing),
        };
    }
    let mut buffer = [&MAGIC[..], &revision.to_le_bytes()].concat();
    let mut digest = Digest::default();
    let mut put = |(key, stored): (Vec<u8>, SharedBytes)| {
        put_chunk(&mut buffer, &[(key.into(), stored)], &mut digest)?;
        out.write_all(buffer.drain(..).as_slice()).map_err(writing)
    };
    let mut added = std::mem::take(&mut edits.added).into_iter().peekable();
    each_record(&mut open()?, |key, stored| {
        std::iter::from_fn(|| added.next_if(|(next, _)| *next < key)).try_for_each(&mut put)?;
        edits.rewrite(&key, stored)?.map_or(Ok(()), |stored| put((key, stored)))
    })?;
    added.try_for_each(put)?;
    put_end(&mut buffer, digest);
    out.write_all(&buffer).map_err(writing)
}

pub(super) fn each_record(
    input: &mut dyn Read,
    mut visit: impl FnMut(Vec<u8>, SharedBytes) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut payload = PayloadReader::begin(input)?;
    let mut digest = Digest::default();
    while let Some(Loaded { space, key, stored }) = payload.next(digest)? {
        let key = key_in(space, &key);
        digest.enter(&key, &stored);
        visit(key, stored.into())?;
    }
    Ok(())
}

struct Edits<'a> {
    shape: &'a Shape,
    revision: u64,
    /// By stored key. [`Edits::rewrite`] drops the records that these replace.
    added: BTreeMap<Vec<u8>, SharedBytes>,
    dropped_deadlines: u64,
    /// The snapshot has the change log of the running split.
    keeps_changes: bool,
    was_active: bool,
}

impl Edits<'_> {
    fn new(shape: &Shape, revision: u64) -> Result<Edits<'_>, Failure> {
        let state = ImportState { phase: ImportPhase::Active, ..ImportState::default() };
        let mut added = BTreeMap::from([
            (vec![EXPIRY, CHILD], store(&Child { state, ..Child::default() })?),
            // Lost entries may have aborted any transaction that is still undecided.
            (vec![EXPIRY, ABORT_EPOCH], store(&revision)?),
        ]);
        for (position, (span, revision)) in shape.seals.iter().cloned().enumerate() {
            let seal = Seal { attempt: 0, span, revision, purged: true, next_purged: Vec::new() };
            added.insert(key_in(EXPIRY, &seal_key(position)), store(&seal)?);
        }
        Ok(Edits { shape, revision, added, dropped_deadlines: 0, keeps_changes: false, was_active: false })
    }

    /// The first pass.
    fn note(&mut self, key: &[u8], stored: &SharedBytes) -> Result<(), Failure> {
        let [EXPIRY, kind, id @ ..] = key else { return Ok(()) };
        let running = self.shape.attempt;
        match *kind {
            AT | UNTIL | FIRST_TIMER..=LAST_TIMER => self.dropped_deadlines += u64::from(!self.keeps(key, stored)?),
            // An unfinished import has ephemeral keys without their session. An expired one deletes them.
            WITH if self.keeps(key, stored)? => {
                self.added.insert([&[EXPIRY, SESSION], &id[..MARK_BYTES - 1]].concat(), SharedBytes::from(&PRESENT));
            }
            SESSION => drop(self.added.remove(key)),
            SEAL if running == Some(parse::<Seal>(stored)?.attempt) => {
                let seal = Seal { purged: false, next_purged: Vec::new(), ..parse(stored)? };
                self.added.insert(key_in(EXPIRY, &seal_key(self.shape.seals.len())), store(&seal)?);
            }
            TRACKING if running == Some(parse::<Tracking>(stored)?.attempt) => {
                self.keeps_changes = true;
                self.added.insert(key.to_vec(), stored.clone());
            }
            CHILD => self.was_active = parse::<Child>(stored)?.state.phase == ImportPhase::Active,
            _ => {}
        }
        Ok(())
    }

    fn keeps(&self, key: &[u8], stored: &[u8]) -> Result<bool, Failure> {
        let owned = &self.shape.owned;
        let owns = |range: &KeyRange| owned.remove_from(range.clone()).is_empty();
        Ok(match key {
            [DATA, key @ ..] => owned.contains(key),
            [TOTAL, prefix @ ..] => owns(&Keys::Prefix(prefix).range()),
            [EXPIRY, AT | WITH | UNTIL, ..] => key.get(1 + MARK_BYTES..).is_some_and(|key| owned.contains(key)),
            [EXPIRY, FIRST_TIMER..=LAST_OF_QUEUES, ..] => owned.touches(Keys::Prefix(QUEUES)),
            [EXPIRY, TRACKING_HEALTH | CHANGE, ..] => self.keeps_changes,
            [EXPIRY, INTENT, ..] => {
                parse::<StoredIntent>(stored)?.prepare.part.footprint().all.ranges().iter().all(owns)
            }
            [EXPIRY, SEAL | TRACKING | CHILD | ABORT_EPOCH | FRAGMENT | FENCE | WAITERS, ..] => false,
            _ => true,
        })
    }

    /// The second pass: the record's new value, if it stays.
    fn rewrite(&self, key: &[u8], stored: SharedBytes) -> Result<Option<SharedBytes>, Failure> {
        if !self.keeps(key, &stored)? {
            return Ok(None);
        }
        let is_foreign = |requeue_key: &[u8]| !requeue_key.is_empty() && !self.shape.owned.contains(requeue_key);
        Ok(Some(match key {
            [TOTAL, ..] => Record { create: self.revision, modified: self.revision, ..Record::parse(&stored)? }
                .store(&mut Vec::new()),
            [EXPIRY, AT | WITH | UNTIL, ..] if stored.strip_prefix(&PRESENT).is_some_and(is_foreign) => {
                (&PRESENT).into()
            }
            [EXPIRY, name @ ..] if name == CLOCK => {
                let clock = Clock::of(&Some(stored))?;
                // A group from a backup counts its terms anew, and its first leader must still grant a grace period.
                Clock { timed: clock.timed.saturating_sub(self.dropped_deadlines), term: 0, ..clock }.store()
            }
            _ => stored,
        }))
    }
}
