//! Takes commands from submission to the leader's log, and keeps sessions and the replicated clock going.
//!
//! Invariants:
//! - **A node's commands take effect in submission order.** From cluster version 5 on, a batch names the command before
//!   it, and has no effect without that (`quorate_base::pipelined`). To make that rare, a node keeps one batch in
//!   flight after a change of leader or a refusal, until one commits (`send_order`).
//! - **The effects of a store's log entry fit into memory**: the leader spreads costly commands (`spreading`).
//! - **Nothing expires early**: a tick counts the time between the leader's stamps, at most one second, and only in its
//!   own term. A TTL starts at its own batch's stamp, so stamps must follow log order: only the proposer makes them
//!   (`ticker`). Sessions, and deadlines from before cluster version 3, get an extra second. No session expires in the
//!   first second after an election or an outage, so that it can be renewed first.
//! - **Ticks bypass the submission window, one at a time**: twice a second, at the next deadline, and without a pause
//!   under a backlog. What the machine remembers about deadlines (`kv::state::agenda`) is only a lower bound, and
//!   never changes an effect.
//! - **Only an unnumbered command may overtake.** A late renewal is repeated as one, which replicas do not deduplicate:
//!   over a client's second connection (`client::renewals`), then straight to the leader (`writes::renewals`). A
//!   numbered one would make replicas drop the sender's earlier commands.
//! - **A sender refuses only commands that it has never sent** (`pending::no_space`). It does so for a moment after a
//!   refusal, so that retries do not fill the reserve with refusals.

pub mod client_commands;
pub mod client_expiry;
pub mod keepalive;
pub mod proposer;
pub mod renewals;
mod send_order;
mod spreading;
pub mod state;
pub mod ticker;
