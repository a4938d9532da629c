//! The tables of the report, in Markdown.

use std::collections::BTreeSet;
use std::fmt::Write;

use serde_json::Value;

use super::read::Found;
use super::stats::{Group, Spread, groups, ratio};
use crate::row::{Row, Versus};

/// A plot.
pub struct Picture {
    /// Its part of the benchmark; empty for none.
    pub part: String,
    /// The file's name, beside the report.
    pub file: String,
    /// What it shows.
    pub title: String,
}

/// The order of the parts in the report. Other parts follow.
const ORDER: [&str; 12] = [
    "peers",
    "floor",
    "engine",
    "durability",
    "clojure",
    "codec",
    "bridge",
    "http",
    "reads",
    "pauses",
    "recovery",
    "growth",
];
/// The system that the peers are compared with.
const BASE: &str = "quorate engine";
/// The same engine, driven from Clojure.
const CLOJURE: &str = "quorate clojure";
/// Facts about a single run, which the summary leaves out.
const OF_ONE_RUN: [&str; 3] = ["began", "disk", "load at start"];

/// A table whose empty columns are left out.
struct Table {
    head: Vec<String>,
    lines: Vec<Vec<String>>,
}

impl Table {
    fn new(head: &[&str]) -> Table {
        Table { head: head.iter().map(|name| name.to_string()).collect(), lines: Vec::new() }
    }

    fn text(&self) -> String {
        if self.lines.is_empty() {
            return String::new();
        }
        let kept: Vec<usize> =
            (0..self.head.len()).filter(|at| self.lines.iter().any(|line| !line[*at].is_empty())).collect();
        let line = |cells: &[String]| {
            let cells: Vec<String> = kept.iter().map(|at| cells[*at].replace('|', "\\|")).collect();
            format!("| {} |\n", cells.join(" | "))
        };
        let ruler: String = kept.iter().map(|_| "---|").collect();
        let body: String = self.lines.iter().map(|cells| line(cells)).collect();
        format!("{}|{ruler}\n{body}\n", line(&self.head))
    }
}

/// The whole report.
pub fn report(found: &Found, pictures: &[Picture]) -> String {
    let mut out = String::from("# Benchmark report\n\n");
    out += &facts(&found.rows, &[]);
    out += &parts_run(&found.rows);
    if !found.malformed.is_empty() {
        out += "## Invalid lines\n\n";
        found.malformed.iter().for_each(|sentence| writeln!(out, "- {sentence}").unwrap_or_default());
        out += "\n";
    }
    out += "Each figure is the median of all rounds, with minimum and maximum in parentheses.\n\n";
    for part in parts(&found.rows) {
        out += &section(found, part, pictures);
    }
    out
}

/// The machine, and engine and Clojure API compared with the peers.
pub fn summary(rows: &[Row]) -> String {
    let peers = groups(rows, "peers");
    [facts(rows, &OF_ONE_RUN), rates(&peers), over_peers(&peers)].concat()
}

/// The tables of the parts that the latest run measured.
pub fn latest(found: &Found) -> String {
    let parts = parts(&found.rows).into_iter().filter(|part| !found.earlier.iter().any(|earlier| earlier == part));
    parts.map(|part| section(found, part, &[])).collect()
}

/// The parts that have rows, in order.
pub fn parts(rows: &[Row]) -> Vec<&str> {
    let there: BTreeSet<&str> = rows.iter().map(|row| row.part.as_str()).collect();
    let others = there.iter().filter(|part| !ORDER.contains(part) && !["machine", "status"].contains(part));
    ORDER.iter().filter(|part| there.contains(*part)).chain(others).copied().collect()
}

fn facts(rows: &[Row], left_out: &[&str]) -> String {
    let mut table = Table::new(&["machine", ""]);
    let all = rows.iter().filter(|row| row.part == "machine").flat_map(|row| &row.more);
    let all = all.filter(|(name, _)| !left_out.contains(&name.as_str()));
    table.lines = all.filter_map(|(name, value)| Some(vec![name.clone(), plain(value)?])).collect();
    table.text()
}

