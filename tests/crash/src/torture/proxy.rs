//! The network between the nodes: proxies carry every connection, and can block each direction between two nodes.
//!
//! The nodes get the addresses of the proxies instead of each other's. A proxy finds out which node connects from the operating
//! system (the process that owns the socket), so it does not depend on Quorate's protocol. Data in a blocked direction waits,
//! as in a network that loses packets for a while. A reset closes every connection.

use std::collections::HashMap;
use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use quorate_engine::Failure;

/// Interval at which a connection checks whether its direction is blocked.
const LOOK: Duration = Duration::from_millis(2);
/// Timeout of a read.
const READ: Duration = Duration::from_millis(20);
/// Timeout for connecting to a listening node.
const CONNECT: Duration = Duration::from_millis(500);
/// How often the kernel's table of sockets is read before a client counts as gone. The kernel hands it out a page at a time, and skips
/// lines if sockets close meanwhile (`tcp_seek_last_pos` in net/ipv4/tcp_ipv4.c).
const TABLE_READS: usize = 3;

/// The links of a cluster.
pub struct Network {
    count: usize,
    /// Whether the direction from `a` to `b` is blocked, at `a * count + b`.
    shut: Vec<AtomicBool>,
    /// Process ids of the nodes, 0 for none.
    pids: Vec<AtomicU32>,
    /// Grows with every reset.
    epoch: AtomicU64,
    closed: AtomicBool,
    /// Number of connections so far.
    carried: AtomicU64,
    /// The latest look at the kernel's sockets.
    sockets: Mutex<Option<Sockets>>,
}

struct Sockets {
    /// When the look began.
    begun: Instant,
    table: String,
    /// The node that has each open file, by the target of its link in /proc.
    owners: HashMap<PathBuf, usize>,
}

impl Network {
    /// A network for nodes that listen on `targets`, followed by `callers` that only connect. Returns it with the
    /// proxies' addresses. Fails with `Io`.
    pub fn start(targets: &[String], callers: usize) -> Result<(Arc<Network>, Vec<String>), Failure> {
        let count = targets.len() + callers;
        let network = Arc::new(Network {
            count,
            shut: (0..count * count).map(|_| AtomicBool::new(false)).collect(),
            pids: (0..count).map(|_| AtomicU32::new(0)).collect(),
            epoch: AtomicU64::new(0),
            closed: AtomicBool::new(false),
            carried: AtomicU64::new(0),
            sockets: Mutex::new(None),
        });
        let failed = |error: std::io::Error| Failure::io("Starting the network", &error);
        let mut addresses = Vec::new();
        for (to, target) in targets.iter().enumerate() {
            // On an address of its own, a proxy cannot take the port of a node that has not started yet.
            let listener = TcpListener::bind("127.0.0.3:0").map_err(failed)?;
            addresses.push(listener.local_addr().map_err(failed)?.to_string());
            let (network, target) = (network.clone(), target.clone());
            spawn(&format!("to-{to}"), move || network.listen(&listener, to, &target))?;
        }
        Ok((network, addresses))
    }

    /// Sets the process id of the node at `at`.
    pub fn runs_as(&self, at: usize, pid: u32) {
        self.pids[at].store(pid, Ordering::Release);
    }

    /// Blocks or opens the direction from `from` to `to`.
    pub fn set(&self, from: usize, to: usize, shut: bool) {
        self.shut[from * self.count + to].store(shut, Ordering::Release);
    }

    /// Opens every direction.
    pub fn heal(&self) {
        self.shut.iter().for_each(|link| link.store(false, Ordering::Release));
    }

    /// Closes every connection.
    pub fn reset(&self) {
        self.epoch.fetch_add(1, Ordering::AcqRel);
    }

    /// Connections carried so far.
    pub fn carried(&self) -> u64 {
        self.carried.load(Ordering::Relaxed)
    }

