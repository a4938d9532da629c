//! The client addresses of the members, who are asked only while some client discovers servers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::base::error::Code;
use crate::node::core::Core;
use crate::node::state::messages::{CLIENT_ADDRESS, decode};
use crate::protocol::Advertised;
use crate::raft_types::Member;
use crate::runtime::panics::task_failure;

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

fn members(core: &Core) -> Vec<(u64, Member)> {
    core.applier.handed.lock().1.nodes().map(|(id, member)| (*id, member.clone())).collect()
}

impl Directory {
    /// The members of `group`, which runs on the node `core`, with what is known about their addresses.
    pub fn servers(&self, core: &Core, group: &Core) -> Vec<(String, Advertised)> {
        self.wanted.notify_one();
        let (nodes, names) = (members(core), members(group).into_iter().map(|(_, member)| member.name));
        let answers = self.answers.lock();
        let known = |name: &str| {
            let mut ids = nodes.iter().filter(|(_, node)| node.name == name).map(|(id, _)| id);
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
                answers.retain(|id, _| due.iter().any(|(member, _)| member == id));
                due.retain(|(id, _)| answers.get(id).is_none_or(|(_, at)| at.elapsed() >= FRESH));
            }
            let calls = due.into_iter().map(|(id, member)| handle.spawn(ask(core.clone(), id, member).boxed()));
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
async fn ask(core: Arc<Core>, id: u64, member: Member) -> Option<(u64, Advertised)> {
    let answer = if member.name == core.config.name {
        core.clients.advertised(&core.config)
    } else {
        let address = core.config.reach(&member.name, &member.address);
        let answer = core.network.peers.call(address, Some(id), CLIENT_ADDRESS, Bytes::new(), CALL_TIMEOUT).await;
        answer.and_then(|body| decode::<Option<String>>(&body))
    };
    match answer {
        Ok(address) => Some((id, address.map_or(Advertised::Nothing, Advertised::At))),
        // A release before 0.5.0.
        Err(failure) if failure.code == Code::Invalid => Some((id, Advertised::Nothing)),
        Err(failure) => {
            tracing::debug!("The client address of {:?} is unknown: {failure}", member.name);
            None
        }
    }
}
