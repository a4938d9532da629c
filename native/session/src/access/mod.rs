//! Authentication and authorization, for the client port and for the host's HTTP server.
//!
//! A token's `record` compiles to [`Rights`]. They check the client port's `commands` and `reads`, and answer the HTTP
//! server's `questions`. A server relies on its [`Tokens`] only under a [`TokenLease`].
//!
//! Invariants:
//! - **A server trusts its tokens, or their absence, for one second after a linearizable read.** Creating or revoking a
//!   token waits that long (`access/lease.rs`).
//! - **Only the engine parses tokens and matches their grants.** The HTTP server asks it through `quorate.spi.tokens`,
//!   and keeps the host checks and the policy without a quorum (`quorate.ring.access.known-tokens`).

mod commands;
mod description;
mod key_set;
mod lease;
mod questions;
mod reads;
mod record;
mod rights;
mod roles;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod tokens;

pub use description::describe;
pub use lease::{Confirmation, RENEWAL, TokenLease};
pub use questions::{Action, Resource, authorize};
pub use rights::{MachineUse, Rights};
pub use tokens::{TOKENS_PREFIX, Tokens, client_id};
