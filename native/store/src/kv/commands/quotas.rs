//! Shares a partition's room for intents and commit records, so that no coordinator or decider can take all of it.

use quorate_base::limits::{COMMIT_RECORDS_MAX, INTENT_BYTES_MAX, INTENTS_MAX};

use crate::kv::op::TxnId;
use crate::kv::state::coordination::{Intent, Unsettled};

/// An owner or a decider gets three quarters of the room that others leave, and a pair of them only half. So an owner
/// cannot exhaust a decider's quota, nor the reverse.
pub fn admits_intent(unsettled: &Unsettled, owner: u64, decider: u16) -> bool {
    let fits = |limit: usize, size: fn(&Intent) -> usize| {
        let mut free = limit;
        let mut of_owner = 0;
        let mut of_decider = 0;
        let mut of_pair = 0;
        for (id, intent) in &unsettled.intents {
            let same_owner = id.owner == owner;
            let same_decider = intent.stored.prepare.decider == decider;
            let size = size(intent);
            free = free.saturating_sub(size);
            of_owner += size * usize::from(same_owner);
            of_decider += size * usize::from(same_decider);
            of_pair += size * usize::from(same_owner && same_decider);
        }
        of_pair < free && of_owner < 3 * free && of_decider < 3 * free
    };
    fits(INTENTS_MAX, |_| 1) && fits(INTENT_BYTES_MAX, |intent| intent.bytes)
}

/// The second half of the room is reserved for owners with few records.
pub fn admits_commit(Unsettled { commits, .. }: &Unsettled, owner: u64) -> bool {
    let own = TxnId { owner, run: 0, number: 0 }..=TxnId { owner, run: u64::MAX, number: u64::MAX };
    commits.len() < COMMIT_RECORDS_MAX / 2
        || (commits.len() < COMMIT_RECORDS_MAX && commits.range(own).nth(INTENTS_MAX).is_none())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::op::Verdict;
    use crate::kv::record::coordination::Commit;

    #[test]
    fn one_owner_cannot_take_all_commit_records() {
        let ids = (0..).take(COMMIT_RECORDS_MAX / 2).map(|number| TxnId { owner: 2, run: number % 2, number });
        let commits = ids.map(|id| (id, Commit { id, verdict: Verdict::Then, participants: Vec::new() })).collect();
        let unsettled = Unsettled { commits, ..Unsettled::default() };
        assert_eq!([1, 2, 3].map(|owner| admits_commit(&unsettled, owner)), [true, false, true]);
    }
}
