//! The progress of long operations, which other threads poll.

use std::io::{self, Read, Write};
use std::sync::Arc;

use parking_lot::Mutex;

/// The current phase of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Phase {
    /// `snapshot`, `store`, `log`, `backup`, `copy` or `verify`.
    pub name: &'static str,
    /// Bytes processed in this phase.
    pub done: u64,
    /// Bytes expected, never below `done`; 0 if unknown.
    pub total: u64,
    /// The number of the current part, such as a partition, from 1.
    pub part: usize,
    /// The number of parts.
    pub parts: usize,
}

impl Phase {
    /// A phase of an operation with a single part. `total` may be an estimate.
    pub fn new(name: &'static str, done: u64, total: u64) -> Phase {
        Phase { name, done, total: if total == 0 { 0 } else { total.max(done) }, part: 1, parts: 1 }
    }

    /// An EDN map, or `nil`.
    pub fn edn(phase: Option<Phase>) -> Vec<u8> {
        let Some(Phase { name, done, total, part, parts }) = phase else { return b"nil".into() };
        format!("{{:phase \"{name}\" :done {done} :total {total} :part {part} :parts {parts}}}").into()
    }
}

/// Measures one operation at a time. Clones share the reading.
#[derive(Clone, Debug, Default)]
pub struct Meter(Arc<Mutex<Option<Phase>>>);

impl Meter {
    /// The current phase; `None` while idle.
    pub fn read(&self) -> Option<Phase> {
        *self.0.lock()
    }

    /// Starts a phase, which ends when the result is dropped.
    pub fn begin(&self, name: &'static str, total: u64) -> Counter {
        *self.0.lock() = Some(Phase::new(name, 0, total));
        Counter(self.clone())
    }
}

/// Counts the bytes of a running phase.
#[must_use]
pub struct Counter(Meter);

impl Counter {
    /// Counts `bytes` more as done.
    pub fn add(&self, bytes: usize) {
        if let Some(phase) = &mut *self.0.0.lock() {
            *phase = Phase::new(phase.name, phase.done + bytes as u64, phase.total);
        }
    }

    /// Counts everything that passes through `stream`.
    pub fn wrap<S>(&self, stream: S) -> Counted<'_, S> {
        Counted { stream, counter: self }
    }
}

impl Drop for Counter {
    fn drop(&mut self) {
        *self.0.0.lock() = None;
    }
}

/// See [`Counter::wrap`].
pub struct Counted<'a, S> {
    stream: S,
    counter: &'a Counter,
}

impl<S: Read> Read for Counted<'_, S> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.stream.read(out).inspect(|read| self.counter.add(*read))
    }
}

impl<S: Write> Write for Counted<'_, S> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.stream.write(data).inspect(|written| self.counter.add(*written))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}
