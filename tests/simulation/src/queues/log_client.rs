//! A producer, reader and administrator of one log.

use bytes::{Buf, Bytes};
use quorate_engine::kv::layout::{Log, Place, integer};
use quorate_engine::kv::op::{Append, Condition, Guard, LogOp, Read, ScanAnswer, ScanEntry, Txn, TxnOutcome, Write};
use quorate_linear::rng::Rng;

use super::clients::Request;
use super::random_options;

/// The limits come first, so that retention can be left out.
const OPTIONS: [(&str, u64, u64); 6] = [
    (":limit-count", 5, 60),
    (":limit-bytes", 500, 6_000),
    (":limit-heft", 20, 300),
    (":keep-count", 0, 30),
    (":keep-bytes", 0, 3_000),
    (":keep-ms", 0, 2_000),
];
const LIMITS: usize = 3;
const START: &str = "\u{1}{:at nil, :seen {:count 0, :bytes 0, :weight 0}}";

pub struct LogClient {
    log: Log<'static>,
    /// The key of its reader's position.
    reader: Bytes,
    /// The create revision of that key, which guards commits.
    registered: Option<u64>,
    /// The last entry read. A new process reads from the start, so positions also move backwards.
    last: Option<ScanEntry>,
}

impl LogClient {
    pub fn new(name: &'static [u8], host: usize) -> LogClient {
        let log = Log(name);
        LogClient { log, reader: log.reader(&integer(host as u64)).into(), registered: None, last: None }
    }

    /// The next request. `value` is unique.
    pub fn request(&self, rng: &mut Rng, value: Bytes) -> Request {
        let on = |op| Write::Log { name: self.log.0.into(), op };
        let refresh = |create| on(LogOp::Refresh { create, options: Bytes::new() });
        let fields = if rng.chance(50) { &OPTIONS[..LIMITS] } else { &OPTIONS[..] };
        let options = random_options(rng, fields);
        let prefix = Bytes::from(self.log.prefix());
        let mut guards = Vec::new();
        let mut commit = |condition, value, create| {
            guards.push(Guard { key: self.reader.clone(), condition });
            vec![Write::Put { key: self.reader.clone(), value }, refresh(create)]
        };
        let writes = match (rng.below(400), self.registered, self.position()) {
            (0, ..) => vec![on(LogOp::Delete)],
            (1..5, ..) => vec![Write::Put { key: self.log.options().into(), value: options }, refresh(true)],
            (5..15, ..) => vec![Write::Delete { key: self.log.reader(&integer(rng.below(7))).into() }, refresh(false)],
            (15..60, ..) => {
                // As 0.3.0 appends, which stores no options.
                guards.push(Guard { key: self.log.options().into(), condition: Condition::Absent });
                let append = Append { prefix: prefix.clone(), end: "\0".into(), value, weight: 1, aside: None };
                vec![Write::Declare { prefix }, Write::Append(append)]
            }
            (60..200, ..) => vec![on(LogOp::Append { options, weight: rng.below(10), value })],
            (_, None, _) => commit(Condition::Absent, START.into(), true),
            (200..290, Some(created), Some(position)) => commit(Condition::CreateRevision(created), position, false),
            _ => {
                let after = self.last.as_ref().map(|last| last.key.clone());
                return Request::Scan(Read::Scan { prefix, after, limit: 8, keys_only: false });
            }
        };
        Request::Write(Txn { guards, writes, else_writes: Vec::new() })
    }

    fn position(&self) -> Option<Bytes> {
        let last = self.last.as_ref()?;
        let Place { revision, position, .. } = Place::parse(&last.key[self.log.prefix().len()..])?;
        let mut sums = last.entry.value.get(5..29)?;
        let [count, bytes, weight] = [(); 3].map(|()| sums.get_u64_le());
        let seen = format!("{{:count {count}, :bytes {bytes}, :weight {weight}}}");
        Some(format!("\u{1}{{:at [{revision} {position}], :seen {seen}}}").into())
    }

    pub fn read(&mut self, page: ScanAnswer) {
        // The page may end with entries of the log whose name starts with this one's.
        let start = self.log.prefix().len();
        let last = page.entries.into_iter().rfind(|entry| Place::parse(&entry.key[start..]).is_some());
        self.last = last.or(self.last.take());
    }

    pub fn learn(&mut self, txn: &Txn, outcome: TxnOutcome) {
        if txn.guards.first().is_none_or(|guard| guard.key != self.reader) {
            return;
        }
        match outcome.failed {
            Some(failed) => (self.registered, self.last) = (failed.found.map(|found| found.create), None),
            None => self.registered = self.registered.or(Some(outcome.revision)),
        }
    }
}
