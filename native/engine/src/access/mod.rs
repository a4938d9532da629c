//! Authentication and authorization of clients.
//!
//! [`Tokens`] turns a token into [`Rights`], which check each request. `quorate.impl.tokens` compiles grants to locks,
//! queues and typed keys into byte prefixes when a token is created, so this module need not encode keys.

mod commands;
mod key_set;
mod reads;
mod record;
mod rights;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod tokens;

pub use rights::Rights;
pub use tokens::{TOKENS_PREFIX, Tokens, client_id};
