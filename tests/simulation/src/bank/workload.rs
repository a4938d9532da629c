//! The bank's operations. None of them knows of partitions.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use quorate_engine::kv::layout::State;
use quorate_engine::kv::op::{
    Condition, CountAnswer, Enqueue, GetAnswer, Guard, Lifetime, QueueOp, Read, Settlement, Txn, TxnOutcome, Write,
    Written,
};
use quorate_engine::session::Consistency::{self, Lease, Linearizable, Local};
use quorate_engine::{Code, Failure};
use quorate_linear::rng::Rng;
use tokio::time::sleep;

use super::keys::{self, ACCOUNTS, DRAFTS, LOCK, QUEUE, VERSION};
use super::ledger::{Expiring, Fate, Transfer, Versions};
use super::teller::{Teller, access, value};
use crate::invariants::ensure;
use crate::invariants::serializable::Access;
use crate::partitioned::operations::number;
use crate::store::operations::text;

/// The size of values that expire, so that a split has several pages to copy.
const PADDING: usize = 400;
const USE_INTERVAL_MS: usize = 80;

type Done<T = ()> = Result<T, Failure>;

/// A guard and further writes for a transfer.
#[derive(Debug, Default)]
struct Terms {
    guard: Option<Guard>,
    /// The version that the guard stands for.
    expects: Option<Access>,
    writes: Vec<Write>,
    else_writes: Vec<Write>,
}

fn any_account(rng: &mut Rng) -> usize {
    rng.below(ACCOUNTS as u64) as usize
}

/// A transfer from `from` to up to two other accounts.
fn draw_transfer(from: usize, rng: &mut Rng) -> Transfer {
    let others: BTreeSet<_> = (0..rng.range(1, 7) / 3).map(|_| any_account(rng)).filter(|to| *to != from).collect();
    let mut legs: Vec<_> = others.into_iter().map(|to| (to, rng.range(1, 100) as i64)).collect();
    legs.insert(0, (from, -legs.iter().map(|leg| leg.1).sum::<i64>()));
    Transfer { legs, ..Transfer::default() }
}

fn on_queue(op: QueueOp) -> Write {
    Write::Queue { name: QUEUE.0.into(), op }
}

pub(super) fn unexpected(outcome: &TxnOutcome) -> Failure {
    Failure::internal(format!("The outcome does not match its command: {outcome:?}"))
}

/// Both branches begin with one write or get for each leg.
fn command(id: u64, transfer: &Transfer, terms: Terms) -> Txn {
    let legs = transfer.legs.iter();
    let get = |leg: &(usize, i64)| Write::Get { key: keys::account(leg.0) };
    let adds = legs.clone().map(|leg| Write::Add { key: keys::account(leg.0), number: VERSION + leg.1 });
    let receipts = legs.clone().map(|leg| Write::Add { key: keys::receipt(leg.0, id), number: 1 });
    let mut writes: Vec<_> = adds.chain([get(&transfer.legs[0])]).chain(receipts).chain(terms.writes).collect();
    if transfer.enqueues {
        let options = "\u{1}{:attempts 100, :retry-ms 0}".into();
        let value = text(format_args!("job/{id}"));
        let key = if id.is_multiple_of(3) { "\x20ordered\0".into() } else { Bytes::new() };
        let job = Enqueue { options, value, key, ..Enqueue::default() };
        writes.push(on_queue(QueueOp::Enqueue(job)));
    }
    writes.extend(transfer.drafts(id).map(|key| Write::Add { key, number: 1 }));
    if let Some((account, author)) = transfer.discards {
        let from = keys::draft(account, author, 0);
        let to = keys::draft(account, author, DRAFTS);
        writes.push(Write::DeleteRange { from, to, limit: 0 });
    }
    let else_writes = legs.map(get).chain(terms.else_writes).collect();
    Txn { guards: terms.guard.into_iter().collect(), writes, else_writes }
}

