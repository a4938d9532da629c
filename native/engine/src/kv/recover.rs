//! Opens a store that may be damaged.
//!
//! sled never has the only copy, so a damaged store does not prevent a start: its directory is set aside for
//! inspection, and the store starts empty.

use std::collections::HashMap;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use sled::Batch;

use super::database;
use super::panics::panic_message;
use super::record::{DATA, Digest, EXPIRY, META, Meta, NOTE, NOTE_END, Phase, Record, TOTAL, TOTAL_END, fingerprint};
use super::seal;
use super::store::{Store, sync_dir};
use super::totals::Declared;
use crate::base::error::{Code, Failure};
use crate::base::limits::{KEPT_DATABASES_MAX, SET_ASIDE_MAX};
use crate::runtime::chance::wall_ms;

/// An open, intact store and its metadata.
pub(super) struct Recovered {
    pub store: Store,
    pub meta: Meta,
    /// Fingerprint of each note.
    pub notes: HashMap<Vec<u8>, u64>,
    pub declared: Declared,
    /// Why an earlier one was set aside.
    pub reset: Option<String>,
}

/// Opens or creates the store in `dir`; sets a damaged one aside. Fails with `Locked`, `Io`, and as [`replace`] does.
pub(super) fn open(dir: &Path, shares: u64) -> Result<Recovered, Failure> {
    fs::create_dir_all(dir).map_err(|error| Failure::io(format!("Making {}", dir.display()), &error))?;
    match attempt(dir, shares) {
        Err(Refusal { kept: true, .. }) => replace(dir, shares),
        Err(Refusal { failure, .. }) if matches!(failure.code, Code::Corrupt | Code::Internal) => {
            start_empty(dir, shares, &failure)
        }
        other => other.map_err(|refusal| refusal.failure),
    }
}

/// Sets aside the store in `dir`, which this process can never close, and creates an empty one. Fails with `Io`, and
/// with `Unavailable` after too many such failures.
pub(super) fn replace(dir: &Path, shares: u64) -> Result<Recovered, Failure> {
    if database::kept() > KEPT_DATABASES_MAX {
        let message = "sled failed too often. Restart this process to free the memory that sled still holds.";
        return Err(Failure::new(Code::Unavailable, message));
    }
    start_empty(dir, shares, &Failure::new(Code::Io, "sled could not write part of the store and cannot close it."))
}

fn start_empty(dir: &Path, shares: u64, damage: &Failure) -> Result<Recovered, Failure> {
    let aside = set_aside(dir)?;
    let reason = format!("{damage} The store was set aside as {}.", aside.display());
    tracing::error!("The key-value store in {} starts empty: {reason}", dir.display());
    fs::create_dir_all(dir).map_err(|error| Failure::io(format!("Making {}", dir.display()), &error))?;
    let recovered = attempt(dir, shares).map_err(|refusal| refusal.failure)?;
    Ok(Recovered { reset: Some(reason), ..recovered })
}

/// Why a store was not opened.
struct Refusal {
    failure: Failure,
    /// Its directory stays locked until the process ends.
    kept: bool,
}

fn attempt(dir: &Path, shares: u64) -> Result<Recovered, Refusal> {
    let sealed = seal::take(dir);
    let mut ending = None;
    let opened = catch_unwind(AssertUnwindSafe(|| {
        let store = Store::open(dir, shares)?;
        ending = Some(store.db.ending());
        load(store, sealed)
    }));
    let opened = opened.unwrap_or_else(|panic| {
        Err(Failure::new(Code::Corrupt, format!("sled panicked while opening: {}.", panic_message(panic.as_ref()))))
    });
    opened.map_err(|failure| Refusal { failure, kept: ending.is_some_and(|ending| ending.is_kept()) })
}

