//! What a client's callers and its thread share.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};

use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use quorate_base::cluster_version::BASELINE;
use quorate_base::command::CLIENT_INCARNATIONS;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::PARTITIONS_MAX;
use quorate_base::runtime::chance::{Moment, fill_random};
use quorate_base::runtime::watch;
use tokio::sync::Notify;

use super::discovery::Discovered;
use super::download::Download;
use super::lineage::Lineage;
use super::probes::Probes;
use super::reads::Reads;
use super::renewals::Renewals;
use super::token::Token;
use super::watches::Watches;
use crate::access::client_id;
use crate::config::ClientConfig;
use crate::coordination::{Leaderless, OwnSession};
use crate::delivery::{contain, deliver};
use crate::observer::{LeaderEvent, Observer, Role};
use crate::partitions::Routes;
use crate::pending::{Due, Needs, Pending};
use crate::protocol::Welcome;
use crate::requests::Requests;
use crate::router::Router;
use crate::tickets::ticket_of;

/// Unanswered commands of so many bytes take a second on a slow link.
const UPLOAD_BUSY_BYTES: usize = 256 << 10;

/// The client's commands for the root group or for one partition.
#[derive(Default)]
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

/// What the first connection revealed. It changes only when the client rejoins a restored cluster.
pub struct Cluster {
    pub id: Mutex<[u8; 16]>,
}

impl Cluster {
    pub fn id(&self) -> [u8; 16] {
        *self.id.lock()
    }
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
    pub token: Token,
    pub cluster: OnceLock<Cluster>,
    pub lineage: Mutex<Lineage>,
    pub discovered: Mutex<Discovered>,
    pub routes: watch::Sender<Arc<Routes>>,
    pub router: Router,
    windows: [OnceLock<Box<Window>>; PARTITIONS_MAX + 1],
    pub view: watch::Sender<View>,
    pub requests: Requests,
    pub reads: Mutex<Reads>,
    pub watches: Mutex<Watches>,
    pub probes: Mutex<Probes>,
    pub renewals: Renewals,
    pub download: Mutex<Download>,
    pub session: OwnSession,
    pub leaderless: Leaderless,
    /// Why the client has failed permanently.
    pub failure: OnceLock<Failure>,
    pub closing: watch::Sender<bool>,
    /// Closing has submitted its last command, so each writer ends once its window is empty.
    pub flushing: AtomicBool,
    /// Notified when there are reads or watches to send.
    pub outgoing: Notify,
    /// Notified when there is a new deadline to watch.
    pub submitted: Notify,
    /// Wakes all waiters at each heartbeat.
    pub heartbeat: Notify,
    /// Notified when a probe has been answered, or has been waiting for another heartbeat.
    pub probed: Notify,
    /// Notified when the client has joined a restored cluster.
    pub rejoined: Notify,
}

