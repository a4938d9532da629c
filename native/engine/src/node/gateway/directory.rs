//! The client addresses of the members, who are asked only while some client discovers servers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use parking_lot::Mutex;
use quorate_base::runtime::panics::task_failure;
use quorate_session::protocol::Advertised;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::node::core::Core;
use crate::node::peers::calls::ClientAddress;
use crate::node::peers::members::{self, Contact};

/// A member is asked again after this long, since it may have restarted with other settings.
const FRESH: Duration = Duration::from_secs(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// The least time between two rounds.
const PAUSE: Duration = Duration::from_millis(500);

/// What the members have answered.
#[derive(Default)]
pub struct Directory {
    /// By Raft id.
    answers: Mutex<BTreeMap<u64, (Advertised, Instant)>>,
    wanted: Notify,
}

fn members(core: &Core) -> Vec<Contact> {
    members::all(&core.config, &core.applier.membership())
}

impl Directory {
    /// The members of `group`, which runs on the node `core`, with what is known about their addresses.
    pub fn servers(&self, core: &Core, group: &Core) -> Vec<(String, Advertised)> {
        self.wanted.notify_one();
        let nodes = members(core);
        let names = members(group).into_iter().map(|member| member.name);
        let answers = self.answers.lock();
        let known = |name: &str| {
            let mut ids = nodes.iter().filter(|node| node.name == name).map(|node| &node.id);
            ids.find_map(|id| answers.get(id)).map_or(Advertised::Unknown, |(advertised, _)| advertised.clone())
        };
        names.map(|name| (name.clone(), known(&name))).collect()
    }

    /// Keeps the answers up to date while they are wanted. `handle` is the core's runtime. Never returns.
    pub async fn run(&self, core: &Arc<Core>, handle: &Handle) {
        loop {
            self.wanted.notified().await;
            let mut due = members(core);
            {
                let mut answers = self.answers.lock();
                answers.retain(|id, _| due.iter().any(|member| member.id == *id));
                due.retain(|member| answers.get(&member.id).is_none_or(|(_, at)| at.elapsed() >= FRESH));
            }
            let calls = due.into_iter().map(|member| handle.spawn(ask(core.clone(), member).boxed()));
            for answer in join_all(calls).await {
                match answer {
                    Ok(Some((id, advertised))) => drop(self.answers.lock().insert(id, (advertised, Instant::now()))),
                    Ok(None) => {}
                    Err(error) => tracing::debug!("A member's client address is unknown: {}.", task_failure(error)),
                }
            }
            sleep(PAUSE).await;
        }
    }
}

/// `None` if the member does not answer. Its last address then stays.
async fn ask(core: Arc<Core>, member: Contact) -> Option<(u64, Advertised)> {
    let address = if member.name == core.config.name {
        core.clients.advertised(&core.config)
    } else {
        core.network.ask::<ClientAddress>(member.target(), (), CALL_TIMEOUT).await
    };
    match address {
        Ok(address) => Some((member.id, address.map_or(Advertised::Nothing, Advertised::At))),
        Err(failure) => {
            tracing::debug!("The client address of {:?} is unknown: {failure}", member.name);
            None
        }
    }
}
