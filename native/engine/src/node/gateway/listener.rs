//! Binds the client port and accepts connections.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{
    CLIENT_HANDSHAKES_MAX, CLIENT_REQUEST_BYTES_MAX, GATEWAY_CURSORS_MAX, GATEWAY_READ_BYTES_MAX,
    GATEWAY_RESPONSE_BYTES_MAX, GATEWAY_WATCH_BYTES_MAX, GATEWAY_WRITE_BYTES_MAX, HANDSHAKE_FRAME_BYTES_MAX,
};
use quorate_base::runtime::chance::wall_ms;
use quorate_base::runtime::panics::task_failure;
use quorate_base::runtime::watch;
use quorate_base::runtime::worker::Worker;
use quorate_raft::transport::server::cannot_listen;
use quorate_raft::transport::tls::Tls;
use quorate_raft::transport::warnings::Warnings;
use quorate_raft::transport::wire::{Duplex, Listener, LoopbackTcp, Tcp, Wire};
use quorate_session::access::Tokens;
use quorate_session::config::ClientPort;
use quorate_session::protocol::{self, HEARTBEAT, Opening, Options, VERSION_MIN};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::budget::Budget;
use super::context::{Caller, Gateway};
use super::directory::Directory;
use super::users::Users;
use super::{connection, handshake, renewals};
use crate::node::core::Core;
use crate::node::gateway::state::client_port::{ClientConnection, ClientPortState};
use crate::node::monitoring::state::problems::Problem;

/// How much of a client's name the status shows.
const NAME_CHARS_MAX: usize = 100;
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after a failure to accept a connection, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Starts the gateway's thread if the node has a client port. `handle` is the core's runtime. Fails with
/// `AddressInUse`, `Invalid`, `Io`.
pub fn start(core: &Arc<Core>, handle: &Handle) -> Result<(), Failure> {
    let Some(port) = &core.config.clients else { return Ok(()) };
    let runtime = Worker::runtime()?;
    let serving = runtime.block_on(bind(core, port, handle))?;
    let worker = Worker::start_in(runtime, &format!("quorate-gateway-{}", core.config.name), serving)?;
    *core.clients.worker.lock() = Some(worker);
    Ok(())
}

/// [`start`] for a node without threads.
pub async fn start_inline(core: &Arc<Core>, handle: &Handle) -> Result<(), Failure> {
    let Some(port) = &core.config.clients else { return Ok(()) };
    let serving = bind(core, port, handle).await?;
    *core.clients.worker.lock() = Some(Worker::Task(handle.spawn(serving)));
    Ok(())
}

fn wire(core: &Core, port: &ClientPort) -> Result<Arc<dyn Wire>, Failure> {
    Ok(match (&core.surroundings, &core.config.tls) {
        (Some(around), _) => around.wire.clone(),
        // A single server may have no Raft port to report the files' problems.
        (None, Some(files)) => {
            let tls = Tls::for_clients(files.clone(), core.problems.reporter(Problem::Tls))?;
            Arc::new(tls.advertised_as(&port.advertised(&port.listen, core.config.address()).unwrap_or_default()))
        }
        (None, None) if core.config.insecure => Arc::new(Tcp),
        (None, None) => Arc::new(LoopbackTcp),
    })
}

/// Binds the port, and returns the future that serves it until the node closes.
async fn bind(core: &Arc<Core>, port: &ClientPort, handle: &Handle) -> Result<BoxFuture<'static, ()>, Failure> {
    let gateway = Arc::new(Gateway {
        core: core.clone(),
        port: port.clone(),
        handle: handle.clone(),
        heartbeat: watch::channel(()).0,
        reads: Budget::new(GATEWAY_READ_BYTES_MAX),
        writes: Budget::new(GATEWAY_WRITE_BYTES_MAX),
        responses: Budget::new(GATEWAY_RESPONSE_BYTES_MAX),
        outboxes: Users::new(),
        watches: Budget::new(GATEWAY_WATCH_BYTES_MAX),
        cursors: Arc::new(Semaphore::new(GATEWAY_CURSORS_MAX)),
        cursor_users: Users::new(),
        renewing: renewals::Connections::default(),
        directory: Directory::default(),
        warnings: Warnings::new(),
    });
    // Refuses malformed tokens now, not in every round of the lease.
    Tokens::new(0, Vec::new(), &port.tokens)?;
    let wire = wire(core, port)?;
    let wire = core.clients.wire.get_or_init(|| wire);
    let listener = wire.listen(&port.listen).await.map_err(|error| cannot_listen(&port.listen, &error))?;
    let address = core.clients.address.get_or_init(|| listener.address());
    tracing::info!("Listening for clients on {address}.");
    let mut stop = core.clients.stop.subscribe();
    let serving = async move {
        tokio::select! {
            biased;
            () = stop.wait_for(|stop| *stop).map(drop) => {}
            () = beat(&gateway) => {}
            () = gateway.directory.run(&gateway.core, &gateway.handle) => {}
            () = accept(listener, &gateway) => {}
        }
    };
    Ok(serving.boxed())
}

