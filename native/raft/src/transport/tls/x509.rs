//! Reads the validity periods of certificates (RFC 5280, section 4.1), which rustls does not expose. They are only
//! reported: rustls alone decides whom to trust.

use std::path::Path;

use chrono::NaiveDateTime;
use rustls::pki_types::CertificateDer;

use crate::transport::tls::TlsFiles;
use crate::transport::validity::{CertificateKind, Validity};

const INTEGER: u8 = 0x02;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xa0;

struct Certificate<'a> {
    issuer: &'a [u8],
    subject: &'a [u8],
    not_before_ms: u64,
    not_after_ms: u64,
}

/// At most one period of each kind. A bundle may hold retired or unrelated CAs, so only the chain's issuer counts, in
/// its latest renewal.
pub(super) fn periods(chain: &[CertificateDer], roots: &[CertificateDer], files: &TlsFiles) -> Vec<Validity> {
    let chain: Vec<_> = chain.iter().filter_map(|der| parse(der)).collect();
    let issued = |root: &Certificate| chain.iter().any(|one| one.issuer == root.subject);
    let root = roots.iter().filter_map(|der| parse(der)).max_by_key(|root| (issued(root), root.not_after_ms));
    let period = |kind, file: &Path, certificate: Option<&Certificate>| {
        let Certificate { not_before_ms, not_after_ms, .. } = *certificate?;
        Some(Validity { kind, file: file.into(), not_before_ms, not_after_ms })
    };
    let periods = [
        period(CertificateKind::Leaf, &files.cert, chain.first()),
        period(CertificateKind::Chain, &files.cert, chain.iter().skip(1).min_by_key(|one| one.not_after_ms)),
        period(CertificateKind::Ca, &files.ca, root.as_ref()),
    ];
    periods.into_iter().flatten().collect()
}

fn parse(mut der: &[u8]) -> Option<Certificate<'_>> {
    let fields = &mut take(&mut take(&mut der, SEQUENCE)?, SEQUENCE)?;
    let _optional_version = take(fields, VERSION);
    let _serial = take(fields, INTEGER)?;
    let _algorithm = take(fields, SEQUENCE)?;
    let issuer = take(fields, SEQUENCE)?;
    let mut period = take(fields, SEQUENCE)?;
    let subject = take(fields, SEQUENCE)?;
    Some(Certificate { issuer, subject, not_before_ms: time_ms(&mut period)?, not_after_ms: time_ms(&mut period)? })
}

/// Consumes the next element if it has this tag, and returns its content.
fn take<'a>(der: &mut &'a [u8], tag: u8) -> Option<&'a [u8]> {
    let (length, rest) = match der.strip_prefix(&[tag])?.split_first()? {
        (short @ ..=0x7f, rest) => (usize::from(*short), rest),
        (long @ 0x81..=0x83, rest) => {
            let (digits, rest) = rest.split_at_checked(usize::from(long & 0x7f))?;
            (digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit)), rest)
        }
        _ => return None,
    };
    let (content, rest) = rest.split_at_checked(length)?;
    *der = rest;
    Some(content)
}

fn time_ms(der: &mut &[u8]) -> Option<u64> {
    let text = match take(der, UTC_TIME) {
        Some(short) => [if *short.first()? < b'5' { b"20" } else { b"19" }, short].concat(),
        None => take(der, GENERALIZED_TIME)?.to_vec(),
    };
    let time = NaiveDateTime::parse_from_str(str::from_utf8(&text).ok()?, "%Y%m%d%H%M%SZ").ok()?;
    Some(time.and_utc().timestamp_millis().max(0) as u64)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair, date_time_ymd};

    use super::*;

    fn certificate(name: &str, until: i32) -> CertificateDer<'static> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_after = date_time_ymd(until, 11, 23);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().into()
    }

    fn ms(year: i32) -> u64 {
        date_time_ymd(year, 11, 23).unix_timestamp() as u64 * 1000
    }

    #[test]
    fn both_time_formats_are_read() {
        for year in [1970, 1999, 2000, 2049, 2050, 9999] {
            assert_eq!(parse(&certificate("a", year)).unwrap().not_after_ms, ms(year));
        }
    }

    #[test]
    fn the_earliest_intermediate_and_the_latest_issuer_count() {
        let chain = [certificate("leaf", 2035), certificate("middle", 2034), certificate("ca", 2033)];
        let roots = [("old", 2001), ("ca", 2002), ("ca", 2040), ("other", 2060)].map(|(ca, end)| certificate(ca, end));
        let found = periods(&chain, &roots, &TlsFiles::in_directory(Path::new("tls")));
        let found: Vec<_> = found.iter().map(|one| (one.kind.name(), one.not_after_ms)).collect();
        assert_eq!(found, [("leaf", ms(2035)), ("chain", ms(2033)), ("ca", ms(2040))]);
    }

    #[test]
    fn truncated_certificates_are_rejected_and_no_changed_byte_causes_a_panic() {
        let der = certificate("a", 2030);
        for at in 0..der.len() {
            assert!(parse(&der[..at]).is_none());
            let mut changed = der.to_vec();
            for byte in 0..=u8::MAX {
                changed[at] = byte;
                parse(&changed);
            }
        }
    }
}
