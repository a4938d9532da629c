//! The key-value state machine, with the rules of transactions, expiry, queues and logs. Programs use `quorate-engine`,
//! which re-exports the stable part.
//!
//! Invariants, besides those in `kv/README.md`:
//! - **The store knows nothing about Raft or the network.** It applies committed commands, and answers reads.
//! - **A command's effect depends only on the command and the replicated state**, and never changes after its release.
//! - **Only `kv::storage` names sled or fjall.**
#![deny(unsafe_code)]

pub mod kv;
