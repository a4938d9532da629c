//! What a client's callers and its thread share.

use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::reads::Reads;
use super::watches::Watches;
use crate::access::client_id;
use crate::base::command::CLIENT_INCARNATIONS;
use crate::base::error::{Code, Failure};
use crate::config::ClientConfig;
use crate::node::apply::applier::{contain, deliver};
use crate::node::state::links::ticket_of;
use crate::node::state::own_session::OwnSession;
use crate::node::state::pending::{Due, Pending};
use crate::node::state::requests::Requests;
use crate::node::{LeaderEvent, Observer, Role};
use crate::partitions::Routes;
use crate::protocol::Welcome;
use crate::runtime::chance::{Moment, fill_random};
use crate::runtime::watch;

/// The client's commands for the root group or for one partition.
pub struct Window {
    pub partition: u16,
    pub pending: Pending,
    /// The incarnation, and when the registration was last known to be refreshed.
    pub registration: Mutex<Option<(u64, Moment)>>,
    /// Counts the commands that wrote ephemeral keys.
    pub session_writes: watch::Sender<u64>,
    /// The highest sequence number that has been sent.
    pub sent: AtomicU64,
    /// Gateways that were abandoned because of this partition since its last successful write.
    pub failovers: AtomicUsize,
    /// Why the last write failed.
    pub problem: Mutex<Option<String>>,
}

/// What the first connection revealed. It never changes.
pub struct Cluster {
    pub id: [u8; 16],
    pub routes: Option<Routes>,
    /// By partition, beginning with the root group.
    pub windows: Vec<Window>,
}

/// The state of the connection.
#[derive(Default)]
pub struct View {
    /// From the latest gateway, with its latest description.
    pub welcome: Option<Welcome>,
    pub connected: bool,
    /// Counts the connections.
    pub connections: u64,
    /// Why there is no connection.
    pub problem: Option<String>,
}

impl View {
    pub fn gateway(&self) -> Option<&Welcome> {
        self.welcome.as_ref().filter(|_| self.connected)
    }

    pub fn leader(&self) -> Option<String> {
        self.gateway()?.description.leader.clone()
    }

    pub fn term(&self) -> u64 {
        self.welcome.as_ref().map_or(0, |welcome| welcome.description.term)
    }

    fn role(&self) -> Role {
        if self.connected { Role::Follower } else { Role::Waiting }
    }
}

/// The state of one client. All its locks are held briefly.
pub struct State {
    pub config: ClientConfig,
    pub nonce: [u8; 16],
    pub id: u64,
    pub observer: Arc<dyn Observer>,
    pub cluster: OnceLock<Cluster>,
    pub view: watch::Sender<View>,
    pub requests: Requests,
    pub reads: Mutex<Reads>,
    pub watches: Mutex<Watches>,
    pub session: OwnSession,
    /// Why the client has failed permanently.
    pub failure: OnceLock<Failure>,
    pub closing: watch::Sender<bool>,
    /// Notified when there are reads or watches to send.
    pub outgoing: Notify,
    /// Notified when there is a new deadline to watch.
    pub submitted: Notify,
    /// Wakes all waiters at each heartbeat.
    pub heartbeat: Notify,
}

impl State {
    /// Fails with `Invalid` if `config` is.
    pub fn new(config: ClientConfig, observer: Arc<dyn Observer>) -> Result<State, Failure> {
        config.validate()?;
        let mut nonce = [0; 16];
        fill_random(&mut nonce)?;
        Ok(State {
            id: client_id(config.token.as_deref(), &nonce),
            config,
            nonce,
            observer,
            cluster: OnceLock::new(),
            view: watch::channel(View::default()).0,
            requests: Requests::default(),
            reads: Mutex::default(),
            watches: Mutex::default(),
            session: OwnSession::default(),
            failure: OnceLock::new(),
            closing: watch::channel(false).0,
            outgoing: Notify::new(),
            submitted: Notify::new(),
            heartbeat: Notify::new(),
        })
    }

    /// Fails if the client is closed or has failed permanently.
    pub fn check_open(&self) -> Result<(), Failure> {
        match self.failure.get() {
            Some(failure) => Err(failure.clone()),
            None if *self.closing.borrow() => Err(Failure::new(Code::Closed, "The client is closed.")),
            None => Ok(()),
        }
    }

    /// The cluster. Fails with `Unavailable` before the first connection, and as [`State::check_open`].
    pub fn cluster(&self) -> Result<&Cluster, Failure> {
        self.check_open()?;
        self.cluster.get().ok_or_else(|| Failure::new(Code::Unavailable, "The client has not connected yet."))
    }

    /// All windows; none before the first connection.
    pub fn windows(&self) -> &[Window] {
        self.cluster.get().map_or(&[], |cluster| &cluster.windows)
    }

    /// Requests and commands that have not been answered.
    pub fn in_flight(&self) -> usize {
        self.requests.len() + self.windows().iter().map(|window| window.pending.in_flight().0).sum::<usize>()
    }

    /// Delivers the answers to commands of `window`.
    pub fn answer(&self, window: &Window, due: Vec<Due>) {
        let ticketed = |(sequence, reply, outcome)| (ticket_of(window.partition, sequence), reply, outcome);
        deliver(due.into_iter().map(ticketed), self.observer.as_ref());
    }

    /// Prepares to send everything unanswered to a new gateway.
    pub fn connected(&self, welcome: Welcome) {
        self.watches.lock().restart(&welcome.revisions);
        self.reads.lock().restart();
        self.cluster.get_or_init(|| Cluster {
            id: welcome.cluster,
            routes: welcome.layout.as_ref().map(Routes::of),
            windows: (0..welcome.revisions.len() as u16).map(|partition| self.window(partition)).collect(),
        });
        self.announce("connected", |view| {
            *view = View { welcome: Some(welcome), connected: true, connections: view.connections + 1, problem: None };
        });
    }

    fn window(&self, partition: u16) -> Window {
        let (pending, registration, sent, failovers, problem): (Pending, _, _, _, _) = Default::default();
        pending.identify(self.id, CLIENT_INCARNATIONS);
        Window { partition, pending, registration, session_writes: watch::channel(0).0, sent, failovers, problem }
    }

    /// Changes the view, and tells the observer if that affects the leader or the connection.
    pub fn announce(&self, cause: &'static str, change: impl FnOnce(&mut View)) {
        let summary = |view: &View| (view.leader(), view.role(), view.term());
        let (old_leader, old_role, _) = summary(&self.view.borrow());
        self.view.send_modify(change);
        let (new_leader, new_role, term) = summary(&self.view.borrow());
        let new_role = if self.failure.get().is_some() { Role::Closed } else { new_role };
        if old_leader != new_leader || old_role != new_role {
            let event = LeaderEvent { old_leader, new_leader, old_role, new_role, term, cause };
            contain("The observer", || self.observer.leader(&event));
        }
    }
}
