//! Latencies.

use hdrhistogram::Histogram;
use quorate_engine::Failure;

use crate::ask::Answer;

/// The longest latency that is recorded exactly, in nanoseconds.
const LONGEST_NS: u64 = 600_000_000_000;

/// An empty histogram of nanoseconds, exact to three digits. Fails with `Internal`.
pub fn histogram() -> Result<Histogram<u64>, Failure> {
    Histogram::new_with_bounds(1, LONGEST_NS, 3).map_err(|error| Failure::internal(error.to_string()))
}

/// The reported figures of a histogram, in microseconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Latency {
    /// The median.
    pub p50_us: f64,
    /// The 99th percentile.
    pub p99_us: f64,
    /// The 99.9th percentile.
    pub p999_us: f64,
    /// The maximum.
    pub max_us: f64,
}

impl Latency {
    /// Of a histogram of nanoseconds.
    pub fn of(histogram: &Histogram<u64>) -> Latency {
        let us = |ns: u64| ns as f64 / 1_000.0;
        let at = |quantile| us(histogram.value_at_quantile(quantile));
        Latency { p50_us: at(0.5), p99_us: at(0.99), p999_us: at(0.999), max_us: us(histogram.max()) }
    }

    /// Puts it into an answer.
    pub fn tell(self, answer: Answer) -> Answer {
        answer.with("p50", self.p50_us).with("p99", self.p99_us).with("p999", self.p999_us).with("max", self.max_us)
    }

    /// Reads it back. Fails with `Invalid`.
    pub fn read(answer: &Answer) -> Result<Latency, Failure> {
        Ok(Latency {
            p50_us: answer.number("p50")?,
            p99_us: answer.number("p99")?,
            p999_us: answer.number("p999")?,
            max_us: answer.number("max")?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_those_of_what_was_recorded() {
        let mut histogram = histogram().unwrap();
        (1..=100u64).for_each(|us| histogram.record(us * 1_000).unwrap());
        let latency = Latency::of(&histogram);
        let close = |found: f64, meant: f64| (found - meant).abs() < meant / 500.0;
        assert!(
            close(latency.p50_us, 50.0)
                && close(latency.p99_us, 99.0)
                && close(latency.p999_us, 100.0)
                && close(latency.max_us, 100.0),
            "{latency:?}"
        );
        assert_eq!(Latency::read(&latency.tell(Answer::default())).unwrap(), latency);
    }
}
