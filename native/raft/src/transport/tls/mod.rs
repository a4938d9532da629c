//! TLS 1.3 over TCP, with a certificate on both sides.
//!
//! - The client checks that the server's certificate is signed by the configured CA and names the host of the dialled
//!   address: its DNS name or IP address must be among the certificate's subject alternative names, as in HTTPS.
//! - The server checks that the client's certificate is signed by that CA. Which node it is, the client states in the
//!   handshake of `transport::handshake`, unverified: so the CA must sign for members of this cluster only.
//! - No byte of the protocol is read or written before both checks are done. Sessions are never resumed, so every
//!   connection is checked in full, with the current certificates. Open connections stay open when certificates
//!   change.
//!
//! While the transport listens, it checks the files every [`LOOK_EVERY`] and uses new ones for later connections.
//! Unusable files change nothing, and are reported if they are still unusable at the next check: files are replaced
//! one by one. A certificate that has expired, that the CA file rejects, or that is not for this server's host is
//! unusable, unless the one in use has the same defect.
//!
//! On the client port only the server has a certificate: see [`Tls::for_clients`] and [`ClientTls`].

mod client;
pub(super) mod crypto;
mod files;
mod handshakes;
mod material;
mod pem;
mod reload;
mod sentence;
mod stream;
mod trust;
mod x509;

use std::io;
use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use parking_lot::RwLock;
use quorate_base::error::{Code, Failure};
use rustls::ServerConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::task::AbortHandle;
use tokio::time::Duration;
use tokio_rustls::{TlsAcceptor, TlsConnector};

pub use self::client::ClientTls;
pub use self::files::TlsFiles;
use self::handshakes::{Attempt, Handshakes};
use self::material::Material;
use self::stream::{Stream, duplex};
use super::validity::Validity;
use super::wire::{Duplex, Listener, Tcp, Wire, accept_tcp, connect_tcp, listen_tcp};

/// Interval between checks of the files.
pub const LOOK_EVERY: Duration = Duration::from_secs(2);

/// Called with the problem of the files, and with `None` when it is solved.
pub type Report = dyn Fn(Option<Failure>) + Send + Sync;

/// TCP with TLS. Clones share the certificates.
#[derive(Clone)]
pub struct Tls(Arc<Shared>);

struct Shared {
    files: TlsFiles,
    current: RwLock<Arc<Material>>,
    report: Box<Report>,
    look_every: Duration,
    /// Whether the listener requires certificates.
    mutual: bool,
    handshakes: Handshakes,
    /// The name under which others reach this server, if it is known.
    host: OnceLock<ServerName<'static>>,
}

impl Tls {
    /// Reads the certificates of `files`; `report` is called for later changes that are unusable. Fails with
    /// `Invalid`, naming the missing or wrong file.
    pub fn new(files: TlsFiles, report: Box<Report>) -> Result<Tls, Failure> {
        Tls::looking_every(LOOK_EVERY, files, report)
    }

    /// Like [`Tls::new`], but the listener asks for no certificate: clients authenticate with tokens.
    pub fn for_clients(files: TlsFiles, report: Box<Report>) -> Result<Tls, Failure> {
        let current = RwLock::new(Arc::new(Material::read(&files)?));
        let handshakes = Handshakes::default();
        Ok(Tls(Arc::new(Shared {
            files,
            current,
            report,
            look_every: LOOK_EVERY,
            mutual: false,
            handshakes,
            host: OnceLock::new(),
        })))
    }

    /// Like [`Tls::new`], with the interval between checks of the files.
    pub(super) fn looking_every(look_every: Duration, files: TlsFiles, report: Box<Report>) -> Result<Tls, Failure> {
        let material = Material::read(&files)?;
        material.warn_if_distrusted(&files);
        let current = RwLock::new(Arc::new(material));
        let handshakes = Handshakes::default();
        Ok(Tls(Arc::new(Shared {
            files,
            current,
            report,
            look_every,
            mutual: true,
            handshakes,
            host: OnceLock::new(),
        })))
    }

    /// Keeps a certificate that is valid for the host of `address` from being replaced by one that is not.
    pub fn advertised_as(self, address: &str) -> Tls {
        // A single server need not have an address.
        if let Ok(host) = host_of(address) {
            self.0.host.get_or_init(|| host);
        }
        self
    }