fn load(mut store: Store, sealed: bool) -> Result<Recovered, Failure> {
    let meta = store.load_meta()?;
    if meta.batches < store.durable_batches() {
        let (found, durable) = (meta.batches, store.durable_batches());
        let message = format!("sled has lost durable changes (found batch {found}, expected {durable}).");
        return Err(Failure::new(Code::Corrupt, message));
    }
    if meta.phase == Phase::Installing {
        tracing::warn!("The installation of a snapshot was interrupted, so the key-value store starts empty.");
        store.clear()?;
        let meta = Meta::default();
        store.commit(Batch::default(), &meta)?;
        return Ok(Recovered { store, meta, notes: HashMap::new(), declared: Declared::default(), reset: None });
    }
    let meta = store.finish_layers(meta)?;
    let notes = verify(&store, &meta, sealed)?;
    let declared = declared(&store)?;
    Ok(Recovered { store, meta, notes, declared, reset: None })
}

fn declared(store: &Store) -> Result<Declared, Failure> {
    let mut declared = Declared::default();
    for key in store.db.range([TOTAL]..[TOTAL_END]).keys() {
        let key = key.map_err(|error| store.db.read_failure("Reading the declared prefixes", &error))?;
        declared.get_or_insert(&key[1..], key.clone());
    }
    Ok(declared)
}

/// Reads every record; of a sealed store only the notes. Fails with `Corrupt` unless they match the digests of the
/// last batch.
fn verify(store: &Store, meta: &Meta, sealed: bool) -> Result<HashMap<Vec<u8>, u64>, Failure> {
    let (mut entries, mut noted, mut notes) = (Digest::default(), Digest::default(), HashMap::new());
    let items = if sealed { store.db.range([NOTE]..[NOTE_END]) } else { store.db.iter() };
    for item in items {
        let (key, stored) = item.map_err(|error| store.db.read_failure("Verifying the store", &error))?;
        match key.first() {
            Some(&(DATA | TOTAL | EXPIRY)) => {
                Record::parse(&stored)?;
                entries.enter(&key, &stored);
            }
            Some(&NOTE) => {
                let print = fingerprint(&key, &stored);
                noted.add(print);
                notes.insert(key[1..].to_vec(), print);
            }
            _ if key == META => {}
            _ => return Err(Failure::new(Code::Corrupt, "The store holds a record of an unknown kind.")),
        }
    }
    if sealed {
        entries = meta.entries;
    }
    if (entries, noted) != (meta.entries, meta.notes) {
        let (found, expected) = (entries.count, meta.entries.count);
        return Err(Failure::new(
            Code::Corrupt,
            format!("The store's records do not match its digest (found {found} entries, expected {expected})."),
        ));
    }
    Ok(notes)
}

fn set_aside(dir: &Path) -> Result<PathBuf, Failure> {
    let mut stamp = u128::from(wall_ms());
    let mut aside = aside_path(dir, stamp);
    while aside.exists() {
        stamp += 1;
        aside = aside_path(dir, stamp);
    }
    let io = |error| Failure::io(format!("Setting {} aside as {}", dir.display(), aside.display()), &error);
    fs::rename(dir, &aside).map_err(io)?;
    if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        sync_dir(parent).map_err(io)?;
        remove_older(dir, parent).map_err(io)?;
    }
    Ok(aside)
}

fn aside_path(dir: &Path, stamp: u128) -> PathBuf {
    let mut name = dir.as_os_str().to_owned();
    name.push(format!(".corrupt-{stamp}"));
    PathBuf::from(name)
}

/// Keeps repeated damage from filling the disk.
fn remove_older(dir: &Path, parent: &Path) -> std::io::Result<()> {
    let start = format!("{}.corrupt-", dir.file_name().unwrap_or_default().to_string_lossy());
    let mut kept = Vec::new();
    for item in fs::read_dir(parent)? {
        let item = item?;
        let stamp = item.file_name().to_str().and_then(|name| name.strip_prefix(&start)?.parse::<u128>().ok());
        kept.extend(stamp.map(|stamp| (stamp, item.path())));
    }
    kept.sort();
    kept.iter().rev().skip(SET_ASIDE_MAX).try_for_each(|(_, path)| fs::remove_dir_all(path))
}