/// The versions that the `outcome` of a transfer reveals.
fn accesses(transfer: &Transfer, expects: Option<Access>, outcome: &TxnOutcome) -> Done<Vec<Access>> {
    let leg = |(place, leg): (usize, &(usize, i64))| match (outcome.results.get(place), outcome.succeeded()) {
        (Some(Written::Number(value)), true) => Ok(access(leg.0, *value, true)),
        (Some(Written::Found(entry)), false) => Ok(access(leg.0, value(entry.as_ref()), false)),
        _ => Err(unexpected(outcome)),
    };
    let mut accesses: Vec<Access> = transfer.legs.iter().enumerate().map(leg).collect::<Done<_>>()?;
    match (&outcome.failed, outcome.results.get(transfer.legs.len())) {
        (Some(failed), _) if failed.index == 0 => {}
        // The revision of the outcome must be usable in a guard on the first key.
        (None, Some(Written::Found(Some(first)))) if first.modified == outcome.revision => accesses.extend(expects),
        _ => return Err(unexpected(outcome)),
    }
    Ok(accesses)
}

impl Teller {
    /// Works until the bank closes.
    pub async fn run(self, mut rng: Rng) {
        // The only ephemeral write of the process, so that no later one starts its keepalives in a new partition.
        // It favours the last account, which nearly always moves.
        let account = (rng.range(1, 2 * ACCOUNTS as u64) as usize).min(ACCOUNTS - 1);
        let alive = keys::key(account, format_args!("alive/{}", self.process));
        while self.is_open() && self.put_expiring(alive.clone(), Lifetime::Session).await.is_err() {
            sleep(Duration::from_millis(100)).await;
        }
        if self.is_open() && rng.chance(50) {
            self.report(self.watch_all());
        }
        join_all([self.work(rng.split(1), 0..50), self.work(rng.split(2), 45..100)]).await;
    }

    /// Makes one transfer with a timeout of its own.
    pub async fn pay(mut self, from: usize, to: usize, timeout_ms: u64) {
        self.timeout = Duration::from_millis(timeout_ms);
        let transfer = Transfer { legs: vec![(from, -1), (to, 1)], ..Transfer::default() };
        self.report(self.transfer(transfer, Terms::default()).await.map(drop));
    }

    /// Writes and reads `account` throughout `ms`, without waiting for outcomes.
    pub async fn keep_using(self, account: usize, ms: u64) {
        let teller = &self;
        let once = |delay| async move {
            sleep(Duration::from_millis(delay)).await;
            let (written, read) = join(teller.touch(account), teller.get(account, Linearizable)).await;
            teller.report(written.and(read).map(drop));
        };
        join_all((0..ms).step_by(USE_INTERVAL_MS).map(once)).await;
    }

    /// Reads `account` and, `after_ms` later, watches it from there with progress events, as an open structure does.
    pub async fn cache(self, account: usize, after_ms: u64) {
        let answer = self.get(account, Local).await;
        sleep(Duration::from_millis(after_ms)).await;
        self.report(answer.and_then(|GetAnswer { revision, found }| {
            self.watch_after(account, keys::version(value(found.as_ref())), revision, true)
        }));
    }

    pub fn is_idle(&self) -> bool {
        self.ledger(|ledger| ledger.working.get(&self.process) == Some(&0))
    }

    fn is_open(&self) -> bool {
        !self.ledger(|ledger| ledger.closed)
    }

    async fn work(&self, mut rng: Rng, operations: std::ops::Range<u64>) {
        let mut bookmark = None;
        while self.is_open() {
            let account = any_account(&mut rng);
            let rng = &mut rng;
            self.ledger(|ledger| *ledger.working.entry(self.process).or_default() += 1);
            self.report(match rng.range(operations.start, operations.end) {
                0..16 => self.pipeline(account, rng).await,
                16..26 => self.compare_and_transfer(account, rng).await,
                26..34 => self.work_under_lock(account, rng).await,
                34..42 => self.complete_job(account, rng).await,
                42..44 => self.read_accounts().await,
                44..53 => self.touch(account).await.map(drop),
                53..58 => {
                    let key = keys::key(account, format_args!("ttl/{}", self.begin("put with a TTL")));
                    self.put_expiring(key, Lifetime::Ttl(rng.range(200, 3_000))).await
                }
                58..62 => self.list_keys().await,
                62..66 => self.count_keys().await,
                66..72 => self.resume_watch(account, &mut bookmark).await,
                72..80 => self.get(account, Local).await.map(drop),
                80..84 => self.get(account, Lease).await.map(drop),
                _ => self.read_in_turn().await,
            });
            self.ledger(|ledger| *ledger.working.entry(self.process).or_default() -= 1);
            self.think(rng).await;
        }
    }

