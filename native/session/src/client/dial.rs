//! Finds a gateway among the configured and the discovered servers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use quorate_base::error::{Code, Failure};
use quorate_base::limits::FRAME_BYTES_MAX;
use quorate_base::runtime::chance::random_u64;
use quorate_raft::transport::RECONNECT;
use quorate_raft::transport::frame::failure_in;
use quorate_raft::transport::wire::Wire;
use tokio::time::{Instant, sleep_until, timeout};

use super::state::State;
use crate::config::MachineKind;
use crate::protocol::{self, Hello, Inbound, Opening, Options, Outbound, Response, VERSION, Welcome};

/// How long a server has for the handshake.
const HANDSHAKE: Duration = Duration::from_secs(8);
/// The next server is tried after this long, in parallel, so that a silent one cannot cost the session.
const HEAD_START: Duration = Duration::from_secs(1);
/// In a failover, all other servers are tried within this time instead, however many of them are silent.
const FAILOVER_SPREAD: Duration = Duration::from_millis(300);
/// A client joins a restored cluster only when its own has not accepted it for this long.
const REJOIN_AFTER: Duration = Duration::from_secs(5);
/// How long rejections must last before a client that was connected gives up. One address may be a load balancer.
const REJECTED_MAX: Duration = Duration::from_millis(500);
/// The same while its last gateway is unreachable, since that may be restarting and accept it again.
const REJECTED_BY_OTHERS_MAX: Duration = Duration::from_secs(60);
/// The start of a text protocol, such as HTTP, reads as a length above this.
const WELCOME_BYTES_MAX: usize = FRAME_BYTES_MAX / 4;

/// An established connection.
pub type Dialled = (Inbound, Outbound, Welcome);

/// Tries the servers in turn, in an order that differs from client to client.
pub struct Dialer<'a> {
    state: &'a State,
    wire: Arc<dyn Wire>,
    servers: VecDeque<String>,
    /// The address to try first, with a head start.
    preferred: Option<String>,
    /// Since when it has been looking for a gateway.
    searching_since: Option<Instant>,
}

/// Why a server did not become the gateway.
struct Rejection {
    failure: Failure,
    /// Whether it accepted the connection, and so may be a server that is merely not ready.
    reached: bool,
}

