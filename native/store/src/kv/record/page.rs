//! What one step of a split copies from the parent to the child.

use bytes::Bytes;
use quorate_base::error::Failure;
use quorate_base::limits::ENTRY_BYTES_MAX;
use serde::{Deserialize, Serialize};

use super::totals::Total;
use super::{DATA, Record, TOTAL, fingerprint};
use crate::kv::op::{Cursor, Import, SplitOp, check_key, check_prefix, pack, unpack};

const FRAGMENT_BYTES: usize = ENTRY_BYTES_MAX / 2;

/// Records from one state of the parent.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Page {
    pub records: Vec<Copied>,
    /// The child's cursor after this page.
    pub cursor: Cursor,
    /// The parent's replicated clock, to which the TTLs refer.
    pub clock_ms: u64,
    /// The revision of the seal if this is the last page, and otherwise 0.
    pub sealed: u64,
}

/// An entry or a total.
#[derive(Debug, Serialize, Deserialize)]
pub struct Copied {
    /// With its keyspace byte.
    pub key: Bytes,
    /// `None` if it was deleted.
    pub stored: Option<Bytes>,
    /// Where the entry moves when it expires; usually empty.
    pub requeue_key: Bytes,
}

impl Copied {
    pub fn bytes(&self) -> usize {
        self.key.len() + self.stored.as_ref().map_or(0, Bytes::len) + self.requeue_key.len()
    }

    fn check(&self) -> Result<(), Failure> {
        let record = self.stored.as_deref().map(Record::parse).transpose()?;
        match (&self.key[..], record) {
            ([DATA, key @ ..], _) => check_key(key).and(check_prefix(&self.requeue_key)),
            ([TOTAL, prefix @ ..], Some(record)) => Total::of(&record).and(check_key(prefix)),
            _ => Err(Failure::invalid("A page of a split has a record that is neither an entry nor a total.")),
        }
    }
}

impl Page {
    /// The commands that import this page into a child whose cursor is `before`.
    pub fn commands(&self, before: &Cursor) -> Result<Vec<Bytes>, Failure> {
        let whole = Bytes::from(pack(&[], self)?);
        let last = (whole.len() - 1) / FRAGMENT_BYTES;
        let command = |(position, fragment): (usize, &[u8])| {
            let checksum = (position == last).then(|| Page::checksum(&whole));
            let fragment = whole.slice_ref(fragment);
            let Cursor { attempt, step, .. } = *before;
            SplitOp::Import(Import { attempt, step, position: position as u8, checksum, fragment }).encode()
        };
        whole.chunks(FRAGMENT_BYTES).enumerate().map(command).collect()
    }

    pub fn checksum(encoded: &[u8]) -> u64 {
        fingerprint(b"", encoded)
    }

    /// Fails unless every record can be stored.
    pub fn decode(encoded: &[u8]) -> Result<Page, Failure> {
        let page: Page = unpack(encoded)?;
        page.records.iter().try_for_each(Copied::check)?;
        Ok(page)
    }
}