    /// Ends everything.
    pub fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.reset();
    }

    pub(super) fn is_shut(&self, from: usize, to: usize) -> bool {
        self.shut[from * self.count + to].load(Ordering::Acquire)
    }

    fn is_over(&self, epoch: u64) -> bool {
        self.closed.load(Ordering::Acquire) || self.epoch.load(Ordering::Acquire) != epoch
    }

    fn listen(self: &Arc<Network>, listener: &TcpListener, to: usize, target: &str) {
        // Linux applies the read timeout to `accept`. Polling instead would starve the nodes on a busy machine.
        let socket = listener.try_clone().map(|listener| TcpStream::from(OwnedFd::from(listener)));
        if let Err(error) = socket.and_then(|socket| socket.set_read_timeout(Some(CONNECT))) {
            eprintln!("A proxy cannot accept connections: {error}");
            return;
        }
        while !self.closed.load(Ordering::Acquire) {
            match listener.accept() {
                Ok((stream, peer)) => {
                    let (network, target) = (self.clone(), target.to_string());
                    let carried = spawn("link", move || network.carry(stream, peer, to, &target));
                    carried.unwrap_or_else(|failure| eprintln!("{failure}"));
                }
                Err(_) => std::thread::sleep(LOOK),
            }
        }
    }

    /// Carries one connection until either side or the network ends it.
    fn carry(self: &Arc<Network>, inward: TcpStream, peer: SocketAddr, to: usize, target: &str) {
        let epoch = self.epoch.load(Ordering::Acquire);
        // The socket is in the table before the connection is accepted. If it is missing, the client has gone.
        let Some(from) = inward.local_addr().ok().and_then(|proxy| self.owner(peer, proxy)) else { return };
        while self.is_shut(from, to) {
            if self.is_over(epoch) {
                return;
            }
            std::thread::sleep(LOOK);
        }
        let Ok(address) = target.parse() else { return };
        let Ok(outward) = TcpStream::connect_timeout(&address, CONNECT) else { return };
        self.carried.fetch_add(1, Ordering::Relaxed);
        let (Ok(back_in), Ok(back_out)) = (inward.try_clone(), outward.try_clone()) else { return };
        let network = self.clone();
        let started = spawn("link-back", move || network.pump(&back_out, &back_in, (to, from), epoch));
        if started.is_ok() {
            self.pump(&inward, &outward, (from, to), epoch);
        }
    }

    fn pump(&self, mut source: &TcpStream, mut sink: &TcpStream, (from, to): (usize, usize), epoch: u64) {
        let mut buffer = vec![0; 64 << 10];
        let ready = source
            .set_nonblocking(false)
            .and_then(|()| source.set_read_timeout(Some(READ)))
            .and_then(|()| sink.set_nodelay(true));
        while ready.is_ok() && !self.is_over(epoch) {
            let count = match source.read(&mut buffer) {
                Ok(0) => break,
                Ok(count) => count,
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => continue,
                Err(_) => break,
            };
            while self.is_shut(from, to) && !self.is_over(epoch) {
                std::thread::sleep(LOOK);
            }
            if self.is_over(epoch) || sink.write_all(&buffer[..count]).is_err() {
                break;
            }
        }
        // Either side may already be closed.
        drop(source.shutdown(Shutdown::Both));
        drop(sink.shutdown(Shutdown::Both));
    }

    /// The node whose process has the socket that is connected from `peer` to `proxy`.
    fn owner(&self, peer: SocketAddr, proxy: SocketAddr) -> Option<usize> {
        // A look is expensive, so all waiting connections share one. Otherwise retries pile up on a busy machine.
        let mut since = Instant::now();
        for _ in 0..TABLE_READS {
            let mut latest = self.sockets.lock();
            latest.take_if(|sockets| sockets.begun <= since);
            let sockets = latest.get_or_insert_with(|| self.look());
            since = sockets.begun;
            let inode = inode(&sockets.table, peer, proxy);
            let owner = inode.and_then(|inode| sockets.owners.get(&PathBuf::from(format!("socket:[{inode}]"))));
            // A closed socket has inode 0. More looks for it would delay the next callers until they give up too.
            if owner.is_some() || inode == Some(0) {
                return owner.copied();
            }
            MutexGuard::unlock_fair(latest);
        }
        None
    }

    fn look(&self) -> Sockets {
        let (begun, table) = (Instant::now(), table());
        let owners = self.pids.iter().enumerate().flat_map(|(at, pid)| {
            let open = fs::read_dir(format!("/proc/{}/fd", pid.load(Ordering::Acquire)));
            open.into_iter().flatten().flatten().filter_map(move |entry| Some((fs::read_link(entry.path()).ok()?, at)))
        });
        Sockets { begun, table, owners: owners.collect() }
    }
}

