//! Finds a gateway among the configured servers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::time::{Instant, sleep_until, timeout};

use super::state::State;
use crate::base::error::{Code, Failure};
use crate::base::limits::FRAME_BYTES_MAX;
use crate::config::MachineKind;
use crate::protocol::{self, Hello, Inbound, Opening, Outbound, VERSION, Welcome};
use crate::runtime::chance::random_u64;
use crate::transport::backoff::backoff;
use crate::transport::frame::failure_in;
use crate::transport::wire::Wire;

/// How long a server has for the handshake.
const HANDSHAKE: Duration = Duration::from_secs(8);
/// The next server is tried after this long, in parallel, so that a silent one cannot cost the session.
const HEAD_START: Duration = Duration::from_secs(1);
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
    servers: VecDeque<&'a str>,
}

/// Why a server did not become the gateway.
struct Rejection {
    failure: Failure,
    /// Whether it accepted the connection, and so may be a server that is merely not ready.
    reached: bool,
}

impl<'a> Dialer<'a> {
    pub fn new(state: &'a State, wire: Arc<dyn Wire>) -> Dialer<'a> {
        let mut servers: Vec<&str> = state.config.servers.iter().map(String::as_str).collect();
        servers.sort_unstable();
        servers.dedup();
        servers.sort_by_cached_key(|_| random_u64().unwrap_or(0));
        let waiting = format!("No server has answered yet: {}.", state.config.servers.join(", "));
        state.view.send_modify(|view| view.problem = Some(waiting));
        Dialer { state, wire, servers: servers.into() }
    }

    /// Connects, trying the previous gateway last. Fails only when further attempts are pointless.
    pub async fn connect(&mut self) -> Result<Dialled, Failure> {
        let (address, dialled) = self.race().await?;
        self.servers.retain(|server| *server != address);
        self.servers.push_back(address);
        Ok(dialled)
    }

    /// The configured addresses, with the current gateway's last.
    pub fn addresses(&self) -> Vec<&'a str> {
        self.servers.iter().copied().collect()
    }

    /// Makes `address` the first that [`Dialer::connect`] tries.
    pub fn prefer(&mut self, address: &'a str) {
        self.servers.retain(|server| *server != address);
        self.servers.push_front(address);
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

    async fn race(&self) -> Result<(&'a str, Dialled), Failure> {
        let (mut idle, count) = (self.servers.clone(), self.servers.len() as u32);
        let (mut attempts, mut rejections) = (FuturesUnordered::new(), BTreeMap::new());
        let (mut failures, mut rejected_since, mut next) = (0u32, None, Instant::now());
        loop {
            let (address, rejection) = tokio::select! {
                biased;
                Some((address, attempted)) = attempts.next() => match attempted {
                    Ok(dialled) => return Ok((address, dialled)),
                    Err(rejection) => (address, rejection),
                },
                () = sleep_until(next), if !idle.is_empty() => {
                    let attempt = |to| self.attempt(to, Opening::Main).map(move |result| (to, result));
                    attempts.extend(idle.pop_front().map(attempt));
                    next = Instant::now() + HEAD_START;
                    continue;
                }
            };
            idle.push_back(address);
            rejections.insert(address, rejection);
            self.state.view.send_modify(|view| view.problem = Some(summary(&rejections)));
            let verdict = self.verdict(&rejections).filter(|_| rejections.len() == self.servers.len());
            rejected_since = verdict.map(|_| rejected_since.unwrap_or_else(Instant::now));
            if let Some(code) =
                verdict.filter(|_| rejected_since.is_some_and(|since| since.elapsed() >= self.grace(&rejections)))
            {
                return Err(Failure::new(code, summary(&rejections)));
            }
            failures = failures.saturating_add(1);
            next = Instant::now() + backoff(failures.div_ceil(count)) / count;
        }
    }

    fn grace(&self, rejections: &BTreeMap<&str, Rejection>) -> Duration {
        match self.servers.back().and_then(|gateway| rejections.get(gateway)) {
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
        let handshake = async {
            let mut version = VERSION;
            loop {
                let connection = self.wire.connect(address).await.map_err(|error| {
                    failure_in(&error).cloned().unwrap_or_else(|| Failure::new(Code::Unavailable, format!("{error}.")))
                })?;
                reached = true;
                let (mut inbound, mut outbound) = protocol::open(connection, WELCOME_BYTES_MAX);
                outbound.greet(version, &opening(self.hello()))?;
                outbound.flush().await?;
                let welcome = inbound.next::<Welcome>().await;
                if let (Err(Failure { code: Code::Refused, .. }), Some(older)) = (&welcome, inbound.version())
                    && older < version
                {
                    version = older;
                    continue;
                }
                let welcome = welcome?;
                self.check(&welcome)?;
                inbound.allow(FRAME_BYTES_MAX);
                return Ok((inbound, outbound, welcome));
            }
        };
        let silent =
            |_| Err(Failure::new(Code::Unavailable, format!("No answer within {} ms.", HANDSHAKE.as_millis())));
        let dialled = timeout(HANDSHAKE, handshake).await.unwrap_or_else(silent);
        dialled.map_err(|failure| Rejection { failure, reached })
    }

    fn hello(&self) -> Hello {
        let State { config, nonce, cluster, .. } = self.state;
        Hello {
            name: config.name.clone(),
            token: config.token.clone(),
            nonce: *nonce,
            group: config.group.clone(),
            hosted: config.machine == MachineKind::Hosted,
            cluster: cluster.get().map(|cluster| cluster.id),
        }
    }

    fn check(&self, welcome: &Welcome) -> Result<(), Failure> {
        welcome.routes.validate()?;
        if welcome.revisions.len() != 1 + usize::from(welcome.routes.partitions()) {
            return Err(Failure::new(Code::Refused, "The server's partition layout is inconsistent."));
        }
        if !self.state.watches.lock().can_follow(&welcome.routes) {
            return Err(Failure::new(Code::Unavailable, "The server does not know the newest partitions yet."));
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
