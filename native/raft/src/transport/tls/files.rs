//! Where the certificates and the key are.

use std::path::PathBuf;

/// Certificates for the transport, as PEM files (see [`crate::transport::tls`] for the checks).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// This node's certificate, followed by the intermediate ones. It must be valid for server and client
    /// authentication.
    pub cert: PathBuf,
    /// Its private key, unencrypted.
    pub key: PathBuf,
    /// Certificates of the CAs that sign for members of this cluster and for nobody else.
    pub ca: PathBuf,
}

impl TlsFiles {
    /// `cert.pem`, `key.pem` and `ca.pem` in `directory`.
    pub fn in_directory(directory: impl Into<PathBuf>) -> TlsFiles {
        let directory = directory.into();
        TlsFiles { cert: directory.join("cert.pem"), key: directory.join("key.pem"), ca: directory.join("ca.pem") }
    }
}