    /// The workload is most of a seed's cost, so it runs at its full rate only around splits and faults.
    async fn think(&self, rng: &mut Rng) {
        loop {
            sleep(Duration::from_millis(1 + rng.below(self.bank.think_ms))).await;
            let (resting, busy_until) = self.ledger(|ledger| (ledger.resting, ledger.busy_until));
            if !self.is_open() || (!resting && (self.now() < busy_until || rng.chance(8))) {
                return;
            }
        }
    }

    pub fn report(&self, outcome: Done) {
        let Err(failure) = outcome else { return };
        self.note(format_args!("fails: {failure:?}"));
        self.count("failed request");
        self.check_failure(&failure);
        self.check(ensure(!self.bank.calm, "progress", || format!("a request failed without a fault: {failure}")));
    }

    /// Returns whether the guard held.
    async fn transfer(&self, transfer: Transfer, terms: Terms) -> Done<bool> {
        let id = self.begin(format_args!("transfer {:?} if {:?}", transfer.legs, terms.guard));
        let expects = terms.expects;
        let set = |fate| {
            let transfer = Transfer { process: self.process, fate, ..transfer.clone() };
            self.ledger(|ledger| ledger.transfers.insert(id, transfer));
        };
        set(Fate::Pending);
        let outcome = self.write(command(id, &transfer, terms)).await.inspect_err(|failure| {
            self.note(format_args!("ends {id}: {:?}", failure.code));
            let refused = matches!(failure.code, Code::Unavailable | Code::Overloaded);
            set(if refused { Fate::Refused } else { Fate::Unknown });
        })?;
        let accesses = accesses(&transfer, expects, &outcome)?;
        let first = accesses[0];
        let done = self.end(id, true, accesses);
        set(if first.wrote { Fate::Applied(done) } else { Fate::Refused });
        self.count(if first.wrote { "transfer" } else { "guard failed" });
        if first.wrote && transfer.discards.is_some() {
            self.count("range deleted");
        }
        Ok(first.wrote)
    }

    /// Writes one account without changing its balance.
    async fn touch(&self, account: usize) -> Done<bool> {
        self.transfer(Transfer { legs: vec![(account, 0)], ..Transfer::default() }, Terms::default()).await
    }

    /// Submits transfers from one account without waiting for their outcomes.
    async fn pipeline(&self, account: usize, rng: &mut Rng) -> Done {
        let transfers = (0..rng.range(1, 6)).map(|_| {
            let discards = rng.chance(20).then(|| self.ledger(|ledger| ledger.oldest_drafts())).flatten();
            let transfer = Transfer {
                enqueues: rng.chance(20),
                has_drafts: rng.chance(30),
                discards,
                ..draw_transfer(account, rng)
            };
            let delay = Duration::from_millis(rng.below(4) * rng.below(60));
            async move {
                sleep(delay).await;
                self.transfer(transfer, Terms::default()).await
            }
        });
        join_all(transfers).await.into_iter().try_for_each(|outcome| outcome.map(drop))
    }

    /// Transfers if an account has not changed, as `dosync` does.
    async fn compare_and_transfer(&self, account: usize, rng: &mut Rng) -> Done {
        let key = keys::account(account);
        let GetAnswer { revision, found } = self.get(account, Local).await?;
        let expects = Some(access(account, value(found.as_ref()), false));
        let condition = match (found, rng.below(3)) {
            (None, _) => Condition::Absent,
            (Some(entry), 0) => Condition::Value(entry.value),
            (Some(entry), 1) => Condition::ModRevision(entry.modified),
            _ => Condition::Unchanged(revision),
        };
        sleep(Duration::from_millis(rng.below(300))).await;
        let else_writes = vec![Write::Declare { prefix: key.clone() }];
        let terms = Terms { guard: Some(Guard { key, condition }), expects, else_writes, ..Terms::default() };
        let from = if rng.chance(50) { account } else { any_account(rng) };
        self.transfer(draw_transfer(from, rng), terms).await.map(drop)
    }

