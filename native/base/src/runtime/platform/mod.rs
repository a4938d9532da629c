//! Everything that the engine does differently on Unix and on Windows. Both modules have the same items.
//!
//! Code elsewhere must also work under these rules of Windows, not all of which Wine enforces:
//! - A lock also keeps the process's other handles from reading the file.
//! - Only a handle that may write can sync a file; see [`open_to_sync`].
//! - A directory cannot be renamed while a file in it is open; see [`rename_locked`].
//! - [`FileExt`] moves the file's cursor, so do not mix it with `Read` or `Write` afterwards.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
#[allow(missing_docs)]
mod windows;

#[cfg(unix)]
pub use unix::*;
#[cfg(windows)]
pub use windows::*;

/// Identifies a file or directory, whatever its path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileIdentity {
    /// The file system.
    pub device: u64,
    /// The file within it.
    pub inode: u64,
}

/// The user ids behind a denied access.
#[derive(Clone, Copy, Debug)]
pub struct ForeignOwner {
    /// The file's owner.
    pub owner: u32,
    /// This process's user.
    pub user: u32,
}
