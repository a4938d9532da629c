//! The node file's metadata besides the identity. Older releases skip unknown fields and drop them when they rewrite
//! the file, so the metadata is never older than the rest of the directory.

use std::fmt::Write;
use std::fs::File;
use std::time::UNIX_EPOCH;

use crate::runtime::platform;

/// Facts about the directory itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    /// Format of the directory; 0 before anything was stored.
    pub format: u32,
    /// The kind of state machine, as a noun.
    pub machine: Option<String>,
    /// The identity of the LOCK file at the node's last start.
    pub place: Option<FileId>,
    /// Whether the node was shut down cleanly since.
    pub closed: bool,
    /// The copy that the operator has confirmed to be up to date.
    pub confirmed: Option<FileId>,
    /// The node had to take a new id on a copy. Kept until it has joined and all its groups have run since.
    pub rejoined: bool,
}

/// Distinguishes a directory from its copies: the file LOCK is never replaced, and a copy of it is another file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileId {
    inode: u64,
    /// Nanoseconds since 1970; 0 if the file system does not report it. Inode numbers alone repeat on a new disk.
    born: u64,
}

impl FileId {
    /// The identity of the file `lock`. Fails with the operating system's error.
    pub fn of(lock: &File) -> std::io::Result<FileId> {
        let metadata = lock.metadata()?;
        let born = metadata.created().ok().and_then(|born| born.duration_since(UNIX_EPOCH).ok());
        Ok(FileId { inode: platform::inode(lock)?, born: born.map_or(0, |born| born.as_nanos() as u64) })
    }

    /// Whether both are the same file, as far as the file system can tell.
    pub fn is(self, other: FileId) -> bool {
        self.inode == other.inode && (self.born == other.born || self.born == 0 || other.born == 0)
    }
}

impl Metadata {
    /// Prints the facts as lines of the node file.
    pub fn print(&self, out: &mut String) {
        // Writing to a String cannot fail.
        if let Some(machine) = &self.machine {
            let _ = writeln!(out, "machine {machine}");
        }
        if let Some(FileId { inode, born }) = self.place {
            let _ = writeln!(out, "place {inode} {born}");
        }
        if let Some(FileId { inode, born }) = self.confirmed {
            let _ = writeln!(out, "confirmed {inode} {born}");
        }
        if self.rejoined {
            out.push_str("rejoined\n");
        }
        if self.closed {
            out.push_str("closed\n");
        }
    }

    /// Parses `lines`; skips words that a later release added.
    pub fn read<'a>(lines: impl Iterator<Item = &'a str>) -> Metadata {
        let mut noted = Metadata::default();
        for line in lines {
            match line.split_once(' ').unwrap_or((line, "")) {
                ("machine", machine) => noted.machine = Some(machine.to_owned()),
                ("place", place) => noted.place = read_file_id(place),
                ("confirmed", place) => noted.confirmed = read_file_id(place),
                ("rejoined", "") => noted.rejoined = true,
                ("closed", "") => noted.closed = true,
                _ => {}
            }
        }
        noted
    }
}

fn read_file_id(text: &str) -> Option<FileId> {
    let (inode, born) = text.split_once(' ')?;
    Some(FileId { inode: inode.parse().ok()?, born: born.parse().ok()? })
}
