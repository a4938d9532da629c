//! Prints the engine's log, with the simulated time and the node of each line.

use std::cell::Cell;
use std::fmt;

use tracing_subscriber::filter::{ParseError, Targets};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::prelude::*;

thread_local! {
    /// The time in ms, and the host that has run last.
    static PLACE: Cell<(u64, usize)> = const { Cell::new((0, 0)) };
}

/// Attributes the lines that follow to `host`.
pub(crate) fn enter(now: u64, host: usize) {
    PLACE.set((now, host));
}

/// Prints the lines that match `filter`: a level, or a list such as `quorate_engine::node=debug,openraft=info`.
pub fn print(filter: &str) -> Result<(), ParseError> {
    let place: fn(&mut Writer<'_>) -> fmt::Result = |out| {
        let (now, host) = PLACE.get();
        write!(out, "{now:7} n{host}")
    };
    let lines = tracing_subscriber::fmt::layer().with_timer(place);
    tracing_subscriber::registry().with(lines).with(filter.parse::<Targets>()?).init();
    Ok(())
}
