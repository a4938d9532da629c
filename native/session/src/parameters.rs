//! The routing table, and the limits for hosts that have no generated copy of them.

use quorate_base::edn::{Edn, quote};
use quorate_base::limits;

use crate::partitions::{Routes, Split, hex};

/// The routing table, which is empty while the store is undivided, and the splits behind it.
pub fn routing(routes: Option<&Routes>) -> Edn {
    let routes = routes.filter(|routes| routes.partitions() > 0);
    let ranges = routes.into_iter().flat_map(|routes| routes.between(&[], None));
    let ranges: Vec<String> = ranges.map(|range| format!("{} {}", quote(&hex(&range.from)), range.owner)).collect();
    let split = |one: &Split| Edn::map().raw("parent", one.parent).raw("child", one.child).raw("sealed", one.sealed);
    let splits: Vec<String> = routes.into_iter().flat_map(Routes::splits).map(|one| split(one).end()).collect();
    Edn::map()
        .raw("routes", format!("{{{}}}", ranges.join(" ")))
        .raw("routes-version", splits.len())
        .raw("splits", format!("[{}]", splits.join(" ")))
}

/// The response to [`crate::session::Op::Parameters`].
pub fn parameters(routes: Option<&Routes>) -> String {
    routing(routes)
        .raw("scan-entries-max", limits::SCAN_ENTRIES_MAX)
        .raw("delete-range-max", limits::DELETE_RANGE_MAX)
        .raw("session-ms", limits::SESSION_MS)
        .raw("entry-bytes-max", limits::ENTRY_BYTES_MAX)
        .raw("key-bytes-max", limits::KEY_BYTES_MAX)
        .raw("answer-bytes-max", limits::ASK_ANSWER_BYTES_MAX)
        .raw("handshake-bytes-max", limits::HANDSHAKE_FRAME_BYTES_MAX)
        .raw("watches-max", limits::WATCHES_MAX)
        .end()
}
