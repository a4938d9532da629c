//! Writes a consistent view of the store as a stream of bytes, and reads it back.
//!
//! ```text
//! payload := "QKV1" · revision u64 · record* · 0 u8 · entries (count u64, sum u64)
//! record  := kind u8 (1 entry, 2 total of a declared prefix, 3 see `lives`) · key bytes · 16 bytes · bytes
//! ```
//!
//! The 16 bytes and the others are the record as it is stored. Records are sorted by kind and key, so equal states have equal payloads. The digest at the end is the one that the machine
//! maintained while applying: writer and reader both reject a payload that does not match it.

use std::io;
use std::sync::Weak;

use bytes::BufMut;
use quorate_base::codec::put_bytes;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{KEY_BYTES_MAX, STORED_BYTES_MAX};
use quorate_base::machine::Frozen;

use crate::kv::record::mark::MARK_BYTES;
use crate::kv::record::{DATA, Digest, EXPIRY, HEADER_BYTES, Meta, Record, TOTAL, key_in};
use crate::kv::state::behind::{Behind, guarded_read};
use crate::kv::state::frozen::FrozenState;
use crate::kv::storage::Stored;

pub const MAGIC: &[u8; 4] = b"QKV1";

/// The store at one revision.
pub struct KvFrozen {
    pub state: FrozenState,
    pub meta: Meta,
    /// Is told about damage, which would otherwise fail every snapshot.
    pub behind: Weak<Behind>,
}

impl Frozen for KvFrozen {
    fn write_to(self: Box<Self>, out: &mut dyn io::Write) -> Result<(), Failure> {
        let KvFrozen { state, meta, behind } = *self;
        guarded_read(|| write(state, &meta, out), || behind.upgrade())
    }
}

fn write(state: FrozenState, meta: &Meta, out: &mut dyn io::Write) -> Result<(), Failure> {
    let mut buffer = Vec::new();
    buffer.put_slice(MAGIC);
    buffer.put_u64_le(meta.revision);
    let mut digest = Digest::default();
    state.read(|chunk| {
        put_chunk(&mut buffer, chunk, &mut digest)?;
        out.write_all(&buffer).map_err(|error| Failure::io("Writing a snapshot", &error))?;
        buffer.clear();
        Ok(())
    })?;
    if digest != meta.entries {
        return Err(mismatch("The store does not match its digest", digest, meta.entries));
    }
    put_end(&mut buffer, digest);
    out.write_all(&buffer).map_err(|error| Failure::io("Writing a snapshot", &error))
}

/// Copies the payload `input` for a cluster that is restored at `revision`. Every prefix counts as declared anew then:
/// lost writes may have changed it, so no guard with an older revision may hold. Fails with `Corrupt`, `Io`.
pub fn renumber_snapshot(input: &mut dyn io::Read, revision: u64, out: &mut dyn io::Write) -> Result<(), Failure> {
    let writing = |error| Failure::io("Writing a snapshot", &error);
    let mut payload = PayloadReader::begin(input)?;
    let (mut read, mut written) = (Digest::default(), Digest::default());
    let mut buffer = [&MAGIC[..], &revision.to_le_bytes()].concat();
    while let Some(Loaded { space, key, stored }) = payload.next(read)? {
        let key = key_in(space, &key);
        read.enter(&key, &stored);
        let stored = match space {
            TOTAL => Record { create: revision, modified: revision, ..Record::parse(&stored)? }.store(&mut Vec::new()),
            _ => stored.into(),
        };
        put_chunk(&mut buffer, &[(key.into(), stored)], &mut written)?;
        out.write_all(&buffer).map_err(writing)?;
        buffer.clear();
    }
    put_end(&mut buffer, written);
    out.write_all(&buffer).map_err(writing)
}

pub fn put_end(buffer: &mut Vec<u8>, digest: Digest) {
    buffer.put_u8(0);
    buffer.put_u64_le(digest.count);
    buffer.put_u64_le(digest.sum);
}

