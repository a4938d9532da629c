//! What an [`Overlay`](super::overlay::Overlay) knows of each key that a command read or wrote.
//!
//! A few small commands can delete gigabytes, and how much they do must not depend on memory. So the overlay lets go of
//! the previous values: the store below it stays unchanged until the end of the call, and can be read again.

use foldhash::HashMap;

use crate::kv::record::{DATA, SharedBytes, fingerprint};

/// Smaller values are kept.
const RELEASED_BYTES_MIN: usize = 256;

/// An earlier value of a key.
pub enum Earlier {
    Held(Option<SharedBytes>),
    /// That in the store, which is a user's entry.
    Released {
        fingerprint: u64,
        bytes: usize,
    },
}

pub struct Slot {
    /// As of the start of the call.
    pub before: Earlier,
    pub now: Option<SharedBytes>,
    pub changed: bool,
}

impl Slot {
    /// Returns the former value.
    pub fn set(&mut self, stored: Option<SharedBytes>) -> Option<SharedBytes> {
        self.changed = true;
        std::mem::replace(&mut self.now, stored)
    }
}

/// Drops the large values that were read from the store: from `slots`, and from the `former` values of a command.
pub fn release(slots: &mut HashMap<SharedBytes, Slot>, former: &mut [(SharedBytes, Earlier)]) {
    let large = |key: &SharedBytes, earlier: &Earlier| match earlier {
        Earlier::Held(Some(stored)) if key[0] == DATA && stored.len() >= RELEASED_BYTES_MIN => Some(stored.clone()),
        _ => None,
    };
    let released = |key: &SharedBytes, stored: &SharedBytes| Earlier::Released {
        fingerprint: fingerprint(key, stored),
        bytes: stored.len(),
    };
    let same =
        |one: &SharedBytes, other: &Option<SharedBytes>| other.as_ref().is_some_and(|o| o.as_ptr() == one.as_ptr());
    for (key, earlier) in former {
        if let Some(stored) = large(key, earlier)
            && slots.get(key).is_some_and(|slot| same(&stored, &large(key, &slot.before)))
        {
            *earlier = released(key, &stored);
        }
    }
    slots.retain(|key, slot| {
        let Some(stored) = large(key, &slot.before) else { return true };
        // It was only read, or the command that changed it was taken back.
        let differs = !same(&stored, &slot.now);
        if differs {
            slot.before = released(key, &stored);
        }
        differs
    });
}
