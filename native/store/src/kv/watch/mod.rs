//! Watches: a bounded [`history`] of changes, and the [`hub`] that delivers them to subscribers.

pub mod history;
pub mod hub;
pub mod interest;
pub mod watching;
