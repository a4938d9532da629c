//! Finds the ephemeral keys that a running process has lost because its session expired.
//!
//! A process has one session in each partition. While it has ephemeral keys there, it periodically reads the revision
//! at which its current session began: keys written before that belonged to an expired one.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join_all;
use parking_lot::{Mutex, MutexGuard};
use quorate_base::error::Failure;
use quorate_store::kv::op::{CountAnswer, GetAnswer, Lifetime, Read, Txn, TxnOutcome, Write, Written};

use super::Notice;
use super::store::Context;
use crate::partitions::Routes;
use crate::session::Consistency::Linearizable;

/// The prefix of the keys of locks and queues, which report their own losses.
const INTERNAL: &[u8] = b"\x01\x30\x21\x02quorate.";
/// Fewer keys are not worth pruning.
const PRUNE_MIN: usize = 1_024;
/// Lookups in flight.
const READS_MAX: usize = 256;
/// The answer to [`Read::Expiry`] for an ephemeral key.
const EPHEMERAL: &[u8] = b"\x01{:ephemeral? true}";

/// A key, and the revision at which this process wrote it.
type Listed = (Bytes, u64);

/// The keys in one partition.
struct Keys {
    listed: BTreeMap<Bytes, u64>,
    /// A lower bound on their revisions.
    oldest: u64,
    /// Their number after the last pruning.
    kept: usize,
}

#[derive(Default)]
struct State {
    /// The routes by which the keys are grouped.
    routes: Arc<Routes>,
    partitions: BTreeMap<u16, Keys>,
    checking: bool,
    /// Changes when a client joins a restored cluster, where it owns none of these keys.
    floor: u64,
}

impl State {
    fn list(&mut self, key: Bytes, revision: u64) {
        let new = || Keys { listed: BTreeMap::new(), oldest: revision, kept: 0 };
        let keys = self.partitions.entry(self.routes.owner(&key)).or_insert_with(new);
        keys.oldest = keys.oldest.min(revision);
        keys.listed.entry(key).and_modify(|known| *known = revision.max(*known)).or_insert(revision);
    }

    /// Forgets a key, unless this process has written or deleted it since. Returns whether it did.
    fn unlist(&mut self, (key, revision): &Listed) -> bool {
        let keys = self.partitions.get_mut(&self.routes.owner(key));
        keys.is_some_and(|keys| keys.listed.get(key) == Some(revision) && keys.listed.remove(key).is_some())
    }
}

/// The ephemeral keys of a process.
pub(super) struct Ephemerals {
    context: Arc<Context>,
    state: Mutex<State>,
}

impl Ephemerals {
    pub fn new(context: Arc<Context>) -> Arc<Ephemerals> {
        Arc::new(Ephemerals { context, state: Mutex::default() })
    }

    pub fn len(&self) -> usize {
        self.state.lock().partitions.values().map(|keys| keys.listed.len()).sum()
    }

    /// See [`super::Coordinator::written`].
    pub fn written(self: &Arc<Self>, command: Bytes, outcome: Bytes) -> Result<(), Failure> {
        let txn = Txn::decode(command)?;
        let (outcome, revisions) = TxnOutcome::decode_with_revisions(outcome)?;
        let writes = if outcome.succeeded() { &txn.writes } else { &txn.else_writes };
        let mut state = self.current();
        for (write, result) in writes.iter().zip(&outcome.results) {
            let (key, life) = match (write, result) {
                (Write::DeleteRange { from, to, .. }, Written::Removed { more: false, .. }) if from < to => {
                    for keys in state.partitions.values_mut() {
                        while let Some((key, _)) = keys.listed.range::<Bytes, _>(from..to).next() {
                            keys.listed.remove(&key.clone());
                        }
                    }
                    continue;
                }
                // An existing key has kept its expiry. The result of an add does not say whether it existed.
                (Write::PutKeeping { .. }, Written::Existed(true)) => continue,
                (Write::AddFor { keep: true, .. }, _) if !write.needs_session() => continue,
                (Write::Put { key, .. } | Write::Delete { key } | Write::Add { key, .. }, _) => (key, None),
                (Write::PutFor { key, life, .. }, _) => (key, Some(*life)),
                (Write::PutKeeping { key, life, .. } | Write::AddFor { key, life, .. }, _) => (key, *life),
                _ => continue,
            };
            let owner = state.routes.owner(key);
            if life == Some(Lifetime::Session) && !key.starts_with(INTERNAL) {
                // If a split has moved the key since, a revision that is too high at least reports no false loss.
                let revision = revisions.get(&owner).or(revisions.values().max()).unwrap_or(&outcome.revision);
                state.list(Bytes::copy_from_slice(key), *revision);
            } else if let Some(keys) = state.partitions.get_mut(&owner) {
                keys.listed.remove(key);
            }
        }
        if !state.partitions.is_empty() && !mem::replace(&mut state.checking, true) {
            let this = self.clone();
            self.context.spawn(async move {
                this.context.check_periodically(|| this.due(), |partition, ()| this.check(partition)).await;
            });
        }
        Ok(())
    }

