//! Tests the report with given rows: exact medians and ratios, and messages about invalid lines.

use std::path::Path;

use super::stats::{Spread, groups, ratio};
use super::{read, run, tables};
use crate::row::{Row, Sink};

/// Rows of a part in its file in `dir`.
fn put(dir: &Path, part: &'static str, rows: Vec<Row>) {
    let mut sink = Sink::open(dir, part).unwrap();
    rows.into_iter().for_each(|row| sink.write(row).unwrap());
}

/// Rates of a system at one N, one a round.
fn rates(system: &str, variant: &str, n: usize, rates: &[f64]) -> Vec<Row> {
    let row = |(at, rate): (usize, &f64)| Row {
        ops_per_s: Some(*rate),
        ..Row::new(system, variant).n(n).bytes(128).round(at + 1)
    };
    rates.iter().enumerate().map(row).collect()
}

#[test]
fn medians_are_those_in_the_middle() {
    let spread = Spread::of([5.0, 1.0, 3.0]).unwrap();
    assert_eq!((spread.median, spread.least, spread.most), (3.0, 1.0, 5.0));
    assert_eq!(Spread::of([4.0, 1.0, 2.0, 10.0]).unwrap().median, 3.0);
    assert_eq!(Spread::of([]), None);
}

#[test]
fn a_ratio_is_that_of_the_medians_and_its_spread_that_of_the_rounds() {
    let mut rows = rates("one", "v", 1, &[100.0, 300.0, 200.0]);
    rows.extend(rates("other", "v", 1, &[50.0, 100.0, 200.0]));
    let groups = groups(&rows, "");
    let ratio = ratio(&groups[0], &groups[1], |row| row.ops_per_s).unwrap();
    assert_eq!((ratio.of_medians, ratio.by_round.least, ratio.by_round.most), (2.0, 1.0, 3.0));
}

#[test]
fn rows_of_different_sizes_or_numbers_are_not_thrown_together() {
    let mut rows = rates("s", "v", 1, &[1.0]);
    rows.extend(rates("s", "v", 16, &[1.0]));
    rows.extend(rates("s", "w", 1, &[1.0]));
    rows.push(Row { bytes: Some(1024), ..rates("s", "v", 1, &[1.0]).swap_remove(0) });
    assert_eq!(groups(&rows, "").len(), 4);
    assert_eq!(groups(&rows, "another").len(), 0);
}

#[test]
fn a_row_is_compared_with_the_rows_that_it_names() {
    let dir = tempfile::tempdir().unwrap();
    let ours = rates("one", "put", 1, &[100.0, 300.0, 200.0]).into_iter();
    let mut rows = Vec::from_iter(ours.map(|row| row.versus_system("other").versus_system("absent")));
    rows.extend(rates("other", "put", 16, &[1.0, 1.0, 1.0]));
    rows.extend(rates("other", "put", 1, &[25.0, 100.0, 200.0]));
    let size = |variant, mib| Row::new("one", variant).seconds(9.0).value(mib, "MiB").versus_variant("before");
    put(dir.path(), "store", [rows, vec![size("before", 80.0), size("after", 20.0)]].concat());
    let text = tables::latest(&read::all(dir.path()).unwrap());
    let ratios = "| one, put, 128 B | other, put, 128 B | 1 | 2 | 3 (1–4) |\n\
                  | one, after | one, before |  | 0.2500 | 0.2500 |\n\n";
    assert!(text.contains(&format!("---|\n{ratios}")) && text.contains("| 20 MiB |"), "{text}");
}

#[test]
fn rates_at_one_concurrency_become_bars() {
    let dir = tempfile::tempdir().unwrap();
    put(dir.path(), "ycsb", [rates("sled", "A", 8, &[6_812.0]), rates("etcd", "A", 8, &[1_710.0])].concat());
    run(dir.path(), None).unwrap();
    let svg = std::fs::read_to_string(dir.path().join("ycsb-throughput.svg")).unwrap();
    assert!(["width=\"440\"", "width=\"110\"", "6,812", "etcd, A"].iter().all(|text| svg.contains(text)), "{svg}");
}

#[test]
fn the_report_has_every_figure_and_the_plots_are_there() {
    let dir = tempfile::tempdir().unwrap();
    let mut rows = rates("quorate engine", "bytes", 1, &[2_000.0, 2_100.0, 1_950.0]);
    rows.extend(rates("quorate engine", "bytes", 64, &[86_224.0, 90_000.0, 80_000.0]));
    rows.extend(rates("Aeron Cluster", "bytes", 64, &[50_000.0, 45_000.0, 40_000.0]));
    rows.iter_mut().for_each(|row| (row.p50_us, row.p99_us) = (Some(10.0), Some(20.0)));
    put(dir.path(), "peers", rows);
    let timeline = serde_json::json!({"label": "MiB", "series": {"memory": [[0, 1], [1.5, 2]], "odd": [["x", 1]]}});
    put(dir.path(), "growth", vec![Row::new("quorate engine", "log").seconds(1.5).more("timeline", timeline)]);
    put(dir.path(), "machine", vec![Row::new("machine", "facts").more("cores", 2).more("disk", "vda")]);
    put(dir.path(), "status", vec![Row::new("make bench", "codec").seconds(3.2).more("outcome", "missing")]);
    run(dir.path(), None).unwrap();
    let text = std::fs::read_to_string(dir.path().join("report.md")).unwrap();
    for line in [
        "| quorate engine, bytes, 128 B | 2,000 (1,950–2,100) | 86,224 (80,000–90,000) |",
        "| Aeron Cluster, bytes, 128 B | 1.92 × (1.72–2.00) |",
        "| cores | 2 |",
        "| codec | 3 | missing |",
        "| quorate engine, log | 1 | 1.50 |",
    ] {
        assert!(text.contains(line), "{line} is not in\n{text}");
    }
    for file in ["peers-throughput.svg", "peers-latency.svg", "growth-timeline-1.svg"] {
        assert!(text.contains(&format!("({file})")), "{file} is not shown in\n{text}");
        let svg = std::fs::read_to_string(dir.path().join(file)).unwrap();
        assert!(svg.contains("</svg>") && svg.contains("<polyline"), "{file} shows nothing");
    }
    assert!(!dir.path().join("growth-throughput.svg").exists(), "there is nothing to show");
}

