//! `quorate verify DIR` and `quorate log DIR [--from N] [--to N]`: check and read the data directory of a stopped
//! node, without changing it.
#![forbid(unsafe_code)]

mod progress;

use std::io::{self, BufWriter, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use quorate_engine::offline::Offline;
use quorate_engine::{Failure, Meter, describe};

const NOTES: &str = "\
Stop the node first. DIR is not changed; `verify` copies the key-value store to a temporary directory (TMPDIR).
Exit status: 0 no damage, 1 damage found, 2 not checked (directory in use or missing, unknown option).";

/// Exit status: no damage; damage found; not checked.
const SOUND: u8 = 0;
const WRONG: u8 = 1;
const UNKNOWN: u8 = 2;

/// Inspects the data directory of a stopped node.
#[derive(Parser)]
#[command(name = "quorate", after_help = NOTES, args_override_self = true)]
enum Task {
    /// Check all files in a node's data directory.
    Verify {
        /// The data directory.
        dir: PathBuf,
    },
    /// Print the log entries.
    Log {
        /// The data directory.
        dir: PathBuf,
        /// The first index to print.
        #[arg(long, value_name = "INDEX")]
        from: Option<u64>,
        /// The last index to print.
        #[arg(long, value_name = "INDEX")]
        to: Option<u64>,
    },
}

fn main() -> ExitCode {
    quorate_engine::panics::withhold_all();
    let task = Task::parse();
    let mut out = BufWriter::new(io::stdout().lock());
    let done = match task {
        Task::Verify { dir } => verify(&dir, &mut out),
        Task::Log { dir, from, to } => log(&dir, from.unwrap_or(0), to.unwrap_or(u64::MAX), &mut out),
    };
    let flushed = out.flush().map_err(|error| printing(&error));
    ExitCode::from(match done.and_then(|status| flushed.map(|()| status)) {
        Ok(status) => status,
        // The reader closed the pipe.
        Err(Trouble::Unread) => SOUND,
        Err(Trouble::Failed(failure)) => {
            eprintln!("{failure}");
            UNKNOWN
        }
    })
}

enum Trouble {
    Unread,
    Failed(Failure),
}

impl From<Failure> for Trouble {
    fn from(failure: Failure) -> Trouble {
        Trouble::Failed(failure)
    }
}

fn printing(error: &io::Error) -> Trouble {
    match error.kind() {
        ErrorKind::BrokenPipe => Trouble::Unread,
        _ => Trouble::Failed(Failure::io("Printing", error)),
    }
}

fn verify(dir: &Path, out: &mut impl Write) -> Result<u8, Trouble> {
    let meter = Meter::default();
    let offline = Offline::open(dir)?.metered(&meter);
    let scratch = tempfile::tempdir().map_err(|error| Failure::io("Creating a temporary directory", &error))?;
    let mut status = SOUND;
    for part in progress::showing(&meter, || offline.verify(scratch.path())) {
        let line = match &part.found {
            Ok(found) => format!("ok     {:<9} {found}", part.name),
            Err(failure) => {
                status = WRONG;
                format!("WRONG  {:<9} {failure}", part.name)
            }
        };
        writeln!(out, "{line}").map_err(|error| printing(&error))?;
    }
    Ok(status)
}

fn log(dir: &Path, from: u64, to: u64, out: &mut impl Write) -> Result<u8, Trouble> {
    let offline = Offline::open(dir)?;
    let log = match offline.log() {
        Ok(log) => log,
        Err(failure) => {
            eprintln!("{failure}");
            return Ok(WRONG);
        }
    };
    let ((first, end), store) = (log.range(), offline.has_store());
    for index in from.max(first)..to.saturating_add(1).min(end) {
        let described = log.entry(index).and_then(|(entry, ..)| describe::entry(&entry, store));
        match described {
            Ok(lines) => out.write_all(lines.as_bytes()).map_err(|error| printing(&error))?,
            Err(failure) => {
                eprintln!("{failure}");
                return Ok(WRONG);
            }
        }
    }
    Ok(SOUND)
}