    /// The state, with the keys that splits have moved under their new partitions.
    fn current(&self) -> MutexGuard<'_, State> {
        let store = &self.context.store;
        let mut state = self.state.lock();
        let floor = store.session().floor();
        let routes = store.routes();
        if state.floor != floor {
            (state.floor, state.routes) = (floor, routes);
            for (partition, keys) in mem::take(&mut state.partitions) {
                if !keys.listed.is_empty() {
                    self.context.notices.send(Notice::KeysLost(partition, keys.listed.into_keys().collect()));
                }
            }
        } else if state.routes.partitions() < routes.partitions() {
            state.routes = routes;
            let keys = mem::take(&mut state.partitions).into_values().flat_map(|keys| keys.listed);
            keys.for_each(|(key, revision)| state.list(key, revision));
        }
        state
    }

    fn due(&self) -> Vec<(u16, ())> {
        let mut state = self.current();
        state.partitions.retain(|_, keys| !keys.listed.is_empty());
        state.checking = !state.partitions.is_empty();
        state.partitions.keys().map(|partition| (*partition, ())).collect()
    }

    async fn check(&self, partition: u16) {
        if let Err(failure) = self.reconcile(partition).await {
            tracing::debug!("Cannot check the session in partition {partition} yet: {failure}");
        }
    }

    /// Reports lost keys. Whenever the number of keys has doubled, also drops those that other processes have deleted
    /// or overwritten, which keeps the list proportional to the live ones.
    async fn reconcile(&self, partition: u16) -> Result<(), Failure> {
        let (routes, key, to_prune) = {
            let state = self.current();
            let Some(Keys { listed, kept, .. }) = state.partitions.get(&partition) else { return Ok(()) };
            let to_prune = (listed.len() > PRUNE_MIN.max(2 * kept)).then(|| Vec::from_iter(listed.clone()));
            (state.routes.partitions(), listed.keys().next().cloned(), to_prune)
        };
        let (Some(key), Some((node, incarnation))) = (key, self.context.store.identity()) else { return Ok(()) };
        let stale = self.select(to_prune.as_deref().unwrap_or_default(), |expiry| expiry != Some(EPHEMERAL)).await?;
        // After the lookups, so that a key that expired with the session is never taken for deleted.
        let session = self.context.read(Linearizable, &Read::Session { key, node, incarnation }).await?;
        // After a split, the answer may be about another partition's session.
        let has_moved = self.current().routes.partitions() != routes;
        match CountAnswer::decode(session)? {
            // The keys of an expired session are still being deleted.
            CountAnswer { count: u64::MAX, .. } => return Ok(()),
            _ if has_moved => return Ok(()),
            CountAnswer { count: 0, revision } => self.expire(partition, revision).await?,
            CountAnswer { count: began, .. } => self.expire(partition, began - 1).await?,
        }
        if let Some(all) = to_prune {
            let mut state = self.current();
            let kept = all.len() - stale.iter().filter(|listed| state.unlist(listed)).count();
            state.partitions.entry(partition).and_modify(|keys| keys.kept = kept);
        }
        Ok(())
    }

    /// Reports and forgets the keys written up to revision `upto`, omitting those that somebody has written since.
    async fn expire(&self, partition: u16, upto: u64) -> Result<(), Failure> {
        let expired: Vec<Listed> = {
            let mut state = self.current();
            let keys = state.partitions.get_mut(&partition);
            let Some(Keys { listed, oldest, .. }) = keys.filter(|keys| keys.oldest <= upto) else { return Ok(()) };
            *oldest = listed.values().copied().min().unwrap_or(u64::MAX);
            listed.iter().filter(|(_, at)| **at <= upto).map(|(key, at)| (key.clone(), *at)).collect()
        };
        let missing = self.select(&expired, |expiry| expiry.is_none()).await?;
        let mut state = self.current();
        let lost: Vec<Bytes> = missing.into_iter().filter(|listed| state.unlist(listed)).map(|(key, _)| key).collect();
        for listed in &expired {
            state.unlist(listed);
        }
        if !lost.is_empty() {
            self.context.notices.send(Notice::KeysLost(partition, lost));
        }
        Ok(())
    }

    /// Those of `keys` whose expiry, which is `None` for a missing key, is `wanted`.
    async fn select(&self, keys: &[Listed], wanted: fn(Option<&[u8]>) -> bool) -> Result<Vec<Listed>, Failure> {
        let mut selected = Vec::new();
        for batch in keys.chunks(READS_MAX) {
            let mut reads = Vec::new();
            for (key, _) in batch {
                reads.push(self.context.read(Linearizable, &Read::Expiry { key: key.clone() }));
            }
            for (listed, answer) in batch.iter().zip(try_join_all(reads).await?) {
                if wanted(GetAnswer::decode(answer)?.found.as_ref().map(|entry| &entry.value[..])) {
                    selected.push(listed.clone());
                }
            }
        }
        Ok(selected)
    }
}
