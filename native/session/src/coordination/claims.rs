//! A client's lock keys, which its late renewals have the gateway look up.
//!
//! Such a client may be minutes behind with its events. Without this, it would not notice that a lock was broken.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_base::limits::{RENEWAL_KEY_BYTES_MAX, RENEWAL_KEYS_MAX};

#[derive(Default)]
struct State {
    /// The fencing token of each key.
    tokens: BTreeMap<Bytes, u64>,
    /// Those of them whose keys are gone.
    revoked: BTreeSet<u64>,
    /// The last key of the previous selection.
    cursor: Bytes,
}

/// See the module.
#[derive(Default)]
pub struct Claims(Mutex<State>);

impl Claims {
    /// Adds `key`, which has been committed at the revision `token`.
    pub(super) fn insert(&self, key: Bytes, token: u64) {
        self.remove(&key);
        self.0.lock().tokens.insert(key, token);
    }

    pub(super) fn remove(&self, key: &Bytes) {
        let mut state = self.0.lock();
        if let Some(token) = state.tokens.remove(key) {
            state.revoked.remove(&token);
        }
    }

    pub(super) fn is_revoked(&self, token: u64) -> bool {
        self.0.lock().revoked.contains(&token)
    }

    /// The keys for one renewal, with their tokens. If there are too many, they take turns.
    pub fn select(&self) -> Vec<(Bytes, u64)> {
        let mut state = self.0.lock();
        let mut bytes = 0;
        let later = Bound::Excluded(&state.cursor);
        let earlier = Bound::Included(&state.cursor);
        let all = state.tokens.range::<Bytes, _>((later, Bound::Unbounded));
        let all = all.chain(state.tokens.range::<Bytes, _>((Bound::Unbounded, earlier))).take(RENEWAL_KEYS_MAX);
        let fitting = all.take_while(|(key, _)| {
            bytes += key.len();
            bytes <= RENEWAL_KEY_BYTES_MAX
        });
        let selected = Vec::from_iter(fitting.map(|(key, token)| (key.clone(), *token)));
        state.cursor = selected.last().map(|(key, _)| key.clone()).unwrap_or_default();
        selected
    }

    /// Notes that `key` no longer has `token`.
    pub fn revoke(&self, key: &Bytes, token: u64) {
        let mut state = self.0.lock();
        if state.tokens.get(key) == Some(&token) {
            state.revoked.insert(token);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_take_turns_and_a_revocation_ends_with_its_claim() {
        let claims = Claims::default();
        let count = RENEWAL_KEYS_MAX as u64 + 1;
        let key = |token: u64| Bytes::from(token.to_be_bytes().to_vec());
        (1..=count).for_each(|token| claims.insert(key(token), token));
        let first = claims.select();
        let second = claims.select();
        assert_eq!((first.len(), first[0].1, second[0].1, second[1].1), (RENEWAL_KEYS_MAX, 1, count, 1));
        claims.revoke(&key(1), 1);
        claims.revoke(&key(2), 7);
        assert_eq!([1, 2, 7].map(|token| claims.is_revoked(token)), [true, false, false]);
        claims.remove(&key(1));
        assert!(!claims.is_revoked(1));
    }
}
