//! What the core thread does: proposing, reads, elections, membership, founding and joining clusters.

pub mod asking;
pub mod bootstrap;
pub mod change_requests;
pub mod elections;
pub mod forming;
pub mod judge;
pub mod leadership;
pub mod leaving;
pub mod lending;
pub mod level;
pub mod membership;
pub mod pace;
pub mod proposer;
pub mod quorum;
pub mod reads;
pub mod rebuild;
pub mod recovery;
pub mod returning;
pub mod service;
pub mod serving;
pub mod standing;
pub mod survivor;
pub mod telling;
pub mod upkeep;
pub mod vouching;
pub mod witness;