#[test]
fn a_line_that_is_no_row_is_named_with_its_file_and_number_and_the_rest_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    put(dir.path(), "codec", vec![Row::new("quorate", "encode").seconds(1.0)]);
    let path = dir.path().join("codec.jsonl");
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, format!("{text}\n{{\"part\": \"codec\", \"sys\n{text}")).unwrap();
    let failure = run(dir.path(), None).unwrap_err();
    assert!(failure.message.contains("codec.jsonl, line 3:"), "{failure}");
    let report = std::fs::read_to_string(dir.path().join("report.md")).unwrap();
    assert!(report.contains("codec.jsonl, line 3:") && report.contains("| quorate, encode | 2 |"), "{report}");
}

#[test]
fn without_rows_there_is_no_report() {
    let dir = tempfile::tempdir().unwrap();
    assert!(run(dir.path(), None).unwrap_err().message.contains("no rows"));
    assert!(run(&dir.path().join("none"), None).is_err());
    assert!(!dir.path().join("report.md").exists());
}

#[test]
fn what_an_earlier_run_left_is_said_to_be_of_it() {
    let dir = tempfile::tempdir().unwrap();
    put(dir.path(), "codec", vec![Row::new("quorate", "encode")]);
    let old = std::fs::File::options().append(true).open(dir.path().join("codec.jsonl")).unwrap();
    old.set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();
    put(dir.path(), "bridge", vec![Row::new("bridge", "poll")]);
    put(dir.path(), "machine", vec![Row::new("machine", "facts")]);
    let newer = std::fs::File::options().append(true).open(dir.path().join("bridge.jsonl")).unwrap();
    newer.set_modified(std::time::SystemTime::now() + std::time::Duration::from_secs(5)).unwrap();
    let found = read::all(dir.path()).unwrap();
    assert_eq!(found.earlier, ["codec"]);
    assert!(tables::report(&found, &[]).contains("## codec\n\nOf an earlier run"));
}

#[test]
fn numbers_have_the_digits_that_matter() {
    let numbers = [1_234_567.4, 999.6, 42.0, 41.96, 1.5, 0.25, -1_500.0, 0.0];
    let told: Vec<String> = numbers.into_iter().map(tables::number).collect();
    assert_eq!(told, ["1,234,567", "1,000", "42", "42.0", "1.50", "0.2500", "-1,500", "0"]);
}

#[test]
fn a_document_gets_the_summary_in_its_place_and_keeps_the_rest() {
    let dir = tempfile::tempdir().unwrap();
    let mut rows = rates("quorate engine", "bytes", 64, &[100.0]);
    rows.extend(rates("quorate clojure", "bytes", 64, &[80.0]));
    rows.extend(rates("quorate clojure", "edn", 64, &[40.0]));
    rows.extend(rates("Aeron Cluster", "bytes", 64, &[50.0]));
    rows.extend(rates("fluree/raft", "edn", 64, &[10.0]));
    put(dir.path(), "peers", rows);
    put(dir.path(), "machine", vec![Row::new("machine", "facts").more("cores", 2).more("began", "today")]);
    let document = dir.path().join("document.md");
    std::fs::write(&document, "# Title\nbefore\n<!-- report begins -->\nold\n<!-- report ends -->\nafter\n").unwrap();
    for _ in 0..2 {
        run(dir.path(), Some(&document)).unwrap();
    }
    let text = std::fs::read_to_string(&document).unwrap();
    assert!(text.starts_with("# Title\nbefore\n<!-- report begins -->\n\n| machine |"), "{text}");
    assert!(text.ends_with("\n\n<!-- report ends -->\nafter\n") && text.contains("| cores | 2 |"), "{text}");
    assert!(!text.contains("old") && !text.contains("today"), "{text}");
    for line in [
        "| Aeron Cluster, bytes, 128 B | 2.00 × (2.00–2.00) |",
        "| Aeron Cluster, bytes, 128 B | 1.60 × (1.60–1.60) |",
        "| fluree/raft, edn, 128 B | 4.00 × (4.00–4.00) |",
    ] {
        assert_eq!(text.matches(line).count(), 1, "{line} in\n{text}");
    }
    std::fs::write(&document, "# Title\n").unwrap();
    assert!(run(dir.path(), Some(&document)).unwrap_err().message.contains("document.md has no lines"));
}
