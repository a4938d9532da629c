//! What the probes wait for, and for how long they may.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_engine::limits::SESSION_MS;

use crate::invariants::{Holds, Violation};

/// The longest outage, in election timeouts.
pub const BOUND: u64 = 12;
/// The TTL of a probe's key and the delay of its job, in ms.
pub const TIMER_MS: u64 = 100;
/// A lock, a job or a transaction across partitions takes several commits; in election timeouts.
const SEVERAL_COMMITS: u64 = 2;
/// What a remote client may need to change its gateway, in ms.
const FAILOVER_MS: u64 = 3_000;
/// A new leader's grace, on a slow clock; in ms.
const GRACE_MS: u64 = 2_000;
/// How late a timer may be under a settled leader, in ms, beyond an election timeout for its commit and the probe.
const LATE_MS: u64 = 250;
/// The time limit of a flood, in ms: enough to send all of it three times.
pub const FLOOD_MS: u64 = 60_000;

/// A process that uses the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum User {
    /// A program embedded in this server.
    Member(usize),
    /// The remote client of this application.
    Client(usize),
}

/// A Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Group {
    Root,
    Partition(u16),
    Named(usize),
}

/// What a probe uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Service {
    Write,
    Read,
    Watch,
    /// From the acknowledgement of a write with a TTL until the key is gone.
    Expiry,
    /// From the acknowledgement of a delayed job until it is ready.
    Delay,
    /// The write that sets one of these timers.
    SetTimer,
    Lock,
    Job,
    /// A transaction across two partitions.
    Transaction,
    Session,
    Flood,
    /// A job that fails until it is a dead letter.
    DeadLetter,
    /// A split and a backup.
    Operation,
}

/// Identifies a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id {
    /// First, because a late write explains a late watch elsewhere.
    pub service: Service,
    pub user: User,
    pub group: Group,
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {:?} probe of {:?} in {:?}", self.service, self.user, self.group)
    }
}

/// Who must be served, and where.
#[derive(Debug, Default)]
pub struct Promise {
    pub election_ms: u64,
    /// The healthy servers.
    pub servers: Vec<usize>,
    /// The groups with a majority of their voters among these.
    pub groups: Vec<Group>,
    /// Whether remote clients compete for the lock.
    pub has_clients: bool,
}

impl Promise {
    fn covers(&self, id: &Id) -> bool {
        self.groups.contains(&id.group) && !matches!(id.user, User::Member(host) if !self.servers.contains(&host))
    }

    /// The time limit of one round, in ms.
    fn limit_ms(&self, id: &Id) -> u64 {
        let outage = BOUND * self.election_ms;
        let on_server = match id.service {
            Service::Write | Service::Read | Service::Watch | Service::SetTimer | Service::Session => outage,
            Service::Lock | Service::Job | Service::Transaction => outage + SEVERAL_COMMITS * self.election_ms,
            Service::Expiry | Service::Delay => outage + GRACE_MS,
            Service::DeadLetter => 2 * outage,
            Service::Flood | Service::Operation => return FLOOD_MS,
        };
        // A client that changes its gateway may be holding the lock.
        let fails_over = matches!(id.user, User::Client(_)) || id.service == Service::Lock && self.has_clients;
        on_server + if fails_over { FAILOVER_MS } else { 0 }
    }
}

/// See the module. Times are in ms.
#[derive(Debug, Default)]
pub struct Waits {
    /// The run's time.
    pub now: u64,
    /// The longest that a write or a read has taken, for each probe.
    longest: BTreeMap<Id, u64>,
    /// The last error that each probe got.
    pub errors: BTreeMap<Id, String>,
    /// The first wrong result of each probe.
    wrong: BTreeMap<Id, Violation>,
    /// The time from which the timers of a group must be punctual, while it has a settled and healthy leader.
    pub steady: BTreeMap<Group, u64>,
    /// The servers that have gone out of service since the promise was made, so that their own probes may wait.
    pub out_of_service: Vec<usize>,
    /// When each unfinished round began.
    open: BTreeMap<Id, u64>,
    /// The probes that have finished a round.
    served: BTreeSet<Id>,
}

impl Waits {
    fn is_promised(&self, promise: &Promise, id: &Id) -> bool {
        promise.covers(id) && !self.is_out_of_service(id)
    }

    fn is_out_of_service(&self, id: &Id) -> bool {
        matches!(id.user, User::Member(host) if self.out_of_service.contains(&host))
    }

    /// Records a probe's wrong result. A server that is out of service cannot renew its session, so it may lose it.
    pub fn report(&mut self, id: Id, violation: Violation) {
        if violation.invariant != "sessions" || !self.is_out_of_service(&id) {
            self.wrong.entry(id).or_insert(violation);
        }
    }

    /// A probe begins a round.
    pub fn begin(&mut self, id: Id) {
        self.open.insert(id, self.now);
    }

