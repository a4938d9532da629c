//! What the engine tells a host about its locks, ephemeral keys and watches.
//!
//! ```text
//! notice := id u64 · kind u8 · fields         (the id is the host's for a claim, otherwise 0)
//!   TURN, NOT_NOW, LOST, TOKEN_WANTED, REJOINED := nothing
//!   HOLDER    := count u32 · (observer u64)* · (nothing if the lock is free | token u64 · value)
//!   KEYS_LOST := partition u16 · (key: u32 length, bytes)*
//!   OUTAGE    := partition u16 · code u8 · message (u32 length, UTF-8) · (watch u64)*
//! ```

use bytes::{BufMut, Bytes};
use quorate_base::codec::put_bytes;
use quorate_base::error::Failure;
use quorate_base::numbered::numbered;

numbered! {
    "kind of notice",
    /// The kind of an encoded [`Notice`].
    pub enum NoticeKind {
        /// [`Notice::Turn`].
        Turn = 1,
        /// [`Notice::NotNow`].
        NotNow = 2,
        /// [`Notice::Lost`].
        Lost = 3,
        /// [`Notice::Holder`].
        Holder = 4,
        /// [`Notice::KeysLost`].
        KeysLost = 5,
        /// [`Notice::Outage`].
        Outage = 6,
        /// `Observer::token_wanted`; the host answers with `Op::SupplyToken`.
        TokenWanted = 7,
        /// `Observer::rejoined`.
        Rejoined = 8,
    }
}

/// Something that a host must act on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// Fewer keys than its permits are ahead of the claim with this id. Only [`Notice::Lost`] can follow.
    Turn(u64),
    /// The claim would have had to wait, and has ended. Its key is still there.
    NotNow(u64),
    /// The claim's key is gone, or the client may no longer read it.
    Lost(u64),
    /// For the observers with these ids: the fencing token and value of their lock's first key, if it has any.
    Holder(Vec<u64>, Option<(u64, Bytes)>),
    /// These ephemeral keys were deleted because the session in this partition expired.
    KeysLost(u16, Vec<Bytes>),
    /// These watches receive no changes from this partition, for this reason.
    Outage(u16, Vec<u64>, Failure),
}

/// Receives notices on any thread, under the engine's locks: it must not block or call the engine.
pub trait Notices: Send + Sync {
    /// Takes a notice that must not be lost. There are at most two for each write of the host, which bounds them.
    fn send(&self, notice: Notice);

    /// Takes a notice about a current state, unless there is no room. The engine then offers the latest one later.
    fn offer(&self, notice: Notice) -> bool {
        self.send(notice);
        true
    }
}

impl Notice {
    /// Appends the notice's bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let (id, kind) = match self {
            Notice::Turn(id) => (*id, NoticeKind::Turn),
            Notice::NotNow(id) => (*id, NoticeKind::NotNow),
            Notice::Lost(id) => (*id, NoticeKind::Lost),
            Notice::Holder(..) => (0, NoticeKind::Holder),
            Notice::KeysLost(..) => (0, NoticeKind::KeysLost),
            Notice::Outage(..) => (0, NoticeKind::Outage),
        };
        out.put_u64_le(id);
        out.put_u8(kind as u8);
        match self {
            Notice::Turn(_) | Notice::NotNow(_) | Notice::Lost(_) => {}
            Notice::Holder(observers, holder) => {
                out.put_u32_le(observers.len() as u32);
                observers.iter().for_each(|id| out.put_u64_le(*id));
                if let Some((token, value)) = holder {
                    out.put_u64_le(*token);
                    out.put_slice(value);
                }
            }
            Notice::KeysLost(partition, keys) => {
                out.put_u16_le(*partition);
                keys.iter().for_each(|key| put_bytes(out, key));
            }
            Notice::Outage(partition, watches, failure) => {
                out.put_u16_le(*partition);
                out.put_u8(failure.code as u8);
                put_bytes(out, failure.message.as_bytes());
                watches.iter().for_each(|watch| out.put_u64_le(*watch));
            }
        }
    }
}
