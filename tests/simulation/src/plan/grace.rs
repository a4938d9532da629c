//! Plans in which a session falls due just after an election. Faults drawn at random hardly ever get there: its owner
//! must have been away for almost exactly its TTL.

use super::{Fault, Kind, Plan, Who};

const SESSION_MS: u64 = 1_000;
/// Long enough for the session to expire after all.
const DOWN_MS: u64 = SESSION_MS + 3_000;

/// Turns `plan` into one in which a follower is killed repeatedly, and the leadership moves before its session expires.
pub(super) fn stage(plan: &mut Plan) {
    let Some(store) = &mut plan.store else { return };
    (store.session_ms, store.owners) = (SESSION_MS, 6);
    plan.hosts.truncate(plan.founders);
    plan.faults.clear();
    for at in (4_000..plan.duration_ms - SESSION_MS - 1_000).step_by(DOWN_MS as usize + 1_000) {
        let crash = Kind::Crash { who: Who::Follower(at), power: false, down_ms: DOWN_MS };
        let transfer = Kind::Transfer { to: Who::Follower(at) };
        plan.faults.extend([Fault { at, kind: crash }, Fault { at: at + SESSION_MS + 400, kind: transfer }]);
    }
}
