//! The checks of a bank that has closed. Those that fail with a reason may be repeated until the store has settled.

use std::collections::BTreeMap;
use std::ops::Range;

use futures_util::future::join_all;
use quorate_engine::kv::op::{GetAnswer, Lifetime, Read, Txn, Write, Written};
use quorate_engine::session::Consistency::Local;
use quorate_engine::{Code, Failure};

use super::keys::{self, ACCOUNTS, VERSION};
use super::ledger::Expiring;
use super::teller::{Teller, access, value};
use super::workload::unexpected;
use crate::invariants::ensure;
use crate::invariants::serializable::{Access, Transaction};

fn unsettled(what: String) -> Failure {
    Failure::new(Code::Unavailable, what)
}

impl Teller {
    /// Reads all accounts in one transaction, and checks that their balances add up to 0.
    pub(super) async fn total(&self) -> Result<Vec<Access>, Failure> {
        let writes = (0..ACCOUNTS).map(|account| Write::Get { key: keys::account(account) }).collect();
        let outcome = self.write(Txn { writes, ..Txn::default() }).await?;
        let found = |account: usize| match outcome.results.get(account) {
            Some(Written::Found(entry)) => Ok(value(entry.as_ref())),
            _ => Err(unexpected(&outcome)),
        };
        let values: Vec<i64> = (0..ACCOUNTS).map(found).collect::<Result<_, _>>()?;
        self.check(ensure(values.iter().sum::<i64>() % VERSION == 0, "total", || format!("it is off: {values:?}")));
        self.count("total checked");
        Ok(values.into_iter().enumerate().map(|(account, value)| access(account, value, false)).collect())
    }

    /// Compares the store with the ledger. A restored store must have the state of one moment during its `backup`.
    pub async fn audit(self, backup: Option<Range<u64>>) -> Result<(), Failure> {
        let id = self.begin("audit");
        if backup.is_none() {
            self.list_keys().await?;
        }
        let before = self.total().await?;
        let entries = self.scan(b"", 0).await?;
        let accesses = self.total().await?;
        if before.iter().zip(&accesses).any(|(before, after)| before.version != after.version) {
            return Err(unsettled("the accounts keep changing".into()));
        }
        let Range { start: call, end: done } = backup.unwrap_or(id..u64::MAX);
        self.check(self.ledger(|ledger| {
            for (account, one) in entries.iter().filter_map(|one| Some((keys::account_of(&one.key)?, one))) {
                ledger.revisions[account] = ledger.revisions[account].max(one.entry.modified);
            }
            let store: BTreeMap<_, _> = entries.into_iter().map(|one| (one.key, one.entry.value)).collect();
            ledger.check_store(&store, call)?;
            ledger.record(self.process, Transaction { call, done, sender: None, accesses })?;
            ledger.check_history()
        }));
        Ok(())
    }

    /// Writes every account outside the ledger, and returns their versions. Revisions must exceed all earlier ones,
    /// also those that a recovery or a restore has lost.
    pub async fn probe(self) -> Result<Vec<i64>, Failure> {
        join_all((0..ACCOUNTS).map(|account| self.probe_account(account))).await.into_iter().collect()
    }

    async fn probe_account(&self, account: usize) -> Result<i64, Failure> {
        let outcome = self.write(Txn::add(keys::account(account), VERSION)).await?;
        let [Written::Number(written)] = outcome.results[..] else { return Err(unexpected(&outcome)) };
        let revision = outcome.revision;
        let last = self.ledger(|ledger| std::mem::replace(&mut ledger.revisions[account], revision));
        self.check(ensure(revision > last, "revisions", || format!("account {account} got {revision} after {last}")));
        let found = GetAnswer::decode(self.read(Local, Read::Get { key: keys::account(account) }).await?)?.found;
        let visible = found.as_ref().is_some_and(|entry| entry.modified >= revision);
        self.check(ensure(visible, "visibility", || format!("account {account} is {found:?} after {revision}")));
        Ok(keys::version(written))
    }

    /// Whether the watches of this process have got these `versions` of the accounts.
    pub fn has_watched(&self, versions: &[i64]) -> Result<(), String> {
        self.ledger(|ledger| {
            let mut own = ledger.watches.iter().filter(|watch| watch.process == self.process);
            let behind = own.find(|watch| (0..ACCOUNTS).any(|account| watch.awaits(account, versions[account])));
            behind.map_or(Ok(()), |watch| Err(format!("{watch:?} does not reach {versions:?}")))
        })
    }

    /// Succeeds once all keys that expire are gone, except the ephemeral keys of the `running` processes.
    pub async fn find_overdue(self, running: Vec<usize>) -> Result<(), Failure> {
        let mut left: Vec<_> = self.scan(b"", 0).await?.into_iter().map(|one| one.key).collect();
        let is_due = |one: &Expiring| one.life != Lifetime::Session || !running.contains(&one.process);
        self.ledger(|ledger| left.retain(|key| ledger.expiring.get(key).is_some_and(is_due)));
        if left.is_empty() { Ok(()) } else { Err(unsettled(format!("{left:?} do not expire"))) }
    }
}
