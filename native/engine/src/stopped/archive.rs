//! A stopped node's data directory as a session: shows its history, checks it, and bootstraps a new cluster from it.
//!
//! No node can use the directory from the first request that reads it until the session is closed.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use parking_lot::Mutex;
use quorate_base::codec::{Reader, put_bytes};
use quorate_base::datadir::confirm_copy;
use quorate_base::edn::Edn;
use quorate_base::error::Failure;
use quorate_base::meter::{Meter, Phase};
use quorate_raft::consensus::log::OfflineLog;
use quorate_raft::raft_types::Entry;
use quorate_raft::snapshot::{Older, open_metered};
use quorate_session::partitions::hex;
use quorate_session::session::{Kind, Op, Polled, Queue, Session};
use quorate_store::kv::SavedStore;

use crate::node::apply::history::{self, Source};
use crate::partitions::backup;
use crate::stopped::offline::{Offline, Part};
use crate::stopped::{describe, export, recovery};

/// A page ends with the first log entry that brings it to this size.
const PAGE_BYTES: usize = 1 << 20;

struct Archive {
    dir: PathBuf,
    opened: Mutex<Option<Arc<Opened>>>,
    saved: Mutex<Option<SavedStore>>,
    meter: Meter,
}

struct Opened {
    offline: Offline,
    log: OfflineLog,
}

/// A session for the data directory `dir`. Its requests fail with `Locked` while a node uses the directory, `Invalid`
/// when it is no data directory, `Corrupt` and `Io`.
pub fn open(dir: &Path) -> Arc<dyn Session> {
    let (opened, saved, meter) = Default::default();
    Arc::new(Archive { dir: dir.to_path_buf(), opened, saved, meter })
}

impl Archive {
    fn opened(&self) -> Result<Arc<Opened>, Failure> {
        let mut opened = self.opened.lock();
        if let Some(opened) = &*opened {
            return Ok(opened.clone());
        }
        let offline = Offline::open(&self.dir)?;
        let log = offline.log()?;
        Ok(opened.insert(Arc::new(Opened { offline, log })).clone())
    }

    /// See [`Op::Export`].
    fn export(&self, body: Bytes) -> Result<Vec<u8>, Failure> {
        let mut saved = self.saved.lock();
        let mut reader = Reader::new(body);
        // Taken, so that no page can follow a failure.
        let mut store = saved.take();
        if reader.remaining() > 0 {
            let scratch = reader.bytes()?;
            let prefix = reader.bytes()?;
            let opened = store.take().map_or_else(|| export::open(&self.dir, path(&scratch)?, &self.meter), Ok)?;
            store.insert(opened).scan(&prefix, &self.meter);
        }
        let mut store = store.ok_or_else(|| Failure::invalid("No export is in progress."))?;
        let page = store.page()?;
        *saved = Some(store);
        Ok(page)
    }
}

impl Source for Opened {
    fn begins(&self) -> u64 {
        self.log.purged().map_or(0, |purged| purged.index + 1)
    }

    fn ends(&self) -> u64 {
        self.log.committed().map_or(0, |committed| committed.index + 1).min(self.log.range().1)
    }

    fn entries(&self, first: u64, end: u64) -> Result<Vec<Entry>, Failure> {
        (first..end).map(|index| self.log.entry(index).map(|(entry, ..)| entry)).collect()
    }

    fn older(&self) -> Result<Vec<Older>, Failure> {
        self.offline.snapshots()
    }
}

impl Opened {
    /// See [`Op::Describe`].
    fn describe(&self, body: Bytes) -> Result<Vec<u8>, Failure> {
        let mut reader = Reader::new(body);
        let from = reader.u64()?;
        let to = reader.u64()?;
        let (first, end) = self.log.range();
        let end = to.saturating_add(1).min(end);
        let mut next = from.max(first);
        let mut text = String::new();
        let store = self.offline.has_store();
        while next < end && text.len() < PAGE_BYTES {
            text += &describe::entry(&self.log.entry(next)?.0, store)?;
            next += 1;
        }
        let mut answer = Vec::with_capacity(text.len() + 8);
        answer.put_u64_le(if next < end { next } else { 0 });
        answer.extend_from_slice(text.as_bytes());
        Ok(answer)
    }
}

