//! Checks that a history of transfers between accounts is strictly serializable.
//!
//! Versions fix the order on each account, so no search is needed: the acknowledged transactions must have one order
//! that agrees with these and with real time. Transactions with an unknown outcome show only as gaps between versions.
//! They must keep the total, and take effect at most once.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The number of accounts. Each starts at 0 and may be overdrawn.
pub const ACCOUNTS: usize = 10;
/// An account's number is its version times this, plus its balance.
pub const VERSION: i64 = 1_000_000_000;

/// How an operation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// It succeeded with the result `out`.
    Ok,
    /// It had no effect and never will.
    Fail,
    /// It may have had an effect, or may still have one.
    Unknown,
}

/// What a transaction does to one account.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Step {
    /// Below [`ACCOUNTS`].
    pub account: usize,
    /// `None` for a read.
    pub amount: Option<i64>,
}

impl Step {
    /// Reads `account`.
    pub fn read(account: usize) -> Step {
        Step { account, amount: None }
    }

    /// Adds `amount` to the balance of `account`, and one to its version.
    pub fn add(account: usize, amount: i64) -> Step {
        Step { account, amount: Some(amount) }
    }
}

/// A line of the history.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Transaction {
    /// The process that ran it.
    pub process: usize,
    /// At most one for each account.
    pub steps: Vec<Step>,
    /// The number of each account after its step (`-` if absent), or the error.
    pub out: String,
    /// When it was called. 0 allows it to read any earlier state.
    pub call_ns: u64,
    /// When it returned.
    pub return_ns: u64,
    /// How it ended.
    pub status: Status,
}

/// A step with its result.
struct Seen {
    step: Step,
    version: i64,
    balance: i64,
}

impl Seen {
    /// Its place in the account's order: a version is written before it is read.
    fn place(&self) -> (i64, bool) {
        (self.version, self.step.amount.is_none())
    }
}

type Acknowledged<'a> = (&'a Transaction, Vec<Seen>);

/// Fails with the first violation, as a sentence.
pub fn check(history: &[Transaction]) -> Result<(), String> {
    let acknowledged = history.iter().filter(|one| one.status == Status::Ok).map(parse);
    let acknowledged = acknowledged.collect::<Result<Vec<_>, _>>()?;
    check_balances(&acknowledged)?;
    (0..ACCOUNTS).try_for_each(|account| check_versions(history, &acknowledged, account))?;
    check_order(&acknowledged)
}

fn parse(one: &Transaction) -> Result<Acknowledged<'_>, String> {
    // Reads return a stored number with its type tag.
    let words = one.out.split(' ').map(|word| word.trim_start_matches('\u{1}'));
    let numbers = words.map(|word| if word == "-" { Some(0) } else { word.parse().ok() });
    let numbers = numbers.collect::<Option<Vec<i64>>>().filter(|numbers| numbers.len() == one.steps.len());
    let numbers = numbers.ok_or_else(|| format!("The response is malformed: {one:?}"))?;
    let seen = one.steps.iter().zip(numbers).map(|(step, number)| {
        let version = (number + VERSION / 2) / VERSION;
        Seen { step: *step, version, balance: number - version * VERSION }
    });
    Ok((one, seen.collect()))
}

fn check_balances(acknowledged: &[Acknowledged]) -> Result<(), String> {
    let mut balances: BTreeMap<_, _> = (0..ACCOUNTS).map(|account| ((account, 0), 0)).collect();
    for (one, seen) in acknowledged {
        if seen.len() == ACCOUNTS && seen.iter().map(|seen| seen.balance).sum::<i64>() != 0 {
            return Err(format!("The total has changed: {one:?}"));
        }
        for Seen { step, version, balance } in seen {
            let before = step.amount.map(|amount| (version - 1, balance - amount));
            for (version, balance) in before.into_iter().chain([(*version, *balance)]) {
                if *balances.entry((step.account, version)).or_insert(balance) != balance {
                    return Err(format!("Version {version} of account {} has two balances: {one:?}", step.account));
                }
            }
        }
    }
    Ok(())
}

fn check_versions(history: &[Transaction], acknowledged: &[Acknowledged], account: usize) -> Result<(), String> {
    let mut written = BTreeSet::new();
    let mut newest = 0;
    for seen in acknowledged.iter().flat_map(|(_, seen)| seen).filter(|seen| seen.step.account == account) {
        newest = newest.max(seen.version);
        if seen.step.amount.is_some() && !written.insert(seen.version) {
            return Err(format!("Version {} of account {account} was written twice.", seen.version));
        }
    }
    let steps = history.iter().filter(|one| one.status != Status::Fail).flat_map(|one| &one.steps);
    let writes = steps.filter(|step| step.account == account && step.amount.is_some()).count();
    if newest > writes as i64 {
        return Err(format!("Account {account} has version {newest} after at most {writes} writes."));
    }
    Ok(())
}

