//! The writes of a command.

use bytes::{BufMut, Bytes};
use quorate_base::codec::{Reader, put_bytes};
use quorate_base::error::Failure;

use super::queue::{LogOp, QueueOp};
use super::{check_key, check_prefix, flag};

/// When an entry ends by itself. Another write of its key replaces that, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// With the session of the node that submitted the write: when that node closes, starts again, or does not answer
    /// for [`SESSION_MS`](quorate_base::limits::SESSION_MS).
    Session,
    /// This many milliseconds after the write, never earlier.
    Ttl(u64),
    /// At this time of the leader's wall clock, in milliseconds since 1970.
    Until(u64),
}

/// One change that a command makes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// Sets the key.
    Put {
        /// The key.
        key: Bytes,
        /// Its new value.
        value: Bytes,
    },
    /// Removes the key, if it is there.
    Delete {
        /// The key.
        key: Bytes,
    },
    /// Adds to the integer of the key; an absent one is 0.
    Add {
        /// The key.
        key: Bytes,
        /// What to add.
        number: i64,
    },
    /// Removes the first keys of a range.
    DeleteRange {
        /// The first key, if it is there.
        from: Bytes,
        /// The range ends before this key.
        to: Bytes,
        /// Maximum number of keys; 0 for as many as allowed.
        limit: u32,
    },
    /// Keeps the number and size of all keys with this prefix from now on, and when they changed last.
    Declare {
        /// The prefix; not empty.
        prefix: Bytes,
    },
    /// Changes nothing; its result is the entry.
    Get {
        /// The key.
        key: Bytes,
    },
    /// Sets the key for a limited time.
    PutFor {
        /// The key.
        key: Bytes,
        /// Its new value.
        value: Bytes,
        /// When it ends.
        life: Lifetime,
    },
    /// Sets the key for a limited time, after which the entry goes to another key.
    PutAside {
        /// The key until then.
        key: Bytes,
        /// Its new value.
        value: Bytes,
        /// This many milliseconds after the write, never earlier.
        ms: u64,
        /// The key after that.
        home: Bytes,
    },
    /// Sets a new key after all that were appended before.
    Append(Append),
    /// Moves the first entries of a prefix to another one, where they stay as long as the session of the node that
    /// submitted it. Then they go back.
    Take {
        /// The prefix.
        prefix: Bytes,
        /// The prefix that replaces it.
        aside: Bytes,
        /// Maximum number of entries; 0 for as many as allowed.
        max: u32,
    },
    /// Reverses [`Write::Declare`].
    Undeclare {
        /// The prefix.
        prefix: Bytes,
    },
    /// Sets the key. If it exists, it keeps its expiry.
    PutKeeping {
        /// The key.
        key: Bytes,
        /// Its new value.
        value: Bytes,
        /// The expiry of a new key.
        life: Option<Lifetime>,
    },
    /// [`Write::Add`] with an expiry.
    AddFor {
        /// The key.
        key: Bytes,
        /// What to add.
        number: i64,
        /// An existing key keeps its expiry.
        keep: bool,
        /// The expiry otherwise.
        life: Option<Lifetime>,
    },
    /// A command on a queue.
    Queue {
        /// The queue's name, as an encoded key element.
        name: Bytes,
        /// The command.
        op: QueueOp,
    },
    /// A command on a log.
    Log {
        /// The log's name, as an encoded key element.
        name: Bytes,
        /// The command.
        op: LogOp,
    },
}

/// See [`Write::Append`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Append {
    /// What the key begins with.
    pub prefix: Bytes,
    /// What it ends with.
    pub end: Bytes,
    /// The value, without what the machine puts before it.
    pub value: Bytes,
    /// What the entry counts in [`super::Measure::AppendedWeight`].
    pub weight: u64,
    /// For so many milliseconds the entry has this prefix instead.
    pub aside: Option<(Bytes, u64)>,
}

impl Write {
    pub(super) fn encode(&self, out: &mut Vec<u8>) -> Result<(), Failure> {
        match self {
            Write::Put { key, value } => {
                put_head(out, 1, key)?;
                put_bytes(out, value);
            }
            Write::Delete { key } => {
                put_head(out, 2, key)?;
            }
            Write::Add { key, number } => {
                put_head(out, 3, key)?;
                out.put_i64_le(*number);
            }
            Write::DeleteRange { from, to, limit } => {
                check_prefix(to)?;
                put_head(out, 5, from)?;
                put_bytes(out, to);
                out.put_u32_le(*limit);
            }
            Write::Declare { prefix } => {
                put_head(out, 7, prefix)?;
            }
            Write::Get { key } => {
                put_head(out, 8, key)?;
            }
            Write::PutFor { key, value, life } => {
                put_head(out, 9, key)?;
                put_bytes(out, value);
                Lifetime::encode(Some(*life), out);
            }
            Write::PutAside { key, value, ms, home } => {
                check_key(home)?;
                put_head(out, 10, key)?;
                put_bytes(out, value);
                out.put_u64_le(*ms);
                put_bytes(out, home);
            }
            Write::Append(append) => append.encode(out)?,
            Write::Take { prefix, aside, max } => {
                check_key(aside)?;
                put_head(out, 6, prefix)?;
                put_bytes(out, aside);
                out.put_u32_le(*max);
            }
            Write::Undeclare { prefix } => put_head(out, 11, prefix)?,
            Write::PutKeeping { key, value, life } => {
                put_head(out, 12, key)?;
                put_bytes(out, value);
                Lifetime::encode(*life, out);
            }
            Write::AddFor { key, number, keep, life } => {
                put_head(out, 13, key)?;
                out.put_i64_le(*number);
                out.put_u8((*keep).into());
                Lifetime::encode(*life, out);
            }
            Write::Queue { name, op } => {
                put_head(out, 14, name)?;
                op.encode(out);
            }
            Write::Log { name, op } => {
                put_head(out, 15, name)?;
                op.encode(out);
            }
        }
        Ok(())
    }

