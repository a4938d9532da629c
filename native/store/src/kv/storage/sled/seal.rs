//! Records the checksum of a store's files at a clean shutdown.
//!
//! Reading every record at open to check it takes a second for a million records. This is unnecessary when the files
//! are identical to those that sled left after its last write.
//!
//! ```text
//! file := "QKVS" · bytes u64 · sum u32 · bytes of records u64 · crc32 u32 of what precedes
//! ```

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::BufMut;
use fs2::FileExt;
use quorate_base::limits::SEALED_BYTES_MAX;

use super::value_files;

pub const NAME: &str = "sealed";
const MAGIC: &[u8; 4] = b"QKVS";
const BUFFER_BYTES: usize = 256 << 10;
/// How long sled's last background write may take after it was closed.
const QUIET: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(5);

/// Seals the closed store in `dir`, unless it is larger than [`SEALED_BYTES_MAX`] or already open again. Nothing is
/// synced: if a power cut damages the seal, the store is checked as usual.
pub fn write(dir: &Path, record_bytes: u64) -> io::Result<()> {
    let database = File::open(dir.join("db"))?;
    let begun = Instant::now();
    while database.try_lock_exclusive().is_err() {
        if begun.elapsed() > QUIET {
            return Ok(());
        }
        std::thread::sleep(POLL);
    }
    let files = files(dir)?;
    if bytes(&files)? > SEALED_BYTES_MAX {
        return Ok(());
    }
    // On Windows, only the handle that holds the lock can read the file.
    let open = |path: &Path| if path == dir.join("db") { database.try_clone() } else { File::open(path) };
    fs::write(dir.join(NAME), encode(&files, record_bytes, open)?)
}

/// The size of the records, if the store in `dir` is unchanged since it was sealed. Removes the seal, because later
/// writes may be incomplete.
pub fn take(dir: &Path) -> Option<u64> {
    let (found, files) = (fs::read(dir.join(NAME)).ok()?, files(dir).ok()?);
    let record_bytes = u64::from_le_bytes(found.get(16..24)?.try_into().ok()?);
    let same = starts_alike(&found, &files)
        && encode(&files, record_bytes, |path| File::open(path)).is_ok_and(|now| now == found);
    (same && fs::remove_file(dir.join(NAME)).is_ok()).then_some(record_bytes)
}

/// Most changed stores differ in length, so nothing needs to be read.
fn starts_alike(found: &[u8], files: &[PathBuf]) -> bool {
    bytes(files).is_ok_and(|bytes| found.get(4..12) == Some(&bytes.to_le_bytes()[..]))
}

/// sled's own files and those of large values, sorted by name.
fn files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = vec![dir.join("conf"), dir.join("db")];
    for item in fs::read_dir(dir)? {
        let item = item?;
        if item.file_name().to_string_lossy().starts_with("snap.") {
            files.push(item.path());
        }
    }
    let values = Some(dir.join(value_files::NAME)).filter(|values| values.exists());
    for folder in values.into_iter().chain([dir.join("blobs")]) {
        for item in fs::read_dir(folder)? {
            files.push(item?.path());
        }
    }
    files.sort();
    Ok(files)
}

fn bytes(files: &[PathBuf]) -> io::Result<u64> {
    files.iter().map(|path| Ok(path.metadata()?.len())).sum()
}

fn encode(files: &[PathBuf], record_bytes: u64, open: impl Fn(&Path) -> io::Result<File>) -> io::Result<Vec<u8>> {
    let (mut sum, mut buffer) = (crc32fast::Hasher::new(), vec![0; BUFFER_BYTES]);
    for path in files {
        let mut file = open(path)?;
        sum.update(path.file_name().unwrap_or_default().as_encoded_bytes());
        sum.update(&file.metadata()?.len().to_le_bytes());
        loop {
            let read = file.read(&mut buffer)?;
            if read == 0 {
                break;
            }
            sum.update(&buffer[..read]);
        }
    }
    let mut out = Vec::new();
    out.put_slice(MAGIC);
    out.put_u64_le(bytes(files)?);
    out.put_u32_le(sum.finalize());
    out.put_u64_le(record_bytes);
    out.put_u32_le(crc32fast::hash(&out));
    Ok(out)
}