fn parts_run(rows: &[Row]) -> String {
    let mut table = Table::new(&["part", "seconds", "outcome"]);
    for row in rows.iter().filter(|row| row.part == "status") {
        let seconds = row.seconds.map_or_else(String::new, |seconds| format!("{seconds:.0}"));
        table.lines.push(vec![
            row.variant.clone(),
            seconds,
            row.more.get("outcome").and_then(plain).unwrap_or_default(),
        ]);
    }
    table.text()
}

fn section(found: &Found, part: &str, pictures: &[Picture]) -> String {
    let mut out = format!("## {part}\n\n");
    if found.earlier.iter().any(|earlier| earlier == part) {
        out += "Of an earlier run: these rows are older than the description of the machine above.\n\n";
    }
    let groups = groups(&found.rows, part);
    out += &rates(&groups);
    out += &if part == "peers" { over_peers(&groups) } else { ratios(&groups) };
    out += &details(&groups);
    for picture in pictures.iter().filter(|picture| picture.part == part) {
        writeln!(out, "![{}]({})\n", picture.title, picture.file).unwrap_or_default();
    }
    out
}

/// A group's name, without its N.
pub fn label(row: &Row) -> String {
    let bytes = row.bytes.map_or_else(String::new, |bytes| format!(", {}", size(bytes)));
    format!("{}, {}{bytes}", row.system, row.variant)
}

/// Bytes for a person.
fn size(bytes: u64) -> String {
    match bytes {
        bytes if bytes >= 1 << 20 && bytes % (1 << 20) == 0 => format!("{} MiB", bytes >> 20),
        bytes if bytes >= 1 << 10 && bytes % (1 << 10) == 0 => format!("{} KiB", bytes >> 10),
        bytes => format!("{bytes} B"),
    }
}

/// The different N of groups that have a rate.
fn numbers(groups: &[Group]) -> Vec<u64> {
    let all: BTreeSet<u64> =
        groups.iter().filter(|group| group.head().ops_per_s.is_some()).filter_map(|group| group.head().n).collect();
    all.into_iter().collect()
}

/// The labels of groups that have a rate at some N, in order.
fn labels(groups: &[Group]) -> Vec<String> {
    let mut labels: Vec<String> = Vec::new();
    for group in groups.iter().filter(|group| group.head().n.is_some() && group.head().ops_per_s.is_some()) {
        let label = label(group.head());
        if !labels.contains(&label) {
            labels.push(label);
        }
    }
    labels
}

/// A table with a column for each N.
fn by_n(groups: &[Group], title: &str, labels: Vec<String>, cell: impl Fn(&Group) -> Option<String>) -> String {
    let numbers = numbers(groups);
    let head: Vec<String> = numbers.iter().map(|n| format!("N = {n}")).collect();
    let mut table = Table::new(&[title]);
    table.head.extend(head);
    for of in labels {
        let at = |n: &u64| {
            let group = groups.iter().find(|group| group.head().n == Some(*n) && label(group.head()) == of);
            group.and_then(&cell).unwrap_or_default()
        };
        let cells: Vec<String> = numbers.iter().map(at).collect();
        if cells.iter().any(|cell| !cell.is_empty()) {
            table.lines.push([vec![of], cells].concat());
        }
    }
    table.text()
}

fn rates(groups: &[Group]) -> String {
    by_n(groups, "operations a second", labels(groups), |group| Some(spread(&group.spread(|row| row.ops_per_s)?)))
}

/// The comparisons that the rows ask for with [`Row::versus`].
fn ratios(groups: &[Group]) -> String {
    let line = |group: &Group, versus: &Versus| {
        let head = group.head();
        let system = versus.system.as_ref().unwrap_or(&head.system);
        let variant = versus.variant.as_ref().unwrap_or(&head.variant);
        let named = |row: &Row| (&row.system, &row.variant, row.n, row.bytes) == (system, variant, head.n, head.bytes);
        let other = groups.iter().find(|other| named(other.head()) && !named(head))?;
        let ratio = ratio(group, other, Row::figure)?;
        let n = head.n.map_or_else(String::new, |n| n.to_string());
        Some(vec![label(head), label(other.head()), n, number(ratio.of_medians), spread(&ratio.by_round)])
    };
    let mut table = Table::new(&["this", "÷ that", "N", "ratio of the medians", "ratio per round"]);
    for group in groups {
        table.lines.extend(group.head().versus.iter().filter_map(|versus| line(group, versus)));
    }
    table.text()
}

