//! Reports the outages of watches, which would otherwise look like an absence of changes. Each watched partition is
//! probed with a periodic read barrier.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};

use super::Notice;
use super::Usage;
use super::store::Context;
use crate::partitions::{Piece, ROOT_GROUP, Routes, end_of};
use crate::session::Consistency;

struct Watch {
    /// Its keys begin here and end before `to`.
    from: Bytes,
    to: Option<Vec<u8>>,
    /// How long a partition may take to answer.
    timeout: Duration,
    /// The partitions whose current outage it has been told of.
    reported: BTreeSet<u16>,
}

impl Watch {
    fn pieces<'a>(&self, routes: &'a Routes) -> &'a [Piece] {
        routes.between(&self.from, self.to.as_deref())
    }
}

#[derive(Default)]
struct State {
    watches: BTreeMap<u64, Watch>,
    probing: bool,
}

/// The watches whose outages a host wants to hear of. See [`super::Coordinator`] for the methods.
pub(super) struct Outages {
    context: Arc<Context>,
    state: Mutex<State>,
}

impl Outages {
    pub fn new(context: Arc<Context>) -> Arc<Outages> {
        Arc::new(Outages { context, state: Mutex::default() })
    }

    /// The number of watches, and of those that are in an outage.
    pub fn usage(&self) -> Usage {
        let watches = &self.state.lock().watches;
        let watches_in_outage = watches.values().filter(|watch| !watch.reported.is_empty()).count();
        Usage { probed_watches: watches.len(), watches_in_outage, ..Usage::default() }
    }

    pub fn add(self: &Arc<Self>, id: u64, exact: bool, from: Bytes, timeout: Duration) {
        let to = if exact { Some(from.to_vec()) } else { end_of(&from) };
        let mut state = self.state.lock();
        state.watches.insert(id, Watch { from, to, timeout, reported: BTreeSet::new() });
        if !mem::replace(&mut state.probing, true) {
            let this = self.clone();
            self.context.spawn(async move {
                this.context.check_periodically(|| this.due(), |partition, at| this.probe(partition, at)).await;
            });
        }
    }

    pub fn remove(&self, id: u64) {
        self.state.lock().watches.remove(&id);
    }

    /// Each watched partition, with a key of it that a watch covers, and that a client may therefore read.
    fn due(&self) -> Vec<(u16, (Bytes, Duration))> {
        let routes = self.context.store.routes();
        let mut state = self.state.lock();
        let mut due = BTreeMap::new();
        state.probing = !state.watches.is_empty();
        for watch in state.watches.values() {
            for piece in watch.pieces(&routes) {
                let key = || Bytes::copy_from_slice(std::cmp::max(&watch.from[..], &piece.from[..]));
                due.entry(piece.owner).or_insert_with(|| (key(), watch.timeout));
            }
        }
        due.into_iter().collect()
    }

    async fn probe(&self, partition: u16, (key, timeout): (Bytes, Duration)) {
        let store = &self.context.store;
        // A server keeps its clients only while it has a quorum of the root group.
        let failure = match store.is_client() && partition == ROOT_GROUP && store.leader(ROOT_GROUP).is_some() {
            true => None,
            false => store.query(Consistency::Linearizable, true, key, timeout).await.err(),
        };
        match failure {
            None => self.state.lock().watches.values_mut().for_each(|watch| _ = watch.reported.remove(&partition)),
            // These say nothing about the partition.
            Some(Failure { code: Code::Overloaded | Code::Closed | Code::Denied | Code::Refused, .. }) => {}
            Some(_) if !store.is_open() => {}
            Some(failure) => self.report(partition, failure),
        }
    }

    /// Reports an outage once for each watch.
    fn report(&self, partition: u16, failure: Failure) {
        let routes = self.context.store.routes();
        let mut state = self.state.lock();
        let is_news = |watch: &Watch| {
            !watch.reported.contains(&partition) && watch.pieces(&routes).iter().any(|piece| piece.owner == partition)
        };
        let (ids, watches): (Vec<u64>, Vec<&mut Watch>) =
            state.watches.iter_mut().filter(|(_, watch)| is_news(watch)).map(|(id, watch)| (*id, watch)).unzip();
        if !ids.is_empty() && self.context.notices.offer(Notice::Outage(partition, ids, failure)) {
            watches.into_iter().for_each(|watch| _ = watch.reported.insert(partition));
        }
    }
}
