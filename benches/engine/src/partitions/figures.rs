//! Repeats measurements and summarizes them.

use quorate_engine::Failure;

use crate::options::CostOptions;
use crate::report::stats::Spread;

/// The results for each of `items`, by round. The order rotates between rounds.
pub fn in_turns(
    options: &CostOptions,
    items: usize,
    mut measure: impl FnMut(usize) -> Result<f64, Failure>,
) -> Result<Vec<Vec<f64>>, Failure> {
    let mut figures = vec![Vec::new(); items];
    for at in (0..options.rounds).flat_map(|round| (0..items).map(move |turn| (round + turn) % items)) {
        figures[at].push(measure(at)?);
    }
    Ok(figures)
}

/// The median, with minimum and maximum.
pub fn figure(values: impl IntoIterator<Item = f64>, digits: usize) -> String {
    let text = |Spread { median, least, most }| format!("{median:.digits$} ({least:.digits$} to {most:.digits$})");
    Spread::of(values).map_or("-".into(), text)
}

/// The [`figure`] of the ratios within each round.
pub fn ratio(above: &[f64], below: &[f64]) -> String {
    figure(above.iter().zip(below).map(|(above, below)| above / below), 2)
}
