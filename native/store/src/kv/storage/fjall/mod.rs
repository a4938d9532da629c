//! The fjall engine. fjall checksums every block that it reads, so a start need not scan the records.
//!
//! Some of the calls used here are public but undocumented, which is why the version is pinned exactly.

mod files;
mod gaps;
mod integrity;
mod long_keys;
mod reader;
mod store;

pub use store::Fjall;
