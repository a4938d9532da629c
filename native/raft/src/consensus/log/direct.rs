//! Appends to a log file past the page cache.
//!
//! A batch is written once and synced at once, so the cache only costs: a copy, pages to find and to free, and a read from the
//! disk where a batch ends within a block that is not cached (`ext4_block_write_begin`). Past it, a cluster takes 1.02, 1.01, 1.13,
//! 1.06 and 1.18 times the commands with 1, 16, 64, 256 and 1,024 in flight (`benches/compare.py`).
//!
//! A direct write takes whole blocks. So the block in which a batch ends is filled up with zeros, and its beginning is written again
//! with the next batch, as the cache does it, too. raft-engine only appends (`LogFileWriter`), so nothing behind a batch is in use.

use std::io;

use memmap2::MmapMut;
use quorate_base::runtime::disk::{BLOCK_BYTES, DiskFile, read_exact_at, write_all_at};
use quorate_base::runtime::platform;

/// Bytes of a large page of memory, and the most of one write; a larger batch takes several.
const LARGE_BYTES: usize = 2 << 20;
/// Writes up to this size gain nothing from a large page, so a log with little to do has none.
const SMALL_BYTES: usize = 16 << 10;

/// See the module.
pub(super) struct Direct {
    file: Box<dyn DiskFile>,
    memory: Memory,
    /// Where the last write ended, if it succeeded.
    end: Option<u64>,
    /// What it put into its last block, if that is not full.
    begun: Vec<u8>,
}

impl Direct {
    /// Writes through `file`, which was opened with [`quorate_base::runtime::disk::Open::Direct`].
    pub fn new(file: Box<dyn DiskFile>) -> Direct {
        Direct { file, memory: Memory::default(), end: None, begun: Vec::new() }
    }

    /// Writes the beginning of `data` at `at`, and returns how many bytes: 0 if the file, of `len` bytes, has no whole block there.
    /// `cached` is the same file, for reading. Fails as the files do, and when there is no memory.
    pub fn write(&mut self, cached: &dyn DiskFile, len: u64, at: u64, data: &[u8]) -> io::Result<usize> {
        let goes_on = self.end.take() == Some(at);
        let head = (at % BLOCK_BYTES as u64) as usize;
        let first = at - head as u64;
        let room = len.saturating_sub(first).min(LARGE_BYTES as u64) as usize / BLOCK_BYTES * BLOCK_BYTES;
        let taken = data.len().min(room.saturating_sub(head));
        if taken == 0 {
            return Ok(0);
        }
        let end = head + taken;
        let blocks = self.memory.of(end.next_multiple_of(BLOCK_BYTES))?;
        if goes_on {
            blocks[..head].copy_from_slice(&self.begun);
        } else {
            read_exact_at(cached, first, &mut blocks[..head])?;
        }
        blocks[head..end].copy_from_slice(&data[..taken]);
        blocks[end..].fill(0);
        write_all_at(self.file.as_ref(), first, blocks)?;
        blocks[end - end % BLOCK_BYTES..end].clone_into(&mut self.begun);
        self.end = Some(at + taken as u64);
        Ok(taken)
    }
}

/// What direct writes are made from. A disk fetches it page by page, so a large page gives 1.12 and 1.06 times the commands with
/// 256 and 1,024 in flight (two clusters of `bench.node` in turns, one under `PR_SET_THP_DISABLE`).
#[derive(Default)]
struct Memory {
    small: Option<MmapMut>,
    large: Option<MmapMut>,
}

impl Memory {
    /// `len` bytes, at most [`LARGE_BYTES`], that begin at a page.
    fn of(&mut self, len: usize) -> io::Result<&mut [u8]> {
        if len <= SMALL_BYTES {
            let map = self.small.take().map_or_else(|| MmapMut::map_anon(SMALL_BYTES), Ok)?;
            return Ok(&mut self.small.insert(map)[..len]);
        }
        let map = self.large.take().map_or_else(around_a_large_page, Ok)?;
        let begin = map.as_ptr().addr().wrapping_neg() % LARGE_BYTES;
        Ok(&mut self.large.insert(map)[begin..begin + len])
    }
}

/// Twice as long as a large page, so that a whole one lies within. Only what is written to takes memory.
fn around_a_large_page() -> io::Result<MmapMut> {
    let map = MmapMut::map_anon(2 * LARGE_BYTES)?;
    if let Err(error) = platform::use_huge_pages(&map) {
        tracing::debug!(target: "quorate::log", "Huge pages are unavailable for the log buffer: {error}");
    }
    Ok(map)
}
