//! Turns errors of rustls into messages for people.

use std::io;

use quorate_base::error::{Code, Failure};
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

/// A handshake with the server at `address` failed.
pub(super) fn of_dialled(address: &str, error: &io::Error) -> io::Error {
    let why = match rustls_error(error) {
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            "it ended the connection during the TLS handshake; perhaps it does not speak TLS".into()
        }
        None => return io::Error::new(error.kind(), format!("the TLS handshake broke: {error}")),
        Some(error) => why(error),
    };
    Failure::new(Code::Refused, format!("The server at {address} is not trusted: {why}.")).into()
}

/// Like [`of_dialled`], for a client. A closed connection is not final: a proxy may be waiting for its server.
pub(super) fn for_client(address: &str, error: &io::Error) -> io::Error {
    let Some(reason) = rustls_error(error) else {
        let message = format!("the TLS handshake broke ({error}); check that this is a client port that uses TLS");
        return io::Error::new(error.kind(), message);
    };
    let remedy = match reason {
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "Set :tls {:ca ..} to the cluster's CA"
        }
        Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => "Connect by a host name in the certificate, or add this one to it",
        Error::InvalidCertificate(_) => "Check this machine's clock, or replace the server's certificate",
        _ => "Check that this is its client port, and use :tls on both sides or on neither",
    };
    Failure::new(Code::Refused, format!("The server at {address} is not trusted: {}. {remedy}.", why(reason))).into()
}

/// A handshake started by a client failed.
pub(super) fn of_accepted(error: &io::Error) -> io::Error {
    match rustls_error(error) {
        None => io::Error::new(error.kind(), format!("the TLS handshake broke: {error}")),
        Some(error) => Failure::new(Code::Refused, format!("Rejected: {}.", why(error))).into(),
    }
}

/// An open connection broke. `unheard`: this side dialled, and no byte arrived since the handshake. This is how a
/// rejection of our own certificate looks, since TLS 1.3 lets the client finish first.
pub(super) fn of_open(error: io::Error, unheard: bool) -> io::Error {
    match rustls_error(&error) {
        Some(reason) => Failure::new(Code::Refused, format!("TLS: {}", why(reason))).into(),
        None if unheard => unanswered(),
        None => error,
    }
}

/// See [`of_open`].
pub(super) fn unanswered() -> io::Error {
    let message = "it ended the connection right after the TLS handshake; perhaps it did not accept this node's \
                   certificate: see its log";
    Failure::new(Code::Refused, message).into()
}

/// Why TLS failed; `None` for an error of the connection below it.
pub(super) fn of_protocol(error: &io::Error) -> Option<String> {
    rustls_error(error).map(why)
}

/// What is wrong with this server's own certificate, as the end of a sentence about it.
pub(super) fn of_own(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(reason) => of_certificate(reason),
        other => format!("cannot be verified: {other}"),
    }
}

fn rustls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref().and_then(|inner| inner.downcast_ref())
}

fn why(error: &Error) -> String {
    match error {
        Error::NoCertificatesPresented => "the peer presented no certificate".into(),
        Error::InvalidCertificate(reason) => format!("the peer's certificate {}", of_certificate(reason)),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => "the peer does not speak TLS".into(),
        Error::AlertReceived(AlertDescription::HandshakeFailure | AlertDescription::ProtocolVersion) => {
            "both sides support no common TLS version or cipher".into()
        }
        Error::AlertReceived(alert) => format!("the peer did not accept this node's certificate (alert {alert:?})"),
        Error::PeerIncompatible(reason) => format!("both sides support no common TLS version or cipher ({reason:?})"),
        other => other.to_string(),
    }
}

fn of_certificate(reason: &CertificateError) -> String {
    match reason {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => "is not signed by the CA of :tls".into(),
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "has expired".into(),
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => "is not valid yet".into(),
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            "is not valid for the dialled host".into()
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "is signed with an unsupported algorithm, such as P-521 or SHA-1; use a CA with P-256, P-384 or RSA".into()
        }
        other => format!("cannot be accepted: {other}"),
    }
}
