//! Names and classifies clients' writes and reads for the audit log. The matches name every variant, so that a new one
//! cannot go unclassified. An operation that HTTP has too goes by its id in the OpenAPI description.

use bytes::Bytes;
use quorate_base::edn::Edn;
use quorate_base::limits::SCAN_BYTES_MAX;
use quorate_session::observer::AuditKind;
use quorate_session::partitions::{end_of, hex};
use quorate_store::kv::op::{Append, LogOp, QueueOp, Read, ScanAnswer, Settlement, Write};

/// A transaction's branch with so many writes is summarized. So many deletes, or values in a page, are a bulk
/// operation. The HTTP server has the same numbers; `quorate.audit-test` compares the two ports.
const MANY: usize = 100;
/// So many writes of any kind do too.
const BULK_WRITES: usize = 1_000;
const KEY_BYTES_SHOWN: usize = 256;

/// The prefix of all keys of queues and logs; see [`quorate_store::kv::layout`].
const QUEUES: &[u8] = b"\x01\x30\x21\x02quorate.queues\0";
/// The prefix of the keys that the library itself lists, such as those of locks and queues.
const INTERNAL: &[u8] = b"\x01\x30\x21\x02quorate.";
/// The first byte of a typed key, in hex.
const TYPED: &str = "01";
/// Ends the range of a typed prefix.
const ESCAPE: u8 = 0xff;

/// What a line of the audit log is about. It holds no value.
#[derive(Clone, Copy)]
pub struct Operation<'a> {
    pub name: &'static str,
    pub kind: AuditKind,
    pub target: Target<'a>,
    /// Its position among the writes of its branch, and so among the results.
    pub position: Option<usize>,
}

#[derive(Clone, Copy)]
pub enum Target<'a> {
    None,
    /// A key or a prefix.
    Key(&'a [u8]),
    /// The name of a queue or log.
    Name(&'a [u8]),
    /// From the first key up to, but not including, the second.
    Range(&'a [u8], &'a [u8]),
    /// The number of writes and of the deletes among them, with their least and greatest key.
    Many(usize, usize, &'a [u8], &'a [u8]),
}

impl<'a> Operation<'a> {
    pub fn new(name: &'static str, kind: AuditKind, target: Target<'a>) -> Operation<'a> {
        Operation { name, kind, target, position: None }
    }

    /// Adds its fields to `entry`. Keys are in hex, since only the host can decode them.
    pub fn describe(&self, entry: Edn) -> Edn {
        let shown = |key: &[u8]| hex(&key[..key.len().min(KEY_BYTES_SHOWN)]);
        let target = |entry: Edn, space: &str, key: &[u8]| {
            entry.text("target", &format!("{space}{}", shown(key))).flag("truncated", key.len() > KEY_BYTES_SHOWN)
        };
        let entry = entry.text("operation", self.name);
        match self.target {
            Target::None => entry,
            Target::Key(key) => target(entry, "", key),
            Target::Name(name) => target(entry, TYPED, name),
            Target::Range(from, to) if is_prefix(from, to) => target(entry, "", from),
            Target::Range(from, to) => target(entry, "", from).text("before", &shown(to)),
            Target::Many(count, deletes, first, last) => target(entry, "", first)
                .text("last", &shown(last))
                .raw("count", count)
                .with((deletes > 0).then_some(deletes), |entry, deletes| entry.raw("deletes", deletes)),
        }
    }
}

fn is_prefix(from: &[u8], to: &[u8]) -> bool {
    matches!(to.strip_prefix(from), Some([ESCAPE])) || end_of(from).as_deref() == Some(to)
}

/// The operations of one branch of a transaction. A summary replaces ordinary writes if there are many.
pub fn of_writes(writes: &[Write]) -> impl Iterator<Item = Operation<'_>> {
    let summary = summary(writes);
    let each = writes
        .iter()
        .enumerate()
        .filter_map(|(position, write)| Some(Operation { position: Some(position), ..of_write(write)? }));
    summary.into_iter().chain(each.filter(move |one| summary.is_none() || one.kind == AuditKind::Administrative))
}

fn summary(writes: &[Write]) -> Option<Operation<'_>> {
    if writes.len() < MANY {
        return None;
    }
    let mut count = 0;
    let mut deletes = 0;
    let mut keys = None;
    for write in writes {
        let Some(operation) = of_write(write) else { continue };
        count += 1;
        deletes += usize::from(matches!(write, Write::Delete { .. }));
        if let Target::Key(key) = operation.target {
            let (first, last) = keys.unwrap_or((key, key));
            keys = Some((key.min(first), key.max(last)));
        }
    }
    let target = keys.map_or(Target::None, |(first, last)| Target::Many(count, deletes, first, last));
    let kind = if deletes >= MANY || count >= BULK_WRITES { AuditKind::Administrative } else { AuditKind::Write };
    (count >= MANY).then_some(Operation::new("runTransaction", kind, target))
}

