//! TLS for clients, which verify the server and have no certificate of their own.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, SignatureScheme};
use tokio_rustls::TlsConnector;

use super::material::read_roots;
use super::stream::duplex;
use super::{crypto, host_of, sentence};
use crate::transport::wire::{Duplex, Listener, Wire, connect_tcp};

/// Connects to client ports. Errors that retrying cannot fix wrap a [`Failure`] of `Refused`.
#[derive(Clone)]
pub struct ClientTls(Arc<Trust>);

struct Trust {
    ca: PathBuf,
    last_valid: Mutex<Arc<RootCertStore>>,
}

impl ClientTls {
    /// Trusts the certificates in `ca`, which is read again for each connection. Fails with `Invalid`.
    pub fn new(ca: PathBuf) -> Result<ClientTls, Failure> {
        let last_valid = Mutex::new(Arc::new(read_roots(&ca)?));
        Ok(ClientTls(Arc::new(Trust { ca, last_valid })))
    }
}

impl Trust {
    /// Blocks on the disk.
    fn roots(&self) -> Arc<RootCertStore> {
        match read_roots(&self.ca) {
            Ok(roots) => *self.last_valid.lock() = Arc::new(roots),
            Err(failure) => tracing::warn!("{failure} The previous CA stays in use."),
        }
        self.last_valid.lock().clone()
    }
}

/// Notes whether the server asked for a certificate. Its alert would come after the handshake, and can be lost.
#[derive(Debug, Default)]
struct NoCertificate {
    requested: AtomicBool,
}

impl ResolvesClientCert for NoCertificate {
    fn resolve(&self, _issuers: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.requested.store(true, Ordering::Relaxed);
        None
    }

    fn has_certs(&self) -> bool {
        false
    }
}

fn connector(roots: Arc<RootCertStore>, certificate: Arc<NoCertificate>) -> io::Result<TlsConnector> {
    let mut config = ClientConfig::builder_with_provider(crypto::provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?
        .with_root_certificates(roots)
        .with_client_cert_resolver(certificate);
    config.resumption = Resumption::disabled();
    Ok(TlsConnector::from(Arc::new(config)))
}

impl Wire for ClientTls {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Duplex>> {
        let trust = self.0.clone();
        let address = address.to_owned();
        Box::pin(async move {
            let host = host_of(&address)?;
            let stream = connect_tcp(&address).await?;
            let roots = tokio::task::spawn_blocking(move || trust.roots()).await?;
            let certificate = Arc::new(NoCertificate::default());
            let secured = connector(roots, certificate.clone())?.connect(host, stream).await;
            let secured = secured.map_err(|error| sentence::for_client(&address, &error))?;
            if certificate.requested.load(Ordering::Relaxed) {
                let message = format!(
                    "The server at {address} asks for a certificate, so this is probably its Raft port. Connect to its \
                     client port (:clients or CLIENT_PORT)."
                );
                return Err(Failure::new(Code::Refused, message).into());
            }
            // Unlike for a member, an early close does not mean that a certificate was rejected.
            Ok(duplex(Box::pin(std::future::ready(Ok(tokio_rustls::TlsStream::Client(secured)))), address, None))
        })
    }

    fn listen(&self, _address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        Box::pin(std::future::ready(Err(io::Error::new(io::ErrorKind::Unsupported, "a client cannot listen"))))
    }
}
