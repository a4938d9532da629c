//! Describes a token for listings: its fields, and in words what it can really do.

use quorate_base::edn::Edn;

use super::key_set::Range;
use super::questions::{LOG_PATHS, QUEUE_PATHS};
use super::record::Record;
use super::rights::{LOCKS, QUEUES, Right, Rights};
use crate::partitions::hex;

/// Fields that hold names or typed prefixes as EDN, with what they allow. `{}` stands for those.
const NAMED: [(&str, &str); 12] = [
    (":read-edn", "Read the typed keys under {}."),
    (":write-edn", "Write the typed keys under {}."),
    (":data", "Read and write the shared data {}."),
    (":locks", "Use the lock {}."),
    (":queues", "Produce for, consume from and administer the queue {}."),
    (":produce-queues", "Enqueue jobs in the queue {}, and replace waiting ones by their id."),
    (":consume-queues", "Read, take and finish the jobs and dead letters of the queue {}."),
    (":administer-queues", "Read, enqueue, schedule and remove the jobs of the queue {}, and configure or delete it."),
    (":logs", "Produce for, consume from and administer the log {}."),
    (":produce-logs", "Append to the log {}."),
    (":consume-logs", "Read the log {}, and move or remove any of its readers. Unless it has :keep, that trims it."),
    (":administer-logs", "Read, trim, configure and delete the log {}, and move or remove its readers."),
];

const EMPTY_PREFIX: &str = "Over HTTP, the raw prefix \"\" also grants every queue and log whose name is a string. To \
                            grant only keys, use --read-keys and --write-keys (read_keys and write_keys in JSON).";
const RESERVED_PREFIX: &str = "Raw keys that start with _ are reserved, so a grant to them allows nothing.";

/// The token that is stored under `name`, as an EDN map of `:name`, the known fields of its `record`, and `:allows` and
/// `:warnings`, which are vectors of sentences. A malformed record has `:malformed? true` and no `:hash`.
pub fn describe(name: &[u8], record: &[u8]) -> String {
    let edn = Edn::map().text("name", &printable(name));
    let record = match Record::parse(record) {
        Ok(record) => record,
        Err(why) => {
            let warning = format!("The record is malformed ({why}), so nobody can use it. Revoke it.");
            return edn.raw("admin?", false).flag("malformed?", true).texts("warnings", &[warning]).end();
        }
    };
    let edn = record.lists.iter().fold(edn, |edn, (key, texts)| edn.texts(key.trim_start_matches(':'), texts));
    edn.text("hash", &hex(&record.hash))
        .raw("admin?", record.admin)
        .flag("metrics?", record.metrics)
        .flag("query?", record.query)
        .flag("submit?", record.submit)
        .texts("allows", &allows(&record))
        .texts("warnings", &warnings(&record))
        .end()
}