    /// Takes the lock from its holder, as if that one's session had expired, and writes with the fencing token.
    pub async fn work_under_lock(&self, account: usize, rng: &mut Rng) -> Done {
        let id = self.begin("lock");
        let before = self.ledger(|ledger| ledger.newest);
        let outcome = self.write(Txn::add(keys::account(LOCK), VERSION)).await?;
        let [Written::Number(turn)] = outcome.results[..] else { return Err(unexpected(&outcome)) };
        self.end(id, true, vec![access(LOCK, turn, true)]);
        self.catch_up(before)?;
        let reads = join_all((account % 3..ACCOUNTS).step_by(3).map(|account| self.get(account, Local))).await;
        reads.into_iter().try_for_each(|answer| answer.map(drop))?;
        let guard = Guard { key: keys::account(LOCK), condition: Condition::ModRevision(outcome.revision) };
        let terms = Terms { guard: Some(guard), expects: Some(access(LOCK, turn, false)), ..Terms::default() };
        let written = self.transfer(draw_transfer(account, rng), terms).await?;
        self.count(if written { "write under a lock" } else { "write fenced off" });
        Ok(())
    }

    /// From now on, local reads must return the versions of `before` or newer ones.
    fn catch_up(&self, before: Versions) -> Done {
        self.store()?.catch_up();
        self.ledger(|ledger| {
            ledger.floors[self.process].iter_mut().zip(before).for_each(|(floor, seen)| *floor = seen.max(*floor));
        });
        Ok(())
    }

    /// Takes a job, reads what its producer wrote, and completes it together with a transfer.
    async fn complete_job(&self, account: usize, rng: &mut Rng) -> Done {
        let before = self.ledger(|ledger| ledger.newest);
        let outcome = self.write(Txn { writes: vec![on_queue(QueueOp::Claim(1))], ..Txn::default() }).await?;
        let [Written::Claimed { jobs, .. }] = &outcome.results[..] else { return Err(unexpected(&outcome)) };
        let Some((key, job)) = jobs.first().map(|(key, job)| (key.clone(), number(job))) else { return Ok(()) };
        self.catch_up(before)?;
        let producer = self.ledger(|ledger| ledger.transfers.get(&job).cloned());
        for (account, _) in producer.ok_or_else(|| unexpected(&outcome))?.legs {
            let answer = GetAnswer::decode(self.read(Local, Read::Get { key: keys::receipt(account, job) }).await?)?;
            let what = || format!("job {job} was delivered before its write to account {account} was visible");
            self.check(ensure(answer.found.is_some(), "visibility", what));
        }
        let place = key.slice(QUEUE.jobs(State::Held).len()..);
        let writes = vec![on_queue(QueueOp::Settle { place, settlement: Settlement::Done })];
        let guard = Some(Guard { key, condition: Condition::ModRevision(outcome.revision) });
        let transfer = Transfer { completes: Some(job), ..draw_transfer(account, rng) };
        let written = self.transfer(transfer, Terms { guard, writes, ..Terms::default() }).await?;
        self.count(if written { "job completed" } else { "job redelivered" });
        Ok(())
    }

    pub async fn read_accounts(&self) -> Done {
        let id = self.begin("read all accounts");
        self.end(id, true, self.total().await?);
        Ok(())
    }

    /// Reads the accounts of a transfer in flight one after the other, to catch it half applied.
    pub async fn read_in_turn(&self) -> Done {
        let legs = self.ledger(|ledger| {
            let recent = ledger.transfers.values().rev().take(10);
            recent.max_by_key(|one| (one.fate == Fate::Pending, one.legs.len() > 1)).map(|one| one.legs.clone())
        });
        for account in legs.iter().flatten().map(|leg| leg.0).collect::<BTreeSet<_>>() {
            self.get(account, Linearizable).await?;
        }
        Ok(())
    }

