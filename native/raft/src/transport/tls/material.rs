//! Reads certificates, key and CA, and builds the TLS configuration.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use quorate_base::error::Failure;
use quorate_base::limits::TLS_FILE_BYTES_MAX;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use super::trust::{Defects, Trust};
use super::{crypto, pem, x509};
use crate::transport::tls::TlsFiles;
use crate::transport::validity::Validity;

/// The content of the three files.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Texts {
    cert: Vec<u8>,
    key: Vec<u8>,
    ca: Vec<u8>,
}

impl Texts {
    /// Reads the files; blocks on the disk. Fails with `Invalid`.
    pub(super) fn read(files: &TlsFiles) -> Result<Texts, Failure> {
        Ok(Texts { cert: read(&files.cert)?, key: read(&files.key)?, ca: read(&files.ca)? })
    }
}

fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    let mut text = Vec::new();
    let file = File::open(path).and_then(|file| file.take(TLS_FILE_BYTES_MAX as u64 + 1).read_to_end(&mut text));
    file.map_err(|error| Failure::invalid(format!("The file {} of :tls cannot be read: {error}.", path.display())))?;
    if text.len() > TLS_FILE_BYTES_MAX {
        return Err(wrong(path, format!("has more than {TLS_FILE_BYTES_MAX} bytes")));
    }
    Ok(text)
}

fn wrong(path: &Path, why: impl std::fmt::Display) -> Failure {
    Failure::invalid(format!("The file {} of :tls {why}.", path.display()))
}

/// The TLS configuration for connections.
pub(super) struct Material {
    /// The files from which it was built.
    pub texts: Texts,
    /// For connections to others.
    pub client: Arc<ClientConfig>,
    /// For connections from others.
    pub server: Arc<ServerConfig>,
    /// For connections from clients, which have no certificate.
    pub client_port: Arc<ServerConfig>,
    /// When the certificates expire.
    pub periods: Vec<Validity>,
    trust: Trust,
}

impl Material {
    /// Reads the files and builds the configuration; blocks on the disk. Fails with `Invalid`.
    pub(super) fn read(files: &TlsFiles) -> Result<Material, Failure> {
        Material::build(Texts::read(files)?, files)
    }

    /// Fails with `Invalid`, naming the file that is wrong.
    pub(super) fn build(texts: Texts, files: &TlsFiles) -> Result<Material, Failure> {
        let chain = certificates(&texts.cert, &files.cert)?;
        let roots = Arc::new(roots(&texts.ca, &files.ca)?);
        let provider = crypto::provider();
        let client = client(&provider, roots.clone(), chain.clone(), key(&texts.key, &files.key)?);
        let client = client.map_err(|error| unusable(files, &error))?;
        let listener = |roots| {
            let config = server(&provider, roots, chain.clone(), key(&texts.key, &files.key)?);
            config.map(Arc::new).map_err(|error| unusable(files, &error))
        };
        let (server, client_port) = (listener(Some(roots.clone()))?, listener(None)?);
        let periods = x509::periods(&chain, &certificates(&texts.ca, &files.ca)?, files);
        Ok(Material { texts, client: Arc::new(client), server, client_port, periods, trust: Trust { chain, roots } })
    }

    /// Fails with `Invalid` if its certificate fails a check that the `current` one passes.
    pub(super) fn check_replaces(&self, current: &Material, files: &TlsFiles) -> Result<(), Failure> {
        let Some(defect) = self.defects().beyond(&current.defects()) else { return Ok(()) };
        Err(wrong(
            &files.cert,
            format!("has a certificate that {defect}; replace it, or correct {}", files.ca.display()),
        ))
    }

    /// Fails with `Invalid` if its certificate is not for `host`, but the `current` one is.
    pub(super) fn check_host(&self, current: &Material, host: &ServerName, files: &TlsFiles) -> Result<(), Failure> {
        if self.trust.covers(host) || !current.trust.covers(host) {
            return Ok(());
        }
        let why = format!(
            "has a certificate that is not valid for this server's host {}; replace it, or restart the server if \
             nobody connects to that host",
            host.to_str()
        );
        Err(wrong(&files.cert, why))
    }

    /// Only warns: the other servers may have another CA file, and a server that does not start is of no use either.
    pub(super) fn warn_if_distrusted(&self, files: &TlsFiles) {
        if let Some(defect) = self.defects().distrust() {
            let (cert, ca) = (files.cert.display(), files.ca.display());
            tracing::warn!("The certificate in {cert} {defect}. Servers whose CA file equals {ca} will reject it.");
        }
    }

    fn defects(&self) -> Defects {
        self.trust.defects(&self.periods, UnixTime::now())
    }
}

fn unusable(files: &TlsFiles, error: &rustls::Error) -> Failure {
    let (cert, key) = (files.cert.display(), files.key.display());
    match error {
        rustls::Error::InconsistentKeys(_) => {
            Failure::invalid(format!("The key {key} of :tls does not belong to the certificate {cert}."))
        }
        error => {
            Failure::invalid(format!("The certificate {cert} with the key {key} of :tls cannot be used: {error}."))
        }
    }
}

fn certificates(text: &[u8], path: &Path) -> Result<Vec<CertificateDer<'static>>, Failure> {
    pem::certificates(text).map_err(|why| wrong(path, why))
}

fn key(text: &[u8], path: &Path) -> Result<PrivateKeyDer<'static>, Failure> {
    pem::key(text).map_err(|why| wrong(path, why))
}

/// Reads a CA file; blocks on the disk. Fails with `Invalid`.
pub(super) fn read_roots(path: &Path) -> Result<RootCertStore, Failure> {
    roots(&read(path)?, path)
}

fn roots(text: &[u8], path: &Path) -> Result<RootCertStore, Failure> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(text, path)? {
        roots
            .add(certificate)
            .map_err(|error| wrong(path, format!("contains a certificate that is not a CA's: {error}")))?;
    }
    Ok(roots)
}

fn client(
    provider: &Arc<CryptoProvider>,
    roots: Arc<RootCertStore>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ClientConfig, rustls::Error> {
    let mut config = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)?;
    config.resumption = Resumption::disabled();
    Ok(config)
}

fn server(
    provider: &Arc<CryptoProvider>,
    roots: Option<Arc<RootCertStore>>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ServerConfig, rustls::Error> {
    let verifier = match roots {
        None => WebPkiClientVerifier::no_client_auth(),
        Some(roots) => WebPkiClientVerifier::builder_with_provider(roots, provider.clone())
            .build()
            .map_err(|error| rustls::Error::General(error.to_string()))?,
    };
    let mut config = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, key)?;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}