fn table() -> String {
    fs::read_to_string("/proc/net/tcp").unwrap_or_default()
}

/// The inode of the socket that is connected from `local` to `remote`, from the kernel's table. It takes both: connections to different
/// places share local ports, also with closed ones that linger.
fn inode(table: &str, local: SocketAddr, remote: SocketAddr) -> Option<u64> {
    let ends = format!(": {} {} ", as_in_table(local)?, as_in_table(remote)?);
    let line = table.lines().find(|line| line.contains(&ends))?;
    line.split_whitespace().nth(9)?.parse().ok()
}

fn as_in_table(address: SocketAddr) -> Option<String> {
    let SocketAddr::V4(address) = address else { return None };
    Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port()))
}

fn spawn(name: &str, body: impl FnOnce() + Send + 'static) -> Result<(), Failure> {
    let thread = std::thread::Builder::new().name(name.into()).stack_size(256 << 10).spawn(body);
    thread.map(drop).map_err(|error| Failure::io("Starting a thread", &error))
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd;
    use std::sync::mpsc;

    use super::*;

    const SOON: Duration = Duration::from_secs(30);

    fn accepted(listener: &TcpListener) -> TcpStream {
        let (listener, (tell, told)) = (listener.try_clone().unwrap(), mpsc::channel());
        std::thread::spawn(move || tell.send(listener.accept().unwrap().0));
        let stream = told.recv_timeout(SOON).expect("a connection");
        stream.set_read_timeout(Some(SOON)).unwrap();
        stream
    }

    #[test]
    fn sockets_that_share_a_local_address_are_told_apart() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let local = listener.local_addr().unwrap();
        let pairs = [(); 2].map(|()| (TcpStream::connect(local).unwrap(), accepted(&listener)));
        for (_, socket) in &pairs {
            let found = (0..TABLE_READS).find_map(|_| inode(&table(), local, socket.peer_addr().unwrap())).unwrap();
            let link = fs::read_link(format!("/proc/self/fd/{}", socket.as_raw_fd())).unwrap();
            assert_eq!(link.to_str().unwrap(), format!("socket:[{found}]"));
        }
    }

    #[test]
    fn a_caller_that_has_given_up_is_recognised_at_once() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let local = listener.local_addr().unwrap();
        drop(TcpStream::connect(local).unwrap());
        let socket = accepted(&listener);
        assert_eq!((0..TABLE_READS).find_map(|_| inode(&table(), socket.peer_addr().unwrap(), local)), Some(0));
    }

    #[test]
    fn a_shut_direction_holds_bytes_back_and_the_other_goes_on() {
        let node = TcpListener::bind("127.0.0.1:0").unwrap();
        let (network, addresses) = Network::start(&[node.local_addr().unwrap().to_string()], 1).unwrap();
        network.runs_as(1, std::process::id());
        let mut caller = TcpStream::connect(&addresses[0]).unwrap();
        caller.set_read_timeout(Some(SOON)).unwrap();
        caller.write_all(b"1").unwrap();
        let mut called = accepted(&node);
        let mut byte = [0];
        called.read_exact(&mut byte).unwrap();
        network.set(1, 0, true);
        caller.write_all(b"2").unwrap();
        called.write_all(b"3").unwrap();
        caller.read_exact(&mut byte).unwrap();
        assert_eq!(byte, *b"3", "the way back is open");
        called.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        assert!(called.read_exact(&mut byte).is_err(), "the way there is shut");
        network.heal();
        called.set_read_timeout(Some(SOON)).unwrap();
        called.read_exact(&mut byte).unwrap();
        assert_eq!(byte, *b"2", "and nothing was lost");
        network.close();
        let end = caller.read(&mut byte).map_err(|error| error.kind());
        assert!(matches!(end, Ok(0) | Err(ErrorKind::ConnectionReset)), "closed, not {end:?}");
    }
}
