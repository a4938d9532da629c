//! Starts the probes and floods of a run on its servers and remote clients.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use quorate_engine::Failure;

use super::floods::{Flood, THIN};
use super::probe::{Probe, Probes};
use super::waits::{Group, Id, Promise, Service, User};
use crate::driver::Run;
use crate::store::api::Store;

/// The remote client that uses every service, beside its ordinary workload.
const WORKER: User = User::Client(0);
/// The one that only reads and watches, so that no failing write makes it change its gateway.
const READER: User = User::Client(1);
const FLOODER: usize = 2;

/// The services that `user` probes in `group`, apart from its session.
fn services(user: User, group: Group, has_store: bool) -> &'static [Service] {
    use Service::{Job, Lock, Read, SetTimer, Transaction, Watch, Write};
    match (group, has_store) {
        (Group::Named(_), _) if matches!(user, User::Client(_)) => &[],
        (_, false) if user == READER => &[Read],
        (Group::Named(_), _) | (_, false) => &[Write, Read],
        _ if user == READER => &[Read, Watch],
        (Group::Root, true) => &[Write, Read, Watch, SetTimer, Lock, Job],
        (Group::Partition(_), true) => &[Write, Read, Watch, SetTimer, Transaction],
    }
}

impl Run<'_> {
    /// The groups of the store.
    pub(super) fn store_groups(&self) -> Vec<Group> {
        let all = [Group::Root].into_iter().chain(self.plan.partitions().map(Group::Partition));
        all.filter(|_| self.plan.store.is_some()).collect()
    }

    /// The `servers`, and the remote client that writes.
    pub(super) fn writers(&self, servers: &[usize]) -> Vec<User> {
        servers.iter().map(|host| User::Member(*host)).chain(self.plan.fleet.map(|_| WORKER)).collect()
    }

    /// Starts a session in every group of the store, on the `servers` and on a client.
    pub(super) fn start_sessions(&self, probes: &Probes, servers: &[usize]) {
        for user in self.writers(servers) {
            for group in self.store_groups() {
                let id = Id { service: Service::Session, user, group };
                self.start_probe(probes, id, |probe| probe.use_store(user, Vec::new()));
            }
        }
    }

    /// Has the `servers` and a client keep transactions that touch `partition` under way.
    pub(super) fn start_entangling(&self, probes: &Probes, servers: &[usize], partition: u16) {
        let others = self.plan.partitions().filter(|other| *other != partition).map(Group::Partition);
        for user in self.writers(servers) {
            let id = Id { service: Service::Flood, user, group: Group::Partition(partition) };
            self.spawn_probe(probes, id, |probe| probe.entangle(others.clone().collect()));
        }
    }

    /// Starts a probe for everything in the `promise`.
    pub(super) fn start_probes(&self, probes: &Probes, promise: &Promise) {
        let mut partitions = promise.groups.clone();
        partitions.retain(|group| matches!(group, Group::Partition(_)));
        let users = self.writers(&promise.servers).into_iter().chain(self.plan.fleet.map(|_| READER));
        for (place, user) in users.enumerate() {
            let peer = User::Member(promise.servers[(place + 1) % promise.servers.len()]);
            for group in promise.groups.iter().copied() {
                let has_store = self.store_groups().contains(&group);
                for id in services(user, group, has_store).iter().map(|&service| Id { service, user, group }) {
                    match id.service {
                        Service::Transaction if partitions.len() < 2 => {}
                        _ if has_store => {
                            self.start_probe(probes, id, |probe| probe.use_store(peer, partitions.clone()));
                        }
                        _ => self.start_probe(probes, id, Probe::use_machine),
                    }
                }
            }
        }
    }

    /// Starts `flood`, with the help of the healthy server `helper`.
    pub(super) fn start_flood(&mut self, probes: &Probes, flood: Flood, helper: usize) {
        self.count(flood.name());
        let id = |user| Id { service: Service::Flood, user, group: Group::Root };
        let watching = Arc::<AtomicBool>::default();
        let helper = User::Member(helper);
        if flood == Flood::Download {
            self.start_probe(probes, id(helper), |probe| probe.publish(watching.clone()));
        }
        if matches!(flood, Flood::Upload | Flood::Download) {
            let endpoint = self.hosts.len() + FLOODER;
            let links = (0..self.hosts.len()).flat_map(|host| [(host, endpoint), (endpoint, host)]);
            links.for_each(|(from, to)| self.network.limit(from, to, Some(THIN)));
        }
        let user = if flood == Flood::Backlog { helper } else { User::Client(FLOODER) };
        self.start_probe(probes, id(user), |probe| probe.flood(flood, watching));
    }

    /// Begins the first round here, so that a probe that never runs is late, too.
    pub(super) fn start_probe<F>(&self, probes: &Probes, id: Id, work: impl FnOnce(Probe) -> F)
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        probes.waits.lock().begin(id);
        self.spawn_probe(probes, id, work);
    }

    pub(super) fn spawn_probe<F>(&self, probes: &Probes, id: Id, work: impl FnOnce(Probe) -> F)
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        let Some(store) = self.store_of(id) else { return };
        let probe = Probe { all: probes.clone(), id, store };
        let work = work(probe.clone());
        let task = async move {
            if let Err(failure) = work.await {
                probe.report("available", format_args!("failed: {failure}"));
            }
        };
        match id.user {
            User::Member(host) => self.hosts[host].spawn(task),
            User::Client(application) => drop(self.applications[application].spawn(task)),
        }
    }

    fn store_of(&self, id: Id) -> Option<Arc<dyn Store>> {
        Some(match (id.user, id.group) {
            (User::Member(host), Group::Named(group)) => self.hosts[host].life.as_ref()?.groups[group].0.clone(),
            (User::Member(host), _) => self.hosts[host].life.as_ref()?.node.clone(),
            (User::Client(application), _) => self.applications[application].client()?,
        })
    }
}
