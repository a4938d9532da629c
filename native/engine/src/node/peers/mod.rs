//! Calls between members, other than Raft's own messages (`consensus::network`).
//!
//! A call is a type that implements [`Call`], declared beside the code that answers it. It is sent with
//! [`Network::ask`], and dispatched by `node::service`. The calls in [`calls`] are used by several subjects.
//!
//! Invariants:
//! - A released call keeps its number and its encoding. A message may gain fields only at its end, and then needs a
//!   [`Body`] that also reads the shorter form.
//! - A server rejects a call that its release does not know with `Invalid`. The caller of a newer call therefore
//!   handles that failure, or waits for the cluster version.
//! - A call that failed with `Timeout` or `Unavailable` may have taken effect.
//! - Nothing here depends on a running node.

mod call;
pub mod calls;
pub mod ids;
mod kind;
pub mod members;
pub mod messages;
mod network;

pub use self::call::{Body, Call, Pool, Raw};
pub use self::kind::Kind;
pub use self::network::{Network, Target, ask_via};
