//! Reads PEM as editors, shells and YAML files leave it. An error continues the sentence "The file X …".

use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::{Error, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

const SUPPORTED_KEYS: &str = "use ECDSA P-256 or P-384, Ed25519, or RSA with 2048 to 4096 bits";
/// The object identifier 1.3.132.0.35 in DER.
const P521: &[u8] = &[0x06, 0x05, 0x2b, 0x81, 0x04, 0x00, 0x23];

/// All certificates in `file`; at least one.
pub(super) fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = normalize(file);
    let found: Vec<_> =
        CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<_, _>>().map_err(|error| malformed(&error))?;
    if found.is_empty() {
        return Err(format!("contains no PEM certificate: {}", contents(file, &text)));
    }
    Ok(found)
}

/// The first private key in `file`.
pub(super) fn key(file: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let text = normalize(file);
    let key = PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
        _ if text.contains("ENCRYPTED") => {
            "contains an encrypted private key; decrypt it with: openssl pkey -in FILE -out NEW_FILE".into()
        }
        Error::NoItemsFound => format!("contains no unencrypted PEM private key: {}", contents(file, &text)),
        error => malformed(&error),
    })?;
    match any_supported_type(&key) {
        Ok(_) => Ok(key),
        Err(_) if uses_p521(key.secret_der()) => Err(format!("uses the unsupported curve P-521; {SUPPORTED_KEYS}")),
        Err(_) => Err(format!("contains a private key that is damaged or of an unsupported type; {SUPPORTED_KEYS}")),
    }
}

fn uses_p521(der: &[u8]) -> bool {
    der.windows(P521.len()).any(|window| window == P521)
}

/// PEM is ASCII, so dropping all other bytes removes byte order marks and decodes UTF-16, even in concatenated files.
fn normalize(file: &[u8]) -> String {
    let ascii: String = file.iter().filter(|byte| matches!(byte, 1..0x80)).map(|byte| char::from(*byte)).collect();
    // `cat` joins two markers if the first file lacks its final newline.
    let ascii = ascii.replace("----------BEGIN", "-----\n-----BEGIN");
    ascii.split(['\r', '\n']).flat_map(|line| [line.trim(), "\n"]).collect()
}

/// Does not quote the parser's error, which may contain a line of the key.
fn malformed(error: &Error) -> String {
    let why = match error {
        Error::MissingSectionEnd { .. } => "an END line is missing, so it was truncated or lost its line breaks",
        Error::IllegalSectionStart { .. } => "a BEGIN line is malformed, or the line breaks were lost",
        _ => "the text between BEGIN and END is not valid Base64",
    };
    format!("is not a PEM file: {why}")
}

/// What a file contains instead of the expected section.
fn contents(file: &[u8], text: &str) -> String {
    match text.lines().find_map(|line| line.strip_prefix("-----BEGIN ")?.split('-').next()) {
        Some(label) => format!("its first section is \"{label:.40}\""),
        None if matches!(file, [0x30, 0x80..=0x83, ..] | [0x30, _, 0x02, ..]) => {
            "it is binary (DER or PKCS#12); convert it to PEM with openssl x509, pkey or pkcs12".into()
        }
        None if text.trim().is_empty() => "it is empty".into(),
        None if text.starts_with("LS0tLS1") => "it is Base64-encoded PEM; decode it with base64 -d".into(),
        None => "no line starts with -----BEGIN".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every combination of line ending, indentation, byte order mark and encoding.
    fn variants(pem: &str) -> Vec<Vec<u8>> {
        let mut all = Vec::new();
        for ending in ["\n", "\r\n", "\r", " \n\n"] {
            for indent in ["", "    ", "\t", "\u{a0}"] {
                for mark in ["", "\u{feff}", "subject=CN = Zürich\n"] {
                    let lines: Vec<_> = pem.lines().map(|line| format!("{indent}{line}")).collect();
                    let text = format!("{mark}{}", lines.join(ending));
                    all.push(text.encode_utf16().flat_map(u16::to_le_bytes).collect());
                    all.push(text.encode_utf16().flat_map(u16::to_be_bytes).collect());
                    all.push(text.into_bytes());
                }
            }
        }
        all
    }

    #[test]
    fn files_are_read_however_they_were_saved() {
        let issued = rcgen::generate_simple_self_signed(["a".into()]).unwrap();
        for file in variants(&(issued.cert.pem().trim().to_owned() + &issued.signing_key.serialize_pem())) {
            assert_eq!(certificates(&file).unwrap(), [issued.cert.der().clone()]);
            assert_eq!(key(&file).unwrap().secret_der(), issued.signing_key.serialize_der());
        }
    }

    #[test]
    fn errors_name_the_cause() {
        let pair = rcgen::KeyPair::generate().unwrap();
        let section = |label, body| format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n").into_bytes();
        for (file, cause) in [
            (section("ENCRYPTED PRIVATE KEY", "AAAA"), "decrypt it"),
            (section("RSA PRIVATE KEY", "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nAAAA"), "decrypt it"),
            (section("EC PRIVATE KEY", "BgUrgQQAIw=="), "P-521"),
            (section("PRIVATE KEY", "AAAA"), "unsupported type"),
            (section("PRIVATE KEY", "A?AA"), "Base64"),
            (section("PUBLIC KEY", "AAAA"), "\"PUBLIC KEY\""),
            (pair.serialize_der(), "DER"),
            (pair.serialize_pem()[..100].into(), "truncated"),
            (pair.serialize_pem().replace('\n', "\\n").into(), "line breaks"),
            (b"LS0tLS1CRUdJTi".into(), "base64 -d"),
            (Vec::new(), "empty"),
        ] {
            let error = key(&file).unwrap_err();
            assert!(error.contains(cause), "{cause}: {error}");
        }
    }
}
