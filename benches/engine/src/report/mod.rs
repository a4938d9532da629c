//! The task `report`: turns the rows of all parts in a directory into `report.md` and SVG plots.

mod plots;
mod read;
pub mod stats;
mod tables;

#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use quorate_engine::{Code, Failure};

/// The summary of the report goes between these lines of a document.
const BEGIN: &str = "<!-- report begins -->";
const END: &str = "<!-- report ends -->";

/// Writes the report into `directory`, which has the rows, and the summary ([`tables::summary`]) into the document `into`, if
/// given. Fails with `Corrupt` if a line is not a valid row (the report is written anyway and names it), with `Invalid` if there
/// are no rows, and with `Io`.
pub fn run(directory: &Path, into: Option<&PathBuf>) -> Result<(), Failure> {
    let found = read::all(directory)?;
    if found.rows.is_empty() && found.malformed.is_empty() {
        let message = format!("There are no rows in {}. Run `make bench` first.", directory.display());
        return Err(Failure::invalid(message));
    }
    let pictures = plots::write(&found.rows, directory)?;
    let path = directory.join("report.md");
    std::fs::write(&path, tables::report(&found, &pictures)).map_err(|error| Failure::io(path.display(), &error))?;
    if let Some(document) = into {
        replace(document, &tables::summary(&found.rows))?;
    }
    println!("{}", tables::latest(&found));
    eprintln!("Wrote {} and {} plots in the same directory.", path.display(), pictures.len());
    match found.malformed.is_empty() {
        true => Ok(()),
        false => Err(Failure::new(Code::Corrupt, found.malformed.join("\n"))),
    }
}

/// Replaces the text between the two lines of `document` by `summary`. Fails with `Invalid` if a line is missing, and with `Io`.
fn replace(document: &Path, summary: &str) -> Result<(), Failure> {
    let failed = |error: std::io::Error| Failure::io(document.display(), &error);
    let text = std::fs::read_to_string(document).map_err(failed)?;
    let absent = || Failure::invalid(format!("{} has no lines {BEGIN} and {END}.", document.display()));
    let (before, rest) = text.split_once(BEGIN).ok_or_else(absent)?;
    let (_, after) = rest.split_once(END).ok_or_else(absent)?;
    std::fs::write(document, format!("{before}{BEGIN}\n\n{}\n\n{END}{after}", summary.trim_end())).map_err(failed)
}
