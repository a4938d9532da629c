//! The released Rust API. This compiles only while programs written against a release still do.
//!
//! The modules list every documented item of the newest release. Add a release's new items when it is made, and never
//! change an entry.
// These functions are compiled, but not called. They spell types out as a program would have to.
#![allow(dead_code, unused_imports, unused_variables)]
#![allow(clippy::type_complexity, clippy::too_many_arguments, clippy::unwrap_used, clippy::let_unit_value)]

#[macro_use]
mod macros;

mod base;
mod config;
mod first_release;
mod kv;
mod node;
mod partitions;
mod session;
