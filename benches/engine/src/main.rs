//! Benchmarks of the engine, with real processes, TCP and fsync, and of the machine's own limits. Also writes the report of all
//! benchmarks.
//!
//! `quorate-bench PART` appends rows to `target/bench/PART.jsonl`, and `quorate-bench report` reads all these files.
//! `dev/bench.sh` runs both; see `benches/README.md`.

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
mod ports;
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
use parts::run;

fn main() -> ExitCode {
    let done = match Task::parse() {
        Task::Floor(part) => run("floor", &part, |sink| parts::floor::run(&part, sink)),
        Task::Engine(part) => run("engine", &part, |sink| parts::engine::run(&part, sink)),
        Task::Durability(part) => run("durability", &part, |sink| parts::durability::run(&part, sink)),
        Task::Reads(part) => run("reads", &part, |sink| parts::reads::run(&part, sink)),
        Task::Recovery(part) => run("recovery", &part, |sink| parts::recovery::run(&part, sink)),
        Task::Growth(part) => run("growth", &part, |sink| parts::growth::run(&part, sink)),
        Task::Partitions(options) => run("partitions", &options.part, |sink| partitions::costs::run(&options, sink)),
        Task::Writers(options) => run("writers", &options.part, |sink| writers::run(&options, sink)),
        Task::Compare(options) => run("compare", &options.part, |sink| parts::compare::run(&options, sink)),
        Task::Facts { out, dir } => facts::write(&out, &dir),
        Task::Report { out, into } => report::run(&out, into.as_ref()),
        Task::Syncs(options) => floor::run_syncs(&options),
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
