//! Reads the small EDN maps that clients store for the engine: options and readers' positions.
//!
//! ```text
//! queue    {:attempts n :retry-ms n :limit-count n :limit-bytes n :dead "the encoded name in hex"
//!           :retry-max-ms n :retry-jitter-percent n :concurrency n :paused true}    this line: if it is extended
//! log      {:keep-ms n :keep-count n :keep-bytes n :limit-count n :limit-bytes n :limit-heft n}
//! position {:at [revision write], :seen {:count n :bytes n :weight n}}
//! ```
//!
//! Each keyword occurs once, so a field is the token after its keyword. A general EDN parser is avoided on purpose:
//! every release must read the same bytes in the same way, or replicas would diverge.

use quorate_base::error::Failure;
use quorate_base::planted::{self, Defect};

use super::attempts::Attempts;
use super::catalog;
use super::entries::EDN;
use super::layout::{self, Log, Queue};
use crate::kv::commands::step::Step;
use crate::kv::record::totals::Sums;

const RETRY_MS: u64 = 1_000;
const BACKOFF_MAX_MS: u64 = 3_600_000;
/// Jobs that have failed together must not all return together.
const JITTER_PERCENT: u64 = 20;
/// Claims and settlements count the held jobs up to the limit.
const CONCURRENCY_MAX: u64 = 1_000;

/// Upper bounds on entries; `None` is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limit {
    count: Option<u64>,
    bytes: Option<u64>,
    weight: Option<u64>,
}

impl Limit {
    fn parse(value: &[u8]) -> Limit {
        let [count, bytes, weight] = [":limit-count", ":limit-bytes", ":limit-heft"].map(|key| number(value, key));
        Limit { count, bytes, weight }
    }

    /// The entry that reaches a limit may exceed it, so that one large entry cannot block its producer forever.
    pub fn is_reached_by(self, used: Sums) -> bool {
        let measures = [(self.count, used.count), (self.bytes, used.bytes), (self.weight, used.weight)];
        measures.into_iter().any(|(max, used)| max.is_some_and(|max| used >= max))
    }
}

pub struct QueueOptions {
    pub attempts: Attempts,
    retry_ms: u64,
    retry_max_ms: u64,
    /// By how much a backoff may be shortened at random.
    jitter_percent: u64,
    pub paused: bool,
    /// The most jobs that are held at once.
    pub concurrency: Option<usize>,
    /// The name of the dead-letter queue, unless it is the default.
    pub dead: Option<Vec<u8>>,
}

impl QueueOptions {
    /// The limit alone, which is all that an enqueue needs.
    pub fn read_limit(step: &mut Step, queue: Queue) -> Result<Limit, Failure> {
        Ok(Limit::parse(&step.value(&queue.options())?.unwrap_or_default()))
    }

    pub fn read(step: &mut Step, queue: Queue) -> Result<QueueOptions, Failure> {
        let value = step.value(&queue.options())?.unwrap_or_default();
        let extended: &[u8] = if catalog::is_extended(step, queue)? { &value } else { b"" };
        let default_jitter = if step.has_safe_defaults() { JITTER_PERCENT } else { 0 };
        Ok(QueueOptions {
            retry_max_ms: number(extended, ":retry-max-ms").unwrap_or(BACKOFF_MAX_MS),
            jitter_percent: number(extended, ":retry-jitter-percent").unwrap_or(default_jitter).min(100),
            paused: field(extended, ":paused") == Some("true"),
            concurrency: number(extended, ":concurrency").map(|limit| limit.clamp(1, CONCURRENCY_MAX) as usize),
            attempts: Attempts::of(step, number(&value, ":attempts")),
            retry_ms: number(&value, ":retry-ms").unwrap_or(RETRY_MS),
            dead: dead_letter_queue(&value),
        })
    }

    /// The delay after the failure of `attempt`, which counts from 1. The jitter depends on a `random` number.
    pub fn backoff_ms(&self, attempt: u32, random: u64) -> u64 {
        let cap = if planted::is(Defect::BackoffUncapped) { u64::MAX } else { self.retry_max_ms };
        let ms = self.retry_ms.saturating_mul(2u64.saturating_pow(attempt.saturating_sub(1))).min(cap);
        let jitter = u128::from(ms) * u128::from(self.jitter_percent) / 100;
        ms - (u128::from(random) % (jitter + 1)) as u64
    }
}

