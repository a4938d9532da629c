//! Runs the program like a user: short runs give plausible figures and leave nothing behind.
#![allow(clippy::unwrap_used)]

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::tempdir;

const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate-bench");

fn bench(words: &str, dir: &Path, out: &Path) -> Output {
    Command::new(PROGRAM).args(words.split_whitespace()).arg("--dir").arg(dir).arg("--out").arg(out).output().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The rows of a part in `out`.
fn rows(out: &Path, part: &str) -> Vec<Value> {
    let text = std::fs::read_to_string(out.join(format!("{part}.jsonl"))).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Runs a part briefly, and checks that it leaves no data or process behind. Returns its rows.
fn part(name: &str, options: &str) -> Vec<Value> {
    let (dir, out) = (tempdir().unwrap(), tempdir().unwrap());
    let output = bench(&format!("{name} --quick {options}"), dir.path(), out.path());
    let said = text(&output.stderr);
    assert!(output.status.success(), "{said}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "no data is left");
    assert_eq!(pids(&said).len(), if name == "writers" { 3 } else { 0 }, "{said}");
    assert!(pids(&said).iter().all(|pid| !Path::new("/proc").join(pid).exists()), "no process is left");
    rows(out.path(), name)
}

/// The number at a JSON pointer.
fn number(row: &Value, pointer: &str) -> f64 {
    row.pointer(pointer).and_then(Value::as_f64).unwrap_or_else(|| panic!("no {pointer} in {row}"))
}

fn texts<'a>(rows: &'a [Value], field: &str) -> Vec<&'a str> {
    rows.iter().map(|row| row[field].as_str().unwrap()).collect()
}

fn pids(said: &str) -> Vec<&str> {
    said.lines().filter_map(|line| line.split_once(" is process ")?.1.strip_suffix('.')).collect()
}

#[test]
fn a_run_records_its_figures_and_the_time_of_each_thread() {
    let rows = part("writers", "--writers 16 --bytes 64 --threads");
    let (row, at) = (&rows[0], |pointer: &str| number(&rows[0], pointer));
    assert_eq!((at("/n"), at("/bytes")), (16.0, 64.0));
    assert!(at("/p50_us") <= at("/p99_us") && at("/p99_us") <= at("/max_us"), "{row}");
    // In a closed loop, rate × mean latency = writers. The median is at most twice the mean, and far below it while
    // the disk is busy with other things; a wrong unit would still be found.
    assert!((0.16..48.0).contains(&(at("/ops_per_s") * at("/p50_us") / 1e6)), "{row}");
    assert!(at("/more/commands") >= at("/ops_per_s") * at("/seconds") - 1.0, "the warm-up counts too: {row}");
    assert!(["a", "b", "c"].iter().all(|name| at(&format!("/more/log_syncs/{name}")) > 0.0), "{row}");
    // The kernel keeps fifteen bytes of a name.
    for thread in ["core-a of a", "log-a of a", "machine of a", "core-b of b", "log-c of c"] {
        let row = rows.iter().find(|row| row["variant"] == format!("thread quorate-{thread}"));
        let row = row.unwrap_or_else(|| panic!("{thread}: {rows:?}"));
        // A command takes microseconds. Other magnitudes would show a wrong unit or thread.
        assert!((0.01..10_000.0).contains(&number(row, "/value")), "{row}");
    }
}

#[test]
fn killed_in_the_middle_of_a_run_it_leaves_no_process_behind() {
    let (dir, mut command) = (tempdir().unwrap(), Command::new(PROGRAM));
    command
        .args(["writers", "--writers", "1", "--seconds", "60", "--dir"])
        .arg(dir.path())
        .arg("--out")
        .arg(dir.path());
    let mut running = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let said: Vec<String> =
        BufReader::new(running.stderr.take().unwrap()).lines().take(3).map(Result::unwrap).collect();
    // Waits until the load has begun.
    std::thread::sleep(Duration::from_secs(2));
    running.kill().unwrap();
    running.wait().unwrap();
    let said = said.join("\n");
    let pids = pids(&said);
    assert_eq!(pids.len(), 3, "{said}");
    let limit = Instant::now() + Duration::from_secs(20);
    while let Some(pid) = pids.iter().find(|pid| Path::new("/proc").join(pid).exists()) {
        assert!(Instant::now() < limit, "{pid} of {pids:?} is left");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn strace_counts_what_each_process_synced() {
    if Command::new("strace").arg("-V").output().is_err() {
        // Not eprintln!, whose output Cargo hides when a test passes.
        writeln!(std::io::stderr(), "skipped: strace is not installed").unwrap();
        return;
    }
    let row = &part("durability", "--only n=64")[0];
    for name in ["a", "b", "c"] {
        let [traced, own] = ["syncs", "log_syncs"].map(|field| number(row, &format!("/more/{field}/{name}")));
        assert!(traced >= own && own > 0.0, "the log's own count is within strace's: {row}");
    }
}

#[test]
fn the_script_names_a_missing_part_measures_the_rest_and_writes_the_report() {
    let out = tempdir().unwrap();
    std::fs::write(out.path().join("engine.jsonl"), "a row of an earlier run\n").unwrap();
    let mut script = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../dev/bench.sh"));
    // The variables of `make` would become options.
    script.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).env("BENCH", PROGRAM);
    script.envs([("PARTS", "no-such-part engine"), ("QUICK", "1"), ("ONLY", "counter,n=1,128")]).env("OUT", out.path());
    let output = script.output().unwrap();
    let said = text(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains("no-such-part: missing: there is no such part"), "{said}");
    let report = std::fs::read_to_string(out.path().join("report.md")).unwrap();
    assert!(report.contains("| no-such-part | 0 | missing"), "{report}");
    assert!(report.contains("measured |") && report.contains("## engine"), "{report}{said}");
    assert!(text(&output.stdout).contains("| quorate engine, counter, 128 B |"), "{}", text(&output.stdout));

    let rows = rows(out.path(), "engine");
    assert_eq!(texts(&rows, "variant"), ["fdatasync", "loopback round trip", "counter"]);
    assert!(rows.iter().all(|row| number(row, "/p50_us") > 0.0), "{rows:?}");
    let one = &rows[2];
    assert_eq!((number(one, "/n"), number(one, "/bytes")), (1.0, 128.0));
    assert!((0.01..3.0).contains(&(number(one, "/ops_per_s") * number(one, "/p50_us") / 1e6)), "one in flight: {one}");
    // Each node syncs a command that comes alone; the third node may come late, after the count.
    assert!((1.9..4.0).contains(&number(one, "/more/log_syncs_per_command")), "{one}");
}

#[test]
fn a_leader_that_is_killed_costs_a_wait() {
    let rows = part("recovery", "--only leader");
    assert_eq!(rows.len(), 1);
    assert!(number(&rows[0], "/seconds") > 0.0 && number(&rows[0], "/more/longest_gap_s") > 0.0, "{rows:?}");
}

#[test]
fn a_follower_that_was_away_and_a_node_that_is_new_get_what_they_lack() {
    let rows = [part("recovery", "--only missed"), part("recovery", "--only new")].concat();
    assert!(rows.len() == 3 && rows.iter().all(|row| number(row, "/seconds") > 0.0), "{rows:?}");
}

#[test]
fn who_stands_still_costs_the_others_no_memory() {
    let rows = [part("growth", "--only stopped"), part("growth", "--only stuck")].concat();
    assert_eq!(rows.len(), 3, "{rows:?}");
    for row in &rows {
        assert_eq!(row["more"]["bounded"], true, "{row}");
        assert!((1.0..1024.0).contains(&number(row, "/more/memory_mib")) && number(row, "/ops_per_s") > 0.0, "{row}");
    }
}

#[test]
fn reads_are_measured_where_and_how_they_are_asked_for() {
    let rows = part("reads", "--only n=1");
    assert_eq!(texts(&rows, "variant"), ["linearizable, leader", "linearizable, follower", "lease, leader", "local"]);
    assert!(rows.iter().all(|row| number(row, "/ops_per_s") > 0.0), "{rows:?}");
}

#[test]
fn disks_are_synced_by_three_processes_at_once() {
    let rows = part("floor", "--only three");
    let of = |variant| rows.iter().filter(|row| row["variant"] == variant).count();
    assert_eq!(of("fdatasync, three processes at once"), 3);
    assert_eq!(of("fdatasync of a batch, three processes at once"), 3);
    // There are three more rows if the file system supports direct writes.
    assert!(rows.len() == 6 || rows.len() == 9, "{rows:?}");
    assert!(rows.iter().all(|row| number(row, "/p50_us") > 0.0), "{rows:?}");
}

#[test]
fn wrong_options_and_directories_are_refused() {
    let out = tempdir().unwrap();
    for (words, dir, status, message) in [
        ("writers --writer 5", out.path(), 2, "unexpected argument '--writer'"),
        ("floor", Path::new("no-such-directory"), 1, "Making a file"),
        ("partitions --only put", out.path(), 1, "Choose from: idle, puts"),
        ("compare --against no-such-program", out.path(), 1, "Starting the process"),
    ] {
        let output = bench(words, dir, out.path());
        assert_eq!(output.status.code(), Some(status), "{words}");
        assert!(text(&output.stderr).contains(message), "{}", text(&output.stderr));
    }
}

#[test]
fn another_build_takes_turns_with_this_one() {
    let rows = part("partitions", &format!("--only puts --counts 0 --seconds 1 --writers 4 --against {PROGRAM}"));
    assert_eq!(texts(&rows, "system"), ["quorate engine", "other build"]);
    assert_eq!(rows[0]["versus"][0]["system"], "other build");
}
