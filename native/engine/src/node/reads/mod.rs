//! Linearizable, lease and local reads, and the thread that runs them.
//!
//! Invariants:
//! - **All servers need the same election timeout**, since leases rely on it. A hypervisor can hide a pause from the
//!   clock: do not use leases there.
//! - **A large response without room is dropped, and read again** when its consumer has taken the earlier ones
//!   (`unread`). So the reading thread never waits for a consumer.
//! - **Under load, a round first asks only the majority that answered first**, and the other voters 2 ms later
//!   (`rounds`).

mod barriers;
mod rounds;
pub mod state;
pub mod tokens;
mod worker;

pub use self::barriers::{barrier, confirm, patient_barrier, read_index, run, submit, try_local};
pub use self::worker::spawn_reader;