async fn beat(gateway: &Gateway) {
    loop {
        sleep(HEARTBEAT).await;
        gateway.heartbeat.send_modify(|()| ());
    }
}

async fn accept(mut listener: Box<dyn Listener>, gateway: &Arc<Gateway>) {
    let mut connections = JoinSet::new();
    // Dropping a sender evicts its connection, so silent ones cannot keep clients out.
    let mut handshakes: VecDeque<oneshot::Sender<()>> = VecDeque::new();
    loop {
        tokio::select! {
            biased;
            Some(ended) = connections.join_next() => {
                if let Err(error) = ended {
                    tracing::error!("The task of a client's connection failed: {}.", task_failure(error));
                }
            }
            accepted = listener.accept() => match accepted {
                Ok(connection) => {
                    if handshakes.len() >= CLIENT_HANDSHAKES_MAX {
                        handshakes.retain(|handshake| !handshake.is_closed());
                        handshakes.truncate(CLIENT_HANDSHAKES_MAX - 1);
                    }
                    let (evict, evicted) = oneshot::channel();
                    handshakes.push_front(evict);
                    connections.spawn(serve(connection, gateway.clone(), evicted).boxed());
                }
                Err(error) => {
                    gateway.warnings.warn(format_args!("Cannot accept clients: {error}."));
                    sleep(ACCEPT_PAUSE).await;
                }
            },
        }
    }
}

async fn serve(connection: Duplex, gateway: Arc<Gateway>, evicted: oneshot::Receiver<()>) {
    let remote = connection.remote.clone();
    let (mut inbound, mut outbound) = protocol::open(connection, HANDSHAKE_FRAME_BYTES_MAX);
    let served = async {
        let slow = || Failure::new(Code::Unavailable, "The handshake took too long.");
        let mut for_renewals = false;
        let handshake = async {
            let opening = timeout(HELLO_TIMEOUT, inbound.next::<(Opening, Options)>()).await.map_err(|_| slow())?;
            outbound.speak(inbound.version().unwrap_or(VERSION_MIN));
            let (opening, options) = opening?;
            for_renewals = matches!(opening, Opening::Renewals(_));
            let (Opening::Main(hello) | Opening::Renewals(hello)) = opening;
            tracing::debug!("The client {:?} connects from {remote}.", hello.name);
            let name: String = hello.name.chars().take(NAME_CHARS_MAX).collect();
            handshake::admit(&gateway, hello, options, &remote).await.map(|admitted| (name, admitted))
        };
        let (name, (caller, credentials, welcome)) = tokio::select! {
            biased;
            admitted = handshake => admitted?,
            _ = evicted => return Err(slow()),
        };
        if for_renewals {
            return renewals::serve(&gateway, &caller, credentials, (&mut inbound, &mut outbound), &welcome).await;
        }
        let _slot = Slot::take(&gateway, &caller, name, &remote)?;
        inbound.allow(CLIENT_REQUEST_BYTES_MAX);
        outbound.push(&welcome)?;
        connection::serve(&gateway, &caller, credentials, &mut inbound, &mut outbound).await
    };
    let Err(reason) = served.await;
    match reason.code {
        Code::Unavailable => tracing::debug!("The client at {remote} is disconnected: {:?}", reason.message),
        // Quoted, because the peer may have chosen the text.
        _ => gateway.warnings.warn(format_args!("The client at {remote} was refused: {:.300}", quoted(&reason))),
    }
    // The client may be gone already.
    drop(timeout(GOODBYE_TIMEOUT, outbound.goodbye(&reason)).await);
}

fn quoted(reason: &Failure) -> String {
    format!("{:?}", reason.message)
}

/// Counts towards the limit on connections.
struct Slot<'a>(&'a ClientPortState, u64);

impl Slot<'_> {
    fn take<'a>(gateway: &'a Gateway, caller: &Caller, name: String, remote: &str) -> Result<Slot<'a>, Failure> {
        let mut connections = gateway.core.clients.connections.lock();
        let max = gateway.port.max;
        if connections.len() < max {
            let key = connections.last_key_value().map_or(0, |(last, _)| last + 1);
            let token = caller.rights.token_name().into();
            let group = caller.target.config.group.clone();
            let id = caller.id;
            let address = remote.into();
            let since_ms = wall_ms();
            connections.insert(key, ClientConnection { id, name, address, token, group, since_ms });
            return Ok(Slot(&gateway.core.clients, key));
        }
        let message = format!("The server has reached its limit of {max} clients. Close some, or add a server.");
        Err(Failure::new(Code::Overloaded, message))
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.0.connections.lock().remove(&self.1);
    }
}