/// What a backup has: first the node's own data, then each named group.
fn backup(file: &Path, meter: &Meter) -> Vec<Part> {
    let parts = open_metered(file, meter).and_then(|open| {
        let own = |index: u64, layout: &str| Part {
            name: "backup".into(),
            found: Ok(format!("index {index}, {} bytes{layout}", open.file.len)),
        };
        let Some(contents) = backup::contents(&open)? else { return Ok(vec![own(open.index, "")]) };
        let (index, indexes) = backup::indexes(&open, &contents)?;
        let group = |(name, index)| Part { name: format!("{name}/backup"), found: Ok(format!("index {index}")) };
        let groups = contents.groups.iter().zip(indexes).map(group);
        Ok([own(index, &contents.describe())].into_iter().chain(groups).collect())
    });
    parts.unwrap_or_else(|failure| vec![Part { name: "backup".into(), found: Err(failure) }])
}

/// See [`Op::Parameters`].
fn backup_layout(file: &Path, meter: &Meter) -> Result<Vec<u8>, Failure> {
    let layout = backup::contents(&open_metered(file, meter)?)?.and_then(|contents| contents.configured);
    let edn = Edn::map().with(layout, |edn, layout| {
        let split_keys: Vec<String> = layout.split_keys.iter().map(|key| hex(key)).collect();
        edn.raw("replicas", layout.replicas).texts("split-keys", &split_keys)
    });
    Ok(edn.end().into_bytes())
}

/// See [`Op::Verify`].
fn encode(parts: &[Part]) -> Vec<u8> {
    let mut out = Vec::new();
    out.put_u32_le(parts.len() as u32);
    for Part { name, found } in parts {
        out.put_u8(found.is_ok().into());
        put_bytes(&mut out, name.as_bytes());
        let sentence = found.as_ref().map_or_else(|failure| failure.message.clone(), Clone::clone);
        put_bytes(&mut out, sentence.as_bytes());
    }
    out
}

fn revision(field: &[u8]) -> Result<Option<u64>, Failure> {
    if field.is_empty() {
        return Ok(None);
    }
    let bytes = field.try_into().map_err(|_| Failure::invalid("A revision must have eight bytes."))?;
    Ok(Some(u64::from_le_bytes(bytes)))
}

fn path(body: &[u8]) -> Result<&Path, Failure> {
    std::str::from_utf8(body).map(Path::new).map_err(|_| Failure::invalid("The path is not UTF-8."))
}

impl Session for Archive {
    fn submit(&self, _: Kind, _: Bytes, _: Duration) -> Result<u64, Failure> {
        Err(Failure::invalid("This is the data directory of a stopped node, which takes no requests."))
    }

    fn poll(&self, _: Queue, _: &mut [u8], _: u64, _: Duration) -> Polled {
        Polled::Closed
    }

    fn control(&self, op: Op, body: Bytes) -> Result<Vec<u8>, Failure> {
        match op {
            Op::History => history::page(&*self.opened()?, body),
            Op::StateBefore => history::state_before(&*self.opened()?, body),
            // A damaged log is one of the things that it finds.
            Op::Verify if self.dir.is_file() => Ok(encode(&backup(&self.dir, &self.meter))),
            Op::Verify => Ok(encode(&Offline::open(&self.dir)?.metered(&self.meter).verify(path(&body)?))),
            Op::Parameters if self.dir.is_file() => backup_layout(&self.dir, &self.meter),
            Op::Describe => self.opened()?.describe(body),
            Op::Recover => {
                let opened = self.opened()?;
                let revision = revision(body.get(1..).unwrap_or_default())?;
                let flag = |bit: u8| body.first().is_some_and(|flags| flags & bit != 0);
                let accepted = recovery::Losses { missing_partitions: flag(2), moved_keys: flag(4) };
                match flag(1) {
                    true => recovery::recover_accepting(&self.dir, &opened.offline, &opened.log, accepted, revision),
                    false => recovery::recover(&self.dir, &opened.offline, &opened.log, false, revision),
                }
            }
            Op::Restore => {
                let mut fields = body.splitn(2, |byte| *byte == 0);
                let backup = path(fields.next().unwrap_or_default())?;
                let revision = revision(fields.next().unwrap_or_default())?;
                Ok(recovery::restore_metered(backup, &self.dir, revision, &self.meter)?.to_le_bytes().to_vec())
            }
            Op::Export => self.export(body),
            Op::Progress => Ok(Phase::edn(self.meter.read())),
            Op::ConfirmCopy => Ok(vec![confirm_copy(&self.dir)?.into()]),
            _ => Err(Failure::invalid(
                "This is the data directory of a stopped node; it can only be read, checked and recovered.",
            )),
        }
    }

    fn close(&self) {
        self.opened.lock().take();
        self.saved.lock().take();
    }
}
