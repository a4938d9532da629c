//! sled keeps an index of all its pages in memory, which no budget can shrink. A copy of a store has another.

use crate::base::error::{Code, Failure};
use crate::base::memory;

/// Measured after a load in key order, which leaves the pages half full.
const BYTES_PER_KEY: u64 = 35;

/// Fails with `Overloaded` if so many more `keys` in sled would get the process killed for lack of memory.
pub fn check_memory(keys: u64) -> Result<(), Failure> {
    let missing = (keys * BYTES_PER_KEY).saturating_sub(memory::left_of_limit() as u64);
    if missing == 0 {
        return Ok(());
    }
    let message = format!(
        "This server's memory limit has no room for a copy of the store in sled. Raise it by at least {} MiB, or use \
         fjall.",
        missing.div_ceil(1 << 20)
    );
    Err(Failure::new(Code::Overloaded, message))
}
