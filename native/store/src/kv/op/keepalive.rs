//! Internal commands: clock ticks and session keepalives.
//!
//! ```text
//! command := 2 u8 · term u64 · elapsed_ms u64   (tick: the leader of `term` measured this time since its last one)
//!          | 3 u8 · last_ms u64                 (renew the session of the sender, and end its earlier ones)
//!          | 4 u8                               (end the session of the sender, and its earlier ones)
//!          | 8 u8 · term u64 · elapsed_ms u64 · headroom_bytes u64               (a [`LimitedTick`])
//! ```
//!
//! The outcome of a renewal is the revision at which the session began, `u64`, or 0 if there is none; the others' is
//! empty.

use bytes::{BufMut, Bytes};
use quorate_base::codec::Reader;
use quorate_base::error::Failure;

/// A clock tick or a session command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpiryOp {
    /// Time has passed.
    Tick {
        /// The term of the leader that measured it; in another term the tick has no effect.
        term: u64,
        /// How long, in milliseconds; at most 1,000 count. In a stamped batch, the stamp counts instead.
        elapsed_ms: u64,
    },
    /// The sender's process is alive.
    Renew {
        /// How long its session lasts from now on, in milliseconds.
        last_ms: u64,
    },
    /// The sender's process is about to end.
    End,
}

/// A tick whose schedules may add only so much data, because the cluster is short of space. The others wait, as they do
/// for a full queue. In all else it is an [`ExpiryOp::Tick`], and decodes as one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitedTick {
    /// See [`ExpiryOp::Tick`].
    pub term: u64,
    /// See [`ExpiryOp::Tick`].
    pub elapsed_ms: u64,
    /// The most that the jobs which it enqueues may add up to.
    pub headroom_bytes: u64,
}

impl LimitedTick {
    const TAG: u8 = 8;

    /// The command's bytes.
    pub fn encode(&self) -> Bytes {
        let mut out = vec![LimitedTick::TAG];
        [self.term, self.elapsed_ms, self.headroom_bytes].into_iter().for_each(|field| out.put_u64_le(field));
        out.into()
    }

    /// The command, if `body` is one.
    pub fn decode(body: &[u8]) -> Option<LimitedTick> {
        let (&[term, elapsed_ms, headroom_bytes], []) = body.strip_prefix(&[LimitedTick::TAG])?.as_chunks() else {
            return None;
        };
        let number = u64::from_le_bytes;
        Some(LimitedTick { term: number(term), elapsed_ms: number(elapsed_ms), headroom_bytes: number(headroom_bytes) })
    }
}

impl ExpiryOp {
    /// The command's bytes.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(17);
        match self {
            ExpiryOp::Tick { term, elapsed_ms } => {
                out.put_u8(2);
                out.put_u64_le(*term);
                out.put_u64_le(*elapsed_ms);
            }
            ExpiryOp::Renew { last_ms } => {
                out.put_u8(3);
                out.put_u64_le(*last_ms);
            }
            ExpiryOp::End => out.put_u8(4),
        }
        out.into()
    }

    /// The command, if `body` is one of these.
    pub fn decode(body: &Bytes) -> Option<ExpiryOp> {
        if !matches!(body.first(), Some(2..=4)) {
            return LimitedTick::decode(body)
                .map(|tick| ExpiryOp::Tick { term: tick.term, elapsed_ms: tick.elapsed_ms });
        }
        decode(Reader::new(body.clone())).ok()
    }
}

fn decode(mut reader: Reader) -> Result<ExpiryOp, Failure> {
    let upkeep = match reader.u8()? {
        2 => ExpiryOp::Tick { term: reader.u64()?, elapsed_ms: reader.u64()? },
        3 => ExpiryOp::Renew { last_ms: reader.u64()? },
        _ => ExpiryOp::End,
    };
    reader.end()?;
    Ok(upkeep)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upkeep_comes_back_as_it_went_and_nothing_else_is_taken_for_it() {
        for upkeep in [ExpiryOp::Tick { term: 3, elapsed_ms: 500 }, ExpiryOp::Renew { last_ms: 10_000 }, ExpiryOp::End]
        {
            let body = upkeep.encode();
            assert_eq!(ExpiryOp::decode(&body), Some(upkeep));
            assert_eq!(ExpiryOp::decode(&[&body[..], b"x"].concat().into()), None);
            assert_eq!(ExpiryOp::decode(&body.slice(..body.len() - 1)), None);
        }
        assert_eq!(ExpiryOp::decode(&Bytes::from_static(b"\x01\0\0\0\0\0\0")), None);
    }

    #[test]
    fn a_limited_tick_is_a_tick() {
        let tick = LimitedTick { term: 3, elapsed_ms: 500, headroom_bytes: 7 };
        let body = tick.encode();
        assert_eq!(LimitedTick::decode(&body), Some(tick));
        assert_eq!(ExpiryOp::decode(&body), Some(ExpiryOp::Tick { term: 3, elapsed_ms: 500 }));
        assert_eq!(ExpiryOp::decode(&[&body[..], b"x"].concat().into()), None);
        assert_eq!(ExpiryOp::decode(&body.slice(..body.len() - 8)), None);
    }
}