/// A name that fits into a message, and into a path that revokes the token. Only a member that writes the key itself
/// can choose one that needs escapes.
pub(super) fn printable(name: &[u8]) -> String {
    if matches!(name, b"" | b"." | b"..") {
        return format!("%{}", name.escape_ascii());
    }
    let escape = |byte: &u8| match byte {
        b'!'..=b'~' if !b"%/\\".contains(byte) => char::from(*byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    name.iter().map(escape).collect()
}

fn warnings(record: &Record) -> Vec<String> {
    let mut lines = Vec::new();
    let texts = |keys: [&'static str; 2]| keys.into_iter().flat_map(|key| record.texts(key)).filter(|_| !record.admin);
    for prefix in texts([":read", ":write"]) {
        // A prefix that spells out `_queues/` or `_logs/` is no accident.
        let reaches = |root: &str| root.starts_with(prefix.as_str()) && root != prefix;
        if prefix.is_empty() {
            lines.push(EMPTY_PREFIX.to_owned());
        } else if reaches(QUEUE_PATHS) || reaches(LOG_PATHS) {
            lines.push(format!("Over HTTP, the raw prefix {prefix:?} grants queues or logs of any string name."));
        }
    }
    if texts([":read-keys", ":write-keys"]).any(|prefix| prefix.starts_with('_')) {
        lines.push(RESERVED_PREFIX.to_owned());
    }
    lines.sort();
    lines.dedup();
    lines
}

fn allows(record: &Record) -> Vec<String> {
    if record.admin {
        return vec!["Do everything, including managing members, backups and tokens.".into()];
    }
    let rights = Rights::of(String::new(), record);
    let mut lines = Vec::new();
    for (right, verb, wide, narrow, powers) in [
        (Right::Read, "Read", ":read", ":read-keys", "read the payloads of"),
        (Right::Write, "Write", ":write", ":write-keys", "write to, take from, configure and delete"),
    ] {
        let prefixes = record.texts(wide).iter().chain(record.texts(narrow)).filter(|prefix| !prefix.starts_with('_'));
        let keys = matching(prefixes.map(String::as_str), "all raw keys", "the raw keys that start with");
        lines.extend(keys.map(|keys| format!("{verb} {keys}.")));
        for (root, nouns) in [(QUEUE_PATHS, "queues"), (LOG_PATHS, "logs")] {
            let names = record.texts(wide).iter().filter_map(|prefix| match root.starts_with(prefix.as_str()) {
                true => Some(""),
                false => prefix.strip_prefix(root),
            });
            let all = format!("all {nouns} whose names are strings");
            let reached = matching(names, &all, &format!("the {nouns} whose names start with"));
            lines.extend(reached.map(|reached| format!("Over HTTP, {powers} {reached}.")));
        }
        if rights.keys(right).covers(&Range::under(QUEUES)) {
            lines.push(format!("Through their typed keys, {powers} all queues and logs."));
        }
        if rights.keys(right).covers(&Range::under(LOCKS)) {
            lines.push(format!("{verb} all locks, which are stored under typed keys."));
        }
    }
    for (key, sentence) in NAMED {
        lines.extend(record.texts(key).iter().map(|name| match (key, name.as_str()) {
            (":read-edn" | ":write-edn", "nil") => sentence.replace("the typed keys under {}", "all typed keys"),
            (":locks", name) if name.starts_with('[') => {
                format!("Use the lock {name}, and those that extend its name.")
            }
            _ => sentence.replace("{}", name),
        }));
    }
    let prefixes = record.texts(":lock-prefixes").iter().map(String::as_str);
    let locks = matching(prefixes, "all locks whose names are strings", "the locks whose names start with");
    lines.extend(locks.map(|locks| format!("Use {locks}.")));
    lines.extend(record.texts(":groups").iter().map(|group| format!("Do everything in the group {group:?}.")));
    for (root, groups, verb) in
        [(record.query, ":query-groups", "Query"), (record.submit, ":submit-groups", "Submit any entry to")]
    {
        lines.extend(root.then(|| format!("{verb} the root group's state machine.")));
        let named = record.texts(groups).iter();
        lines.extend(named.map(|group| format!("{verb} the state machine of the group {group:?}.")));
    }
    lines.push(match record.metrics {
        true => "See the cluster's status and metrics, including those of all queues and logs.".into(),
        false => "See the cluster's status and metrics, without those of queues and logs that it may not read.".into(),
    });
    lines
}

/// The words for what `prefixes` match: `all` if one is empty, otherwise `some` and their list.
fn matching<'a>(prefixes: impl Iterator<Item = &'a str>, all: &str, some: &str) -> Option<String> {
    let prefixes: Vec<&str> = prefixes.collect();
    if prefixes.contains(&"") {
        return Some(all.into());
    }
    let quoted: Vec<String> = prefixes.iter().map(|prefix| format!("{prefix:?}")).collect();
    (!quoted.is_empty()).then(|| format!("{some} {}", quoted.join(" or ")))
}
