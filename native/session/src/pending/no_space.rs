//! Refuses writes locally for a moment after the leader has refused one for lack of space.
//!
//! Each refusal by the leader takes a few bytes of its log, so a writer that keeps retrying would use up the reserve.
//! Only commands that were never sent are refused here: an earlier copy of any other may have been applied.

use std::time::Duration;

use quorate_base::error::{Code, Failure};
use quorate_base::machine::Outcome;
use tokio::time::Instant;

use super::{Due, Pending, Window};
use crate::growth::adds_data;

/// This long after a refusal, one write is sent to find out whether there is space again.
const PROBE_AFTER: Duration = Duration::from_millis(250);
/// This long after it, the refusal is forgotten.
const FORGET_AFTER: Duration = Duration::from_millis(500);

/// The leader's last refusal.
pub(super) struct NoSpace {
    failure: Failure,
    at: Instant,
    /// The sequence number of the write that was let through since.
    probe: Option<u64>,
}

impl Window {
    /// Notes the `outcome` of a command, and returns whether it was refused for lack of space.
    pub(super) fn note_room(&mut self, sequence: u64, outcome: &Outcome) -> bool {
        if let Err(failure @ Failure { code: Code::NoSpace, .. }) = outcome {
            self.no_space = Some(NoSpace { failure: failure.clone(), at: Instant::now(), probe: None });
            return true;
        }
        self.no_space.take_if(|last| last.probe == Some(sequence));
        false
    }
}

impl Pending {
    /// Removes the unsent commands that the leader would refuse for lack of space, and returns their answers.
    pub fn refuse_growth(&self) -> Vec<Due> {
        let mut window = self.window.lock();
        let Some(mut last) = window.no_space.take().filter(|last| last.at.elapsed() < FORGET_AFTER) else {
            return Vec::new();
        };
        let mut due = Vec::new();
        for sequence in window.next_send.max(window.base)..window.base + window.slots.len() as u64 {
            let refusable = window.slot(sequence).is_some_and(|slot| slot.sent_at.is_none() && adds_data(&slot.body));
            if !refusable || (last.at.elapsed() >= PROBE_AFTER && *last.probe.get_or_insert(sequence) == sequence) {
                continue;
            }
            due.extend(window.remove(sequence).map(|slot| self.due(sequence, slot, Err(last.failure.clone()))));
        }
        window.no_space = Some(last);
        due
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use quorate_base::command::BatchBuilder;
    use quorate_store::kv::op::{Shortage, Txn};

    use super::super::{Needs, Reply};
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_unsent_writes_that_add_data_are_refused_until_a_probe_succeeds() {
        let pending = Pending::default();
        pending.identify(1, 1);
        pending.reach(Needs::version(quorate_base::cluster_version::BASELINE));
        let submit = |txn: Txn| {
            pending.submit(txn.encode().unwrap().into(), Needs::NOTHING, Duration::from_secs(9), Reply::Observer)
        };
        let put = || submit(Txn::put("k", "v")).unwrap();
        let refused = || Vec::from_iter(pending.refuse_growth().into_iter().map(|(ticket, ..)| ticket));
        let first = put();
        let _sent = put();
        pending.take(9, 999, Instant::now(), &mut BatchBuilder::default());
        let unsent = put();
        let _delete = submit(Txn::delete("k"));
        pending.resolve([(first, 1, Err(Shortage::Disk.refusal()))].into_iter());
        pending.rewind(0);
        assert_eq!(refused(), [unsent]);

        tokio::time::advance(PROBE_AFTER).await;
        let probe = put();
        let second = put();
        assert_eq!(refused(), [second]);
        pending.resolve([(probe, 2, Ok(Default::default()))].into_iter());
        put();
        assert!(refused().is_empty());
    }
}
