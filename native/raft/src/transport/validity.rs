//! When a certificate expires, and when to warn about it.

use std::path::PathBuf;

use chrono::DateTime;

const NOTICE_MAX_MS: u64 = 30 * 24 * 3_600_000;

/// A certificate's place in its chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateKind {
    /// The server's own certificate.
    Leaf,
    /// The first to expire of those that follow it in its file.
    Chain,
    /// The CA that issued the chain.
    Ca,
}

impl CertificateKind {
    /// Its name in the status and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            CertificateKind::Leaf => "leaf",
            CertificateKind::Chain => "chain",
            CertificateKind::Ca => "ca",
        }
    }
}

/// The validity period of a certificate, in ms since 1970.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Which certificate this is.
    pub kind: CertificateKind,
    /// The file that contains it.
    pub file: PathBuf,
    /// The start of the period.
    pub not_before_ms: u64,
    /// Its end.
    pub not_after_ms: u64,
}

impl Validity {
    /// Whether renewal is overdue. Tools usually renew with a third of the lifetime left, so this waits for a quarter.
    pub fn is_expiring(&self, now_ms: u64) -> bool {
        let notice = (self.not_after_ms.saturating_sub(self.not_before_ms) / 4).min(NOTICE_MAX_MS);
        now_ms >= self.not_after_ms - notice
    }

    /// What the operator has to do, if anything. It names dates, so that it stays the same from check to check.
    pub fn warning(&self, now_ms: u64) -> Option<String> {
        let renew = "Replace it; the server reloads the file without a restart";
        let (state, at_ms, remedy) = match now_ms {
            now if now > self.not_after_ms => ("expired on", self.not_after_ms, renew),
            now if now < self.not_before_ms => ("is not valid before", self.not_before_ms, "Check the clocks"),
            now if self.is_expiring(now) => ("expires on", self.not_after_ms, renew),
            _ => return None,
        };
        let which = match self.kind {
            CertificateKind::Leaf => "The TLS certificate",
            CertificateKind::Chain => "An intermediate certificate",
            CertificateKind::Ca => "The CA certificate",
        };
        let at = DateTime::from_timestamp_millis(at_ms as i64)?;
        Some(format!("{which} in {} {state} {at}. {remedy}.", self.file.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_notice_is_a_quarter_of_the_lifetime_and_at_most_thirty_days() {
        let hour = 3_600_000;
        for (lifetime, notice) in [(4 * hour, hour), (365 * 24 * hour, 30 * 24 * hour)] {
            let end = hour + lifetime;
            let leaf =
                Validity { kind: CertificateKind::Leaf, file: "a".into(), not_before_ms: hour, not_after_ms: end };
            assert!(leaf.warning(0).unwrap().contains("is not valid before 1970-01-01 01:00:00 UTC."));
            assert_eq!(leaf.warning(end - notice - 1), None);
            assert!(leaf.warning(end - notice).unwrap().contains("expires on"));
            assert!(leaf.warning(end + 1).unwrap().contains("expired on"));
        }
    }
}
