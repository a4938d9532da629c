//! What a split must not separate. Each function returns the reason, for the operator.

use quorate_base::error::Failure;

use crate::kv::op::{Keys, QUEUES, Span};
use crate::kv::record::{DATA, SharedBytes, TOTAL, TOTAL_END, end_of_prefix, key_in};

/// Checks declared prefixes, queues and logs. `keys` lists at most so many stored keys of a range.
pub fn structure(
    span: &Span,
    keys: impl Fn(&[u8], &[u8], usize) -> Result<Vec<SharedBytes>, Failure>,
) -> Result<Option<String>, Failure> {
    let queues = key_in(DATA, QUEUES);
    if span.touches(Keys::Prefix(QUEUES)) && !keys(&queues, &end_of_prefix(&queues), 1)?.is_empty() {
        return Ok(Some("Queues and logs cannot move to another partition. Keep their keys in the root group.".into()));
    }
    let declared = keys(&[TOTAL], &[TOTAL_END], usize::MAX)?;
    Ok(declared.iter().map(|key| &key[1..]).find(|prefix| span.cuts(prefix)).map(|prefix| {
        format!(
            "The split would cut the declared prefix #x{}, whose keys must stay in one partition. Choose a split key \
             outside it.",
            hex(prefix)
        )
    }))
}

/// Checks an entry that moves to `requeue_key` when it expires.
pub fn requeue(span: &Span, key: &[u8], requeue_key: &[u8]) -> Option<String> {
    (!requeue_key.is_empty() && span.contains(key) != span.contains(requeue_key)).then(|| {
        format!(
            "The entry #x{} moves to #x{} when it expires, so both must stay in one partition. Choose a split key that \
             is not between them.",
            hex(key),
            hex(requeue_key)
        )
    })
}

fn hex(key: &[u8]) -> String {
    key.iter().map(|byte| format!("{byte:02x}")).collect()
}
