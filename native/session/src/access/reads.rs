//! The rights that reads and watches need.
//!
//! A listing that goes beyond a client's grants is denied, so that missing keys are not mistaken for absent ones. The
//! exceptions are reserved keys and other clients' locks, queues and logs, which are filtered out: a scan of all raw
//! keys spans the former, and a process with many locks follows them with one watch.

use bytes::Bytes;
use quorate_base::error::Failure;
use quorate_store::kv::op::{CountAnswer, Event, Read, ScanAnswer, WalkAnswer};

use super::key_set::{ESCAPE, RAW, Range, TYPED};
use super::rights::{RESERVED, Right, Rights};
use super::roles::Role;

impl Rights {
    /// Checks a watch on one key (`exact`) or a prefix. Its events must still pass [`Rights::filter_event`].
    pub fn check_watch(&self, exact: bool, key: &[u8]) -> Result<(), Failure> {
        match exact {
            true => self.check_key(Right::Read, key),
            false if self.local.signals.iter().any(|prefix| prefix == key) => Ok(()),
            false => self.check_listing(&Range::prefix(key)),
        }
    }

    /// What the client may see of `event`, whose bytes are `encoded`. A producer learns that a job has left its queue,
    /// but not which.
    pub fn filter_event(&self, event: &Event, encoded: Bytes) -> Option<Bytes> {
        match event {
            Event::Put { key, .. } if !self.may_read(key) => None,
            Event::Delete { key, revision } if !self.may_read(key) => {
                let prefix = self.local.signals.iter().find(|prefix| key.starts_with(prefix))?;
                Some(Event::delete_bytes(*revision, prefix).into())
            }
            _ => Some(encoded),
        }
    }

    /// Checks `read`, which must then be answered through [`Rights::read`]. The caller binds walks and sessions to
    /// their client.
    pub fn check_read(&self, read: &Read) -> Result<(), Failure> {
        match read {
            Read::Get { key } | Read::Expiry { key } => self.check_key(Right::Read, key),
            Read::Scan { prefix, .. } | Read::Declared { prefix, .. } => self.check_listing(&Range::prefix(prefix)),
            Read::Walk { from, to, .. } => self.check_listing(&Range::between(from, to)),
            // Opening a log reads its totals.
            Read::Total { prefix } if self.has_role(Role::Produce, prefix) => Ok(()),
            Read::Total { prefix } => self.check_range(Right::Read, &Range::under(prefix)),
            Read::Count { prefix } => match &prefix[..] {
                [] | [RAW] => self.check_listing(&Range::prefix(prefix)),
                // Callers subtract this from the count of the shorter prefix; see `Range::under`.
                [TYPED, .., 0, ESCAPE] if self.read.covers(&Range::under(&prefix[..prefix.len() - 1])) => Ok(()),
                _ => self.check_range(Right::Read, &Range::under(prefix)),
            },
            Read::Next { .. } | Read::End { .. } | Read::Session { .. } => Ok(()),
        }
    }

    fn check_listing(&self, keys: &Range) -> Result<(), Failure> {
        if self.listable.covers(keys) && self.read.overlaps(keys) {
            return Ok(());
        }
        self.check_range(Right::Read, keys)
    }

    /// Checks `read` and answers it with `fetch`, leaving out what the client may not see. Only a scan or count that
    /// spans such keys calls `fetch` more than once.
    pub async fn read<F>(&self, read: Read, mut fetch: impl FnMut(Read) -> F) -> Result<Bytes, Failure>
    where
        F: Future<Output = Result<Bytes, Failure>>,
    {
        self.check_read(&read)?;
        match &read {
            Read::Scan { prefix, .. } | Read::Declared { prefix, .. } => {
                let keys = Range::prefix(prefix);
                if self.read.covers(&keys) { fetch(read).await } else { self.scan(read, keys, fetch).await }
            }
            Read::Walk { .. } | Read::Next { .. } => self.filter_walk(fetch(read).await?),
            Read::Count { prefix } if RESERVED.starts_with(prefix) => {
                let all = CountAnswer::decode(fetch(read).await?)?;
                let hidden = CountAnswer::decode(fetch(Read::Count { prefix: Bytes::from_static(RESERVED) }).await?)?;
                Ok(CountAnswer { count: all.count.saturating_sub(hidden.count), ..all }.encode().into())
            }
            Read::Count { .. }
            | Read::Get { .. }
            | Read::Expiry { .. }
            | Read::Total { .. }
            | Read::End { .. }
            | Read::Session { .. } => fetch(read).await,
        }
    }

    fn filter_walk(&self, answer: Bytes) -> Result<Bytes, Failure> {
        let mut walk = WalkAnswer::decode(answer.clone())?;
        let found = walk.part.entries.len();
        walk.part.entries.retain(|entry| self.may_read(&entry.key));
        Ok(if walk.part.entries.len() == found { answer } else { walk.encode().into() })
    }

    /// Skips pages without a visible key, because a page's last key is the client's cursor. The answer has the first
    /// page's revision, so that a watch from there misses nothing.
    async fn scan<F>(&self, mut read: Read, keys: Range, mut fetch: impl FnMut(Read) -> F) -> Result<Bytes, Failure>
    where
        F: Future<Output = Result<Bytes, Failure>>,
    {
        let mut revision = None;
        loop {
            let mut page = ScanAnswer::decode(fetch(read.clone()).await?)?;
            let next = page.entries.last().filter(|_| page.more).and_then(|last| self.cursor(&last.key, &keys));
            page.revision = *revision.get_or_insert(page.revision);
            page.more = next.is_some();
            page.entries.retain(|entry| self.may_read(&entry.key));
            match &mut read {
                Read::Scan { after, .. } | Read::Declared { after, .. } if page.more && page.entries.is_empty() => {
                    *after = next;
                }
                _ => return Ok(page.encode().into()),
            }
        }
    }

    /// Where a scan of `keys` continues after `last`: shortly before the next visible key, if there can be one.
    fn cursor(&self, last: &Bytes, keys: &Range) -> Option<Bytes> {
        let visible = self.read.seek(last).filter(|visible| visible.overlaps(keys))?;
        let before = match visible.from.split_last() {
            Some((0, rest)) => rest.to_vec(),
            Some((byte, rest)) => [rest, &[byte - 1, u8::MAX]].concat(),
            None => Vec::new(),
        };
        Some(last.clone().max(before.into()))
    }
}