impl State {
    /// Fails with `Invalid` if `config` is.
    pub fn new(config: ClientConfig, observer: Arc<dyn Observer>) -> Result<State, Failure> {
        config.validate()?;
        let mut nonce = [0; 16];
        fill_random(&mut nonce)?;
        Ok(State {
            id: client_id(config.token.as_deref(), &nonce),
            session: OwnSession::new(config.session_ms, config.pause_ms),
            token: Token::new(&config),
            config,
            nonce,
            observer,
            cluster: OnceLock::new(),
            lineage: Mutex::default(),
            discovered: Mutex::default(),
            routes: watch::Sender::default(),
            router: Router::default(),
            windows: [const { OnceLock::new() }; PARTITIONS_MAX + 1],
            view: watch::channel(View::default()).0,
            requests: Requests::default(),
            reads: Mutex::default(),
            watches: Mutex::default(),
            probes: Mutex::default(),
            renewals: Renewals::default(),
            download: Mutex::default(),
            leaderless: Leaderless::default(),
            failure: OnceLock::new(),
            closing: watch::channel(false).0,
            flushing: AtomicBool::new(false),
            outgoing: Notify::new(),
            submitted: Notify::new(),
            heartbeat: Notify::new(),
            probed: Notify::new(),
            rejoined: Notify::new(),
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

    /// The current routes.
    pub fn routes(&self) -> Arc<Routes> {
        self.routes.borrow().clone()
    }

    /// The routes of a partitioned store. Fails as [`State::cluster`].
    pub fn partitioned(&self) -> Result<Option<Arc<Routes>>, Failure> {
        self.cluster().map(|_| Some(self.routes()).filter(|routes| routes.partitions() > 0))
    }

    /// Adopts `routes` if they are newer.
    pub fn set_routes(&self, routes: Routes) {
        if routes.partitions() > self.routes().partitions() {
            contain("The observer", || self.observer.routes(&routes));
            self.routes.send_modify(|known| *known = Arc::new(routes));
        }
    }

    /// The window of a partition in the routes.
    pub fn window(&self, partition: u16) -> &Window {
        self.windows[usize::from(partition)].get_or_init(|| {
            let pending = Pending::with_tickets(ticket_of(partition, 0));
            pending.identify(self.id, CLIENT_INCARNATIONS);
            // A gateway admits no client before that.
            pending.reach(Needs::version(BASELINE));
            Box::new(Window { partition, pending, ..Window::default() })
        })
    }

    /// All windows, beginning with the root group's.
    pub fn windows(&self) -> impl Iterator<Item = &Window> {
        let last = self.routes.borrow().partitions();
        (0..=last).map(|partition| self.window(partition))
    }

    /// Runs `task` for each window, including those that splits add, until all have returned or one fails.
    pub async fn for_each_window<'a, E, F>(&'a self, task: impl Fn(&'a Window) -> F) -> Result<(), E>
    where
        F: Future<Output = Result<(), E>>,
    {
        let mut routes = self.routes.subscribe();
        let mut tasks = FuturesUnordered::new();
        let mut started = 0;
        loop {
            for window in self.windows().skip(started) {
                tasks.push(task(window));
                started += 1;
            }
            tokio::select! {
                biased;
                Ok(()) = routes.changed() => {}
                ended = tasks.next() => match ended {
                    Some(result) => result?,
                    None => return Ok(()),
                },
            }
        }
    }

    /// Requests and commands that have not been answered.
    pub fn in_flight(&self) -> usize {
        let commands: usize = self.windows().map(|window| window.pending.in_flight().0).sum();
        self.requests.len() + self.router.in_flight().0 + commands
    }

    /// Whether the client is connected, and its gateway knows a leader.
    pub fn has_leader(&self) -> bool {
        self.view.borrow().gateway().is_some_and(|welcome| welcome.description.leader.is_some())
    }

    /// Whether the cluster works as far as the client knows, but much data is on its way in either direction.
    pub fn is_busy(&self) -> bool {
        let uploads =
            |window: &Window| window.pending.in_flight().1 >= UPLOAD_BUSY_BYTES && window.problem.lock().is_none();
        let downloads = self.download.lock().is_busy();
        self.has_leader() && (downloads || self.windows().any(uploads))
    }

    /// Delivers answers.
    pub fn answer(&self, due: Vec<Due>) {
        if due.iter().any(|(.., outcome)| matches!(outcome, Err(Failure { code: Code::Denied, .. }))) {
            self.token.lacks_right();
        }
        deliver(due, self.observer.as_ref());
    }

    /// Prepares to send everything unanswered to a new gateway.
    pub fn connected(&self, welcome: Welcome) {
        self.watches.lock().restart(&welcome.routes, &welcome.revisions);
        self.watches.lock().permit(&welcome.rights);
        self.reads.lock().restart();
        *self.probes.lock() = Probes::default();
        self.set_routes(welcome.routes.clone());
        self.cluster.get_or_init(|| Cluster { id: Mutex::new(welcome.cluster) });
        self.lineage.lock().learn(&[welcome.cluster]);
        self.announce("connected", |view| {
            *view = View { welcome: Some(welcome), connected: true, connections: view.connections + 1, problem: None };
        });
    }

    /// Changes the view, and tells the observer if that affects the leader or the connection.
    pub fn announce(&self, cause: &'static str, change: impl FnOnce(&mut View)) {
        let summary = |view: &View| (view.leader(), view.role(), view.term());
        let (old_leader, old_role, _) = summary(&self.view.borrow());
        self.view.send_modify(change);
        let (new_leader, new_role, term) = summary(&self.view.borrow());
        self.leaderless.changed(old_leader.is_some(), new_leader.is_some());
        let new_role = if self.failure.get().is_some() { Role::Closed } else { new_role };
        if old_leader != new_leader || old_role != new_role {
            let event = LeaderEvent { old_leader, new_leader, old_role, new_role, term, cause };
            contain("The observer", || self.observer.leader(&event));
        }
    }
}
