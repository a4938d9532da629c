//! Forwards the engine's log to the host: a `tracing` layer fills one bounded queue for the process, and polls of any
//! events queue drain it as LOG records.
//!
//! The level comes from `QUORATE_LOG`, else from `:log-level`, else it is info. A line of Quorate's own crates is
//! written once, then at most once a minute with the number of suppressed repetitions; debug and trace lines are
//! always written. Lines of other crates count as debug, whatever their level: the engine itself reports what matters
//! to users.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::fmt::{self, Write as _};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use quorate_engine::repetitions::Repetitions;
use quorate_engine::{Failure, limits, records};
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

use crate::edn_config;

/// Environment variable with the level; it overrides the configuration.
pub const LEVEL_VARIABLE: &str = "QUORATE_LOG";
/// Longest message of a line in bytes; longer ones are cut. A poll buffer always has room for one line.
pub const MESSAGE_BYTES_MAX: usize = 4 << 10;
const TARGET: &str = "quorate";

/// The process's lines that have not been polled yet.
pub static LINES: Lines = Lines::new(limits::LOG_LINES_MAX);

static LEVEL: AtomicUsize = AtomicUsize::new(INFO);
const INFO: usize = 3;
const DEBUG: usize = 4;

static REPETITIONS: Repetitions = Repetitions::new();

/// A queue of log lines; when it is full, the oldest is dropped.
pub struct Lines {
    max: usize,
    /// Number of queued lines, readable without the lock: most polls find none.
    count: AtomicUsize,
    state: Mutex<State>,
}

struct State {
    lines: VecDeque<Line>,
    dropped: u64,
}

struct Line {
    level: u8,
    target: String,
    message: String,
}

impl Lines {
    /// An empty queue for `max` lines.
    pub const fn new(max: usize) -> Lines {
        Lines { max, count: AtomicUsize::new(0), state: Mutex::new(State { lines: VecDeque::new(), dropped: 0 }) }
    }

    /// Whether no line is queued.
    pub fn is_empty(&self) -> bool {
        self.count.load(Ordering::Relaxed) == 0
    }

    /// Adds a line of `level` (1 error … 5 trace); drops the oldest one when the queue is full.
    pub fn add(&self, level: u8, target: &str, message: String) {
        let mut state = self.state.lock();
        if state.lines.len() >= self.max {
            state.lines.pop_front();
            state.dropped += 1;
        }
        state.lines.push_back(Line { level, target: target.into(), message });
        self.count.store(state.lines.len(), Ordering::Relaxed);
    }

    /// Moves as many lines as fit into `out`, as LOG records, and returns their size in bytes. A separate line
    /// reports how many were dropped.
    pub fn take(&self, out: &mut [u8]) -> usize {
        let mut state = self.state.lock();
        let mut used = 0;
        let mut record = Vec::new();
        if state.dropped > 0 {
            let message =
                format!("{} log lines were dropped because the JVM did not read them in time.", state.dropped);
            records::log(&mut record, 2, TARGET, &message);
            if !put(&record, out, &mut used) {
                return used;
            }
            state.dropped = 0;
        }
        while let Some(line) = state.lines.front() {
            record.clear();
            records::log(&mut record, line.level, &line.target, &line.message);
            if !put(&record, out, &mut used) {
                break;
            }
            state.lines.pop_front();
        }
        self.count.store(state.lines.len(), Ordering::Relaxed);
        used
    }
}

fn put(record: &[u8], out: &mut [u8], used: &mut usize) -> bool {
    let Some(room) = out.get_mut(*used..*used + record.len()) else {
        return false;
    };
    room.copy_from_slice(record);
    *used += record.len();
    true
}

/// Installs [`LINES`] as this process's log, once, and sets its level. A Rust host that has its own subscriber keeps
/// it. Resets the suppression of repeated lines. Fails with `Invalid` when `QUORATE_LOG` is not a level.
pub fn install(configured: Option<LevelFilter>) -> Result<(), Failure> {
    static INSTALLED: OnceLock<bool> = OnceLock::new();
    REPETITIONS.clear();
    let level = match std::env::var(LEVEL_VARIABLE) {
        Ok(name) if !name.is_empty() => Some(edn_config::log_level(&name.to_lowercase(), LEVEL_VARIABLE)?),
        _ => configured,
    };
    if let Some(level) = level {
        LEVEL.store(level.into_level().map_or(0, number), Ordering::Relaxed);
    }
    INSTALLED.get_or_init(|| {
        let subscriber = tracing_subscriber::registry().with(Forward);
        tracing::subscriber::set_global_default(subscriber).is_ok()
    });
    if level.is_some() {
        tracing::callsite::rebuild_interest_cache();
    }
    Ok(())
}

/// 1 error … 5 trace.
fn number(level: Level) -> usize {
    match level {
        Level::ERROR => 1,
        Level::WARN => 2,
        Level::INFO => 3,
        Level::DEBUG => 4,
        Level::TRACE => 5,
    }
}

/// The level that a line of `metadata` counts as: lines of other crates are debug at most.
fn rated(metadata: &Metadata<'_>) -> usize {
    let level = number(*metadata.level());
    if metadata.target().starts_with(TARGET) { level } else { (level + 1).max(DEBUG) }
}

struct Forward;

