//! How empty nodes agree on the id of the cluster that they found: single-decree Paxos ("Paxos Made Simple") among the
//! configured servers, with promises on disk.
//!
//! Any two majorities of the configured servers share a node, so one list of servers can never form two clusters. A node that
//! crashes half-way blocks nobody, because any other can complete the agreement.
//!
//! A server that has not accepted the id can only join under a new Raft id, like one that has lost its disk. So where
//! all servers are needed, all must accept: the new cluster then survives the loss of a founder's disk from its start.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::cluster_id::ClusterId;
use quorate_base::datadir::DataDir;
use quorate_base::error::{Code, Failure};
use quorate_base::runtime::chance::fill_random;
use serde::{Deserialize, Serialize};

use crate::node::bootstrap::founders::{needs_all, only_joins};
use crate::node::core::Core;
use crate::node::peers::ids::hash;
use crate::node::peers::messages::{Accept, Ballot, Prepare, Promise, decode, encode};
use crate::node::peers::{Call, Kind, Target};

/// How long one phase waits for answers.
const PHASE_TIMEOUT: Duration = Duration::from_millis(1_000);

/// Names and addresses of the configured servers, ascending.
type Servers = Vec<(String, String)>;

/// What an acceptor keeps on disk. The file outlives the agreement: while it exists, an empty log is new and not lost, and a
/// founding member knows the other founders, whatever is configured later.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acceptor {
    servers: Servers,
    promised: Ballot,
    accepted: Option<(Ballot, ClusterId)>,
}

impl Acceptor {
    /// Loads the agreement among `servers`; each list of servers has its own.
    fn load(data: &DataDir, servers: &Servers) -> Result<Acceptor, Failure> {
        let stored = data.load_forming()?.map(|stored| decode::<Acceptor>(&stored)).transpose()?;
        let fresh = || Acceptor { servers: servers.clone(), ..Acceptor::default() };
        Ok(stored.filter(|stored| stored.servers == *servers).unwrap_or_else(fresh))
    }

    /// Takes one step and stores it on disk before answering. Steps run one at a time, so that none overwrites the promise of
    /// another.
    fn step(
        data: &Mutex<DataDir>,
        servers: &Servers,
        step: impl FnOnce(&mut Acceptor) -> bool,
    ) -> Result<Promise, Failure> {
        let mut data = data.lock();
        if data.identity().is_some() || data.recovery().is_some() {
            return Err(Failure::new(Code::Refused, "This node already belongs to a cluster."));
        }
        let mut acceptor = Acceptor::load(&data, servers)?;
        let agreed = step(&mut acceptor);
        if agreed {
            data.save_forming(Some(&encode(&acceptor)?))?;
        }
        Ok(acceptor.answer(agreed))
    }

    fn promise(&mut self, ballot: Ballot) -> bool {
        let agreed = ballot > self.promised;
        if agreed {
            self.promised = ballot;
        }
        agreed
    }

    fn accept(&mut self, ballot: Ballot, cluster: ClusterId) -> bool {
        let agreed = ballot >= self.promised;
        if agreed {
            self.promised = ballot;
            self.accepted = Some((ballot, cluster));
        }
        agreed
    }

    fn answer(&self, agreed: bool) -> Promise {
        Promise { agreed, promised: self.promised, accepted: self.accepted }
    }
}

/// The cluster id that this node accepted, if it took part in founding one with the configured servers.
pub fn accepted(core: &Core) -> Result<Option<ClusterId>, Failure> {
    Ok(Acceptor::load(&core.data.lock(), &servers(core))?.accepted.map(|(_, cluster)| cluster))
}

/// Records on disk, before the node has an identity, that its log is about to begin.
pub fn expect_empty_log(data: &mut DataDir) -> Result<(), Failure> {
    match data.load_forming()? {
        Some(_) => Ok(()),
        None => data.save_forming(Some(&encode(&Acceptor::default())?)),
    }
}

/// The servers that this node founds its cluster with; none when its log began before. Fails with `Corrupt`, `Io`.
pub fn founders(data: &DataDir) -> Result<Option<Vec<(String, String)>>, Failure> {
    let stored = data.load_forming()?.map(|stored| decode::<Acceptor>(&stored)).transpose()?;
    Ok(stored.map(|acceptor| acceptor.servers))
}

