//! An in-memory network on which traffic can be delayed or held and connections cut.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join};
use parking_lot::Mutex;
use quorate_engine::transport::wire::{Duplex, Listener, Wire};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, sleep_until};

use super::inline::Memory;

/// The host name of all clients.
pub const APP: &str = "app";

const CHUNK_BYTES: usize = 16 << 10;

/// The host of an address: "a" for `a.invalid:1`.
pub fn host_of(address: &str) -> &str {
    address.split_once('.').map_or(address, |(host, _)| host)
}

#[derive(Default)]
struct Conditions {
    held: BTreeSet<(String, String)>,
    deaf: BTreeSet<String>,
    crashed: BTreeSet<String>,
    latency: Option<fn(&str) -> Duration>,
    server_delay: Duration,
    bulk_delay: Duration,
    refusal_delay: Duration,
    /// A host, and the bytes per second of its link.
    throttled: Option<(String, u32)>,
    /// The only other host for which that limit holds, if any.
    throttled_peer: Option<String>,
    /// A host, and the bytes per second of each link to it.
    bloated: Option<(String, u32)>,
}

struct Connection {
    caller: String,
    called: String,
    relay: AbortHandle,
}

#[derive(Clone, Default)]
pub struct Network {
    memory: Memory,
    conditions: watch::Sender<Conditions>,
    connections: Arc<Mutex<Vec<Connection>>>,
    /// When the throttled link is free again, by whether the direction is outward.
    free_at: Arc<Mutex<BTreeMap<bool, Instant>>>,
    /// When the queue of each bloated link is empty again, by sender.
    empty_at: Arc<Mutex<BTreeMap<String, Instant>>>,
}

impl Network {
    /// The network as a new process on `host` sees it.
    pub fn wire(&self, host: &str) -> Arc<dyn Wire> {
        self.conditions.send_if_modified(|now| now.crashed.remove(host));
        Arc::new(Host(self.clone(), host.into()))
    }

    /// Holds back all bytes in one direction until [`Network::heal`].
    pub fn hold(&self, from: &str, to: &str) {
        self.conditions.send_modify(|now| now.held.extend([(from.into(), to.into())]));
    }

    pub fn separate(&self, one: &str, others: &[&str]) {
        for other in others {
            self.hold(one, other);
            self.hold(other, one);
        }
    }

    pub fn heal(&self) {
        self.conditions.send_modify(|now| now.held.clear());
    }

    /// Holds back all traffic to exactly these hosts.
    pub fn deafen(&self, hosts: &[&str]) {
        self.conditions.send_modify(|now| now.deaf = hosts.iter().map(|host| host.to_string()).collect());
    }

    /// Ends the connections of `host`. Held bytes are lost.
    pub fn cut(&self, host: &str) {
        self.end(|one| one.caller == host || one.called == host);
    }

    /// Keeps the current process on `host` from calling anyone.
    pub fn crash(&self, host: &str) {
        self.conditions.send_modify(|now| now.crashed.extend([host.into()]));
        self.end(|one| one.caller == host);
    }

    /// Sets the one-way latency to and from each host, for new connections. It does not limit throughput.
    pub fn set_latency(&self, latency: fn(&str) -> Duration) {
        self.conditions.send_modify(|now| now.latency = Some(latency));
    }

    /// Makes each chunk of data between servers take `delay`, one after another.
    pub fn delay_servers(&self, delay: Duration) {
        self.conditions.send_modify(|now| now.server_delay = delay);
    }

    /// Makes each 16 KiB of a large message take `delay`.
    pub fn delay_bulk(&self, delay: Duration) {
        self.conditions.send_modify(|now| now.bulk_delay = delay);
    }

    /// Makes it take `delay` to learn that nobody listens at an address.
    pub fn delay_refusals(&self, delay: Duration) {
        self.conditions.send_modify(|now| now.refusal_delay = delay);
    }

    /// Limits each direction of the link of `host`. All its connections share that, and take turns chunk by chunk.
    pub fn throttle(&self, host: &str, bytes_per_second: u32) {
        self.conditions.send_modify(|now| now.throttled = Some((host.into(), bytes_per_second)));
    }

    /// As [`Network::throttle`], but only between `host` and `peer`.
    pub fn throttle_between(&self, host: &str, peer: &str, bytes_per_second: u32) {
        self.conditions.send_modify(|now| now.throttled_peer = Some(peer.into()));
        self.throttle(host, bytes_per_second);
    }

    /// Puts a large buffer in front of a slow link from each other host to `host`. The connections that are opened to
    /// `host` from now on wait in that one queue.
    pub fn bloat(&self, host: &str, bytes_per_second: u32) {
        self.conditions.send_modify(|now| now.bloated = Some((host.into(), bytes_per_second)));
    }

