//! A node's history: its older snapshots, and the log since. `retention` decides how much of it stays, `replay`
//! rebuilds a former state of the store from it, and `exports` serves the keys of that state.

pub mod exports;
pub mod log;
mod replay;
pub mod retention;
mod times;