impl<'a> Dialer<'a> {
    pub fn new(state: &'a State, wire: Arc<dyn Wire>) -> Dialer<'a> {
        let mut servers = state.config.servers.clone();
        servers.sort_unstable();
        servers.dedup();
        servers.sort_by_cached_key(|_| random_u64().unwrap_or(0));
        let waiting = format!("No server has answered yet: {}.", state.config.servers.join(", "));
        state.view.send_modify(|view| view.problem = Some(waiting));
        Dialer { state, wire, servers: servers.into(), preferred: None, searching_since: None }
    }

    /// Connects, trying the previous gateway last. Fails only when further attempts are pointless.
    pub async fn connect(&mut self) -> Result<Dialled, Failure> {
        self.searching_since = Some(Instant::now());
        while !self.state.token.refresh().await {
            let problem = self.state.token.problem().unwrap_or_else(|| "There is no token yet.".into());
            self.state.view.send_modify(|view| view.problem = Some(problem));
        }
        self.servers = self.addresses().into();
        if let Some(index) = self.servers.iter().position(|server| Some(server) == self.preferred.as_ref()) {
            self.servers.make_contiguous()[..=index].rotate_right(1);
        }
        let (address, dialled) = self.race().await?;
        (self.preferred, self.searching_since) = (None, None);
        self.servers.retain(|server| *server != address);
        self.servers.push_back(address);
        Ok(dialled)
    }

    /// The configured and the discovered addresses, with the current gateway's last.
    pub fn addresses(&self) -> Vec<String> {
        let seeds = &self.state.config.servers;
        let discovered = self.state.discovered.lock().addresses();
        let mut all: Vec<String> = discovered.iter().filter(|new| !self.servers.contains(new)).cloned().collect();
        all.sort_unstable();
        all.dedup();
        all.sort_by_cached_key(|_| random_u64().unwrap_or(0));
        let stays = |old: &&String| seeds.contains(old) || discovered.contains(old) || self.servers.back() == Some(old);
        all.extend(self.servers.iter().filter(stays).cloned());
        all
    }

    /// Makes `address` the first that [`Dialer::connect`] tries.
    pub fn prefer(&mut self, address: String) {
        self.preferred = Some(address);
    }

    /// Makes one attempt to connect to `address`.
    pub async fn dial(&self, address: &str) -> Result<Dialled, Failure> {
        self.attempt(address, Opening::Main).await.map_err(|rejection| rejection.failure)
    }

    /// Makes one attempt to open a connection for renewals at the address of the current gateway.
    pub async fn dial_for_renewals(&self) -> Result<Dialled, Failure> {
        let addresses = self.addresses();
        let address = addresses.last().ok_or_else(Failure::closed)?;
        self.attempt(address, Opening::Renewals).await.map_err(|rejection| rejection.failure)
    }

    async fn race(&self) -> Result<(String, Dialled), Failure> {
        let mut idle = VecDeque::<&str>::new();
        let count = self.servers.len() as u32;
        idle.extend(self.servers.iter().map(String::as_str));
        let mut attempts = FuturesUnordered::new();
        let mut rejections = BTreeMap::new();
        let mut failures = 0u32;
        let mut rejected_since = None;
        let mut next = Instant::now();
        loop {
            let (address, rejection) = tokio::select! {
                biased;
                Some((address, attempted)) = attempts.next() => match attempted {
                    Ok(dialled) => return Ok((str::to_owned(address), dialled)),
                    Err(rejection) => (address, rejection),
                },
                () = sleep_until(next), if !idle.is_empty() => {
                    let attempt = |to| self.attempt(to, Opening::Main).map(move |result| (to, result));
                    let first = idle.pop_front();
                    attempts.extend(first.map(attempt));
                    next = Instant::now() + self.head_start(first, idle.front().copied());
                    continue;
                }
            };
            idle.push_back(address);
            rejections.insert(address, rejection);
            let problem = [Some(summary(&rejections)), self.state.token.problem()].into_iter().flatten();
            self.state.view.send_modify(|view| view.problem = Some(Vec::from_iter(problem).join(" ")));
            let verdict = self.verdict(&rejections).filter(|_| rejections.len() == self.servers.len());
            rejected_since = verdict.map(|_| rejected_since.unwrap_or_else(Instant::now));
            if let Some(code) =
                verdict.filter(|_| rejected_since.is_some_and(|since| since.elapsed() >= self.grace(&rejections)))
            {
                return Err(Failure::new(code, summary(&rejections)));
            }
            failures = failures.saturating_add(1);
            next = Instant::now() + RECONNECT.jittered(failures.div_ceil(count)) / count;
        }
    }

    /// How long the attempt at the address `first` has before the one at `second` begins.
    fn head_start(&self, first: Option<&str>, second: Option<&str>) -> Duration {
        let is_failover = self.state.cluster.get().is_some();
        // A quick handshake must not decide against a better gateway, or for the one that has just failed.
        if !is_failover || first == self.preferred.as_deref() || second == self.servers.back().map(String::as_str) {
            return HEAD_START;
        }
        FAILOVER_SPREAD / self.servers.len().saturating_sub(2).max(1) as u32
    }

    fn grace(&self, rejections: &BTreeMap<&str, Rejection>) -> Duration {
        match self.servers.back().and_then(|gateway| rejections.get(gateway.as_str())) {
            _ if self.state.cluster.get().is_none() => Duration::ZERO,
            Some(Rejection { reached: true, .. }) => REJECTED_MAX,
            _ => REJECTED_BY_OTHERS_MAX,
        }
    }

    /// The code of a permanent failure: some server has rejected the client for good, and no other gives any hope.
    fn verdict(&self, rejections: &BTreeMap<&str, Rejection>) -> Option<Code> {
        let mut verdict = None;
        for Rejection { failure, reached } in rejections.values() {
            match failure.code {
                // The next token may be valid.
                Code::Denied if self.state.config.token_source.is_some() => return None,
                Code::Denied => verdict = Some(Code::Denied),
                Code::Membership => verdict = verdict.or(Some(Code::Refused)),
                Code::Refused if self.state.cluster.get().is_none() => verdict = verdict.or(Some(Code::Refused)),
                _ if *reached => return None,
                _ => {}
            }
        }
        verdict
    }

    async fn attempt(&self, address: &str, opening: fn(Hello) -> Opening) -> Result<Dialled, Rejection> {
        let mut reached = false;
        let token = self.state.token.current();
        let handshake = async {
            let mut version = VERSION;
            loop {
                let connection = self.wire.connect(address).await.map_err(|error| {
                    failure_in(&error).cloned().unwrap_or_else(|| Failure::new(Code::Unavailable, format!("{error}.")))
                })?;
                reached = true;
                let (mut inbound, mut outbound) = protocol::open(connection, WELCOME_BYTES_MAX);
                outbound.greet(version, &opening(self.hello(token.clone())), self.options())?;
                outbound.flush().await?;
                let welcome = inbound.next::<Welcome>().await;
                if let (Err(Failure { code: Code::Refused, .. }), Some(older)) = (&welcome, inbound.version())
                    && older < version
                {
                    version = older;
                    continue;
                }
                let welcome = welcome?;
                self.check(&welcome, &mut inbound).await?;
                inbound.allow(FRAME_BYTES_MAX);
                return Ok((inbound, outbound, welcome));
            }
        };
        let silent =
            |_| Err(Failure::new(Code::Unavailable, format!("No answer within {} ms.", HANDSHAKE.as_millis())));
        let dialled = timeout(HANDSHAKE, handshake).await.unwrap_or_else(silent);
        match &dialled {
            Ok(_) => self.state.token.accepted(token),
            Err(Failure { code: Code::Denied, .. }) => self.state.token.denied(token.as_deref()),
            Err(_) => {}
        }
        dialled.map_err(|failure| Rejection { failure, reached })
    }

    fn options(&self) -> Options {
        let config = &self.state.config;
        Options { changes_token: config.token_source.is_some(), discovers: config.discover, rejoins: config.rejoin }
    }

    fn hello(&self, token: Option<String>) -> Hello {
        let State { config, nonce, cluster, .. } = self.state;
        Hello {
            name: config.name.clone(),
            token,
            nonce: *nonce,
            group: config.group.clone(),
            hosted: config.machine == MachineKind::Hosted,
            // A client that may rejoin judges other clusters itself.
            cluster: cluster.get().filter(|_| !config.rejoin).map(|cluster| cluster.id()),
        }
    }

    async fn check(&self, welcome: &Welcome, inbound: &mut Inbound) -> Result<(), Failure> {
        welcome.routes.validate()?;
        if welcome.revisions.len() != 1 + usize::from(welcome.routes.partitions()) {
            return Err(Failure::new(Code::Refused, "The server's partition layout is inconsistent."));
        }
        if self.state.cluster.get().is_some_and(|cluster| cluster.id() != welcome.cluster) {
            return self.check_successor(welcome, inbound).await;
        }
        if !self.state.watches.lock().can_follow(&welcome.routes) {
            return Err(Failure::new(Code::Unavailable, "The server does not know the newest partitions yet."));
        }
        Ok(())
    }

    /// Checks that the client may leave its cluster for the one of `welcome`.
    async fn check_successor(&self, welcome: &Welcome, inbound: &mut Inbound) -> Result<(), Failure> {
        let mut ancestors = Vec::new();
        if self.state.config.rejoin
            && let Response::Roster(roster) = inbound.next().await?
        {
            ancestors = roster.ancestors;
        }
        let seen = self.state.watches.lock().revision();
        self.state.lineage.lock().check_successor(welcome, &ancestors, seen)?;
        if self.searching_since.is_none_or(|since| since.elapsed() < REJOIN_AFTER) {
            let message = "This server belongs to a restored cluster, which the client joins unless its own answers.";
            return Err(Failure::new(Code::Unavailable, message));
        }
        Ok(())
    }
}

fn summary(rejections: &BTreeMap<&str, Rejection>) -> String {
    let reasons = rejections.iter().map(|(address, rejection)| format!("{address}: {}", rejection.failure));
    let advice = match rejections.values().any(|one| one.reached || one.failure.code != Code::Unavailable) {
        true => "",
        false => " Check that the servers run and have a client port (CLIENT_PORT, or :clients {:listen ..}).",
    };
    format!("Cannot connect to the cluster. {}{advice}", reasons.collect::<Vec<_>>().join(" "))
}