impl<S: Subscriber> Layer<S> for Forward {
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        metadata.is_event() && rated(metadata) <= LEVEL.load(Ordering::Relaxed)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        let levels = [
            LevelFilter::OFF,
            LevelFilter::ERROR,
            LevelFilter::WARN,
            LevelFilter::INFO,
            LevelFilter::DEBUG,
            LevelFilter::TRACE,
        ];
        levels.get(LEVEL.load(Ordering::Relaxed)).copied()
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut text = Text(String::new());
        event.record(&mut text);
        let (metadata, message) = (event.metadata(), text.cut());
        let level = rated(metadata);
        // The name of an event is its location in the source.
        let message = if level < DEBUG { REPETITIONS.line(metadata.name(), message) } else { Some(message) };
        let Some(message) = message else { return };
        LINES.add(level as u8, &logger_name(metadata.target()), message);
    }
}

/// Names all crates of the engine alike, so that a logging configuration does not depend on where a module lives.
fn logger_name(target: &str) -> Cow<'_, str> {
    match target.strip_prefix("quorate_engine_").and_then(|rest| rest.split_once("::")) {
        Some((_, module)) => format!("quorate_engine::{module}").into(),
        None => target.into(),
    }
}

/// The message of an event, then its fields as ` name=value`.
struct Text(String);

impl Text {
    fn cut(mut self) -> String {
        if self.0.len() > MESSAGE_BYTES_MAX {
            let end = (0..=MESSAGE_BYTES_MAX).rev().find(|at| self.0.is_char_boundary(*at));
            self.0.truncate(end.unwrap_or(0));
            self.0.push('…');
        }
        self.0
    }
}

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a String cannot fail.
        let _ = match field.name() {
            "message" => {
                let fields = std::mem::take(&mut self.0);
                write!(self.0, "{value:?}{fields}")
            }
            name => write!(self.0, " {name}={value:?}"),
        };
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_engine::codec::Reader;

    use super::*;

    fn messages(records: &[u8]) -> Vec<String> {
        let mut reader = Reader::new(Bytes::copy_from_slice(records));
        let mut found = Vec::new();
        while reader.remaining() > 0 {
            let mut one = Reader::new(reader.bytes().expect("a whole record"));
            let header = (one.u8(), one.u8(), one.u16());
            let (Ok(3), Ok(_), Ok(target)) = header else { panic!("no LOG record: {header:?}") };
            one.take(usize::from(target)).expect("a target");
            found.push(String::from_utf8_lossy(&one.take(one.remaining()).expect("the rest")).into_owned());
        }
        found
    }

    #[test]
    fn the_oldest_lines_are_dropped_and_counted() {
        let lines = Lines::new(2);
        (0..5).for_each(|n| lines.add(3, "quorate::x", format!("line {n}")));
        let mut out = [0; 1024];
        let used = lines.take(&mut out);
        let found = messages(&out[..used]);
        assert!(found[0].starts_with("3 log lines were dropped"));
        assert_eq!(found[1..], ["line 3", "line 4"]);
        assert!(lines.is_empty());
        assert_eq!(lines.take(&mut out), 0);
    }

    #[test]
    fn the_crates_of_the_engine_share_one_logger() {
        assert_eq!(logger_name("quorate_engine_store::kv::storage"), "quorate_engine::kv::storage");
        assert_eq!(logger_name("quorate_engine::node::run"), "quorate_engine::node::run");
        assert_eq!(logger_name("openraft::core"), "openraft::core");
    }

    #[test]
    fn lines_that_do_not_fit_wait_for_the_next_poll() {
        let lines = Lines::new(10);
        (0..3).for_each(|n| lines.add(3, "t", format!("line {n}")));
        let mut out = [0; 40];
        let used = lines.take(&mut out);
        assert_eq!(messages(&out[..used]), ["line 0", "line 1"]);
        let used = lines.take(&mut out);
        assert_eq!(messages(&out[..used]), ["line 2"]);
    }

    #[test]
    fn events_of_the_process_flow_into_lines_from_their_level_on() {
        install(Some(LevelFilter::INFO)).expect("installed");
        tracing::info!(target: "quorate::test", answer = 42, "hello {}", "there");
        tracing::debug!(target: "quorate::test", "too detailed");
        tracing::info!(target: "another", "another's detail");
        tracing::error!(target: "another", "another's error");
        (0..400).for_each(|_| tracing::warn!(target: "quorate::test", "again and again"));
        tracing::error!(target: "quorate::test", "{}", "x".repeat(2 * MESSAGE_BYTES_MAX));
        install(Some(LevelFilter::DEBUG)).expect("installed again");
        tracing::debug!(target: "quorate::test", "now wanted");
        tracing::error!(target: "another", "another's error at debug");
        (0..3).for_each(|_| tracing::debug!(target: "quorate::test", "each time"));
        let mut out = vec![0; 64 << 10];
        let used = LINES.take(&mut out);
        let found = messages(&out[..used]);
        let count = |text: &str| found.iter().filter(|line| *line == text).count();
        assert_eq!([count("again and again"), count("each time")], [1, 3]);
        for expected in ["hello there answer=42", "another's error at debug", "now wanted"] {
            assert!(found.iter().any(|line| line == expected), "{found:?}");
        }
        assert!(
            !found.iter().any(|line| ["too detailed", "another's detail", "another's error"].contains(&line.as_str()))
        );
        assert!(found.iter().any(|line| line.starts_with("xx") && line.len() == MESSAGE_BYTES_MAX + "…".len()));
    }
}