    async fn get(&self, account: usize, consistency: Consistency) -> Done<GetAnswer> {
        let id = self.begin(format_args!("get {account}, {consistency:?}"));
        let floor = self.ledger(|ledger| ledger.floors[self.process][account]);
        let answer = GetAnswer::decode(self.read(consistency, Read::Get { key: keys::account(account) }).await?)?;
        let seen = access(account, value(answer.found.as_ref()), false);
        self.check(ensure(seen.version >= floor, "visibility", || format!("{id} read {seen:?}, older than {floor}")));
        if consistency == Local {
            self.ledger(|ledger| {
                let floor = &mut ledger.floors[self.process][account];
                *floor = seen.version.max(*floor);
            });
        } else {
            self.end(id, false, vec![seen]);
        }
        self.count("get");
        Ok(answer)
    }

    /// Starts a watch from the position that the previous call has read, which may be several splits ago.
    async fn resume_watch(&self, account: usize, bookmark: &mut Option<(usize, GetAnswer)>) -> Done {
        if let Some((account, GetAnswer { revision, found })) = bookmark.take() {
            self.watch_after(account, keys::version(value(found.as_ref())), revision, revision % 2 == 1)?;
        }
        *bookmark = Some((account, self.get(account, Local).await?));
        Ok(())
    }

    async fn put_expiring(&self, key: Bytes, life: Lifetime) -> Done {
        let id = self.begin(format_args!("put {key:?} for {life:?}"));
        let earliest = match life {
            // Clocks run at less than 110 %.
            Lifetime::Ttl(ms) => self.now() + ms * 10 / 11,
            _ if self.bank.calm => u64::MAX,
            _ => 0,
        };
        let pending = Expiring { earliest, life, process: self.process, fate: Fate::Pending };
        let first = self.ledger(|ledger| *ledger.expiring.entry(key.clone()).or_insert(pending));
        self.write(Txn::put_for(key.clone(), vec![b'.'; PADDING], life)).await?;
        let fate = Fate::Applied(self.end(id, true, Vec::new()));
        self.ledger(|ledger| ledger.expiring.insert(key, Expiring { fate, ..first }));
        Ok(())
    }

    pub(super) async fn list_keys(&self) -> Done {
        let id = self.begin("scan");
        let found: BTreeSet<Bytes> = self.scan(keys::MOVABLE, 60).await?.into_iter().map(|one| one.key).collect();
        let now = self.now();
        let (must, may) = self.ledger(|ledger| ledger.expected_keys(id, now));
        let what = || format!("{id} lacks {:?} and should not have {:?}", &must - &found, &found - &may);
        self.check(ensure(must.is_subset(&found) && found.is_subset(&may), "scans", what));
        self.count("scan");
        join_all(found.into_iter().map(|key| self.check_ttl(key))).await.into_iter().collect()
    }

    /// A split must neither drop nor extend a TTL.
    async fn check_ttl(&self, key: Bytes) -> Done {
        let life = self.ledger(|ledger| ledger.expiring.get(&key).map(|one| one.life));
        let Some(Lifetime::Ttl(ms)) = life else { return Ok(()) };
        let answer = GetAnswer::decode(self.read(Local, Read::Expiry { key: key.clone() }).await?)?;
        let Some(expiry) = answer.found.map(|entry| entry.value) else { return Ok(()) };
        let left = expiry.strip_prefix(b"\x01{:ttl-ms ").and_then(|rest| rest.strip_suffix(b"}")).map(number);
        let what = || format!("{key:?} was written for {ms} ms, and now has {expiry:?}");
        self.check(ensure(left.is_some_and(|left| left <= ms), "expiry", what));
        Ok(())
    }

    pub async fn count_keys(&self) -> Done {
        let id = self.begin("count");
        let answer = self.read(Linearizable, Read::Count { prefix: keys::MOVABLE.into() }).await?;
        let count = CountAnswer::decode(answer)?.count as usize;
        let now = self.now();
        let (must, may) = self.ledger(|ledger| ledger.expected_keys(id, now));
        let expected = must.len()..=may.len();
        self.check(ensure(expected.contains(&count), "scans", || format!("{id} counted {count}, not {expected:?}")));
        Ok(())
    }
}
