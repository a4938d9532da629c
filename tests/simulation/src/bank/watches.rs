//! A watch gets every version of its accounts once and in order, across splits, unless it is told of a gap.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_engine::Failure;
use quorate_engine::kv::WatchSink;
use quorate_engine::kv::op::Event;

use super::{Teller, keys};
use crate::invariants::serializable::Transaction;
use crate::invariants::{Holds, Violation, ensure};
use crate::partitioned::operations::number;

const NAME: &str = "gapless_watch";

#[derive(Debug, Default)]
pub(super) struct Watch {
    pub process: usize,
    id: u64,
    prefix: Bytes,
    /// It must get changes before its process gets responses that show them.
    progress: bool,
    compacted: bool,
    /// The revision from which it would be resumed, if it is within one partition.
    position: u64,
    /// The last version of each account since the last gap.
    versions: BTreeMap<usize, i64>,
}

impl Watch {
    pub fn check_response(&self, response: &Transaction) -> Holds {
        let mut accesses = response.accesses.iter().filter(|_| self.progress && self.id < response.call);
        let lags = accesses.any(|seen| self.versions.get(&seen.key).is_some_and(|last| *last < seen.version));
        ensure(!lags, NAME, || format!("{response:?} overtook {self:?}"))
    }

    /// Whether it has yet to get `version` of `account`.
    pub fn awaits(&self, account: usize, version: i64) -> bool {
        keys::account(account).starts_with(&self.prefix)
            && self.versions.get(&account).map_or(!self.compacted, |last| *last != version)
    }

    fn advance(&mut self, event: &Event) -> Holds {
        let missed = matches!(event, Event::Put { revision, .. } if *revision < self.position);
        ensure(!missed || self.prefix == keys::MOVABLE, NAME, || format!("{self:?} went back to {event:?}"))?;
        self.position = event.next_revision();
        Ok(())
    }

    fn changed(&mut self, account: usize, version: i64) -> Holds {
        let last = self.versions.insert(account, version);
        let what = || format!("watch {} got version {version} of account {account} after {last:?}", self.id);
        ensure(last.is_none_or(|last| version == last + 1), NAME, what)
    }
}

struct Sink {
    teller: Teller,
    place: usize,
    progress: bool,
}

impl Sink {
    fn check(&self, event: Event) -> Holds {
        let world = &mut *self.teller.shared.lock();
        let watch = &mut world.bank.watches[self.place];
        let id = watch.id;
        watch.advance(&event)?;
        let holds = match &event {
            Event::Put { key, value, .. } => {
                let Some(account) = keys::account_of(key) else { return Ok(()) };
                watch.changed(account, keys::version(number(value) as i64))
            }
            Event::Progress { .. } => return Ok(()),
            Event::Delete { key, .. } => match world.bank.expiring.get(key) {
                Some(one) => ensure(one.earliest <= world.now, "expiry", || format!("{key:?} expired early: {one:?}")),
                None if world.bank.discarded().any(|(draft, _)| draft == key) => Ok(()),
                None => Err(Violation::new(NAME, format!("watch {id} saw {key:?} deleted"))),
            },
            Event::Compacted { .. } => {
                (watch.compacted, watch.versions) = (true, BTreeMap::new());
                world.bank.count("watch compacted");
                ensure(!self.teller.bank.calm, NAME, || format!("watch {id} lost events without a fault"))
            }
        };
        world.bank.count("watch event");
        world.note(format_args!("watch {id}"), format_args!("{event:?}"));
        holds
    }
}

impl WatchSink for Sink {
    fn event(&self, event: Vec<u8>) -> bool {
        if self.teller.power.is_on() {
            let event = Event::decode(event.into()).map_err(|failure| Violation::new(NAME, failure.message));
            self.teller.check(event.and_then(|event| self.check(event)));
        }
        true
    }

    fn wants_progress(&self) -> bool {
        self.progress
    }
}

impl Teller {
    /// Watches all movable keys from now on.
    pub(super) fn watch_all(&self) -> Result<(), Failure> {
        self.watch(0, Watch { prefix: keys::MOVABLE.into(), ..Watch::default() })
    }

    /// Watches `account`, which had `version` in an answer at `revision`, as a local cache does.
    pub(super) fn watch_after(
        &self,
        account: usize,
        version: i64,
        revision: u64,
        progress: bool,
    ) -> Result<(), Failure> {
        let prefix = keys::account(account);
        let versions = [(account, version)].into();
        self.watch(revision + 1, Watch { prefix, versions, progress, ..Watch::default() })
    }

    fn watch(&self, from: u64, watch: Watch) -> Result<(), Failure> {
        let prefix = watch.prefix.clone();
        let progress = watch.progress;
        let id = self.begin(format_args!("watch {prefix:?} from {from}, progress {progress}"));
        let place = self.ledger(|ledger| {
            ledger.watches.push(Watch { id, process: self.process, ..watch });
            ledger.watches.len() - 1
        });
        let opened = self.store()?.watch(from, &prefix, Arc::new(Sink { teller: self.clone(), place, progress }));
        opened.inspect_err(|_| self.ledger(|ledger| ledger.watches.truncate(place)))
    }
}
