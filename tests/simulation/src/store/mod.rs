//! Nodes with the real key-value store, and their clients.
//!
//! [`observed`] reports applied commands and watch events to the checkers. [`operations`] encodes the ordinary clients'
//! commands. [`owners`] use TTLs, sessions and locks, and [`work`] has their queue and log.

pub(crate) mod api;
pub mod files;
pub mod locks;
pub mod observed;
pub mod operations;
pub mod owners;
pub mod work;

/// The settings of a run with the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    /// How long a node's session lasts after each renewal, in ms.
    pub session_ms: u64,
    /// Clients that own something for a time.
    pub owners: usize,
    /// Longest pause between two operations of one of them, in ms.
    pub think_ms: u64,
    /// Percentage of power cuts that leave nothing of the store's files.
    pub lost: u64,
}
