//! `check-history FILE` checks that a history, one JSON [`Transaction`] per line, is strictly serializable.
//!
//! Exits with 0 if it is, with 1 after printing a violation, and with 2 if the file is unusable.

use std::error::Error;
use std::process::ExitCode;

use quorate_linear::serializable::{self, ACCOUNTS, Transaction};

fn main() -> ExitCode {
    match read().map(|history| serializable::check(&history)) {
        Ok(Ok(())) => ExitCode::SUCCESS,
        Ok(Err(violation)) => {
            println!("{violation}");
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("The history could not be read: {error}");
            ExitCode::from(2)
        }
    }
}

fn read() -> Result<Vec<Transaction>, Box<dyn Error>> {
    let path = std::env::args_os().nth(1).ok_or("usage: check-history FILE")?;
    let text = std::fs::read_to_string(path)?;
    let history: Vec<Transaction> = serde_json::Deserializer::from_str(&text).into_iter().collect::<Result<_, _>>()?;
    if history.iter().flat_map(|one| &one.steps).any(|step| step.account >= ACCOUNTS) {
        return Err(format!("accounts must be below {ACCOUNTS}").into());
    }
    Ok(history)
}
