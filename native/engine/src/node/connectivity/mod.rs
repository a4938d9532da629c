//! Works around faults of single links between servers: relays for broken links, and reports of congested ones.
//!
//! Invariants:
//! - **A relay only copies bytes, between members, over one hop** (`relays`). Promises and leases are made end to end,
//!   so it cannot extend them. A leader without a quorum asks for none, and steps down instead.

pub mod congestion;
pub mod relays;
