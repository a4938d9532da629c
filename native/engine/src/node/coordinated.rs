//! A member as its coordinator sees it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_base::error::Failure;
use quorate_base::machine::Outcome;
use quorate_session::coordination::{Leader, Leaderless, OwnSession, Store};
use quorate_session::partitions::{ROOT_GROUP, Routes};
use quorate_session::pending::later;
use quorate_session::requests::Effect;
use quorate_session::session::Consistency;
use quorate_store::kv::WatchSink;
use tokio::runtime::Handle;

use crate::node::core::Core;
use crate::node::partitions::reading::{self, Question};
use crate::node::partitions::watching::{self, Watching};
use crate::node::report::partitions;

pub struct Member {
    pub core: Arc<Core>,
    pub runtime: Handle,
}

impl Store for Member {
    fn is_client(&self) -> bool {
        false
    }

    fn is_open(&self) -> bool {
        !self.core.is_closing()
    }

    fn session(&self) -> &OwnSession {
        &self.core.own_session
    }

    fn identity(&self) -> Option<(u64, u64)> {
        self.core.pending.identity()
    }

    fn routes(&self) -> Arc<Routes> {
        self.core.routes()
    }

    fn leaderless(&self) -> &Leaderless {
        &self.core.leaderless
    }

    fn leader(&self, partition: u16) -> Option<Leader> {
        if partition != ROOT_GROUP {
            let (name, report) = partitions::leader(&self.core, self.core.links()?, partition)?;
            return Some(Leader { name, term: report.term, connection: 0 });
        }
        let view = self.core.leadership.borrow();
        Some(Leader { name: view.leader_name()?.to_owned(), term: view.term, connection: 0 })
    }

    fn query(
        &self,
        consistency: Consistency,
        barrier: bool,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Outcome> {
        let question = if barrier { Question::Revision(body) } else { Question::Read(body) };
        later(|reply| {
            let ticket = self.core.requests.open(timeout, reply, Effect::None)?;
            reading::begin(&self.core, &self.runtime, ticket, consistency, question);
            Ok(ticket)
        })
    }

    fn watch(&self, prefix: &[u8], sink: Arc<dyn WatchSink>) -> Result<u64, Failure> {
        watching::watch(&self.core, 0, false, prefix, sink).map(|watching| watching.0)
    }

    fn unwatch(&self, id: u64) {
        watching::unwatch(&self.core, Watching(id));
    }
}