    /// A probe has finished its round.
    pub fn end(&mut self, id: Id) {
        self.served.insert(id);
        if let (Some(since), Service::Write | Service::Read) = (self.open.remove(&id), id.service) {
            let longest = self.longest.entry(id).or_default();
            *longest = (self.now - since).max(*longest);
        }
    }

    /// The longest that a promised write or read has taken.
    pub fn outage(&self, promise: &Promise) -> u64 {
        self.longest.iter().filter(|(id, _)| self.is_promised(promise, id)).map(|(_, ms)| *ms).max().unwrap_or(0)
    }

    /// The promised probes that have finished a round.
    pub fn served<'a>(&'a self, promise: &'a Promise) -> impl Iterator<Item = &'a Id> {
        self.served.iter().filter(|id| self.is_promised(promise, id))
    }

    /// Whether every promised round that began before `time` has finished.
    pub fn are_done(&self, promise: &Promise, time: u64) -> bool {
        self.open.iter().all(|(id, since)| *since >= time || !self.is_promised(promise, id))
    }

    /// Checks the `promise`.
    pub fn judge(&self, promise: &Promise) -> Holds {
        if let Some((_, violation)) = self.wrong.iter().find(|(id, _)| promise.covers(id)) {
            return Err(violation.clone());
        }
        self.open.iter().filter(|(id, _)| self.is_promised(promise, id)).try_for_each(|(id, since)| {
            let is_timer = matches!((id.service, id.user), (Service::Expiry | Service::Delay, User::Member(_)));
            let (invariant, limit_ms) = match self.steady.get(&id.group) {
                Some(steady) if is_timer && since >= steady => ("punctual", TIMER_MS + LATE_MS + promise.election_ms),
                // A server that has gone out of service stays in the lock's queue until its session expires.
                _ if id.service == Service::Lock && !self.out_of_service.is_empty() => {
                    ("available", promise.limit_ms(id) + SESSION_MS + GRACE_MS)
                }
                _ => ("available", promise.limit_ms(id)),
            };
            if self.now - since <= limit_ms {
                return Ok(());
            }
            let error = self.errors.get(id).map_or("none", String::as_str);
            Err(Violation::new(invariant, format!("{id} has waited since {since} ms (last error: {error})")))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn promise(servers: &[usize], group: Group) -> Promise {
        Promise { election_ms: 100, servers: servers.into(), groups: vec![group], has_clients: false }
    }

    fn waiting(service: Service, user: User) -> (Waits, Id) {
        let mut waits = Waits { now: 50, ..Waits::default() };
        let id = Id { service, user, group: Group::Root };
        waits.begin(id);
        (waits, id)
    }

    #[test]
    fn a_server_that_is_out_of_service_may_lose_its_session_but_not_answer_wrongly() {
        for (host, invariant, allowed) in [(1, "sessions", true), (0, "sessions", false), (1, "acknowledged", false)] {
            let (mut waits, id) = waiting(Service::Session, User::Member(host));
            waits.out_of_service = vec![1];
            waits.report(id, Violation::new(invariant, String::new()));
            assert_eq!(waits.judge(&promise(&[0, 1], Group::Root)).is_ok(), allowed, "{invariant} on {host}");
        }
    }

    #[test]
    fn a_round_over_its_limit_is_found_on_healthy_servers_and_in_healthy_groups_only() {
        let (mut waits, id) = waiting(Service::Read, User::Member(1));
        let promised = promise(&[0, 1], Group::Root);
        waits.now += BOUND * 100;
        assert_eq!(waits.judge(&promised), Ok(()));
        waits.now += 1;
        assert!(waits.judge(&promised).is_err());
        assert_eq!(waits.judge(&promise(&[0, 2], Group::Root)), Ok(()));
        assert_eq!(waits.judge(&promise(&[0, 1], Group::Partition(1))), Ok(()));
        assert!(waits.are_done(&promised, 50) && !waits.are_done(&promised, 51));
        waits.end(id);
        assert_eq!((waits.judge(&promised), waits.outage(&promised)), (Ok(()), BOUND * 100 + 1));
    }

    #[test]
    fn a_client_has_time_to_change_its_gateway() {
        let (mut waits, _) = waiting(Service::Write, User::Client(0));
        let promised = promise(&[], Group::Root);
        waits.now += BOUND * 100 + FAILOVER_MS;
        assert_eq!(waits.judge(&promised), Ok(()));
        waits.now += 1;
        assert!(waits.judge(&promised).is_err());
    }

    #[test]
    fn a_timer_must_be_punctual_if_it_was_set_under_a_settled_leader() {
        let (mut waits, _) = waiting(Service::Delay, User::Member(0));
        let promised = promise(&[0], Group::Root);
        waits.now += TIMER_MS + LATE_MS + 101;
        waits.steady.insert(Group::Root, 51);
        assert_eq!(waits.judge(&promised), Ok(()));
        waits.steady.insert(Group::Root, 50);
        assert_eq!(waits.judge(&promised).map_err(|violation| violation.invariant), Err("punctual"));
    }
}