fn of_write(write: &Write) -> Option<Operation<'_>> {
    let ordinary = AuditKind::Write;
    let always = AuditKind::Administrative;
    let ((name, kind), target) = match write {
        Write::Get { .. } => return None,
        Write::Put { key, .. }
        | Write::PutFor { key, .. }
        | Write::PutKeeping { key, .. }
        | Write::PutAside { key, .. } => (of_key(key, false), Target::Key(key)),
        Write::Delete { key } => (of_key(key, true), Target::Key(key)),
        Write::Add { key, .. } | Write::AddFor { key, .. } => (("addToKey", ordinary), Target::Key(key)),
        Write::Append(Append { prefix, .. }) => (("appendKey", ordinary), Target::Key(prefix)),
        Write::Take { prefix, .. } => (("takeKeys", ordinary), Target::Key(prefix)),
        Write::Declare { prefix } => (("declarePrefix", ordinary), Target::Key(prefix)),
        // The deletion of a shared map or set ends with this.
        Write::Undeclare { prefix } => (("undeclarePrefix", always), Target::Key(prefix)),
        Write::DeleteRange { from, to, .. } => (("deleteKeys", always), Target::Range(from, to)),
        Write::Queue { name, op } => (of_queue(op), Target::Name(name)),
        Write::Log { name, op } => match op {
            LogOp::Append { .. } => (("appendEntry", ordinary), Target::Name(name)),
            LogOp::Refresh { .. } => (("refreshLog", ordinary), Target::Name(name)),
            LogOp::Delete => (("deleteLog", always), Target::Name(name)),
        },
    };
    Some(Operation::new(name, kind, target))
}

/// Clients change options, schedules and readers by writing their keys.
fn of_key(key: &[u8], deletes: bool) -> (&'static str, AuditKind) {
    let name = match key.strip_prefix(QUEUES) {
        Some(rest) if rest.starts_with(b"options\0\x21\x01queue\0") => "setQueueOptions",
        Some(rest) if rest.starts_with(b"options\0\x21\x01log\0") => "setLogOptions",
        Some(rest) if rest.starts_with(b"schedule\0") && deletes => "deleteSchedule",
        Some(rest) if rest.starts_with(b"schedule\0") => "putSchedule",
        Some(rest) if rest.starts_with(b"reader\0") && deletes => "deleteReader",
        _ => return (if deletes { "deleteKey" } else { "putKey" }, AuditKind::Write),
    };
    (name, AuditKind::Administrative)
}

fn of_queue(op: &QueueOp) -> (&'static str, AuditKind) {
    let ordinary = match op {
        QueueOp::Delete => return ("deleteQueue", AuditKind::Administrative),
        QueueOp::Purge => return ("purgeJobs", AuditKind::Administrative),
        QueueOp::Schedule(_) => return ("putSchedule", AuditKind::Administrative),
        QueueOp::RunSchedule(_) => return ("runSchedule", AuditKind::Administrative),
        QueueOp::Refresh => "refreshQueue",
        QueueOp::RetryDead { .. } => "retryDeadLetter",
        QueueOp::Enqueue(_) => "enqueueJob",
        QueueOp::Claim(_) => "takeJob",
        QueueOp::Cancel(_) => "cancelJob",
        QueueOp::Reschedule(..) => "rescheduleJob",
        QueueOp::ReleaseExcept(_) => "releaseJob",
        QueueOp::Settle { settlement, .. } => match settlement {
            Settlement::Done => "acknowledgeJob",
            Settlement::Retry { .. } => "requeueJob",
            Settlement::Dead(_) => "rejectJob",
            Settlement::Release | Settlement::Postpone(_) | Settlement::Skip { .. } => "releaseJob",
            Settlement::Lease(_) | Settlement::LeaseTo(..) => "leaseJob",
        },
    };
    (ordinary, AuditKind::Write)
}

/// The name and the target of `read`.
pub fn of_read(read: &Read) -> (&'static str, Target<'_>) {
    match read {
        Read::Get { key } => ("getKey", Target::Key(key)),
        Read::Expiry { key } => ("getExpiry", Target::Key(key)),
        Read::Scan { prefix, .. } | Read::Declared { prefix, .. } => ("listKeys", Target::Key(prefix)),
        Read::Count { prefix } | Read::Total { prefix } => ("countKeys", Target::Key(prefix)),
        Read::Walk { from, to, .. } => ("listKeys", Target::Range(from, to)),
        Read::Next { .. } | Read::End { .. } => ("listKeys", Target::None),
        Read::Session { .. } => ("getSession", Target::None),
    }
}

/// Whether `read` begins to fetch the values of a whole keyspace, whose prefix is one byte.
pub fn is_export(read: &Read) -> bool {
    match read {
        Read::Scan { prefix, after, keys_only, .. } => prefix.len() <= 1 && after.is_none() && !keys_only,
        Read::Walk { from, to, .. } => from.len() <= 1 && to.len() <= 1,
        _ => false,
    }
}

/// Whether `read` begins to fetch the values of a program's own keys, and its first `page` is large.
pub fn is_bulk_read(read: &Read, page: &Bytes) -> bool {
    let (Read::Scan { prefix: from, after: None, keys_only: false, .. } | Read::Walk { from, .. }) = read else {
        return false;
    };
    !from.starts_with(INTERNAL) && (ScanAnswer::count(page) >= MANY || page.len() >= SCAN_BYTES_MAX / 2)
}
