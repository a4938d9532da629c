//! Parses a token record: a flat EDN map, as Clojure's `pr-str` prints it.
//!
//! ```text
//! {:hash "SHA-256 in hex", :admin? false, :read ["raw prefix" ..], :write [..]                   since 0.3.0
//!  :read-hex ["typed prefix" ..], :write-hex [..], :groups ["name" ..], :name "if configured"    since 0.4.0
//!  :read-keys ["raw prefix" ..], :write-keys [..], :lock-prefixes ["text" ..], :metrics? true    since 0.5.0
//!  :produce-hex ["prefix of a queue or log" ..], :consume-hex [..], :administer-hex [..]
//!  :query? true, :submit? true, :query-groups ["name" ..], :submit-groups [..]}                  since 0.7.0
//! ```
//!
//! Only the JVM can encode typed keys and names, so `quorate.impl.tokens` writes them in hex, and once more as EDN for
//! listings. Other keys are ignored, so a new key may only ever add rights, and its value must have one of these forms.
//! edn-rs cannot be used: it rejects the escapes `\b` and `\f`, which `pr-str` writes, and its recursion is unbounded.

use std::collections::BTreeMap;

use super::key_set::TYPED;
use super::roles::Channel;

/// Never quotes the record.
type Parsed<T> = Result<T, &'static str>;

/// The fields that grant something as text, as typed prefixes, and as queues or logs.
const TEXTS: [&str; 8] =
    [":read", ":write", ":read-keys", ":write-keys", ":lock-prefixes", ":groups", ":query-groups", ":submit-groups"];
const PREFIXES: [&str; 2] = [":read-hex", ":write-hex"];
const CHANNELS: [&str; 3] = [":produce-hex", ":consume-hex", ":administer-hex"];
/// The fields that only say what the ones in hex mean, and so cannot make a record malformed.
const LABELS: [&str; 12] = [
    ":read-edn",
    ":write-edn",
    ":data",
    ":locks",
    ":queues",
    ":produce-queues",
    ":consume-queues",
    ":administer-queues",
    ":logs",
    ":produce-logs",
    ":consume-logs",
    ":administer-logs",
];

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Record {
    pub hash: Vec<u8>,
    pub name: Option<String>,
    pub admin: bool,
    pub metrics: bool,
    /// For the root group's state machine, like `submit`.
    pub query: bool,
    pub submit: bool,
    /// The known fields that hold a vector.
    pub lists: BTreeMap<&'static str, Vec<String>>,
}

impl Record {
    pub fn parse(record: &[u8]) -> Parsed<Record> {
        let mut fields = Input(std::str::from_utf8(record).map_err(|_| "it is not UTF-8")?).fields()?;
        let hash = fields.text(":hash")?.as_deref().and_then(unhex).filter(|hash| hash.len() == 32);
        let mut record = Record {
            hash: hash.ok_or(":hash must be a SHA-256 in hex")?,
            name: fields.text(":name")?,
            admin: fields.flag(":admin?")?,
            metrics: fields.flag(":metrics?")?,
            query: fields.flag(":query?")?,
            submit: fields.flag(":submit?")?,
            lists: BTreeMap::new(),
        };
        for key in TEXTS.into_iter().chain(PREFIXES).chain(CHANNELS) {
            record.lists.extend(fields.texts(key)?.map(|texts| (key, texts)));
        }
        record.lists.extend(LABELS.into_iter().filter_map(|key| Some((key, fields.texts(key).ok()??))));
        let all = |keys: &[&str], valid: fn(Vec<u8>) -> bool| {
            keys.iter().flat_map(|key| record.texts(key)).all(|hex| unhex(hex).is_some_and(valid))
        };
        if !all(&PREFIXES, |prefix| prefix.starts_with(&[TYPED])) {
            return Err("expected a typed prefix in hex");
        }
        if !all(&CHANNELS, |prefix| Channel::of(&prefix).is_some()) {
            return Err("expected the prefix of a queue or log in hex");
        }
        Ok(record)
    }

    /// The elements of the field `key`.
    pub fn texts(&self, key: &str) -> &[String] {
        self.lists.get(key).map_or(&[], Vec::as_slice)
    }

    /// The elements of a field in hex.
    pub fn decoded(&self, key: &str) -> Vec<Vec<u8>> {
        self.texts(key).iter().filter_map(|hex| unhex(hex)).collect()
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

    fn texts(&mut self, key: &str) -> Parsed<Option<Vec<String>>> {
        match self.0.remove(key) {
            None => Ok(None),
            Some(Value::Texts(texts)) => Ok(Some(texts)),
            Some(_) => Err("expected a vector of strings"),
        }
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
        let mut chars = self.0.chars();
        let mut text = String::new();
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
