//! The key-value state machine. [`KvMachine`] applies the commands in [`op`]; [`KvReader`] reads and watches.

pub use quorate_store::kv::Recurrence;
pub use quorate_store::kv::{
    Counting, Expiries, KvMachine, KvReader, Progress, SessionId, StoreOptions, Usage, WatchSink, layout, op,
    storage_of,
};
