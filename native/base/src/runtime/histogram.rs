//! A lock-free latency histogram in Prometheus' text format.

use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::time::{Duration, Instant};

/// The upper bounds of the buckets. One more bucket counts everything above.
const BOUNDS_US: [u64; 15] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    10_000_000,
];

/// Counts durations. An observation costs two atomic additions.
#[derive(Debug, Default)]
pub struct Histogram {
    counts: [AtomicU64; BOUNDS_US.len() + 1],
    sum_us: AtomicU64,
}

/// A running measurement. Dropping it records nothing.
pub struct Timer(Arc<Histogram>, Instant);

impl Timer {
    /// Records the time since [`Histogram::start`].
    pub fn stop(self) {
        self.0.observe(self.1.elapsed());
    }
}

impl Histogram {
    /// Starts a measurement.
    pub fn start(self: &Arc<Histogram>) -> Timer {
        Timer(self.clone(), Instant::now())
    }

    /// Records one duration.
    pub fn observe(&self, took: Duration) {
        let us = took.as_micros() as u64;
        self.counts[BOUNDS_US.partition_point(|bound| *bound < us)].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(us, Ordering::Relaxed);
    }

    /// Appends the metric `name`, in seconds.
    pub fn write(&self, out: &mut String, name: &str, help: &str) {
        // Writing to a String cannot fail.
        let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} histogram");
        let bounds = BOUNDS_US.iter().map(|us| (*us as f64 / 1e6).to_string()).chain(["+Inf".into()]);
        let mut total = 0;
        for (bound, count) in bounds.zip(&self.counts) {
            total += count.load(Ordering::Relaxed);
            let _ = writeln!(out, "{name}_bucket{{le=\"{bound}\"}} {total}");
        }
        let _ = writeln!(out, "{name}_sum {}\n{name}_count {total}", self.sum_us.load(Ordering::Relaxed) as f64 / 1e6);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_cumulative_and_include_their_bound() {
        let histogram = Histogram::default();
        let mut text = String::new();
        [100, 101, 20_000_000].into_iter().for_each(|us| histogram.observe(Duration::from_micros(us)));
        histogram.write(&mut text, "x", "Help.");
        for end in ["0.0001\"} 1", "0.00025\"} 2", "10\"} 2", "+Inf\"} 3", "x_sum 20.000201", "x_count 3"] {
            assert!(text.lines().any(|line| line.ends_with(end)), "{end} is not in {text}");
        }
    }
}
