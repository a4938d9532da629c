//! Collects the facts about a copied data directory: what it holds, and what the other servers know.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use openraft::storage::RaftLogReader;
use quorate_base::datadir::NodeIdentity;
use quorate_base::error::{Code, Failure};
use quorate_raft::consensus::log::LogStore;
use quorate_raft::raft_types::{LogId, Payload, StoredMembership};

use crate::node::apply::conflict;
use crate::node::core::Core;
use crate::node::peers::messages::{CopyState, Facts, Recalled};
use crate::node::peers::{Call, Kind, Pool, Target};
use crate::node::topology::addresses::{self, PROBE_TIMEOUT};

/// Entries read at a time in the search for the last membership.
const SCAN_ENTRIES: u64 = 64;

/// The member that this node was when its directory was copied.
pub struct Former {
    pub identity: NodeIdentity,
    /// The last membership in its log or state, committed or not.
    pub membership: StoredMembership,
    /// The latest incarnation that it has seen of each other member.
    pub seen: BTreeMap<u64, u64>,
    /// Its log is there and can be read.
    pub intact: bool,
    /// The copy was made after a clean shutdown.
    pub closed: bool,
    /// The operator states that the copy is up to date.
    pub confirmed: bool,
    /// Its configured address differs from the one in `membership`. Never set for a partition, whose server decides.
    pub moved: bool,
    /// False for a group whose server has not proved its own directory to be up to date.
    pub server_resumed: bool,
    /// The configured servers that may belong to the cluster and have not said what they know.
    pub silent_peers: Vec<String>,
}

/// What another server of the same cluster says.
#[derive(Clone, Debug)]
pub struct Answer {
    pub address: String,
    /// Whether this node's configuration lists that address.
    pub configured: bool,
    /// Its raft id; the former one while it is undecided about its own copy.
    pub node: u64,
    /// `None` if it runs as a member.
    pub copy: Option<CopyState>,
    pub seen: BTreeMap<u64, u64>,
    pub membership: StoredMembership,
}

impl Former {
    /// Reads the directory and offers its facts to the others. `None` unless it is an undecided copy. Fails with `Io`.
    pub async fn read(core: &Arc<Core>) -> Result<Option<Former>, Failure> {
        if core.identity.read().cluster.is_some() {
            return Ok(None);
        }
        let (identity, closed, confirmed) = {
            let data = core.data.lock();
            (data.identity().cloned(), data.was_closed(), data.is_confirmed())
        };
        let Some(identity) = identity else { return Ok(None) };
        let (applied, of_state) = core.applier.queued_state();
        let (intact, of_log) = match read_log(core, applied).await {
            Err(failure) if failure.code == Code::Corrupt => {
                tracing::warn!("Cannot use the copied log: {failure}");
                (false, None)
            }
            read => read?,
        };
        let membership = of_log.unwrap_or(of_state);
        let seen = core.memory.seen();
        // A node that has only begun to join has no log yet, but its record of the others' starts is complete.
        let complete = intact || core.data.lock().load_forming()?.is_some();
        let copy = CopyState { incarnation: identity.incarnation, clean: complete && (closed || confirmed) };
        *core.memory.of_copy.lock() =
            Some(Facts { node: identity.node, copy: Some(copy), seen: seen.clone(), membership: membership.clone() });
        let moved = !core.config.is_partition()
            && membership.get_node(&identity.node).is_some_and(|member| member.address != core.config.address());
        Ok(Some(Former {
            identity,
            membership,
            seen,
            intact,
            closed,
            confirmed,
            moved,
            server_resumed: false,
            silent_peers: Vec::new(),
        }))
    }
}

/// Whether the log has ever had entries, and its last membership after `applied`.
async fn read_log(core: &Core, applied: Option<LogId>) -> Result<(bool, Option<StoredMembership>), Failure> {
    let mut log = core.open_log().await?;
    let extent = log.extent();
    let membership = last_membership(&mut log, applied).await;
    log.closed().await;
    Ok((extent.last.max(extent.purged).is_some(), membership?))
}

async fn last_membership(log: &mut LogStore, applied: Option<LogId>) -> Result<Option<StoredMembership>, Failure> {
    if conflict::beyond(log, applied).await?.is_some() {
        return Ok(None);
    }
    let after = |log_id: Option<LogId>| log_id.map_or(0, |log_id| log_id.index + 1);
    let extent = log.extent();
    let first = after(applied).max(after(extent.purged));
    let mut end = after(extent.last);
    while end > first {
        let start = end.saturating_sub(SCAN_ENTRIES).max(first);
        let entries = log.try_get_log_entries(start..end).await;
        for entry in entries.map_err(|error| Failure::io("Reading the log", &error))?.into_iter().rev() {
            if let Payload::Membership(membership) = entry.payload {
                return Ok(Some(StoredMembership::new(Some(entry.log_id), membership)));
            }
        }
        end = start;
    }
    Ok(None)
}

/// Asks every server that may be a member now, including those that only the answers reveal, and updates `former`.
pub async fn collect(core: &Core, former: &mut Former) -> Vec<Answer> {
    let addresses_in = |membership: &StoredMembership| -> Vec<String> {
        membership.nodes().flat_map(|(id, member)| addresses::candidates(core, *id, member)).collect()
    };
    let mut next = addresses_in(&former.membership);
    next.extend(core.config.peers().map(|(_, address)| address.clone()));
    if let Some(server) = core.parent.upgrade().filter(|_| core.config.is_partition()) {
        // The partition may have moved to any of them since.
        let servers = server.applier.membership();
        next.extend(addresses_in(&servers));
    }
    let mut asked = BTreeSet::from([core.config.address().to_owned()]);
    let mut answers = Vec::new();
    let mut heard = BTreeSet::new();
    while !next.is_empty() {
        next.retain(|address| asked.insert(address.clone()));
        let round = join_all(next.iter().map(|address| ask(core, former, address))).await;
        for (address, reply) in std::mem::take(&mut next).into_iter().zip(round) {
            let Some(reply) = reply else { continue };
            heard.insert(address);
            if let Reply::Member(answer) = reply {
                next.extend(addresses_in(&answer.membership));
                answers.push(*answer);
            }
        }
    }
    let silent = core.config.peers().filter(|(_, address)| !heard.contains(*address));
    former.silent_peers = silent.map(|(name, _)| name.clone()).collect();
    former.server_resumed = core.parent.upgrade().is_none_or(|server| server.kept_its_identity());
    answers
}

/// Asks a server what it knows about the node with a Raft id.
pub struct Recall;

impl Call for Recall {
    const KIND: Kind = Kind::Remembered;
    const POOL: Pool = Pool::Probes;
    type Request = u64;
    type Response = Recalled;
}

enum Reply {
    Member(Box<Answer>),
    /// The server is empty, belongs to another cluster, or is this very node.
    Unrelated,
}

/// `None` if the server is silent or still starting.
async fn ask(core: &Core, former: &Former, address: &str) -> Option<Reply> {
    let me = former.identity.node;
    let about = addresses::probe(core, address).await?;
    if about.cluster != Some(former.identity.cluster) || about.node == core.identity.read().node {
        return Some(Reply::Unrelated);
    }
    let recalled = core.network.ask::<Recall>(Target::at(address), me, PROBE_TIMEOUT).await.ok()?;
    let Facts { node, copy, seen, membership } = recalled.facts?;
    let configured = core.config.peers().any(|(_, peer)| peer == address);
    Some(Reply::Member(Box::new(Answer { address: address.to_owned(), configured, node, copy, seen, membership })))
}