/// The number of founding servers in what [`DataDir::load_forming`] returned; 0 for a node that joins an existing cluster.
/// Fails with `Internal` when it cannot be read.
pub fn founders_stored(stored: &[u8]) -> Result<usize, Failure> {
    decode::<Acceptor>(stored).map(|acceptor| acceptor.servers.len())
}

/// Answers phase 1. Fails with `Refused` when this node has a cluster or another list of servers.
pub fn prepare(core: &Core, request: &Prepare) -> Result<Promise, Failure> {
    check(core, &request.servers)?;
    Acceptor::step(&core.data, &request.servers, |acceptor| acceptor.promise(request.ballot))
}

/// Answers phase 2. Fails as [`prepare`].
pub fn accept(core: &Core, request: &Accept) -> Result<Promise, Failure> {
    check(core, &request.servers)?;
    Acceptor::step(&core.data, &request.servers, |acceptor| acceptor.accept(request.ballot, request.cluster))
}

fn check(core: &Core, asked: &Servers) -> Result<(), Failure> {
    if only_joins(core) {
        return Err(Failure::new(Code::Refused, "This node only joins an existing cluster (:join?, JOIN)."));
    }
    if *asked != servers(core) {
        return Err(Failure::new(Code::Refused, "This node is configured with a different list of servers."));
    }
    Ok(())
}

fn servers(core: &Core) -> Servers {
    core.config.servers.clone().into_iter().collect()
}

/// Tries once to have a cluster id chosen; `None` when another proposer interfered or too few servers agreed.
pub async fn propose(core: &Arc<Core>) -> Result<Option<ClusterId>, Failure> {
    let servers = servers(core);
    let known = Acceptor::load(&core.data.lock(), &servers)?;
    let ballot = Ballot { round: known.promised.round + 1, proposer: hash(&core.config.name) };
    let request = Prepare { ballot, servers: servers.clone() };
    let own = prepare(core, &request)?;
    let promises = ask_all::<SendPrepare>(core, request, own).await;
    let Some(promises) = quorum(core, promises, false) else { return Ok(None) };
    let adopted = promises.iter().filter_map(|promise| promise.accepted).max_by_key(|(ballot, _)| *ballot);
    let cluster = match adopted {
        Some((_, cluster)) => cluster,
        None => random_id()?,
    };
    let request = Accept { ballot, cluster, servers };
    let own = accept(core, &request)?;
    let answers = ask_all::<SendAccept>(core, request, own).await;
    Ok(quorum(core, answers, needs_all(core)).map(|_| cluster))
}

/// Phase 1: asks a server for a promise.
pub struct SendPrepare;

impl Call for SendPrepare {
    const KIND: Kind = Kind::Prepare;
    type Request = Prepare;
    type Response = Promise;
}

/// Phase 2: asks a server to accept a cluster id.
pub struct SendAccept;

impl Call for SendAccept {
    const KIND: Kind = Kind::Accept;
    type Request = Accept;
    type Response = Promise;
}

/// What the servers have answered in one phase.
struct Answers {
    promises: Vec<Promise>,
    /// By the name of the server.
    failures: Vec<(String, Failure)>,
}

async fn ask_all<C>(core: &Core, request: C::Request, own: Promise) -> Answers
where
    C: Call<Request: Clone, Response = Promise> + 'static,
{
    let targets = Vec::from_iter(core.config.peers().map(|(_, address)| Target::at(address)));
    let responses = core.network.ask_all::<C>(targets, &request, PHASE_TIMEOUT).await;
    let mut answers = Answers { promises: vec![own], failures: Vec::new() };
    for ((name, _), response) in core.config.peers().zip(responses) {
        match response {
            Ok(promise) => answers.promises.push(promise),
            Err(failure) => answers.failures.push((name.clone(), failure)),
        }
    }
    answers
}

/// The promises that agree, if a majority does. With `unanimous`, so must every server that does not refuse to take
/// part, as one does that only joins.
fn quorum(core: &Core, answers: Answers, unanimous: bool) -> Option<Vec<Promise>> {
    let Answers { promises, mut failures } = answers;
    if let Some(highest) = promises.iter().map(|promise| promise.promised).max() {
        remember_round(core, highest);
    }
    let is_contested = promises.iter().any(|promise| !promise.agreed);
    let agreed: Vec<Promise> = promises.into_iter().filter(|promise| promise.agreed).collect();
    if agreed.len() > core.config.servers.len() / 2 {
        failures.retain(|(_, failure)| failure.code != Code::Refused);
        if !unanimous || !is_contested && failures.is_empty() {
            return Some(agreed);
        }
    }
    // A contest among proposers ends by itself.
    if let Some((name, failure)) = failures.first().filter(|_| !is_contested) {
        core.wait_for(format!("Waiting for {name} to agree to a new cluster: {failure}"));
    }
    None
}

