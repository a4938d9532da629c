//! A large outcome, which refers to stored values instead of copying them.
//!
//! A command of a few bytes can return megabytes, and thousands of such commands can be applied at once. So their
//! outcomes become contiguous only on their way to a caller.

use bytes::Bytes;

use crate::error::{Code, Failure};
use crate::machine::no_result;

/// From this size on, a value is worth sharing and an outcome worth counting.
pub const LARGE_BYTES: usize = 512;

/// The bytes of `frame`, with `values` inserted.
#[derive(Clone, Debug, Default)]
pub struct Rope {
    /// Everything but the values.
    pub frame: Bytes,
    /// Each with its offset in `frame`, ascending.
    pub values: Vec<(usize, Bytes)>,
    /// Its command changed nothing, as when a condition has failed.
    pub had_no_effect: bool,
}

impl Rope {
    /// What its caller is told if there is no memory to keep it.
    pub fn dropped(&self) -> Failure {
        if !self.had_no_effect {
            return no_result();
        }
        let message = "Nothing was written, because a condition did not hold, and too many large results were waiting \
                       to return the current value. Try again, with fewer such writes in flight.";
        Failure::new(Code::Overloaded, message)
    }

    /// Its length once it is contiguous.
    pub fn size(&self) -> usize {
        self.frame.len() + self.values.iter().map(|(_, value)| value.len()).sum::<usize>()
    }

    /// Passes its bytes to `take`, in order.
    pub fn for_each(&self, mut take: impl FnMut(&[u8])) {
        let mut from = 0;
        for (at, value) in &self.values {
            take(&self.frame[from..*at]);
            take(value);
            from = *at;
        }
        take(&self.frame[from..]);
    }

    /// Makes it contiguous.
    pub fn join(self) -> Bytes {
        if self.values.is_empty() {
            return self.frame;
        }
        let mut joined = Vec::with_capacity(self.size());
        self.for_each(|piece| joined.extend_from_slice(piece));
        joined.into()
    }
}

impl From<Bytes> for Rope {
    fn from(frame: Bytes) -> Rope {
        Rope { frame, ..Rope::default() }
    }
}