/// A topological sort: repeatedly removes a transaction that no remaining one must precede.
fn check_order(acknowledged: &[Acknowledged]) -> Result<(), String> {
    let mut calls = BTreeSet::new();
    let mut returns = BTreeSet::new();
    let mut places = vec![BTreeSet::new(); ACCOUNTS];
    for (at, (one, seen)) in acknowledged.iter().enumerate() {
        calls.insert((one.call_ns, at));
        returns.insert((one.return_ns, at));
        for seen in seen {
            places[seen.step.account].insert((seen.place(), at));
        }
    }
    while let Some(&(first_return, stuck)) = returns.first() {
        let is_next = |seen: &Seen| places[seen.step.account].first().is_some_and(|(next, _)| *next == seen.place());
        let mut begun = calls.range(..=(first_return, usize::MAX));
        let Some(&(_, at)) = begun.find(|(_, at)| acknowledged[*at].1.iter().all(is_next)) else {
            let (one, seen) = &acknowledged[stuck];
            let earlier =
                seen.iter().filter(|seen| !is_next(seen)).filter_map(|seen| places[seen.step.account].first());
            let earlier = Vec::from_iter(earlier.map(|(_, at)| acknowledged[*at].0).take(1));
            return Err(format!("No serial order has a place for {one:?}, which must follow {earlier:?}"));
        };
        let (one, seen) = &acknowledged[at];
        calls.remove(&(one.call_ns, at));
        returns.remove(&(one.return_ns, at));
        for seen in seen {
            places[seen.step.account].remove(&(seen.place(), at));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step comes with the version and the balance that it saw.
    fn ok(call_ns: u64, seen: &[(Step, i64, i64)]) -> Transaction {
        let out = Vec::from_iter(seen.iter().map(|(_, version, balance)| (version * VERSION + balance).to_string()));
        let steps = seen.iter().map(|(step, ..)| *step).collect();
        Transaction { process: 0, steps, out: out.join(" "), call_ns, return_ns: call_ns + 10, status: Status::Ok }
    }

    fn transfer(status: Status) -> Transaction {
        Transaction { status, ..ok(0, &[(Step::add(0, -5), 1, -5), (Step::add(1, 5), 1, 5)]) }
    }

    fn audit(call_ns: u64, first: &[(i64, i64)]) -> Transaction {
        let seen = (0..ACCOUNTS).zip(first.iter().copied().chain(std::iter::repeat((0, 0))));
        ok(call_ns, &Vec::from_iter(seen.map(|(account, (version, balance))| (Step::read(account), version, balance))))
    }

    #[test]
    fn concurrent_and_unknown_transfers_may_or_may_not_be_seen() {
        for seen in [&[][..], &[(1, -5), (1, 5)]] {
            assert_eq!(check(&[transfer(Status::Ok), audit(5, seen)]), Ok(()));
            assert_eq!(check(&[transfer(Status::Unknown), audit(50, seen)]), Ok(()));
        }
    }

    #[test]
    fn a_read_without_a_call_time_may_be_stale_but_not_fractured() {
        let late = |one| Transaction { call_ns: 0, return_ns: 60, ..one };
        assert_eq!(check(&[transfer(Status::Ok), late(audit(50, &[]))]), Ok(()));
        let fractured = late(ok(50, &[(Step::read(0), 1, -5), (Step::read(1), 0, 0)]));
        assert!(check(&[transfer(Status::Ok), fractured]).is_err_and(|found| found.contains("return_ns: 60")));
    }

    #[test]
    fn anomalies_are_found() {
        let skewed = |read, written| ok(0, &[(Step::read(read), 0, 0), (Step::add(written, 0), 1, 0)]);
        let fractured = ok(5, &[(Step::read(0), 1, -5), (Step::read(1), 0, 0)]);
        for (anomaly, history, message) in [
            ("stale read", [transfer(Status::Ok), audit(50, &[])], "No serial order"),
            ("fractured read", [transfer(Status::Ok), fractured], "No serial order"),
            ("write skew", [skewed(0, 1), skewed(1, 0)], "No serial order"),
            ("lost update", [transfer(Status::Ok), transfer(Status::Ok)], "written twice"),
            ("partial commit", [transfer(Status::Unknown), audit(50, &[(1, -5)])], "total"),
            ("duplicate", [transfer(Status::Unknown), audit(50, &[(2, -10), (2, 10)])], "at most 1"),
            ("aborted read", [transfer(Status::Fail), audit(50, &[(1, -5), (1, 5)])], "at most 0"),
            ("wrong value", [transfer(Status::Ok), audit(50, &[(1, -6), (1, 6)])], "two balances"),
        ] {
            assert!(check(&history).is_err_and(|found| found.contains(message)), "{anomaly}: {:?}", check(&history));
        }
    }
}