    fn attempt(&self, address: &str) -> Attempt {
        Attempt { all: self.0.handshakes.clone(), address: address.to_owned() }
    }

    fn material(&self) -> Arc<Material> {
        self.0.current.read().clone()
    }
}

impl Wire for Tls {
    fn certificates(&self) -> Vec<Validity> {
        self.material().periods.clone()
    }

    fn failed_handshakes(&self) -> Vec<String> {
        self.0.handshakes.failures()
    }

    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Duplex>> {
        let (material, attempt) = (self.material(), self.attempt(address));
        Box::pin(async move {
            let host = host_of(&attempt.address)?;
            dial(material, host, connect_tcp(&attempt.address).await?, attempt).await
        })
    }

    fn connect_plain(&self, address: &str) -> BoxFuture<'static, io::Result<Duplex>> {
        Tcp.connect(address)
    }

    fn secure(&self, connection: Duplex, address: &str) -> BoxFuture<'static, io::Result<Duplex>> {
        let stream = tokio::io::join(connection.reader, connection.writer);
        match host_of(address) {
            Ok(host) => Box::pin(dial(self.material(), host, stream, self.attempt(address))),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let (tls, address) = (self.clone(), address.to_owned());
        Box::pin(async move {
            let tcp = listen_tcp(&address).await?;
            let looking = tokio::spawn(reload::keep_looking(tls.clone())).abort_handle();
            Ok(Box::new(TlsListener { tcp, tls, looking }) as Box<dyn Listener>)
        })
    }
}

/// Performs the client's handshake.
async fn dial<S: Stream>(
    material: Arc<Material>,
    host: ServerName<'static>,
    stream: S,
    attempt: Attempt,
) -> io::Result<Duplex> {
    let secured = TlsConnector::from(material.client.clone()).connect(host, stream).await;
    let address = attempt.address.clone();
    let secured =
        secured.inspect_err(|error| attempt.failed(error)).map_err(|error| sentence::of_dialled(&address, &error))?;
    Ok(duplex::<S>(Box::pin(std::future::ready(Ok(secured.into()))), address, Some(attempt)))
}

/// The name that the certificate of the server at `address` must have.
fn host_of(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    ServerName::try_from(bare.to_owned()).map_err(|_| {
        let message = format!("{bare:?} is not a valid host name for a certificate.");
        Failure::new(Code::Refused, message).into()
    })
}

struct TlsListener {
    tcp: tokio::net::TcpListener,
    tls: Tls,
    looking: AbortHandle,
}

impl Drop for TlsListener {
    fn drop(&mut self) {
        self.looking.abort();
    }
}

impl Listener for TlsListener {
    fn address(&self) -> String {
        Listener::address(&self.tcp)
    }

    /// The first read or write performs the handshake, so that a slow one does not delay others.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Duplex>> {
        Box::pin(async move {
            let (stream, remote) = accept_tcp(&self.tcp).await?;
            let material = self.tls.material();
            let config = if self.tls.0.mutual { &material.server } else { &material.client_port };
            let handshake = receive(config.clone(), stream);
            Ok(duplex(Box::pin(handshake), remote, None))
        })
    }
}

async fn receive(config: Arc<ServerConfig>, stream: TcpStream) -> io::Result<tokio_rustls::TlsStream<TcpStream>> {
    let secured = TlsAcceptor::from(config).accept(stream).await;
    secured.map(Into::into).map_err(|error| sentence::of_accepted(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn host_names_may_contain_underscores() {
        let (directory, host) = (tempfile::tempdir().unwrap(), "app_quorate_1.app_default");
        let files = TlsFiles::in_directory(directory.path());
        let issued = rcgen::generate_simple_self_signed([host.into()]).unwrap();
        for file in [&files.cert, &files.key, &files.ca] {
            std::fs::write(file, issued.cert.pem() + &issued.signing_key.serialize_pem()).unwrap();
        }
        let material = Material::read(&files).unwrap();
        for (dialled, valid) in [(host, true), ("app_quorate_2.app_default", false)] {
            let (near, far) = tokio::io::duplex(1 << 16);
            let (client, server) = tokio::join!(
                TlsConnector::from(material.client.clone()).connect(host_of(&format!("{dialled}:1")).unwrap(), near),
                TlsAcceptor::from(material.server.clone()).accept(far)
            );
            assert_eq!((client.is_ok(), server.is_ok()), (valid, valid), "{dialled}");
        }
    }
}
