//! Parses a token record: a flat EDN map, as Clojure's `pr-str` prints it.
//!
//! ```text
//! {:hash "SHA-256 in hex", :admin? false, :read ["raw prefix" ..], :write [..]      since 0.3.0
//!  :read-hex ["typed prefix" ..], :write-hex [..], :groups ["name" ..], :name "configured tokens only"}
//! ```
//!
//! Other keys are ignored, so a new key may only ever add rights. edn-rs cannot be used: it rejects the escapes `\b`
//! and `\f`, which `pr-str` writes, and its recursion is unbounded.

use std::collections::BTreeMap;

use super::key_set::{RAW, TYPED};

/// Never quotes the record.
type Parsed<T> = Result<T, &'static str>;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Record {
    pub hash: Vec<u8>,
    pub name: Option<String>,
    pub admin: bool,
    /// Prefixes of stored keys.
    pub read: Vec<Vec<u8>>,
    pub write: Vec<Vec<u8>>,
    pub groups: Vec<String>,
}

impl Record {
    pub fn parse(record: &[u8]) -> Parsed<Record> {
        let mut fields = Input(std::str::from_utf8(record).map_err(|_| "it is not UTF-8")?).fields()?;
        let hash = fields.text(":hash")?.as_deref().and_then(unhex).filter(|hash| hash.len() == 32);
        Ok(Record {
            hash: hash.ok_or(":hash must be a SHA-256 in hex")?,
            name: fields.text(":name")?,
            admin: fields.flag(":admin?")?,
            read: fields.prefixes(":read", ":read-hex")?,
            write: fields.prefixes(":write", ":write-hex")?,
            groups: fields.texts(":groups")?,
        })
    }
}

fn unhex(text: &str) -> Option<Vec<u8>> {
    let digit = |at: usize| char::from(*text.as_bytes().get(at)?).to_digit(16);
    (0..text.len()).step_by(2).map(|at| Some((digit(at)? * 16 + digit(at + 1)?) as u8)).collect()
}

enum Value {
    Flag(bool),
    Text(String),
    Texts(Vec<String>),
}

struct Fields<'a>(BTreeMap<&'a str, Value>);

impl Fields<'_> {
    fn flag(&mut self, key: &str) -> Parsed<bool> {
        match self.0.remove(key) {
            None => Ok(false),
            Some(Value::Flag(flag)) => Ok(flag),
            Some(_) => Err("expected true or false"),
        }
    }

    fn text(&mut self, key: &str) -> Parsed<Option<String>> {
        match self.0.remove(key) {
            None => Ok(None),
            Some(Value::Text(text)) => Ok(Some(text)),
            Some(_) => Err("expected a string"),
        }
    }

    fn texts(&mut self, key: &str) -> Parsed<Vec<String>> {
        match self.0.remove(key) {
            None => Ok(Vec::new()),
            Some(Value::Texts(texts)) => Ok(texts),
            Some(_) => Err("expected a vector of strings"),
        }
    }

    fn prefixes(&mut self, raw: &str, typed: &str) -> Parsed<Vec<Vec<u8>>> {
        let raw = self.texts(raw)?.into_iter().map(|text| Some([&[RAW], text.as_bytes()].concat()));
        let typed = self.texts(typed)?.into_iter().map(|hex| unhex(&hex).filter(|key| key.starts_with(&[TYPED])));
        raw.chain(typed).collect::<Option<_>>().ok_or("expected a typed prefix in hex")
    }
}

/// The text that is left.
struct Input<'a>(&'a str);

impl<'a> Input<'a> {
    fn fields(mut self) -> Parsed<Fields<'a>> {
        if !self.accept('{') {
            return Err("expected a map");
        }
        let mut fields = BTreeMap::new();
        while !self.accept('}') {
            let key = self.word();
            if !key.starts_with(':') {
                return Err("expected a keyword");
            }
            if fields.insert(key, self.value()?).is_some() {
                return Err("a key occurs twice");
            }
        }
        if self.0.trim_ascii().is_empty() { Ok(Fields(fields)) } else { Err("text follows the map") }
    }

    /// Skips whitespace, and `expected` if it comes next.
    fn accept(&mut self, expected: char) -> bool {
        self.0 = self.0.trim_start_matches(|c: char| c == ',' || c.is_ascii_whitespace());
        self.0.strip_prefix(expected).inspect(|rest| self.0 = rest).is_some()
    }

    fn word(&mut self) -> &'a str {
        let end = self.0.find(|c: char| !c.is_ascii_alphanumeric() && !":-?".contains(c));
        let word;
        (word, self.0) = self.0.split_at(end.unwrap_or(self.0.len()));
        word
    }

    fn value(&mut self) -> Parsed<Value> {
        if self.accept('"') {
            return self.rest_of_string().map(Value::Text);
        }
        if !self.accept('[') {
            return self.word().parse().map(Value::Flag).map_err(|_| "expected a string, a vector, true or false");
        }
        let mut texts = Vec::new();
        while self.accept('"') {
            texts.push(self.rest_of_string()?);
        }
        if self.accept(']') { Ok(Value::Texts(texts)) } else { Err("expected a vector of strings") }
    }

    fn rest_of_string(&mut self) -> Parsed<String> {
        let (mut chars, mut text) = (self.0.chars(), String::new());
        loop {
            text.push(match chars.next().ok_or("a string is not closed")? {
                '"' => break,
                '\\' => chars.next().and_then(unescape).ok_or("a string has an unknown escape")?,
                other => other,
            });
        }
        self.0 = chars.as_str();
        Ok(text)
    }
}

/// The reverse of `clojure.core/char-escape-string`.
fn unescape(escape: char) -> Option<char> {
    match escape {
        '"' | '\\' => Some(escape),
        'n' => Some('\n'),
        'r' => Some('\r'),
        't' => Some('\t'),
        'b' => Some('\x08'),
        'f' => Some('\x0c'),
        _ => None,
    }
}