/// The peers have too many ratios for [`ratios`]. These show the ratio of the medians, with the range of the rounds.
fn over_peers(groups: &[Group]) -> String {
    over(groups, "engine ÷ this", BASE) + &over(groups, "Clojure ÷ this", CLOJURE)
}

/// The rate of `ours` divided by that of each peer, with the same entries and at the same N.
fn over(groups: &[Group], title: &str, ours: &str) -> String {
    let is_peer = |group: &&Group| ![BASE, CLOJURE].contains(&group.head().system.as_str());
    let peers: Vec<Group> = groups.iter().filter(is_peer).cloned().collect();
    by_n(groups, title, labels(&peers), |group| {
        let peer = group.head();
        let is_above = |row: &Row| row.system == ours && (row.n, &row.variant) == (peer.n, &peer.variant);
        let above = groups.iter().find(|above| is_above(above.head()))?;
        let ratio = ratio(above, group, |row| row.ops_per_s)?;
        Some(format!("{:.2} × ({:.2}–{:.2})", ratio.of_medians, ratio.by_round.least, ratio.by_round.most))
    })
}

fn details(groups: &[Group]) -> String {
    let head =
        ["what", "N", "rounds", "value", "operations/s", "seconds", "p50 µs", "p99 µs", "p99.9 µs", "max µs", "more"];
    let mut table = Table::new(&head);
    for group in groups {
        let head = group.head();
        let figure = |of: fn(&Row) -> Option<f64>| group.spread(of).map_or_else(String::new, |all| spread(&all));
        // Rates by N have their own table.
        let tabled = head.n.is_some() && head.ops_per_s.is_some();
        let untabled = |text: String| if tabled { String::new() } else { text };
        table.lines.push(vec![
            label(head),
            head.n.map_or_else(String::new, |n| n.to_string()),
            group.rows.len().to_string(),
            format!("{} {}", figure(|row| row.value), head.unit).trim().into(),
            untabled(figure(|row| row.ops_per_s)),
            untabled(figure(|row| row.seconds)),
            figure(|row| row.p50_us),
            figure(|row| row.p99_us),
            figure(|row| row.p999_us),
            figure(|row| row.max_us),
            more(group),
        ]);
    }
    table.text()
}

/// The other figures: medians of numbers, the first of other values.
fn more(group: &Group) -> String {
    let names = group.head().more.keys();
    let all = names.filter_map(|name| match group.spread(|row| row.extra(name)) {
        Some(all) => Some(format!("{} {}", name.replace('_', " "), spread(&all))),
        None => Some(format!("{} {}", name.replace('_', " "), plain(&group.head().more[name])?)),
    });
    all.collect::<Vec<_>>().join("; ")
}

/// A value as text; `None` for null, arrays, and objects without numbers.
fn plain(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Object(parts) => {
            let parts: Vec<String> =
                parts.iter().filter_map(|(name, value)| value.as_f64().map(|_| format!("{name} {value}"))).collect();
            (!parts.is_empty()).then(|| parts.join(", "))
        }
        Value::Null | Value::Array(_) => None,
    }
}

/// A median, with minimum and maximum if they differ.
fn spread(all: &Spread) -> String {
    let [median, least, most] = [all.median, all.least, all.most].map(number);
    if least == most { median } else { format!("{median} ({least}–{most})") }
}

/// A number with thousands separators and about three significant digits.
pub fn number(number: f64) -> String {
    let decimals = match number.abs() {
        size if size >= 100.0 || size == size.trunc() => 0,
        size if size >= 10.0 => 1,
        size if size >= 1.0 => 2,
        _ => 4,
    };
    let text = format!("{number:.decimals$}");
    let (whole, rest) =
        text.split_once('.').map_or((text.as_str(), String::new()), |(whole, rest)| (whole, format!(".{rest}")));
    let (sign, digits) = whole.strip_prefix('-').map_or(("", whole), |digits| ("-", digits));
    let grouped: Vec<&str> =
        digits.as_bytes().rchunks(3).rev().filter_map(|chunk| std::str::from_utf8(chunk).ok()).collect();
    format!("{sign}{}{rest}", grouped.join(","))
}
