//! The command line of the simulation: runs many seeds, a single seed, the planted defects, or measurements of links.

use std::process::ExitCode;
use std::time::Duration;
use std::{fs, io};

use clap::{Args, Parser};
use quorate_simulation::links::{self, Scenario, Transfer};
use quorate_simulation::mutants::Mutant;
use quorate_simulation::network::Bandwidth;
use quorate_simulation::plan::{
    CONNECTED, ELASTIC, Focus, LIVENESS, OPERATED, PARTITIONED, Plan, QUEUED, SPACE, UPGRADED,
};
use quorate_simulation::runner::{self, Order};
use quorate_simulation::{mutants, shrink, tally};

/// How many shorter plans are tried after a failure.
const TRIES: u64 = 150;
/// Lines shown from the end of the event log.
const TAIL: usize = 60;

/// Runs deterministic simulations of a cluster.
#[derive(Parser)]
#[command(name = "simulation")]
enum Task {
    /// Run a range of seeds.
    Run(RunOptions),
    /// Run one seed.
    Seed(SeedOptions),
    /// Inject known defects and run seeds until each is caught. Requires `--features planted`.
    Mutants(MutantOptions),
    /// Measure replication over slow links, with both transports.
    Bandwidth,
    /// Count the elections over a host transport that loses datagrams.
    Loss {
        /// The number of seeds for each loss rate.
        #[arg(long, default_value_t = 100)]
        seeds: u64,
    },
}

#[derive(Args)]
struct RunOptions {
    /// The number of seeds.
    #[arg(long, default_value_t = 1_000)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Worker threads.
    #[arg(long, default_value_t = 2)]
    threads: usize,
    /// The time limit.
    #[arg(long)]
    seconds: Option<u64>,
    /// Continue after a failure.
    #[arg(long)]
    go_on: bool,
    /// Use the range of seeds with a partitioned store.
    #[arg(long)]
    partitions: bool,
    /// Use the range of seeds with operator actions.
    #[arg(long)]
    operator: bool,
    /// Use the range of seeds with queues and logs.
    #[arg(long)]
    queues: bool,
    /// Use the range of seeds with remote clients.
    #[arg(long)]
    clients: bool,
    /// Use the range of seeds with splits and transactions across partitions.
    #[arg(long)]
    splits: bool,
    /// Use the range of seeds with permanent faults.
    #[arg(long)]
    liveness: bool,
    /// Use the range of seeds in which the cluster runs out of space.
    #[arg(long)]
    space: bool,
    /// Use the range of seeds with rolling upgrades of a reducer.
    #[arg(long)]
    upgrades: bool,
    /// Do not mix in seeds with operator actions or queues.
    #[arg(long)]
    no_operator: bool,
}

#[derive(Args)]
struct SeedOptions {
    /// The seed.
    seed: u64,
    /// Draw the plan that `mutants` runs without a defect for this focus, such as Damage.
    #[arg(long, value_parser = focus_named)]
    focus: Option<Focus>,
    /// Print the event log.
    #[arg(long)]
    log: bool,
    /// Search for the shortest plan that still fails.
    #[arg(long)]
    shrink: bool,
    /// Inject the defect with this number.
    #[cfg(feature = "planted")]
    #[arg(long, default_value_t = 0)]
    defect: u8,
}

#[derive(Args)]
struct MutantOptions {
    /// Inject only the defects with these numbers, separated by commas.
    #[arg(long, value_delimiter = ',')]
    only: Vec<u64>,
    /// The number of seeds of each focus that must first hold without a defect.
    #[arg(long, default_value_t = 20)]
    control: u64,
    /// The number of the first defect.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// The maximum number of seeds per defect.
    #[arg(long, default_value_t = 2_000)]
    seeds: u64,
    /// Worker threads.
    #[arg(long, default_value_t = 2)]
    threads: usize,
    /// The time limit per defect.
    #[arg(long, default_value_t = 1_200)]
    seconds: u64,
}

