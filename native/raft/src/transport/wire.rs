//! Abstracts the creation of byte streams. This module has plain TCP; [`super::tls`] has TLS, [`super::carried`] the
//! datagrams that a host carries; a simulation has its own network.

use std::io;
use std::net::SocketAddr;

use futures_util::future::BoxFuture;
use quorate_base::error::Code;
use quorate_base::runtime::chance::random_u64;
use quorate_base::runtime::platform;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::resolver::resolve;
use super::validity::Validity;
use crate::transport::address::plain_text_refused;

/// The reading half of a connection.
pub type ReadHalf = Box<dyn AsyncRead + Send + Sync + Unpin>;
/// The writing half of a connection.
pub type WriteHalf = Box<dyn AsyncWrite + Send + Sync + Unpin>;

/// Connections that the operating system has accepted and the transport has not yet taken.
const BACKLOG: u32 = 1_024;

/// A connection, ready for use in both directions.
pub struct Duplex {
    /// The data from the peer.
    pub reader: ReadHalf,
    /// The data to the peer; dropping it ends the connection in this direction.
    pub writer: WriteHalf,
    /// The peer's address, for log lines.
    pub remote: String,
}

/// Accepts connections.
pub trait Listener: Send {
    /// The bound address, with the actual port.
    fn address(&self) -> String;

    /// The next connection. Dropping the future loses none. Errors concern one connection or a temporary lack of
    /// resources; the listener stays usable.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Duplex>>;
}

/// A way to connect and to listen.
pub trait Wire: Send + Sync + 'static {
    /// Connects to `address`, `host:port`. Fails with the operating system's error.
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Duplex>>;

    /// Listens on `address`, `host:port`. Fails with the operating system's error, `AddrInUse` when the address is
    /// taken.
    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>>;

    /// Like [`Wire::connect`], but without TLS. A relay connects this way, because the two ends secure the connection.
    fn connect_plain(&self, address: &str) -> BoxFuture<'static, io::Result<Duplex>> {
        self.connect(address)
    }

    /// Adds what [`Wire::connect_plain`] leaves out to a relayed `connection` to `address`.
    fn secure(&self, connection: Duplex, _address: &str) -> BoxFuture<'static, io::Result<Duplex>> {
        Box::pin(std::future::ready(Ok(connection)))
    }

    /// The validity of the certificates that new connections use.
    fn certificates(&self) -> Vec<Validity> {
        Vec::new()
    }

    /// The servers with which TLS handshakes have failed lately, each with the reason, as sentences.
    fn failed_handshakes(&self) -> Vec<String> {
        Vec::new()
    }
}

/// Plain TCP, without Nagle's delay.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tcp;

impl Wire for Tcp {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Duplex>> {
        let address = address.to_owned();
        Box::pin(async move { Ok(duplex(connect_tcp(&address).await?, address)) })
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let address = address.to_owned();
        Box::pin(async move { Ok(Box::new(listen_tcp(&address).await?) as Box<dyn Listener>) })
    }
}

/// Plain TCP limited to this machine: it neither opens nor accepts connections beyond loopback. Whatever address the
/// configuration or another node gives, nothing is sent to it in plain text unless the user has allowed that.
#[derive(Clone, Copy, Debug, Default)]
pub struct LoopbackTcp;

impl Wire for LoopbackTcp {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Duplex>> {
        let address = address.to_owned();
        Box::pin(async move {
            let near = loopback_of(&address).await?;
            Ok(duplex(configured(TcpStream::connect(&near[..]).await?)?, address))
        })
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let address = address.to_owned();
        Box::pin(async move { Ok(Box::new(bind_first(loopback_of(&address).await?)?) as Box<dyn Listener>) })
    }
}

/// The loopback addresses to which `address` resolves. Fails with a [`quorate_base::error::Failure`] of `Refused` when
/// there is none.
async fn loopback_of(address: &str) -> io::Result<Vec<SocketAddr>> {
    let near: Vec<SocketAddr> =
        resolve(address).await?.into_iter().filter(|resolved| resolved.ip().is_loopback()).collect();
    if near.is_empty() {
        return Err(plain_text_refused(Code::Refused, address).into());
    }
    Ok(near)
}

/// Connects by TCP, without Nagle's delay.
pub(super) async fn connect_tcp(address: &str) -> io::Result<TcpStream> {
    let mut resolved: Vec<SocketAddr> = resolve(address).await?;
    // One name may stand for several servers, and the resolver would always put the same one first.
    let preferred = resolved.first().map(SocketAddr::is_ipv4);
    resolved.sort_by_cached_key(|one| (Some(one.is_ipv4()) != preferred, random_u64().unwrap_or(0)));
    configured(platform::connect(&resolved).await?)
}

/// Listens on the first usable address to which `address` resolves.
pub(super) async fn listen_tcp(address: &str) -> io::Result<TcpListener> {
    bind_first(resolve(address).await?)
}

/// The next connection, without Nagle's delay, and the peer's address.
pub(super) async fn accept_tcp(listener: &TcpListener) -> io::Result<(TcpStream, String)> {
    let (stream, remote) = listener.accept().await?;
    Ok((configured(stream)?, remote.to_string()))
}

fn bind_first(addresses: impl IntoIterator<Item = SocketAddr>) -> io::Result<TcpListener> {
    let mut reason = io::Error::new(io::ErrorKind::AddrNotAvailable, "the name has no address");
    for address in addresses {
        match bind(address) {
            Ok(listener) => return Ok(listener),
            Err(error) => reason = error,
        }
    }
    Err(reason)
}

/// Binds so that a restart need not wait for old connections, and with keep-alive, which accepted sockets inherit, so
/// that the connection of a vanished peer ends.
fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    platform::allow_rebinding(&socket)?;
    socket.set_keepalive(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

impl Listener for TcpListener {
    fn address(&self) -> String {
        self.local_addr().map_or_else(|_| String::from("(unknown)"), |address| address.to_string())
    }

    fn accept(&mut self) -> BoxFuture<'_, io::Result<Duplex>> {
        Box::pin(async move {
            let (stream, remote) = accept_tcp(self).await?;
            Ok(duplex(stream, remote))
        })
    }
}

fn configured(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn duplex(stream: TcpStream, remote: String) -> Duplex {
    let (reader, writer) = stream.into_split();
    Duplex { reader: Box::new(reader), writer: Box::new(writer), remote }
}
