//! Checks a server's own certificate as its peers will, against its own CA file.

use std::sync::Arc;

use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{Error, RootCertStore};

use super::{crypto, sentence};
use crate::transport::validity::{CertificateKind, Validity};

/// A chain, and the CAs that should have signed it.
pub(super) struct Trust {
    pub chain: Vec<CertificateDer<'static>>,
    pub roots: Arc<RootCertStore>,
}

/// What is wrong with a certificate, each as the end of a sentence about it.
pub(super) struct Defects {
    /// It is outside its period. This counts even if its CA is not in the file.
    period: Option<String>,
    as_server: Option<String>,
    as_client: Option<String>,
}

impl Trust {
    /// Its defects at `now`, given its `periods`.
    pub(super) fn defects(&self, periods: &[Validity], now: UnixTime) -> Defects {
        let now_ms = now.as_secs().saturating_mul(1_000);
        let period = periods.iter().find(|one| one.kind == CertificateKind::Leaf).and_then(|leaf| match now_ms {
            now_ms if now_ms > leaf.not_after_ms => Some("has expired".into()),
            now_ms if now_ms < leaf.not_before_ms => Some("is not valid yet".into()),
            _ => None,
        });
        let describe = |checked: Result<(), Error>| checked.err().map(|error| sentence::of_own(&error));
        Defects { period, as_server: describe(self.verify_server(now)), as_client: describe(self.verify_client(now)) }
    }

    /// Whether peers that dial `host` accept the names in the certificate.
    pub(super) fn covers(&self, host: &ServerName) -> bool {
        let leaf = self.chain.first().and_then(|leaf| ParsedCertificate::try_from(leaf).ok());
        leaf.is_some_and(|leaf| verify_server_name(&leaf, host).is_ok())
    }

    fn verify_server(&self, now: UnixTime) -> Result<(), Error> {
        let (leaf, issuers) = self.chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        let algorithms = crypto::provider().signature_verification_algorithms.all;
        let leaf = ParsedCertificate::try_from(leaf)?;
        verify_server_cert_signed_by_trust_anchor(&leaf, &self.roots, issuers, now, algorithms)
    }

    fn verify_client(&self, now: UnixTime) -> Result<(), Error> {
        let (leaf, issuers) = self.chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        let builder = WebPkiClientVerifier::builder_with_provider(self.roots.clone(), crypto::provider());
        let verifier = builder.build().map_err(|error| Error::General(error.to_string()))?;
        verifier.verify_client_cert(leaf, issuers, now).map(drop)
    }
}

impl Defects {
    /// The first one in a check that the `former` certificate passes.
    pub(super) fn beyond(self, former: &Defects) -> Option<String> {
        let new = |defect: Option<String>, former: &Option<String>| defect.filter(|_| former.is_none());
        new(self.period, &former.period)
            .or(new(self.as_server, &former.as_server))
            .or(new(self.as_client, &former.as_client))
    }

    /// Why peers with the same CA file reject it, unless that is its period, which has warnings of its own.
    pub(super) fn distrust(self) -> Option<String> {
        self.as_server.or(self.as_client).filter(|_| self.period.is_none())
    }
}
