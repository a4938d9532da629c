//! The store's directory, which holds one *generation* of its files, or two while one replaces the other.
//!
//! ```text
//! lock                        locked while the store is open
//! sled-N/, fjall-N/           generation N
//! sled-N.incomplete, ...      exists while that generation is being built; removing it is the commit point
//! anything else               generation 0, which is always sled
//! ```
//!
//! The complete generation with the highest number is the store. All others are leftovers.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_base::error::{Code, Failure};
use quorate_base::runtime::platform::{create_private_dir, sync_dir};
use quorate_base::storage::Storage;

use super::sled;

const LOCK: &str = "lock";
const INCOMPLETE: &str = "incomplete";

static CLOSING: AtomicUsize = AtomicUsize::new(0);

/// Exists while a store of this process is closing. On a busy machine that can outlast its node, and a restart must
/// then wait for the lock instead of failing.
pub struct Closing(());

impl Closing {
    pub fn begin() -> Closing {
        CLOSING.fetch_add(1, Ordering::AcqRel);
        Closing(())
    }

    pub fn any() -> bool {
        CLOSING.load(Ordering::Acquire) > 0
    }
}

impl Drop for Closing {
    fn drop(&mut self) {
        CLOSING.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Where one generation is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    pub root: PathBuf,
    pub number: u64,
    pub storage: Storage,
}

impl Location {
    fn parse(root: &Path, name: &str) -> Option<Location> {
        let (engine, number) = name.split_once('-')?;
        let storage = Storage::ALL.into_iter().find(|storage| storage.to_string() == engine)?;
        let location = Location { root: root.to_owned(), number: number.parse().ok()?, storage };
        (location.path() == root.join(name)).then_some(location)
    }

    pub fn path(&self) -> PathBuf {
        if self.number == 0 { self.root.clone() } else { self.root.join(format!("{}-{}", self.storage, self.number)) }
    }

    fn marker(&self) -> PathBuf {
        self.root.join(format!("{}-{}.{INCOMPLETE}", self.storage, self.number))
    }

    /// Creates the directory of an incomplete generation.
    pub fn create(&self) -> io::Result<()> {
        File::create(self.marker())?;
        sync_dir(&self.root)?;
        create_private_dir(&self.path())?;
        sync_dir(&self.root)
    }

    /// Makes this generation the store. Its files must be durable.
    pub fn commit(&self) -> io::Result<()> {
        fs::remove_file(self.marker())?;
        sync_dir(&self.root)
    }

    /// Deletes a generation that is not the store. If that fails, the next start tries again.
    pub fn discard(&self) {
        if let Err(error) = self.remove() {
            tracing::warn!("Cannot delete the unused store files in {}: {error}", self.path().display());
        }
    }

    fn remove(&self) -> io::Result<()> {
        if self.number == 0 {
            let mut files = names(&self.root)?.into_iter().filter(|name| sled::is_own_file(name));
            return files.try_for_each(|name| remove(&self.root.join(name)));
        }
        remove(&self.path())?;
        sync_dir(&self.root)?;
        remove(&self.marker())
    }
}

/// The generations in a directory.
pub struct Listing {
    pub current: Option<Location>,
    /// In ascending order.
    pub leftovers: Vec<Location>,
}

impl Listing {
    pub fn of(root: &Path) -> io::Result<Listing> {
        let names = names(root)?;
        let mut all: Vec<Location> = names.iter().filter_map(|name| Location::parse(root, name)).collect();
        if names.iter().any(|name| sled::is_own_file(name)) {
            all.push(Location { root: root.to_owned(), number: 0, storage: Storage::Sled });
        }
        all.sort_by_key(|location| location.number);
        let complete = |location: &Location| !names.iter().any(|name| root.join(name) == location.marker());
        let current = all.iter().rposition(complete).map(|at| all.remove(at));
        Ok(Listing { current, leftovers: all })
    }

    /// The engine of the store, or of the interrupted attempt to create it.
    pub fn storage(&self) -> Option<Storage> {
        self.current.as_ref().or(self.leftovers.last()).map(|location| location.storage)
    }

    pub fn highest_number(&self) -> u64 {
        self.current.iter().chain(&self.leftovers).map(|location| location.number).max().unwrap_or(0)
    }
}

/// The storage engine of the key-value store in `dir`, or `None` if there is no store. Changes nothing.
pub fn storage_of(dir: &Path) -> io::Result<Option<Storage>> {
    Ok(unless_absent(Listing::of(dir))?.and_then(|listing| listing.storage()))
}

/// Creates `root` if necessary, and locks it until the file is dropped. Fails with `Locked`, `Io`.
pub fn lock(root: &Path) -> Result<File, Failure> {
    let io = |error| Failure::io(format!("Opening {}", root.display()), &error);
    create_private_dir(root).map_err(io)?;
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(root.join(LOCK)).map_err(io)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::Error(error)) => Err(io(error)),
        Err(TryLockError::WouldBlock) => {
            let message = format!("The store in {} is in use. Stop the server that has it open.", root.display());
            Err(Failure::new(Code::Locked, message))
        }
    }
}

fn names(dir: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(dir)?.map(|item| Ok(item?.file_name().to_string_lossy().into_owned())).collect()
}

fn remove(path: &Path) -> io::Result<()> {
    unless_absent(if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }).map(drop)
}

fn unless_absent<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