/// The next attempt must be above every round seen.
fn remember_round(core: &Core, seen: Ballot) {
    let higher = Ballot { round: seen.round, proposer: 0 };
    let raised = Acceptor::step(&core.data, &servers(core), |acceptor| acceptor.promise(higher));
    if let Err(failure) = raised {
        tracing::warn!("Cannot save the bootstrap ballot: {failure}");
    }
}

fn random_id() -> Result<ClusterId, Failure> {
    let mut id = [0; 16];
    fill_random(&mut id)?;
    Ok(id)
}

/// Refuses names whose raft ids collide.
pub fn check_hashes<'a>(names: impl Iterator<Item = &'a String>) -> Result<(), Failure> {
    let mut seen = BTreeMap::new();
    for name in names {
        if let Some(other) = seen.insert(hash(name), name) {
            return Err(Failure::invalid(format!(
                "The server names {other:?} and {name:?} have the same hash; rename one."
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ballot(round: u64, proposer: u64) -> Ballot {
        Ballot { round, proposer }
    }

    #[test]
    fn a_promise_binds_and_a_later_proposer_finds_what_was_accepted() {
        let mut acceptor = Acceptor::default();
        assert!(acceptor.promise(ballot(1, 1)));
        assert!(acceptor.promise(ballot(1, 2)));
        assert!(!acceptor.accept(ballot(1, 1), [1; 16]));
        assert!(acceptor.accept(ballot(1, 2), [2; 16]));
        assert!(!acceptor.promise(ballot(1, 2)));
        assert!(acceptor.promise(ballot(2, 1)));
        assert_eq!(acceptor.answer(true).accepted, Some((ballot(1, 2), [2; 16])));
    }

    fn servers(names: &[&str]) -> Servers {
        names.iter().map(|name| (name.to_string(), format!("{name}:1"))).collect()
    }

    #[test]
    fn steps_at_the_same_time_lose_no_promise() {
        let root = tempfile::tempdir().unwrap();
        let data = Mutex::new(DataDir::open(root.path(), "a").unwrap());
        let (data, list) = (&data, &servers(&["a", "b", "c"]));
        std::thread::scope(|scope| {
            for proposer in 1..=4 {
                scope.spawn(move || {
                    for round in 1..50 {
                        let mine = ballot(round, proposer);
                        let promise = Acceptor::step(data, list, |acceptor| acceptor.promise(mine)).unwrap();
                        let present = Acceptor::load(&data.lock(), list).unwrap().promised;
                        assert!(present >= promise.promised, "{present:?} after {promise:?}");
                    }
                });
            }
        });
    }

    #[test]
    fn a_node_with_an_identity_agrees_to_nothing_more() {
        let root = tempfile::tempdir().unwrap();
        let mut data = DataDir::open(root.path(), "a").unwrap();
        let identity =
            quorate_base::datadir::NodeIdentity { cluster: [1; 16], node: 7, name: "a".into(), incarnation: 1 };
        expect_empty_log(&mut data).unwrap();
        data.save_identity(&identity).unwrap();
        let refused = Acceptor::step(&Mutex::new(data), &servers(&["a"]), |acceptor| acceptor.promise(ballot(9, 9)));
        assert_eq!(refused.unwrap_err().code, Code::Refused);
    }

    #[test]
    fn another_list_of_servers_is_another_agreement_and_a_founder_remembers_his() {
        let root = tempfile::tempdir().unwrap();
        let data = Mutex::new(DataDir::open(root.path(), "a").unwrap());
        let (three, alone) = (servers(&["a", "b", "c"]), servers(&["a"]));
        Acceptor::step(&data, &three, |acceptor| acceptor.accept(ballot(3, 1), [3; 16])).unwrap();
        assert_eq!(founders(&data.lock()).unwrap(), Some(three));
        assert_eq!(Acceptor::load(&data.lock(), &alone).unwrap().accepted, None);
    }
}
