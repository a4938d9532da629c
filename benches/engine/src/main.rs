//! Benchmarks of the engine, with real processes, TCP and fsync, and of the machine's own limits. Also writes the report of all
//! benchmarks.
//!
//! `quorate-bench part NAME` writes rows to `target/bench/NAME.jsonl`, and `quorate-bench report` reads all these files. The
//! tasks `writers` and `floor` are for experiments: they print figures to stdout, one JSON object a line, and messages to
//! stderr. See `docs/benchmarks.md` for how to read the figures.

mod ask;
mod cluster;
mod disk;
mod facts;
mod floor;
mod latency;
mod load;
mod machine;
mod node;
mod options;
mod outage;
mod partitions;
mod parts;
mod process;
mod reads;
mod report;
mod row;
mod strace;
mod threads;
mod usage;
mod writers;

use std::process::ExitCode;

use clap::Parser;
use options::Task;

fn main() -> ExitCode {
    let done = match Task::parse() {
        Task::Part(part) => parts::run(&part),
        Task::Facts { out, dir } => facts::write(&out, &dir),
        Task::Report { out, into } => report::run(&out, into.as_ref()),
        Task::Writers(options) => writers::run(&options),
        Task::Floor(options) => floor::run(&options),
        Task::Syncs(options) => floor::run_syncs(&options),
        Task::Partitions(options) => partitions::trial::run(&options),
        Task::PartitionCosts(options) => partitions::costs::run(&options),
        Task::Node(options) => node::run(options),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("FAILED: {failure}");
            ExitCode::FAILURE
        }
    }
}
