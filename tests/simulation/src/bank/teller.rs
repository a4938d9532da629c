//! One process of the bank. It uses a member and a remote client in the same way.

use std::fmt::Display;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_engine::kv::op::{Entry, Read, ScanAnswer, ScanEntry, Txn, TxnOutcome};
use quorate_engine::machine::Outcome;
use quorate_engine::session::Consistency;
use quorate_engine::{Code, Failure};
use tokio::time::timeout;

use super::{Bank, Ledger, keys};
use crate::disk::Power;
use crate::invariants::serializable::{Access, Transaction};
use crate::invariants::{Holds, ensure};
use crate::partitioned::operations::number;
use crate::plan::Plan;
use crate::store::api::Store;
use crate::world::Shared;

/// How long after its deadline a request must have an answer.
const GRACE: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub struct Teller {
    pub process: usize,
    /// Its host's or application's number on the network.
    pub endpoint: usize,
    pub(super) bank: Bank,
    pub(super) shared: Shared,
    pub(super) power: Arc<Power>,
    /// Weak, because the process owns the teller's tasks.
    store: Weak<dyn Store>,
    pub(super) timeout: Duration,
}

/// The number in `entry`; an absent key counts as 0.
pub(super) fn value(entry: Option<&Entry>) -> i64 {
    entry.map_or(0, |entry| number(&entry.value) as i64)
}

pub(super) fn access(key: usize, value: i64, wrote: bool) -> Access {
    Access { key, version: keys::version(value), wrote }
}

impl Teller {
    /// The teller of a new process, if `plan` has a bank.
    pub fn new<S: Store + 'static>(
        plan: &Plan,
        endpoint: usize,
        store: &Arc<S>,
        shared: Shared,
        power: Arc<Power>,
    ) -> Option<Teller> {
        let bank = plan.bank?;
        let timeout = Duration::from_millis(plan.patience_ms);
        let process = shared.lock().bank.floors.len();
        shared.lock().bank.floors.push(Default::default());
        Some(Teller { process, endpoint, bank, shared, power, store: Arc::<S>::downgrade(store), timeout })
    }

    pub fn is_running(&self) -> bool {
        self.store.strong_count() > 0
    }

    pub(super) fn store(&self) -> Result<Arc<dyn Store>, Failure> {
        self.store.upgrade().ok_or_else(Failure::closed)
    }

    pub(super) fn ledger<T>(&self, work: impl FnOnce(&mut Ledger) -> T) -> T {
        work(&mut self.shared.lock().bank)
    }

    pub(super) fn count(&self, case: &str) {
        self.ledger(|ledger| ledger.count(case));
    }

    pub(super) fn now(&self) -> u64 {
        self.shared.lock().now
    }

    pub(super) fn note(&self, what: impl Display) {
        self.shared.lock().note(format_args!("t{}@{}", self.process, self.endpoint), what);
    }

    pub(super) fn check(&self, holds: Holds) {
        let holds = holds.inspect_err(|violation| self.note(violation));
        self.shared.lock().judge.note(holds);
    }

    /// Returns the id of a new operation.
    pub(super) fn begin(&self, what: impl Display) -> u64 {
        let call = self.shared.lock().stamp();
        self.note(format_args!("calls {call}: {what}"));
        call
    }

    /// Adds the operation `call` to the history, and returns its end in the order of events.
    pub(super) fn end(&self, call: u64, is_command: bool, accesses: Vec<Access>) -> u64 {
        let done = self.shared.lock().stamp();
        let sender = is_command.then_some(self.process);
        self.note(format_args!("ends {call}: {accesses:?}"));
        self.check(self.ledger(|ledger| ledger.record(self.process, Transaction { call, done, sender, accesses })));
        done
    }

    pub(super) async fn write(&self, txn: Txn) -> Result<TxnOutcome, Failure> {
        let answer = self.store()?.write(txn.encode()?.into(), self.timeout);
        TxnOutcome::decode(self.await_answer(answer).await?)
    }

    pub(super) async fn read(&self, consistency: Consistency, read: Read) -> Outcome {
        let answer = self.store()?.read(consistency, read.encode().into(), self.timeout);
        self.await_answer(answer).await
    }

    /// Reads all pages of `prefix`.
    pub(super) async fn scan(&self, prefix: &'static [u8], limit: u32) -> Result<Vec<ScanEntry>, Failure> {
        let mut found: Vec<ScanEntry> = Vec::new();
        loop {
            let after = found.last().map(|last| last.key.clone());
            let read = Read::Scan { prefix: prefix.into(), after, limit, keys_only: false };
            let page = ScanAnswer::decode(self.read(Consistency::Linearizable, read).await?)?;
            found.extend(page.entries);
            if !page.more {
                let ascending = found.is_sorted_by(|one, next| one.key < next.key);
                self.check(ensure(ascending, "scans", || format!("a scan is out of order: {found:?}")));
                return Ok(found);
            }
        }
    }

    async fn await_answer(&self, mut answer: BoxFuture<'static, Outcome>) -> Outcome {
        // In two steps, because all timers fire together after a pause.
        let outcome = match timeout(self.timeout, &mut answer).await {
            Ok(outcome) => outcome,
            Err(_) => timeout(GRACE, answer).await.unwrap_or_else(|_| Err(Failure::internal("No answer in time."))),
        };
        if !self.power.is_on() {
            return std::future::pending().await;
        }
        outcome.inspect_err(|failure| self.check_failure(failure))
    }

    /// Checks that a fault can explain `failure`.
    pub(super) fn check_failure(&self, failure: &Failure) {
        let transient = matches!(failure.code, Code::Unavailable | Code::Overloaded | Code::Timeout | Code::Closed);
        self.check(ensure(transient, "answered_once", || format!("a request failed with {failure:?}")));
    }
}