/// Whether a queue's `options` include any of cluster version 3.
pub fn are_extended(options: &[u8]) -> bool {
    tokens(options).any(|token| matches!(token, ":retry-max-ms" | ":retry-jitter-percent" | ":concurrency" | ":paused"))
}

/// The name of the dead-letter queue that a queue's `options` set.
pub fn dead_letter_queue(options: &[u8]) -> Option<Vec<u8>> {
    field(options, ":dead").and_then(unhex).filter(|name| layout::check_length(name, b"").is_ok())
}

/// Retention by age and size. Without any, entries are kept until all readers have consumed them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Keep {
    pub ms: Option<u64>,
    pub count: Option<u64>,
    pub bytes: Option<u64>,
}

impl Keep {
    pub fn is_set(self) -> bool {
        self != Keep::default()
    }
}

pub struct LogOptions {
    pub limit: Limit,
    pub keep: Keep,
}

impl LogOptions {
    /// `None` if they are unknown, as for a log that 0.3.0 created. Nothing may be trimmed then.
    pub fn read(step: &mut Step, log: Log) -> Result<Option<LogOptions>, Failure> {
        Ok(step.value(&log.options())?.filter(|value| value.starts_with(&[EDN, b'{'])).map(|value| {
            let [ms, count, bytes] = [":keep-ms", ":keep-count", ":keep-bytes"].map(|key| number(&value, key));
            LogOptions { limit: Limit::parse(&value), keep: Keep { ms, count, bytes } }
        }))
    }
}

/// What a reader has consumed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    pub revision: u64,
    pub seen: Sums,
}

impl Position {
    /// Unreadable fields count as nothing consumed.
    pub fn parse(value: &[u8]) -> Position {
        let [revision, count, bytes, weight] =
            [":at", ":count", ":bytes", ":weight"].map(|key| number(value, key).unwrap_or(0));
        Position { revision, seen: Sums { count, bytes, weight } }
    }
}

/// The tokens of an EDN value, without delimiters.
pub fn tokens(value: &[u8]) -> impl Iterator<Item = &str> {
    let text = value.strip_prefix(&[EDN]).and_then(|text| std::str::from_utf8(text).ok()).unwrap_or("");
    text.split([' ', '\n', ',', '"', '{', '}', '[', ']', '(', ')']).filter(|token| !token.is_empty())
}

fn field<'a>(value: &'a [u8], keyword: &str) -> Option<&'a str> {
    tokens(value).skip_while(|token| *token != keyword).nth(1)
}

fn number(value: &[u8], keyword: &str) -> Option<u64> {
    field(value, keyword)?.trim_end_matches('N').parse().ok()
}

fn unhex(text: &str) -> Option<Vec<u8>> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::tests::support::Rng;

    #[test]
    fn positions_are_read_in_any_order_and_truncation_never_advances_them() {
        let mut rng = Rng::new(7);
        for _ in 0..200 {
            let [revision, count, bytes, weight] = [0; 4].map(|_| rng.below(1 << 30) as u64);
            let mut sums = [format!(":count {count}"), format!(":bytes {bytes}N"), format!(":weight {weight}")];
            sums.rotate_left(rng.below(3));
            let separator = [" ", ", "][rng.below(2)];
            let mut fields = [format!(":at [{revision} 0]"), format!(":seen {{{}}}", sums.join(separator))];
            fields.rotate_left(rng.below(2));
            let value = format!("\u{1}{{{}}}", fields.join(separator)).into_bytes();
            assert_eq!(Position::parse(&value), Position { revision, seen: Sums { count, bytes, weight } });
            assert!(Position::parse(&value[..rng.below(value.len())]).seen.count <= count);
        }
        assert_eq!(Position::parse(b"\x01{:at nil, :seen {:count -1}}"), Position::default());
    }

    #[test]
    fn only_whole_hex_bytes_are_a_name() {
        assert_eq!(unhex("2061ff00"), Some(vec![0x20, 0x61, 0xff, 0]));
        assert_eq!(["206", "2x", "aéa"].map(unhex), [None, None, None]);
    }
}
