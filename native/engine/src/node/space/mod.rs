//! Keeps disks from filling up: limits writes to the free space of a quorum, and frees space when it is short.
//!
//! Invariants:
//! - **A tick enqueues only what the leader has free space for** (`LimitedTick`). The leader charges it to the write
//!   budget once it is applied (`writes::ticker`).
//! - **A leader adds only what a quorum has free space for** (`write_budget`, `headroom_check`), counting batches in
//!   flight and changes that are not in the storage yet. A full server is not unfit: disks fill together, and somebody
//!   must lead the deletes.
//! - **Only the log may fill the disk** (`runtime::free_space`). The store keeps its layers in memory rather than meet
//!   ENOSPC, so it stays readable.
//! - **A last resort verifies one copy before it deletes the other** (`reclaiming::last_resort`), with the core
//!   stopped. It deletes no vote, and only entries that a committed state covers. To make room for another member's
//!   snapshot it may delete both copies, if a quorum of the others has them; the core then stays stopped until it
//!   arrives (`reclaiming::fetch`). This rule and the previous one need a real disk, so the simulation runs neither.

pub mod compaction;
pub mod headroom_check;
pub mod reclaiming;
pub mod state;
