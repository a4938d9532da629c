//! The tokens that a server accepts.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use ring::digest::{SHA256, digest};

use super::record::Record;
use super::rights::Rights;
use crate::base::error::{Code, Failure};
use crate::kv::KvReader;
use crate::kv::op::{Read, ScanAnswer, ScanEntry};

/// The prefix of the keys that hold token records. The rest of a key is the token's name.
pub const TOKENS_PREFIX: &[u8] = b"\x02_tokens/";

/// The stored and the configured tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tokens {
    by_hash: BTreeMap<Vec<u8>, Arc<Rights>>,
    /// A malformed record admits nobody, but still turns anonymous access off.
    malformed: bool,
}

impl Tokens {
    /// Reads the tokens of the local replica, and adds the `configured` records. Blocks on the disk. Fails like
    /// [`KvReader::read`], and with `Invalid` if a configured record is malformed.
    pub fn load(reader: Option<&KvReader>, configured: &[String]) -> Result<Tokens, Failure> {
        let mut tokens = Tokens { by_hash: BTreeMap::new(), malformed: false };
        if let Some(reader) = reader {
            tokens.add_all_stored(reader)?;
        }
        for (number, text) in (1..).zip(configured) {
            let record = Record::parse(text.as_bytes())
                .map_err(|why| Failure::invalid(format!("Token {number} under :clients is malformed: {why}.")))?;
            tokens.add(record.name.clone().unwrap_or_else(|| format!("number {number} under :clients")), record);
        }
        Ok(tokens)
    }

    fn add_all_stored(&mut self, reader: &KvReader) -> Result<(), Failure> {
        let mut after = None;
        loop {
            let scan = Read::Scan { prefix: Bytes::from_static(TOKENS_PREFIX), after, limit: 0, keys_only: false };
            let page = ScanAnswer::decode(reader.read(&scan.encode())?.into())?;
            page.entries.iter().for_each(|stored| self.add_stored(stored));
            if !page.more {
                return Ok(());
            }
            after = page.entries.last().map(|last| last.key.clone());
        }
    }

    fn add_stored(&mut self, stored: &ScanEntry) {
        let name = stored.key[TOKENS_PREFIX.len()..].escape_ascii().to_string();
        match Record::parse(&stored.entry.value) {
            Ok(record) => self.add(name, record),
            Err(why) => {
                tracing::warn!("The stored token {name} is malformed ({why}), so no client can use it. Revoke it.");
                self.malformed = true;
            }
        }
    }

    fn add(&mut self, name: String, record: Record) {
        let rights = Arc::new(Rights::of(name, &record));
        self.by_hash.insert(record.hash, rights);
    }

    /// The rights of a client. While there are no tokens, clients on `loopback` have all rights. Fails with `Denied`.
    pub fn authenticate(&self, token: Option<&str>, loopback: bool) -> Result<Arc<Rights>, Failure> {
        let denied = |message| Failure::new(Code::Denied, message);
        if self.by_hash.is_empty() && !self.malformed {
            let message = "There are no tokens yet, so the server accepts only clients on its own machine. Create one \
                           there with quorate token NAME --admin, or list :tokens under its :clients.";
            return if loopback { Ok(Arc::new(Rights::all("anonymous".into()))) } else { Err(denied(message)) };
        }
        let token = token.ok_or_else(|| denied("The server requires a token. Pass one as :token."))?;
        let rights = self.by_hash.get(digest(&SHA256, token.as_bytes()).as_ref());
        if rights.is_none() && token.trim() != token {
            return Err(denied("The token is invalid: it starts or ends with whitespace, such as a newline. Trim it."));
        }
        rights.cloned().ok_or_else(|| denied("The token is invalid or has been revoked. Connect with a valid :token."))
    }
}

/// A client's id, which is never 0. Any server can verify it, and nobody can claim it without the secret `nonce`.
pub fn client_id(token: Option<&str>, nonce: &[u8; 16]) -> u64 {
    let hash = digest(&SHA256, &[&nonce[..], token.unwrap_or_default().as_bytes()].concat());
    hash.as_ref().get_u64().max(1)
}
