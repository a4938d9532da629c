//! How a node gets a cluster: it founds one, joins one, returns on a copied directory, or recovers from a backup.
//!
//! Invariants:
//! - **A cluster's id is chosen once**, by Paxos among the configured servers (`forming`), and the handshake refuses
//!   nodes of other clusters.
//! - **A cluster is founded only once every listed server has answered that it is empty** (`startup`): a silent one may
//!   have the data. A majority is enough only for a partition or a `:state-machine` (`founders`).
//! - **A copied data directory votes only once it is known to lack nothing** (`returning`). The inode of `LOCK`
//!   identifies a copy, so never replace it. Copies of disk images are detected by other members
//!   (`topology::peer_validation`).
//! - **A restored or recovered cluster gets a new id** (`recovery`), so the old cluster's servers are rejected. Its
//!   first node never reports itself as empty; otherwise empty servers would bootstrap a cluster with it.
//! - **A restore writes its marker first and the root snapshot last, and a recovery brackets its markers with
//!   `recovering`.** A node refuses every state in between (`datadir::unfinished`).
//! - **A restore never reuses a revision**, so fencing tokens keep increasing. Before it saves its identity, the first
//!   server installs a snapshot with a clock-derived index and purges its log, so every replica starts from that
//!   snapshot (`apply::jump`).

pub mod forming;
pub mod founders;
pub mod recovery;
pub mod returning;
pub mod startup;
mod survivor;
