//! Opens a backup file for reading its keys, without restoring it.

use std::path::Path;

use quorate_base::error::Failure;
use quorate_base::meter::Meter;
use quorate_raft::snapshot::open_metered;
use quorate_session::partitions::{ROOT_GROUP, Routes};
use quorate_store::kv::op::{KeyRange, Span};
use quorate_store::kv::{OpenPayload, SavedGroup, SavedStore};

use crate::node::apply::bookkeeping::Books;
use crate::partitions::backup;

/// Checks all of `file` first, so that a damaged backup yields no key. `scratch` is an empty directory. Fails with
/// `Corrupt`, `Invalid`, `Refused` (a newer format), `Io`.
pub(super) fn open(file: &Path, scratch: &Path, meter: &Meter) -> Result<SavedStore, Failure> {
    let snapshot = open_metered(file, meter)?;
    let counter = meter.begin("store", snapshot.file.len);
    let mut groups = Vec::new();
    if let Some(contents) = backup::contents(&snapshot)? {
        backup::each_part(&snapshot, &contents, |number, part, state| {
            let open: OpenPayload = Box::new(move || Ok(Box::new(part.state()?)));
            groups.push(SavedGroup::read(&mut counter.wrap(state), open, owned(&contents.routes, number))?);
            Ok(())
        })?;
    } else if Books::from_notes(&snapshot.notes)?.placed.map.is_some_and(|map| map.routes().partitions() > 0) {
        return Err(Failure::invalid(format!(
            "{} is a snapshot that lacks the partitions of its store. Use a file that quorate backup wrote.",
            file.display()
        )));
    } else {
        let mut state = counter.wrap(snapshot.payload()?);
        let open: OpenPayload = Box::new(move || Ok(Box::new(snapshot.payload()?)));
        groups.push(SavedGroup::read(&mut state, open, owned(&Routes::undivided(), ROOT_GROUP))?);
    }
    drop(counter);
    SavedStore::of(groups, scratch, meter)
}

fn owned(routes: &Routes, group: u16) -> Span {
    let pieces = routes.between(b"", None).iter().filter(|piece| piece.owner == group);
    pieces.map(|piece| KeyRange { from: piece.from.clone(), to: piece.to.clone() }).collect()
}
