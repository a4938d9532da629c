//! Notices what an operator should hear about, and records it for the log, the status and the node's observer.

pub mod catching_up;
pub mod deleted_log;
pub mod event_recorder;
pub mod resources;
pub mod snapshot_transfers;
pub mod state;
