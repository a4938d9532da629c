//! The tokens that a server accepts.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Buf;
use quorate_base::error::{Code, Failure};
use quorate_store::kv::op::ScanEntry;
use ring::digest::{SHA256, digest};

use super::description::{describe, printable};
use super::record::Record;
use super::rights::Rights;

/// The prefix of the keys that hold token records. The rest of a key is the token's name.
pub const TOKENS_PREFIX: &[u8] = b"\x02_tokens/";

/// The stored tokens, and those that are configured for the client port.
#[derive(Debug)]
pub struct Tokens {
    version: u64,
    /// A malformed record admits nobody, but still turns anonymous access off.
    records: Vec<ScanEntry>,
    /// By hash.
    stored: BTreeMap<Vec<u8>, Arc<Rights>>,
    configured: BTreeMap<Vec<u8>, Arc<Rights>>,
}

impl Tokens {
    /// The tokens of the `records` under [`TOKENS_PREFIX`] and of the `configured` ones. `version` tells them from the
    /// node's earlier tokens. Fails with `Invalid` if a configured record is malformed.
    pub fn new(version: u64, records: Vec<ScanEntry>, configured: &[String]) -> Result<Tokens, Failure> {
        let mut tokens = Tokens { version, records, stored: BTreeMap::new(), configured: BTreeMap::new() };
        for stored in &tokens.records {
            let name = printable(&stored.key[TOKENS_PREFIX.len()..]);
            match Record::parse(&stored.entry.value) {
                Ok(record) => drop(tokens.stored.insert(record.hash.clone(), Arc::new(Rights::of(name, &record)))),
                Err(why) => {
                    tracing::warn!("The stored token {name} is malformed ({why}), so no client can use it. Revoke it.");
                }
            }
        }
        for (number, text) in (1..).zip(configured) {
            let record = Record::parse(text.as_bytes())
                .map_err(|why| Failure::invalid(format!("Token {number} under :clients is malformed: {why}.")))?;
            let name = record.name.clone().unwrap_or_else(|| format!("number {number} under :clients"));
            tokens.configured.insert(record.hash.clone(), Arc::new(Rights::of(name, &record)));
        }
        Ok(tokens)
    }

    /// See [`Tokens::new`].
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The rights of the stored token with this `hash`.
    pub fn stored(&self, hash: &[u8]) -> Option<&Rights> {
        self.stored.get(hash).map(Arc::as_ref)
    }

    /// The stored tokens, as an EDN vector that pairs the revision of each with what [`describe`] says of it.
    pub fn describe(&self) -> String {
        let pair = |ScanEntry { key, entry }: &ScanEntry| {
            format!("[{} {}]", entry.modified, describe(&key[TOKENS_PREFIX.len()..], &entry.value))
        };
        format!("[{}]", self.records.iter().map(pair).collect::<String>())
    }

    /// The rights of a client. While there are no tokens, clients on `loopback` have all rights. Fails with `Denied`.
    pub fn authenticate(&self, token: Option<&str>, loopback: bool) -> Result<Arc<Rights>, Failure> {
        let denied = |message| Failure::new(Code::Denied, message);
        if self.records.is_empty() && self.configured.is_empty() {
            let message = "There are no tokens yet, so the server accepts only clients on its own machine. Create one \
                           there with quorate token NAME --admin, or list :tokens under its :clients.";
            return if loopback { Ok(Arc::new(Rights::all("anonymous".into()))) } else { Err(denied(message)) };
        }
        let token = token.ok_or_else(|| denied("The server requires a token. Pass one as :token."))?;
        let hash = digest(&SHA256, token.as_bytes());
        let rights = self.configured.get(hash.as_ref()).or_else(|| self.stored.get(hash.as_ref()));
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
