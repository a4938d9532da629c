//! Records splits in this server's log and event log.

use quorate_session::partitions::splits::Splits;
use quorate_session::partitions::{ROOT_GROUP, hex};

use crate::node::core::Core;
use crate::node::monitoring::state::event_log::Kind;

/// Runs until dropped.
pub async fn run(core: &Core) {
    let mut placed = core.applier.placed.subscribe();
    let read = || core.map().map(|map| map.splits.clone()).unwrap_or_default();
    let mut seen = Splits { current: None, ..read() };
    loop {
        let now = read();
        for text in news(&seen, &now) {
            tracing::info!("{text}");
            core.diagnostics.events.note(Kind::Split, core.leadership.borrow().term, text);
        }
        seen = now;
        if placed.changed().await.is_err() {
            return;
        }
    }
}

fn news(seen: &Splits, now: &Splits) -> Vec<String> {
    let published = now.published.iter().skip(seen.published.len()).map(|split| match split.parent {
        ROOT_GROUP => "The store is now partitioned.".to_owned(),
        parent => format!("Partition {} took over from partition {parent} at #x{}.", split.child, hex(&split.key)),
    });
    let cancelled = now.cancelled.iter().filter(|_| now.cancelled != seen.cancelled).map(ToString::to_string);
    let begun = now.current.iter().filter(|plan| seen.current.as_ref().is_none_or(|former| former.id != plan.id));
    let begun =
        begun.map(|plan| format!("A split at #x{} is moving keys to partition {}.", hex(&plan.key), plan.child));
    published.chain(cancelled).chain(begun).collect()
}
