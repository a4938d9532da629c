//! Tells the commands that add data from those that must work on a full disk.
//!
//! It looks only at the command, because the leader decides before the log. So a put counts even if it replaces a
//! larger value, unless a guard names that value, and a transaction counts if either of its branches does.

use bytes::Bytes;
use quorate_store::kv::lock_keys::LOCKS;
use quorate_store::kv::op::{Condition, Guard, LogOp, QueueOp, TwoPhase, Txn, Write};

use crate::access::TOKENS_PREFIX;

/// Keys that may always be written: without them nobody could take a lock, get access, consume a queue or log, or
/// shorten a log's retention.
const ESSENTIAL: [&[u8]; 5] = [
    LOCKS,
    TOKENS_PREFIX,
    b"\x01\x30\x21\x02quorate.queues\0reader\0",
    b"\x01\x30\x21\x02quorate.queues\0worker\0",
    b"\x01\x30\x21\x02quorate.queues\0options\0",
];

/// The largest command in which an overwrite adds no data, enough to extend a lease. It still uses the log, which may
/// be short of disk space too.
const OVERWRITE_BYTES_MAX: usize = 4 << 10;

/// Whether the command `body` of a key-value store is refused for lack of space. Ticks, renewals, the end of a prepared
/// transaction and the steps of a split never are. A tick carries a limit instead: see
/// [`LimitedTick`](quorate_store::kv::op::LimitedTick).
pub fn adds_data(body: &Bytes) -> bool {
    let grows = |txn: &Txn| {
        let guards = if body.len() <= OVERWRITE_BYTES_MAX { &txn.guards[..] } else { &[] };
        txn.writes.iter().any(|write| is_growth(write) && !fits_in_place(write, guards))
            || txn.else_writes.iter().any(is_growth)
    };
    match TwoPhase::decode(body) {
        Some(step) => step.part().is_some_and(grows),
        None => Txn::decode(body.clone()).is_ok_and(|txn| grows(&txn)),
    }
}

/// Whether `write` replaces a value that is at least as long, provided that the `guards` hold.
fn fits_in_place(write: &Write, guards: &[Guard]) -> bool {
    let (Write::Put { key, value } | Write::PutFor { key, value, .. } | Write::PutKeeping { key, value, .. }) = write
    else {
        return false;
    };
    let has_room = |guard: &Guard| matches!(&guard.condition, Condition::Value(old) if old.len() >= value.len());
    guards.iter().any(|guard| guard.key == key && has_room(guard))
}

fn is_essential(key: &[u8]) -> bool {
    // Every change of the tokens also writes the key `_tokens`.
    ESSENTIAL.iter().any(|prefix| key.starts_with(prefix)) || TOKENS_PREFIX.strip_suffix(b"/") == Some(key)
}

fn is_growth(write: &Write) -> bool {
    match write {
        Write::Put { key, .. }
        | Write::PutFor { key, .. }
        | Write::PutKeeping { key, .. }
        | Write::PutAside { key, .. }
        | Write::Add { key, .. }
        | Write::AddFor { key, .. } => !is_essential(key),
        Write::Append(_) => true,
        Write::Queue { op, .. } => matches!(
            op,
            QueueOp::Enqueue(_) | QueueOp::Schedule(_) | QueueOp::RunSchedule(_) | QueueOp::RetryDead { .. }
        ),
        Write::Log { op, .. } => matches!(op, LogOp::Append { .. }),
        Write::Delete { .. }
        | Write::DeleteRange { .. }
        | Write::Get { .. }
        | Write::Take { .. }
        | Write::Declare { .. }
        | Write::Undeclare { .. } => false,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use quorate_store::kv::layout::{Log, Queue};
    use quorate_store::kv::lock_keys::lock_key;
    use quorate_store::kv::op::{Enqueue, ExpiryOp, Lifetime, Prepare, Settlement, Shortage, TxnId, Verdict};

    use super::*;

    fn counts(txn: Txn) -> bool {
        adds_data(&txn.encode().unwrap().into())
    }

    fn on_queue(op: QueueOp) -> Txn {
        Txn { writes: vec![Write::Queue { name: "q".into(), op }], ..Txn::default() }
    }

    #[test]
    fn only_writes_that_add_data_count() {
        let put_otherwise = Txn { else_writes: Txn::put("k", "v").writes, ..Txn::delete("k") };
        let enqueue = on_queue(QueueOp::Enqueue(Enqueue::default()));
        for txn in
            [Txn::put("k", "v"), Txn::put_for("k", "", Lifetime::Session), Txn::add("n", 1), put_otherwise, enqueue]
        {
            assert!(counts(txn.clone()), "{txn:?}");
        }
        let dead_letter = QueueOp::Settle { place: "p".into(), settlement: Settlement::Dead("why".into()) };
        for txn in [Txn::delete("k"), on_queue(QueueOp::Claim(1)), on_queue(dead_letter), on_queue(QueueOp::Purge)] {
            assert!(!counts(txn.clone()), "{txn:?}");
        }
        let queue = Queue(b"q");
        let log = Log(b"l");
        for key in [lock_key(b"a", 1).to_vec(), queue.workers(), queue.options(), log.options(), log.readers()] {
            assert!(!counts(Txn::put(key.clone(), "v")), "{key:?}");
        }
        assert!(counts(Txn::put(queue.prefix(), "v")) && counts(Txn::put(log.prefix(), "v")));
    }

    #[test]
    fn a_small_overwrite_does_not_count_if_a_guard_shows_that_it_fits() {
        let swap = |old: &str, new: &str| Txn::put_if("k", Condition::Value(old.to_owned().into()), new.to_owned());
        let with = |txn: Txn| Txn { writes: txn.writes, ..swap("old", "") };
        for txn in [swap("old", "new"), swap("old", ""), with(Txn::put_for("k", "old", Lifetime::Ttl(9)))] {
            assert!(!counts(txn.clone()), "{txn:?}");
        }
        let large = "x".repeat(OVERWRITE_BYTES_MAX);
        for txn in [
            swap("old", "longer"),
            swap(&large, &large),
            with(Txn::put("other", "new")),
            with(Txn::add("k", 999)),
            Txn::put_if("k", Condition::Exists, ""),
            Txn { else_writes: Txn::put("k", "new").writes, ..swap("old", "new") },
        ] {
            assert!(counts(txn.clone()), "{txn:?}");
        }
    }

    #[test]
    fn what_was_begun_can_be_finished() {
        let id = TxnId::default();
        let prepare = |part| TwoPhase::Prepare(Prepare { id, decider: 0, epoch: 0, extension_ms: 0, part });
        assert!(adds_data(&prepare(Txn::put("k", "v")).encode().unwrap()));
        assert!(!adds_data(&prepare(Txn::delete("k")).encode().unwrap()));
        assert!(!adds_data(&TwoPhase::Finish { id, verdict: Verdict::Then, keep: false }.encode().unwrap()));
        assert!(!adds_data(&ExpiryOp::Renew { last_ms: 1 }.encode()));
        assert!(!adds_data(&Shortage::Disk.encode().to_vec().into()));
    }
}