pub fn put_chunk(buffer: &mut Vec<u8>, chunk: &[Stored], digest: &mut Digest) -> Result<(), Failure> {
    for (key, stored) in chunk {
        digest.enter(key, stored);
        Record::parse(stored)?;
        buffer.put_u8(1 + key[0] - DATA);
        put_bytes(buffer, &key[1..]);
        buffer.put_slice(&stored[..HEADER_BYTES]);
        put_bytes(buffer, &stored[HEADER_BYTES..]);
    }
    Ok(())
}

fn mismatch(what: &str, found: Digest, expected: Digest) -> Failure {
    let (found, expected) = (found.count, expected.count);
    Failure::new(Code::Corrupt, format!("{what} ({found} entries, {expected} expected)."))
}

/// A record read from a payload.
pub struct Loaded {
    pub space: u8,
    /// Without the space byte.
    pub key: Vec<u8>,
    pub stored: Vec<u8>,
}

/// Reads a payload. Allocates no more than the limits of keys and values allow.
pub struct PayloadReader<R> {
    input: io::BufReader<R>,
    /// The revision of the state.
    pub revision: u64,
}

impl<R: io::Read> PayloadReader<R> {
    /// Reads the header. Fails with `Corrupt` when it is invalid, `Io` when reading fails.
    pub fn begin(input: R) -> Result<PayloadReader<R>, Failure> {
        let mut reader = PayloadReader { input: io::BufReader::new(input), revision: 0 };
        if reader.array::<4>()? != *MAGIC {
            return Err(Failure::new(
                Code::Corrupt,
                "This is not a snapshot of a key-value store, or it has another version.",
            ));
        }
        reader.revision = reader.number()?;
        Ok(reader)
    }

    /// The next record. `None` at the end, if the payload's digest equals `loaded` and nothing follows.
    pub fn next(&mut self, loaded: Digest) -> Result<Option<Loaded>, Failure> {
        match self.array::<1>()? {
            [kind @ 1..=3] => {
                let space = DATA + kind - 1;
                let key = self.bytes(if space == EXPIRY { MARK_BYTES + KEY_BYTES_MAX } else { KEY_BYTES_MAX })?;
                let header: [u8; HEADER_BYTES] = self.array()?;
                let stored = [&header[..], &self.bytes(STORED_BYTES_MAX)?].concat();
                Ok(Some(Loaded { space, key, stored }))
            }
            [0] => self.end(loaded).map(|()| None),
            [other] => {
                Err(Failure::new(Code::Corrupt, format!("The snapshot holds a record of unknown kind {other}.")))
            }
        }
    }

    fn end(&mut self, loaded: Digest) -> Result<(), Failure> {
        let expected = Digest { count: self.number()?, sum: self.number()? };
        if loaded != expected {
            return Err(mismatch("The snapshot does not match its digest", loaded, expected));
        }
        match io::Read::read(&mut self.input, &mut [0]) {
            Ok(0) => Ok(()),
            Ok(_) => Err(Failure::new(Code::Corrupt, "The snapshot has data after its end.")),
            Err(error) => Err(Failure::io("Reading a snapshot", &error)),
        }
    }

    fn bytes(&mut self, max: usize) -> Result<Vec<u8>, Failure> {
        let len = u32::from_le_bytes(self.array()?) as usize;
        if len > max {
            return Err(Failure::new(
                Code::Corrupt,
                format!("The snapshot has a field of {len} bytes; at most {max} are allowed."),
            ));
        }
        let mut bytes = vec![0; len];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    fn number(&mut self) -> Result<u64, Failure> {
        Ok(u64::from_le_bytes(self.array()?))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Failure> {
        let mut array = [0; N];
        self.fill(&mut array)?;
        Ok(array)
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), Failure> {
        io::Read::read_exact(&mut self.input, bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => Failure::new(Code::Corrupt, "The snapshot is truncated."),
            _ => Failure::io("Reading a snapshot", &error),
        })
    }
}
