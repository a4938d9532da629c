//! The unsynced part of a file: the durable version and all later versions of each sector written since the last sync, and all
//! lengths since then.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use quorate_linear::rng::Rng;

/// The unit that a power cut never splits, in bytes.
pub const SECTOR: u64 = 512;

type Sector = [u8; SECTOR as usize];

/// The versions of a sector, from the durable to the current one.
#[derive(Debug)]
struct Versions {
    all: Vec<Sector>,
    /// A sync of it has failed. The kernel considers it clean, so no later sync writes it.
    forgotten: bool,
}

/// The unsynced part of one file.
#[derive(Debug)]
pub struct Volatile {
    sectors: BTreeMap<u64, Versions>,
    /// All lengths, from the durable to the current one.
    lengths: Vec<u64>,
}

/// The effect of a power cut on files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lost {
    /// Sectors reset to an older version.
    pub sectors: u64,
    /// Files with both surviving and lost unsynced sectors.
    pub torn: u64,
}

impl Volatile {
    /// A file whose current content of `len` bytes is durable.
    pub fn durable(len: u64) -> Volatile {
        Volatile { sectors: BTreeMap::new(), lengths: vec![len] }
    }

    /// The current length in bytes.
    pub fn len(&self) -> u64 {
        self.lengths.last().copied().unwrap_or(0)
    }

    /// Writes `bytes` at `offset` of `file` and records the old content. Fails as the file does.
    pub fn write(&mut self, file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        let sectors = offset / SECTOR..(offset + bytes.len() as u64).div_ceil(SECTOR);
        self.change(file, sectors, || file.write_all_at(bytes, offset))?;
        let end = offset + bytes.len() as u64;
        if end > self.len() {
            self.lengths.push(end);
        }
        Ok(())
    }

    /// Truncates or extends `file`. Fails as the file does.
    pub fn set_len(&mut self, file: &File, len: u64) -> io::Result<()> {
        let present = self.len();
        self.change(file, len / SECTOR..present.div_ceil(SECTOR), || file.set_len(len))?;
        if len != present {
            self.lengths.push(len);
        }
        Ok(())
    }

    /// Makes the current content durable, except sectors for which an earlier sync failed.
    pub fn synced(&mut self) {
        self.sectors.retain(|_, versions| versions.forgotten);
        self.lengths = vec![self.len()];
    }

    /// Records a failed sync: nothing becomes durable, and later syncs skip these sectors until they are written again.
    pub fn sync_failed(&mut self) {
        self.sectors.values_mut().for_each(|versions| versions.forgotten = true);
    }

    /// True when everything is durable.
    pub fn is_durable(&self) -> bool {
        self.sectors.is_empty() && self.lengths.len() == 1
    }

    /// Applies a power cut: resets each unsynced sector to a random version, and the length, too. `survive` is the percentage
    /// that certainly keeps the newest version. Fails as the file does.
    pub fn cut(&mut self, file: &File, rng: &mut Rng, survive: u64) -> io::Result<Lost> {
        let (mut reverted, mut kept) = (0, 0);
        let len = if rng.chance(survive) { self.len() } else { rng.pick(&self.lengths).copied().unwrap_or(0) };
        file.set_len(len.max(self.len()))?;
        for (sector, versions) in &self.sectors {
            let newest = versions.all.len() - 1;
            let chosen = if rng.chance(survive) { newest } else { rng.below(newest as u64 + 1) as usize };
            if chosen == newest {
                kept += 1;
                continue;
            }
            reverted += 1;
            file.write_all_at(&versions.all[chosen][..], sector * SECTOR)?;
        }
        file.set_len(len)?;
        *self = Volatile::durable(len);
        Ok(Lost { sectors: reverted, torn: u64::from(reverted > 0 && kept > 0) })
    }

    /// Records the version of `sectors` that `change` makes, and the one before it where that is the durable one.
    fn change(&mut self, file: &File, sectors: Range<u64>, change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let before = read_sectors(file, &sectors)?;
        change()?;
        let after = read_sectors(file, &sectors)?;
        for (sector, (before, after)) in sectors.zip(before.iter().zip(after)) {
            let versions =
                self.sectors.entry(sector).or_insert_with(|| Versions { all: vec![*before], forgotten: false });
            versions.all.push(after);
            versions.forgotten = false;
        }
        Ok(())
    }
}

/// Sectors of `file`, with zeroes beyond its end.
fn read_sectors(file: &File, sectors: &Range<u64>) -> io::Result<Vec<Sector>> {
    let mut read = vec![[0; SECTOR as usize]; sectors.end.saturating_sub(sectors.start) as usize];
    let bytes = read.as_flattened_mut();
    let mut filled = 0;
    while filled < bytes.len() {
        match file.read_at(&mut bytes[filled..], sectors.start * SECTOR + filled as u64)? {
            0 => break,
            more => filled += more,
        }
    }
    Ok(read)
}
