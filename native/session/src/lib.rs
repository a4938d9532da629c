//! What a member and a client have in common, and the [`client`] itself. Programs use `quorate-engine`, which
//! re-exports the stable part.
//!
//! A host drives either of them as a [`session::Session`], and reads its [`events`] as [`records`]. A submitted command
//! waits in [`pending`] until its outcome is known; in a partitioned store, the [`router`] chooses its partition first.
//! [`coordination`] builds locks and ephemeral keys on top of that.
//!
//! Invariants:
//! - **Nothing here has a log or a vote.** A rule that members and clients share is written once, in this crate.
//! - **Every submitted command gets exactly one outcome** (`pending`), and a callback that panics affects no other
//!   (`delivery`).
#![deny(unsafe_code)]

pub mod access;
pub mod client;
pub mod config;
pub mod delivery;
pub mod growth;
pub mod observer;
pub mod parameters;
pub mod protocol;
pub mod records;
pub mod requests;
pub mod router;
pub mod session;
pub mod tickets;

// Much of these is public only for `quorate-engine`, and a self-explanatory name needs no comment.
#[allow(missing_docs)]
pub mod coordination;
#[allow(missing_docs)]
pub mod events;
#[allow(missing_docs)]
pub mod pace;
#[allow(missing_docs)]
pub mod partitions;
#[allow(missing_docs)]
pub mod pending;
#[allow(missing_docs)]
pub mod routed_watches;