    /// Sends what `from` yields through the queue of the bloated link of `sender`.
    fn queued(&self, from: DuplexStream, sender: String, rate: u32) -> DuplexStream {
        let empty_at = self.empty_at.clone();
        scheduled(from, 16, move |bytes| {
            let mut all = empty_at.lock();
            let now = Instant::now();
            let at = all.entry(sender.clone()).or_insert(now);
            *at = now.max(*at) + Duration::from_secs(bytes as u64) / rate;
            *at
        })
    }

    /// When `bytes` will have passed the throttled link, if that is on their `way`.
    fn passed_at(&self, way: &(String, String), bytes: usize) -> Option<Instant> {
        let (host, rate) = self.conditions.borrow().throttled.clone().filter(|(at, _)| *at == way.0 || *at == way.1)?;
        if self.conditions.borrow().throttled_peer.as_ref().is_some_and(|peer| *peer != way.0 && *peer != way.1) {
            return None;
        }
        let mut all = self.free_at.lock();
        let now = Instant::now();
        let free_at = all.entry(host == way.0).or_insert(now);
        *free_at = now.max(*free_at) + Duration::from_secs(bytes as u64) / rate;
        Some(*free_at)
    }

    fn end(&self, these: impl Fn(&Connection) -> bool) {
        self.connections.lock().extract_if(.., |one| these(one)).for_each(|one| one.relay.abort());
    }

    async fn relay(self, way: (String, String), mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
        let mut buffer = vec![0; CHUNK_BYTES];
        let mut conditions = self.conditions.subscribe();
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            let passable = |now: &Conditions| !now.held.contains(&way) && !now.deaf.contains(&way.1);
            let delay = match &*conditions.wait_for(passable).await.unwrap() {
                _ if way.0 == APP || way.1 == APP => Duration::ZERO,
                now if length == CHUNK_BYTES => now.server_delay + now.bulk_delay,
                now => now.server_delay,
            };
            if !delay.is_zero() {
                sleep(delay).await;
            }
            if let Some(passed) = self.passed_at(&way, length) {
                sleep_until(passed).await;
            }
            if to.write_all(&buffer[..length]).await.is_err() {
                break;
            }
        }
        drop(to.shutdown().await);
    }
}

/// Delays what `from` yields, without limiting its throughput.
fn delayed(from: DuplexStream, latency: Duration) -> DuplexStream {
    if latency.is_zero() { from } else { scheduled(from, 4_096, move |_| Instant::now() + latency) }
}

/// Buffers up to `chunks` chunks of `from`, and delivers each at the time that `due` returns for its length.
fn scheduled(mut from: DuplexStream, chunks: usize, due: impl Fn(usize) -> Instant + Send + 'static) -> DuplexStream {
    let (mut to, reader) = duplex(4 * CHUNK_BYTES);
    let (sent, mut in_flight) = mpsc::channel(chunks);
    tokio::spawn(async move {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(read @ 1..) = from.read(&mut buffer).await
            && sent.send((due(read), buffer[..read].to_vec())).await.is_ok()
        {}
    });
    tokio::spawn(async move {
        while let Some((due, bytes)) = in_flight.recv().await {
            sleep_until(due).await;
            if to.write_all(&bytes).await.is_err() {
                break;
            }
        }
    });
    reader
}

struct Host(Network, String);

impl Wire for Host {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Duplex>> {
        let network = self.0.clone();
        let caller = self.1.clone();
        let remote = address.to_owned();
        Box::pin(async move {
            let far = network.memory.connect(&remote).await;
            let delay = network.conditions.borrow().refusal_delay;
            if far.is_err() && !delay.is_zero() {
                sleep(delay).await;
            }
            let far = far?;
            let called = host_of(&remote).to_owned();
            let conditions = network.conditions.borrow();
            if conditions.crashed.contains(&caller) {
                return Err(io::ErrorKind::ConnectionReset.into());
            }
            let latency = conditions.latency.map_or(Duration::ZERO, |of| of(&caller).max(of(&called)));
            let (writer, outgoing) = duplex(4 * CHUNK_BYTES);
            let (incoming, reader) = duplex(4 * CHUNK_BYTES);
            let outgoing = match &conditions.bloated {
                Some((host, rate)) if *host == called => network.queued(outgoing, caller.clone(), *rate),
                _ => outgoing,
            };
            let there = network.clone().relay((caller.clone(), called.clone()), delayed(outgoing, latency), far.writer);
            let back = network.clone().relay((called.clone(), caller.clone()), far.reader, incoming);
            let relay = tokio::spawn(join(back, there)).abort_handle();
            network.connections.lock().push(Connection { caller, called, relay });
            Ok(Duplex { reader: Box::new(delayed(reader, latency)), writer: Box::new(writer), remote })
        })
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        self.0.memory.listen(address)
    }
}
