//! What the connections of a gateway share, and what is known about each client.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, select};
use quorate_base::error::Failure;
use quorate_base::runtime::watch;
use quorate_raft::transport::warnings::Warnings;
use quorate_session::access::Rights;
use quorate_session::config::ClientPort;
use quorate_session::protocol::{Description, Options, Roster};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};

use super::audit::Trail;
use super::budget::Budget;
use super::cursors::Cursors;
use super::directory::Directory;
use super::outbox::Outbox;
use super::renewals::Connections;
use super::users::Users;
use crate::node::core::Core;

/// The state of one client port.
pub struct Gateway {
    pub core: Arc<Core>,
    pub port: ClientPort,
    /// The runtime of the core thread.
    pub handle: Handle,
    /// Changes when heartbeats are due. They are sent together, so that the keepalives they prompt share a log entry.
    pub heartbeat: watch::Sender<()>,
    pub reads: Arc<Budget>,
    pub writes: Arc<Budget>,
    pub responses: Arc<Budget>,
    pub outboxes: Arc<Users<Outbox>>,
    pub watches: Arc<Budget>,
    pub cursors: Arc<Semaphore>,
    pub cursor_users: Arc<Users<Cursors>>,
    pub renewing: Connections,
    pub directory: Directory,
    pub warnings: Warnings,
}

impl Gateway {
    /// Runs `work` on the core thread, which owns the connections to other members. Dropping the future cancels it.
    pub async fn on_core<T: Send + 'static>(&self, work: BoxFuture<'static, Result<T, Failure>>) -> Result<T, Failure> {
        let (mut reply, answer) = oneshot::channel();
        let task = async move {
            let result = match select(work, reply.closed().boxed()).await {
                Either::Left((result, _)) => result,
                Either::Right(_) => return,
            };
            drop(reply.send(result));
        };
        self.handle.spawn(task.boxed());
        answer.await.map_err(|_| Failure::closed())?
    }
}

/// An authenticated client.
pub struct Caller {
    pub id: u64,
    /// The group that it uses.
    pub target: Arc<Core>,
    /// Its rights in that group.
    pub rights: Arc<Rights>,
    pub options: Options,
    pub trail: Trail,
}

impl Caller {
    /// Fails with `Invalid` unless the store has this partition.
    pub fn check_partition(&self, partition: u16) -> Result<(), Failure> {
        if partition == 0 || self.target.link(partition).is_some() {
            return Ok(());
        }
        Err(Failure::invalid(format!("There is no partition {partition}.")))
    }

    /// The present roster of its group, if it wants one.
    pub fn roster(&self, gateway: &Gateway) -> Option<Roster> {
        let Options { discovers, rejoins, .. } = self.options;
        (discovers || rejoins).then(|| Roster {
            servers: if discovers { gateway.directory.servers(&gateway.core, &self.target) } else { Vec::new() },
            ancestors: self.target.applier.lineage.ancestors(),
        })
    }

    /// The present state of its group.
    pub fn describe(&self, gateway: &Gateway) -> Description {
        let view = self.target.leadership.borrow().clone();
        let version = self.target.applier.progress.borrow().cluster_version;
        let membership = self.target.applier.membership();
        let members = membership.nodes().map(|(id, member)| {
            (member.name.clone(), member.address.clone(), membership.voter_ids().any(|voter| voter == *id))
        });
        let leader = view.leader_name().map(str::to_owned);
        Description {
            leader,
            term: view.term,
            version,
            watches_full: gateway.watches.is_half_used(),
            members: members.collect(),
        }
    }
}