    pub(super) fn decode(reader: &mut Reader) -> Result<Write, Failure> {
        let kind = reader.u8()?;
        let key = reader.bytes()?;
        check_key(&key)?;
        match kind {
            1 => Ok(Write::Put { key, value: reader.bytes()? }),
            2 => Ok(Write::Delete { key }),
            3 => Ok(Write::Add { key, number: reader.i64()? }),
            4 => Ok(Write::Append(Append::decode(key, reader)?)),
            5 => {
                let to = reader.bytes()?;
                check_prefix(&to)?;
                Ok(Write::DeleteRange { from: key, to, limit: reader.u32()? })
            }
            6 => {
                let aside = reader.bytes()?;
                check_key(&aside)?;
                Ok(Write::Take { prefix: key, aside, max: reader.u32()? })
            }
            7 => Ok(Write::Declare { prefix: key }),
            8 => Ok(Write::Get { key }),
            9 => {
                let value = reader.bytes()?;
                let life = Lifetime::decode(reader)?;
                Ok(Write::PutFor { key, value, life: life.ok_or_else(|| Failure::invalid("the expiry is missing."))? })
            }
            10 => {
                let value = reader.bytes()?;
                let ms = reader.u64()?;
                let home = reader.bytes()?;
                check_key(&home)?;
                Ok(Write::PutAside { key, value, ms, home })
            }
            11 => Ok(Write::Undeclare { prefix: key }),
            12 => Ok(Write::PutKeeping { key, value: reader.bytes()?, life: Lifetime::decode(reader)? }),
            13 => Ok(Write::AddFor {
                key,
                number: reader.i64()?,
                keep: flag(reader.u8()?)?,
                life: Lifetime::decode(reader)?,
            }),
            14 => Ok(Write::Queue { name: key, op: QueueOp::decode(reader)? }),
            15 => Ok(Write::Log { name: key, op: LogOp::decode(reader)? }),
            other => Err(Failure::invalid(format!("there is no write {other}."))),
        }
    }

    /// Whether the write may bind an entry to the sender's session.
    pub fn needs_session(&self) -> bool {
        match self {
            Write::PutFor { life, .. } => *life == Lifetime::Session,
            Write::PutKeeping { life, .. } | Write::AddFor { life, .. } => *life == Some(Lifetime::Session),
            Write::Take { .. } | Write::Queue { op: QueueOp::Claim(_), .. } => true,
            _ => false,
        }
    }
}

/// Every write starts with its kind and a key.
fn put_head(out: &mut Vec<u8>, kind: u8, key: &[u8]) -> Result<(), Failure> {
    check_key(key)?;
    out.put_u8(kind);
    put_bytes(out, key);
    Ok(())
}

impl Append {
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), Failure> {
        check_key(&self.prefix)?;
        check_prefix(&self.end)?;
        out.put_u8(4);
        [&self.prefix, &self.end, &self.value].iter().for_each(|bytes| put_bytes(out, bytes));
        out.put_u64_le(self.weight);
        out.put_u8(self.aside.is_some().into());
        if let Some((aside, ms)) = &self.aside {
            check_key(aside)?;
            put_bytes(out, aside);
            out.put_u64_le(*ms);
        }
        Ok(())
    }

    fn decode(prefix: Bytes, reader: &mut Reader) -> Result<Append, Failure> {
        let end = reader.bytes()?;
        let value = reader.bytes()?;
        let weight = reader.u64()?;
        check_prefix(&end)?;
        let aside = if flag(reader.u8()?)? { Some((reader.bytes()?, reader.u64()?)) } else { None };
        aside.iter().try_for_each(|(aside, _)| check_key(aside))?;
        Ok(Append { prefix, end, value, weight, aside })
    }
}

impl Lifetime {
    fn encode(life: Option<Lifetime>, out: &mut Vec<u8>) {
        match life {
            None => out.put_u8(0),
            Some(Lifetime::Session) => out.put_u8(1),
            Some(Lifetime::Ttl(ms)) => {
                out.put_u8(2);
                out.put_u64_le(ms);
            }
            Some(Lifetime::Until(epoch_ms)) => {
                out.put_u8(3);
                out.put_u64_le(epoch_ms);
            }
        }
    }

    fn decode(reader: &mut Reader) -> Result<Option<Lifetime>, Failure> {
        match reader.u8()? {
            0 => Ok(None),
            1 => Ok(Some(Lifetime::Session)),
            2 => Ok(Some(Lifetime::Ttl(reader.u64()?))),
            3 => Ok(Some(Lifetime::Until(reader.u64()?))),
            other => Err(Failure::invalid(format!("unknown expiry kind {other}."))),
        }
    }
}
