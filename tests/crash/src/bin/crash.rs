//! The command line of the crash tests, `crash TEST [--NAME VALUE]…`; see `tests/README.md`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::{Parser, Subcommand, ValueEnum, value_parser};
use quorate_crash::{damage, disk, eio, full, partitions, powercut, soak, torture, workdir};
use quorate_engine::Failure;
use quorate_engine::limits::PARTITIONS_MAX;

/// Injects faults into real processes and disks, and checks that no acknowledged write is lost.
#[derive(Parser)]
#[command(name = "crash", args_override_self = true)]
struct Options {
    #[command(subcommand)]
    test: Test,
    /// The directory for data and results.
    #[arg(long, global = true, default_value = "target/crash")]
    dir: PathBuf,
    /// The random seed; defaults to the current time.
    #[arg(long, global = true)]
    seed: Option<u64>,
}

#[derive(Subcommand)]
enum Test {
    /// Cut the power to disks under load. Requires root.
    Powercut {
        /// The number of power cuts.
        #[arg(long, default_value_t = 100)]
        cycles: u64,
        /// The disk model, 1 or 2; see tests/README.md.
        #[arg(long, default_value_t = 1)]
        level: u32,
        /// The number of partitions; 0 for an unpartitioned store.
        #[arg(long, default_value_t = 0)]
        partitions: u64,
    },
    /// Check that memory and disk usage stay bounded under full load.
    Soak {
        /// The duration.
        #[arg(long, default_value_t = 10)]
        minutes: u64,
    },
    /// Fill a node's disk, then free it. Requires root.
    Full {
        /// The number of repetitions.
        #[arg(long, default_value_t = 10)]
        cycles: u64,
    },
    /// Inject I/O errors. Requires strace.
    Eio {
        /// The number of repetitions.
        #[arg(long, default_value_t = 12)]
        cycles: u64,
    },
    /// Kill, pause, isolate and wipe nodes, then check linearizability.
    Torture {
        /// The duration.
        #[arg(long, default_value_t = 5)]
        minutes: u64,
        /// The number of clients.
        #[arg(long, default_value_t = torture::CLIENTS)]
        clients: u64,
        /// The number of keys.
        #[arg(long, default_value_t = torture::KEYS)]
        keys: u64,
        /// Force this percentage of the faults to be kills.
        #[arg(long = "kills", default_value_t = 0)]
        kills_percent: u64,
        /// The percentage of rounds that split the store.
        #[arg(long = "splits", default_value_t = 60)]
        splits_percent: u64,
        /// The lasting faults to choose from; all by default.
        #[arg(long, value_delimiter = ',')]
        lasting: Vec<torture::Lasting>,
    },
    /// Corrupt the files of a stopped node, then restart it.
    Damage {
        /// The number of trials with a single node.
        #[arg(long, default_value_t = 200)]
        alone: u64,
        /// The number of trials with three nodes.
        #[arg(long, default_value_t = 50)]
        among_three: u64,
    },
    /// Check a partitioned store while nodes are killed, added and drained.
    Partitions {
        /// The number of keys to load.
        #[arg(long, default_value_t = 10_000_000, value_parser = value_parser!(u64).range(1..=1_000_000_000))]
        keys: u64,
        /// The number of partitions.
        #[arg(long, default_value_t = 32, value_parser = value_parser!(u16).range(1..=PARTITIONS_MAX as i64))]
        partitions: u16,
        /// The time under load between two events.
        #[arg(long, default_value_t = 10)]
        seconds: u64,
    },
}

fn main() -> ExitCode {
    match run_to_completion(Options::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(failure) => {
            eprintln!("FAILED: {failure}");
            ExitCode::from(2)
        }
    }
}

/// Fails if a signal interrupted a run that had found nothing, since it has not shown what was asked for.
fn run_to_completion(options: Options) -> Result<bool, Failure> {
    let stop = workdir::stop_flag()?;
    let passed = run(options, stop.clone())?;
    if passed && stop.load(Ordering::Relaxed) {
        return Err(Failure::invalid("A signal interrupted the run, so it has no result. Run it again."));
    }
    Ok(passed)
}

fn run(Options { test, dir: base, seed }: Options, stop: Arc<AtomicBool>) -> Result<bool, Failure> {
    let me = std::env::current_exe().map_err(|error| Failure::io("Finding this program", &error))?;
    let program = me.with_file_name("crash-node");
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    let seed = seed.unwrap_or(now.as_secs());
    println!("seed {seed}");
    let tally = base.join("tally.jsonl");
    match test {
        Test::Powercut { cycles, level, partitions } => {
            if let Some(why) = disk::missing(level) {
                return Err(Failure::invalid(format!("Power cuts of level {level} cannot run here: {why}.")));
            }
            let plan = powercut::Plan { program, base, tally, cycles, level, partitions, seed, stop };
            let totals = powercut::run(&plan, &|line| println!("{line}"))?;
            println!("{totals}");
            Ok(totals.wrong.is_empty())
        }
        Test::Soak { minutes } => {
            let time = Duration::from_secs(60 * minutes);
            let tally = base.join("soak.jsonl");
            let every = Duration::from_secs(10);
            let report =
                soak::run(&soak::Plan { program, base, tally, time, every, stop }, &|line| println!("{line}"))?;
            println!("{report}");
            Ok(report.wrong.is_empty())
        }
        Test::Full { cycles } => {
            if let Some(why) = disk::missing(1) {
                return Err(Failure::invalid(format!("Full disks cannot be tested here: {why}.")));
            }
            let report =
                full::run(&full::Plan { program, base, tally, cycles, seed, stop }, &|line| println!("{line}"))?;
            report.said.iter().for_each(|sentence| println!("The node reported: {sentence}"));
            println!("{report}");
            Ok(report.wrong.is_empty())
        }
        Test::Eio { cycles } => {
            if let Some(why) = eio::missing() {
                return Err(Failure::invalid(format!("I/O errors cannot be injected here: {why}.")));
            }
            let report = eio::run(&eio::Plan { program, base, tally, cycles, seed, stop }, &|line| println!("{line}"))?;
            report.said.iter().for_each(|(place, sentence)| println!("{place:?}: the node reported: {sentence}"));
            println!("{report}");
            Ok(report.wrong.is_empty())
        }
        Test::Torture { minutes, clients, keys, kills_percent, splits_percent, lasting } => {
            let time = Duration::from_secs(60 * minutes);
            let round = torture::ROUND;
            let plan = torture::Plan {
                program,
                base,
                tally,
                time,
                round,
                three_nodes_percent: 50,
                clients,
                keys,
                kills_percent,
                splits_percent,
                lasting: if lasting.is_empty() { torture::Lasting::value_variants().into() } else { lasting },
                lasting_per_round: 2,
                slack: Duration::ZERO,
                seed,
                stop,
            };
            let report = torture::run(&plan, &|line| println!("{line}"))?;
            println!("{report}");
            Ok(report.wrong.is_empty())
        }
        Test::Damage { alone, among_three } => {
            let plan = damage::Plan { program, base, alone, among_three, seed, stop };
            let report = damage::run(&plan, &|line| println!("{line}"))?;
            println!("{}\n{report}", report.kinds());
            Ok(report.wrong.is_empty())
        }
        Test::Partitions { keys, partitions, seconds } => {
            let between = Duration::from_secs(seconds);
            let plan = partitions::Plan { program, base, keys, partitions, between, seed, stop };
            let wrong = partitions::run(&plan, &|line| println!("{line}"))?;
            println!("{} checks failed.", wrong.len());
            Ok(wrong.is_empty())
        }
    }
}
