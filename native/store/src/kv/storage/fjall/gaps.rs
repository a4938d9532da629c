//! Caches key ranges that contain nothing but tombstones, so that scans skip them.
//!
//! Expiry, queues, logs and range deletes all remove keys from the front of a range and then scan it again. In an LSM
//! tree, each such scan would step over everything that was removed before.

use std::collections::VecDeque;
use std::ops::Range;

use crate::kv::record::SharedBytes;
use crate::kv::storage::interface::Change;

const GAPS_MAX: usize = 128;

#[derive(Default)]
pub struct Gaps {
    /// Ranges without records, the most recently found last.
    known: VecDeque<Range<SharedBytes>>,
    /// Incremented before and after each write, so it is odd during one.
    epoch: u64,
}

impl Gaps {
    /// Where a scan from `from` can start, and the epoch to pass to [`Gaps::learn`].
    pub fn skip(&self, from: &[u8]) -> (SharedBytes, u64) {
        let ends = self.known.iter().filter(|gap| *gap.start <= *from && *from < *gap.end).map(|gap| &gap.end);
        (ends.max().cloned().unwrap_or_else(|| from.into()), self.epoch)
    }

    /// Remembers that a scan that began in `epoch` found no record in `gap`, unless a write overlapped the scan.
    pub fn learn(&mut self, gap: Range<SharedBytes>, epoch: u64) {
        if epoch != self.epoch || !epoch.is_multiple_of(2) || gap.is_empty() {
            return;
        }
        self.known.retain(|known| known.start < gap.start || gap.end < known.end);
        if self.known.len() == GAPS_MAX {
            self.known.pop_front();
        }
        self.known.push_back(gap);
    }

    /// Shortens each gap to end at the first key that the sorted `changes` put into it.
    pub fn begin_write(&mut self, changes: &[Change]) {
        self.epoch += 1;
        self.known.retain_mut(|gap| {
            let later = &changes[changes.partition_point(|(key, _)| *key < gap.start)..];
            if let Some((key, _)) = later.iter().take_while(|(key, _)| *key < gap.end).find(|(_, put)| put.is_some()) {
                gap.end = key.clone();
            }
            !gap.is_empty()
        });
    }

    pub fn end_write(&mut self) {
        self.epoch += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_is_skipped_up_to_the_first_key_that_was_put_into_it() {
        let mut gaps = Gaps::default();
        gaps.learn("b".into().."x".into(), 0);
        assert_eq!([b"a", b"b", b"c", b"y"].map(|from| gaps.skip(from).0), ["a", "x", "x", "y"]);
        gaps.begin_write(&[("a".into(), Some("".into())), ("c".into(), None), ("d".into(), Some("".into()))]);
        assert_eq!([b"b", b"e"].map(|from| gaps.skip(from).0), ["d", "e"]);
    }

    #[test]
    fn a_scan_that_overlapped_a_write_proves_nothing() {
        let mut gaps = Gaps::default();
        let (_, before) = gaps.skip(b"a");
        gaps.begin_write(&[]);
        let (_, during) = gaps.skip(b"a");
        gaps.learn("a".into().."x".into(), during);
        gaps.end_write();
        gaps.learn("a".into().."x".into(), before);
        assert_eq!(gaps.skip(b"a").0, "a");
    }
}