fn main() -> ExitCode {
    if let Ok(filter) = std::env::var("QUORATE_LOG")
        && let Err(error) = quorate_simulation::engine_log::print(&filter)
    {
        eprintln!("QUORATE_LOG is invalid: {error}. Try debug, or quorate_engine::node=debug.");
        return ExitCode::FAILURE;
    }
    let outcome = match Task::try_parse() {
        Ok(Task::Run(options)) => run(options),
        Ok(Task::Seed(options)) => seed(options),
        Ok(Task::Mutants(options)) => hunt(options),
        Ok(Task::Bandwidth) => Ok(bandwidth()),
        Ok(Task::Loss { seeds }) => loss(seeds),
        // A usage error exits with 1 like any other failure, not with clap's 2.
        Err(usage) => usage.print().map(|()| !usage.use_stderr()),
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn bandwidth() -> bool {
    let mut finished = true;
    for datagrams in [true, false] {
        println!("{} transport", if datagrams { "host" } else { "native" });
        for (scenario, kilobytes, delay_ms, values, value_bytes) in [
            (Scenario::Live, 1_000, 1, 30, 100_000),
            (Scenario::Log, 1_000, 1, 10_000, 400),
            (Scenario::Log, 1_000, 1, 2, 2_000_000),
            (Scenario::Snapshot, 1_000, 1, 40, 100_000),
            (Scenario::AllSlow, 1_000, 1, 1, 2_000_000),
            (Scenario::Forwarded, 1_000, 1, 1, 2_000_000),
            (Scenario::Forwarded, 1_000, 1, 1, 5_000_000),
            (Scenario::Live, 1_000, 50, 50, 100_000),
            (Scenario::Live, 100, 1, 10, 100_000),
            (Scenario::Snapshot, 100, 1, 10, 100_000),
            (Scenario::AllSlow, 100, 1, 1, 500_000),
            (Scenario::Live, 5_000, 1, 100, 100_000),
        ] {
            // TCP fills any queue, so it gets one of 100 ms.
            let queue_bytes = if datagrams { u64::MAX } else { kilobytes * (100 + 2 * delay_ms) };
            let bandwidth = Bandwidth { bytes_per_second: kilobytes * 1_000, queue_bytes };
            print!("  {scenario:?}, {kilobytes} kB/s, delay {delay_ms} ms, {values} x {value_bytes} bytes: ");
            match (Transfer { scenario, datagrams, bandwidth, delay_ms, values, value_bytes }).measure("bandwidth") {
                Ok(run) => println!("speed {:.2}, sent {:.2}, {} elections", run.speed, run.sent, run.elections),
                Err(error) => {
                    println!("{error}");
                    finished = false;
                }
            }
        }
    }
    finished
}

fn loss(seeds: u64) -> io::Result<bool> {
    for lost in [1, 5, 10, 20, 30] {
        let (elections, writes) = links::elections(lost, seeds)?;
        println!("{lost:>2} % loss: {elections} elections, {writes} writes acknowledged");
    }
    Ok(true)
}

fn run(options: RunOptions) -> io::Result<bool> {
    let before = if options.clients {
        CONNECTED.start - 1
    } else if options.liveness {
        LIVENESS.start - 1
    } else if options.space {
        SPACE.start - 1
    } else if options.upgrades {
        UPGRADED.start - 1
    } else if options.splits {
        ELASTIC.start - 1
    } else if options.partitions {
        PARTITIONED.start - 1
    } else if options.queues {
        QUEUED.start - 1
    } else if options.operator {
        OPERATED.start - 1
    } else {
        0
    };
    let order = Order {
        from: before + options.from,
        seeds: options.seeds,
        threads: options.threads,
        limit: options.seconds.map(Duration::from_secs),
        go_on: options.go_on,
        print: true,
        mixed: !options.no_operator,
    };
    let sum = runner::run(order)?;
    sum.print(sum.took);
    sum.print_faults();
    tally::append("run", order.from, &sum)?;
    if let Some((seed, _)) = sum.failed.first()
        && !order.go_on
    {
        explain(&Plan::new(*seed))?;
    }
    Ok(sum.failed.is_empty())
}

/// Shows the smallest part of `plan` that fails.
fn explain(plan: &Plan) -> io::Result<()> {
    let (seed, base) = (plan.seed, runner::base());
    let report = runner::run_one(plan, &base, "again")?;
    if report.violation.is_none() {
        println!("Seed {seed} did not fail again, so something depends on more than the seed. That is a defect, too.");
        return Ok(());
    }
    let smallest = shrink::shrink(plan, report, &base, TRIES)?;
    println!("Shortest plan of seed {seed} that still fails ({} tried):\n{}", smallest.tried, smallest.plan);
    print_tail(&smallest.report.log, TAIL);
    println!("For tests/plans/regressions.rs: {:?}", smallest.plan);
    println!("The files are in {}.", base.display());
    Ok(())
}

fn print_tail(log: &str, lines: usize) {
    let all: Vec<&str> = log.lines().collect();
    all[all.len().saturating_sub(lines)..].iter().for_each(|line| println!("{line}"));
}

fn focus_named(name: &str) -> Result<Focus, String> {
    let choices = || format!("choose from {:?}", Focus::all().collect::<Vec<_>>());
    Focus::all().find(|focus| format!("{focus:?}") == name).ok_or_else(choices)
}

fn seed(options: SeedOptions) -> io::Result<bool> {
    #[cfg(feature = "planted")]
    quorate_engine::planted::plant(options.defect);
    let seed = options.seed;
    let focused = |focus| mutants::plan(&Mutant { number: 0, name: "nothing", focus }, seed);
    let (plan, base) = (options.focus.map_or_else(|| Plan::new(seed), focused), runner::base());
    print!("{plan}");
    let report = runner::run_one(&plan, &base, "seed")?;
    if options.log {
        print!("{}", report.log);
    }
    if options.shrink {
        explain(&plan)?;
    }
    let mut sum = runner::Sum::default();
    sum.add(seed, &report);
    sum.print(Duration::from_millis(1));
    match &report.violation {
        Some(violation) => println!("{violation}"),
        None => fs::remove_dir_all(&base)?,
    }
    Ok(report.violation.is_none())
}

/// Runs the planted defects and prints a table. True if all were caught.
fn hunt(options: MutantOptions) -> io::Result<bool> {
    let MutantOptions { only, control, from, seeds: budget, threads, seconds } = options;
    let is_chosen = |number: u64| number >= from && (only.is_empty() || only.contains(&number));
    let chosen: Vec<&Mutant> = mutants::ALL.iter().filter(|mutant| is_chosen(mutant.number.into())).collect();
    let limit = Duration::from_secs(seconds);
    let mut all = true;
    // First checks that nothing fails without a defect.
    for focus in Focus::all().filter(|focus| chosen.iter().any(|mutant| mutant.focus == *focus)) {
        let none = Mutant { number: 0, name: "nothing", focus };
        if let Some(caught) = mutants::hunt(&none, control, threads, limit)? {
            println!("Seed {} of {focus:?} fails without a planted defect: {}", caught.seed, caught.violation);
            return Ok(false);
        }
    }
    println!("| defect | caught by | after |\n|---|---|---|");
    for mutant in chosen {
        let caught = mutants::hunt(mutant, budget, threads, limit)?;
        all &= caught.is_some();
        match caught {
            Some(caught) => {
                let what: String = caught.violation.chars().take(110).collect();
                println!("| {} {} | {what} | {} seeds |", mutant.number, mutant.name, caught.after);
            }
            None => println!(
                "| {} {} | **not caught** | {budget} seeds, {} s |",
                mutant.number,
                mutant.name,
                limit.as_secs()
            ),
        }
    }
    Ok(all)
}
