//! The command line of the simulation: runs many seeds, a single seed, or the planted defects. See [`USAGE`].

use std::process::ExitCode;
use std::time::Duration;
use std::{fs, io};

use quorate_simulation::mutants::Mutant;
use quorate_simulation::plan::{DIVIDED, Focus, OPERATED, Plan};
use quorate_simulation::runner::{self, Order};
use quorate_simulation::{mutants, shrink, tally};

/// How many shorter plans are tried after a failure.
const TRIES: u64 = 150;
/// Seeds of each focus that must hold without a planted defect.
const CONTROL: u64 = 20;
/// Lines shown from the end of the event log.
const TAIL: usize = 60;

const USAGE: &str = "\
simulation run [--seeds N] [--from S] [--threads T] [--seconds LIMIT] [--go-on] [--partitions|--operator|--no-operator]
    runs N seeds from S on and stops at the first failure, or continues with --go-on; every fourth has an operator,
    unless --no-operator; --partitions and --operator count among the seeds that have them
simulation seed N [--log] [--shrink]
    runs one seed; --log shows its events, --shrink looks for the shortest plan that still fails
simulation mutants [--only N] [--from N] [--seeds MAX] [--threads T] [--seconds LIMIT]
    plants known defects, the first is --from, and runs up to MAX seeds for each until one fails; needs `--features planted`";

fn main() -> ExitCode {
    if let Some(level) = std::env::var("QUORATE_LOG").ok().and_then(|level| level.parse::<tracing::Level>().ok()) {
        tracing_subscriber::fmt().with_max_level(level).without_time().init();
    }
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let outcome = match arguments.first().map(String::as_str) {
        Some("run") if known(&arguments) => run(&arguments),
        Some("seed") if known(&arguments) => seed(&arguments),
        Some("mutants") if known(&arguments) => hunt(&arguments),
        _ => Err(io::Error::other(USAGE)),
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

/// Whether [`USAGE`] has all options among `arguments` for the command, which is the first of them.
fn known(arguments: &[String]) -> bool {
    let usage = USAGE.lines().find(|line| line.starts_with(&format!("simulation {} ", arguments[0]))).unwrap_or("");
    let mut options = arguments.iter().filter(|argument| argument.starts_with('-'));
    options.all(|option| usage.split([' ', '[', '|', ']']).any(|word| word == option))
}

/// The number after `name`.
fn number(arguments: &[String], name: &str) -> io::Result<Option<u64>> {
    let Some(at) = arguments.iter().position(|argument| argument == name) else { return Ok(None) };
    let number = arguments.get(at + 1).and_then(|number| number.parse().ok());
    number.map(Some).ok_or_else(|| io::Error::other(format!("{name} needs a number")))
}

fn flag(arguments: &[String], name: &str) -> bool {
    arguments.iter().any(|argument| argument == name)
}

fn run(arguments: &[String]) -> io::Result<bool> {
    let before = if flag(arguments, "--partitions") {
        DIVIDED.start - 1
    } else if flag(arguments, "--operator") {
        OPERATED.start - 1
    } else {
        0
    };
    let order = Order {
        from: before + number(arguments, "--from")?.unwrap_or(1),
        seeds: number(arguments, "--seeds")?.unwrap_or(1_000),
        threads: number(arguments, "--threads")?.unwrap_or(2) as usize,
        limit: number(arguments, "--seconds")?.map(Duration::from_secs),
        go_on: flag(arguments, "--go-on"),
        print: true,
        mixed: !flag(arguments, "--no-operator"),
    };
    let sum = runner::run(order)?;
    sum.print(sum.took);
    sum.print_faults();
    tally::append("run", order.from, &sum)?;
    if let Some((seed, _)) = sum.failed.first()
        && !order.go_on
    {
        explain(*seed)?;
    }
    Ok(sum.failed.is_empty())
}

/// Shows the smallest plan of `seed` that fails.
fn explain(seed: u64) -> io::Result<()> {
    let (plan, base) = (Plan::new(seed), runner::base());
    let report = runner::run_one(&plan, &base, "again")?;
    if report.violation.is_none() {
        println!("Seed {seed} did not fail again, so something depends on more than the seed. That is a defect, too.");
        return Ok(());
    }
    let smallest = shrink::shrink(&plan, report, &base, TRIES)?;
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

fn seed(arguments: &[String]) -> io::Result<bool> {
    let seed = arguments
        .get(1)
        .and_then(|seed| seed.parse().ok())
        .ok_or_else(|| io::Error::other("Give the number of a seed: seed N"))?;
    let (plan, base) = (Plan::new(seed), runner::base());
    print!("{plan}");
    let report = runner::run_one(&plan, &base, "seed")?;
    if flag(arguments, "--log") {
        print!("{}", report.log);
    }
    if flag(arguments, "--shrink") {
        explain(seed)?;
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
fn hunt(arguments: &[String]) -> io::Result<bool> {
    let (only, from) = (number(arguments, "--only")?, number(arguments, "--from")?.unwrap_or(1));
    let is_chosen = |number: u64| number >= from && only.is_none_or(|only| only == number);
    let chosen: Vec<&Mutant> = mutants::ALL.iter().filter(|mutant| is_chosen(mutant.number.into())).collect();
    let budget = number(arguments, "--seeds")?.unwrap_or(2_000);
    let limit = Duration::from_secs(number(arguments, "--seconds")?.unwrap_or(1_200));
    let threads = number(arguments, "--threads")?.unwrap_or(2) as usize;
    let mut all = true;
    // First checks that nothing fails without a defect.
    for focus in Focus::all().filter(|focus| chosen.iter().any(|mutant| mutant.focus == *focus)) {
        let none = Mutant { number: 0, name: "nothing", focus };
        if let Some(caught) = mutants::hunt(&none, CONTROL, threads, limit)? {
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
